//! A workload whose generator and checker are the user's programs, which speak JSON lines (docs/workloads.md).
//!
//! A program that exits, hangs or prints anything else ends the run with an error. The history is kept.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, anyhow, bail, ensure};
use ordeal_base::text::printable;
use ordeal_history::check::Analysis;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::display::Status;
use ordeal_history::formats::UntypedOperation;
use ordeal_history::{Budget, Verdict};
use ordeal_lab::clocks::Speed;
use ordeal_output::secrets;
use ordeal_system::file::child::{LineProcess, REPLY_TIMEOUT, copy};
use ordeal_system::file::output::Output;
use ordeal_system::file::{WorkloadPrograms, child, excerpt};
use ordeal_system::op::{Completion, Op, Value, check_integers, json};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::process_model::ProcessModel;
use super::{Checker, Context, Generator, Recording, Setup, Workload};

/// How much a checker may print to stdout.
const REPLY_BYTES_MAX: u64 = 16 << 20;
const GENERATOR_HINT: &str = r#"hint: answer `next` with one line like {"f": "read", "key": "k", "value": null} and `final` with a list of those; flush, and log to stderr"#;
const CHECKER_HINT: &str = r#"hint: print one object like {"valid": false, "reason": "...", "operations": [17]}, and log to stderr; `ordeal check` runs the checker again"#;

pub(super) struct ProcessWorkload {
    pub(super) name: String,
    pub(super) programs: WorkloadPrograms,
}

struct ProcessGenerator {
    process: LineProcess,
    log: Output,
    /// The first error. The process is not asked again after it.
    error: Option<String>,
}

struct ProcessChecker(Command);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    f: String,
    #[serde(default)]
    key: Value,
    #[serde(default)]
    value: Value,
}

#[derive(Deserialize)]
struct Reply {
    valid: Value,
    #[serde(default)]
    reason: String,
    #[serde(default)]
    operations: Vec<u64>,
}

impl Workload for ProcessWorkload {
    fn name(&self) -> &str {
        &self.name
    }

    fn generator(&self, setup: &Setup) -> anyhow::Result<Box<dyn Generator>> {
        let log = Output::logged_to(&setup.dir.join("generator.log"))?;
        let process = LineProcess::start(Speed::REAL, &mut copy(&self.programs.generator), Some(&log))?;
        let mut generator = ProcessGenerator { process, log, error: None };
        let settings = &setup.settings;
        let (seed, clients, nodes, keys) = (settings.seed, settings.clients, settings.nodes, settings.keys);
        generator
            .notify(&json!({"type": "init", "seed": seed, "clients": clients, "nodes": nodes, "keys": keys}));
        Ok(Box::new(generator))
    }

    fn checker(&self) -> Box<dyn Checker> {
        match (&self.programs.checker, &self.programs.model_program, &self.programs.model) {
            (Some(command), ..) => Box::new(ProcessChecker(copy(command))),
            (None, Some(command), _) => Box::new(ProcessModel(copy(command))),
            (None, None, model) => Box::new(model.clone().expect("the file names a checker or a model")),
        }
    }
}

impl ProcessGenerator {
    /// Sends a message without a reply. If the process is gone or stuck, the next request will find out.
    fn notify(&mut self, message: &Value) {
        if self.error.is_none()
            && let Err(error) = self.process.send(message, Instant::now() + REPLY_TIMEOUT)
            && error.kind() == io::ErrorKind::TimedOut
        {
            self.error = Some(self.describe("stopped reading its input"));
        }
    }

    fn request_reply<T: DeserializeOwned>(&mut self, request: &Value) -> anyhow::Result<T> {
        if let Some(error) = &self.error {
            bail!("{error}");
        }
        let description = match self.process.request_reply(request, Instant::now() + REPLY_TIMEOUT) {
            Ok(line) => match serde_json::from_str(line.unmasked()) {
                Ok(reply) => match check_integers(line.unmasked()) {
                    Ok(()) => return Ok(reply),
                    Err(problem) => format!("printed {}: {}", line.excerpt(), secrets::mask(&problem)),
                },
                Err(error) => {
                    format!("printed {}: {}", line.excerpt(), printable(&secrets::mask(&error.to_string())))
                }
            },
            Err(error) => match error.kind() {
                io::ErrorKind::TimedOut => format!("did not reply within {REPLY_TIMEOUT:?}"),
                io::ErrorKind::InvalidData => format!("printed too much: {error}"),
                _ => "exited".to_owned(),
            },
        };
        let error = self.describe(&description);
        bail!("{}", self.error.insert(error))
    }

    fn describe(&self, description: &str) -> String {
        format!("the generator {description}{}\n{GENERATOR_HINT}", self.log.end().quoted_tail())
    }
}

