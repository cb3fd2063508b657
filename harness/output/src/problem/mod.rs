//! A problem is one reason why a run, a crash test or an audit fails.
//!
//! The code that detects a problem creates it, and so decides its kind and its signature. The last line, the exit
//! code, the report, a night, a replay and an export all read those fields, and never the problem's prose.

pub mod fatal_line;
mod kind;
pub mod signature;

use ordeal_base::mask;
use ordeal_base::text::{quote_tail, split_quote};
use ordeal_client::wire::NodeId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::fatal_line::Ending;
pub use self::kind::ProblemKind;
use self::signature::{normalize, signature};
use crate::exit::Cause;
use crate::secrets;

/// The end of a log that a problem keeps.
pub const LOG_BYTES_MAX: usize = 2_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    #[serde(rename = "code", serialize_with = "write_code", deserialize_with = "read_code")]
    pub cause: Cause,
    pub kind: ProblemKind,
    /// The name of the anomaly, or else that of the kind.
    pub name: String,
    pub signature: String,
    /// Other signatures that earlier releases gave it.
    pub aliases: Vec<String>,
    pub message: String,
    /// The lines of a program that explain it.
    pub output: Vec<String>,
    /// The message with those lines, as it is printed.
    pub text: String,
    /// The end of the log of a node that crashed.
    pub log: Option<String>,
    pub node: Option<NodeId>,
    pub at_ns: Option<u64>,
}

impl Problem {
    /// Creates a problem whose symptom is its message without the variable words. An error of another program comes
    /// with that program's output in its text.
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> Problem {
        let text = text.into();
        let (message, output) = split_quote(&text);
        let definition = kind.definition();
        Problem {
            cause: definition.cause,
            kind,
            name: definition.name.to_owned(),
            signature: signature(definition.cause, &normalize(&message)),
            aliases: Vec::new(),
            message,
            output: output.into_iter().map(str::to_owned).collect(),
            text,
            log: None,
            node: None,
            at_ns: None,
        }
    }

    /// Creates a problem of the kind that [`ProblemKind::of`] returns.
    pub fn of(cause: Cause, text: impl Into<String>) -> Problem {
        Problem::new(ProblemKind::of(cause), text)
    }

    /// Replaces the signature. `symptom` must be the same whenever this problem occurs.
    #[must_use]
    pub fn with_symptom(self, symptom: &str) -> Problem {
        Problem { signature: signature(self.cause, symptom), ..self }
    }

    /// Like [`with_symptom`](Self::with_symptom), for a problem that an earlier release has given its present signature.
    #[must_use]
    pub fn with_new_symptom(self, symptom: &str) -> Problem {
        let former = self.signature.clone();
        let mut problem = self.with_symptom(symptom);
        if problem.signature != former {
            problem.aliases.push(former);
        }
        problem
    }

    /// Makes the signature of a crash [more precise](signature::distinguished), if its fatal line allows that.
    #[must_use]
    pub fn distinguished_by(self, line: &str) -> Problem {
        let symptom = signature::distinguished(signature::symptom_of(&self.signature), line);
        self.with_new_symptom(&symptom)
    }

    /// Adds the last lines of a program's output.
    pub fn quoting(mut self, output: &str) -> Problem {
        let quote = quote_tail(output);
        self.output.extend(split_quote(&quote).1.into_iter().map(str::to_owned));
        self.text += &quote;
        self
    }

    /// Returns whether a night would put it into the group with this signature.
    pub fn has_signature(&self, signature: &str) -> bool {
        self.signature == signature || self.aliases.iter().any(|alias| alias == signature)
    }

    /// Returns whether it is a violation or a failure of the cluster, rather than a limit or an error of the test.
    pub fn is_bug(&self) -> bool {
        matches!(self.cause, Cause::NotLinearizable | Cause::Cluster)
    }

    /// Returns the message with the last line of the output.
    pub fn headline(&self) -> String {
        self.output.last().map_or_else(|| self.message.clone(), |line| format!("{}: {line}", self.message))
    }

    /// Adds the last lines of the program's log. They explain any problem but an anomaly, so one of them is then part
    /// of the signature: the fatal line of a crash, or else the last.
    pub fn with_output(mut self, output: Vec<String>) -> Problem {
        self.output = output;
        let evidence = if self.kind == ProblemKind::Anomaly { &[][..] } else { &self.output };
        self.text = evidence.iter().fold(self.message.clone(), |text, line| format!("{text}\n  | {line}"));
        let last = evidence.last().map_or("", String::as_str);
        let symptom = format!("{}: {}", self.name, mask::template(last));
        if self.kind != ProblemKind::Crash {
            let new_symptom = format!("{}: {}", self.name, mask::template(&secrets::as_numbers(last)));
            return self.with_symptom(&symptom).with_new_symptom(&new_symptom);
        }
        let lines = Vec::from_iter(self.output.iter().map(String::as_str));
        let line = fatal_line::find(&lines, Ending::of(&self.message)).map(str::to_owned);
        let reason = line.as_deref().map_or_else(|| self.message.clone(), fatal_line::symptom);
        let new_symptom = format!("{}: {reason}", self.name);
        self.with_symptom(&symptom).with_new_symptom(&new_symptom).distinguished_by(&line.unwrap_or_default())
    }
}

fn write_code<S: Serializer>(cause: &Cause, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u8(cause.code())
}

fn read_code<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cause, D::Error> {
    Cause::of_code(u8::deserialize(deserializer)?)
        .ok_or_else(|| serde::de::Error::custom("unknown exit code"))
}