impl Generator for ProcessGenerator {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let request = json!({"type": "next", "client": context.client, "read_only": context.read_only});
        self.request_reply(&request).map(Request::into_op)
    }

    fn complete(&mut self, client: usize, op: &Op, completion: &Completion) -> Option<Op> {
        let mut message = describe(op, completion);
        (message["type"], message["client"]) = ("complete".into(), client.into());
        self.notify(&message);
        None
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        let requests: Vec<Request> = self.request_reply(&json!({"type": "final"}))?;
        Ok(requests.into_iter().map(Request::into_op).collect())
    }
}

impl Request {
    fn into_op(self) -> Op {
        Op::new(&self.f, self.value).on(self.key)
    }
}

impl Checker for ProcessChecker {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        let operations = Vec::from_iter(history.operations()?.iter().map(UntypedOperation::from));
        check(&self.0, &operations, &history.consistency_models, history.budget)
            .map_err(|error| anyhow!("{error:#}\n{CHECKER_HINT}"))
    }
}

/// Checks operations with this program as the checker.
pub(super) fn check(
    command: &Command,
    operations: &[UntypedOperation],
    models: &[ConsistencyModel],
    budget: Budget,
) -> anyhow::Result<Analysis> {
    run_checker(command, operations, models, budget).map_err(|error| anyhow!("the checker {error:#}"))
}

fn run_checker(
    command: &Command,
    operations: &[UntypedOperation],
    models: &[ConsistencyModel],
    budget: Budget,
) -> anyhow::Result<Analysis> {
    let (mut input, mut output, log) =
        (write_input(operations).context("has no input")?, tempfile::tempfile()?, Output::new()?);
    input.rewind()?;
    let models = Vec::from_iter(models.iter().map(ToString::to_string));
    let mut command = copy(command);
    command.env("ORDEAL_CONSISTENCY_MODELS", models.join(",")).stdin(input).stdout(output.try_clone()?);
    let within_limit = || {
        ensure!(output.metadata()?.len() <= REPLY_BYTES_MAX, "it printed over 16 MiB");
        Ok(())
    };
    let status = child::wait(&mut command, &log, budget.time, &within_limit).context("was stopped")?;
    within_limit().context("was stopped")?;
    let (mut bytes, tail) = (Vec::new(), log.end().quoted_tail());
    output.rewind().and_then(|()| ordeal_history::text::reader(&output).read_to_end(&mut bytes))?;
    let text = String::from_utf8_lossy(&bytes);
    let reply = match serde_json::from_str::<Reply>(&text) {
        // A checker may exit with an error to mark a violation, but never to mark success.
        Ok(reply) if status.success() || reply.valid == false => reply,
        _ if !status.success() => bail!("failed with {status}{tail}"),
        Ok(_) => unreachable!("it has succeeded"),
        Err(error) => {
            bail!("printed {}: {}{tail}", excerpt(&text), printable(&secrets::mask(&error.to_string())))
        }
    };
    let (verdict, default) = match reply.valid {
        Value::Bool(true) => (Verdict::Valid, "the checker found no violation"),
        Value::Bool(false) => (Verdict::Invalid, "the checker found a violation"),
        valid if valid == "unknown" => (Verdict::Unknown, "the checker could not decide"),
        _ => bail!("printed {}: `valid` must be true, false or \"unknown\"", excerpt(&text)),
    };
    let reason = secrets::mask(&reply.reason);
    let mut analysis = Analysis::new(verdict, if reason.is_empty() { default } else { &reason });
    analysis.counterexample = reply.operations;
    Ok(analysis)
}

/// Writes one line for each operation, with its invocation and its completion.
fn write_input(operations: &[UntypedOperation]) -> anyhow::Result<File> {
    let mut input = BufWriter::new(tempfile::tempfile()?);
    for operation in operations {
        let UntypedOperation { key, argument, result, .. } = operation;
        let (outcome, returned_ns, error) = match operation.status {
            Status::Ok => ("ok", operation.returned_ns, None),
            Status::Failed => ("fail", operation.returned_ns, Some(&operation.error)),
            Status::Unknown => ("unknown", None, Some(&operation.error)),
        };
        let facts = json!({
            "id": operation.id,
            "process": operation.client,
            "f": operation.function,
            "outcome": outcome,
            "error": error,
            "node": operation.node,
            "invoked": operation.invoked_ns,
            "returned": returned_ns,
            "final": operation.is_final,
        })
        .to_string();
        // A `Value` would round and reorder the history's own values.
        let fields = operation.all_fields();
        let values = format!(r#""key":{key},"value":{argument},"result":{result},"fields":{fields}"#);
        writeln!(input, "{{{values},{}", &facts[1..])?;
    }
    Ok(input.into_inner()?)
}

fn describe(op: &Op, completion: &Completion) -> Value {
    let (outcome, result, error) = match completion {
        Completion::Ok(result) => ("ok", Some(result), None),
        Completion::Answered(..) => ("ok", None, None),
        Completion::Failed(error) => ("fail", None, Some(error)),
        Completion::Unknown(error) => ("unknown", None, Some(error)),
    };
    json!({"f": op.f, "key": op.key, "value": op.value, "outcome": outcome, "result": result, "error": error})
}
