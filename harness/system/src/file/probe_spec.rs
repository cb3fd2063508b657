//! The schema of a system file's probes, such as `[ready]`, and of `[admin]`, whose steps are probes too.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use regex_lite::Regex;
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};

use super::engine::{compiles, has_tags};
use super::schema::{Argv, Pattern, Scalar, SystemFile, Timeout};

/// A table such as `[ready]` or `[leader]`. The default only connects to the client port.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Probe {
    pub(super) port: Option<String>,
    /// The path of a Unix socket in the node, in place of a port.
    pub(super) socket: Option<String>,
    pub(super) send: Option<String>,
    pub(super) http: Option<String>,
    pub(super) method: Option<String>,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, Scalar>,
    pub(super) body: Option<String>,
    pub(super) command: Option<Argv>,
    /// A command inside the node.
    pub(super) exec: Option<Argv>,
    pub(super) client: Option<String>,
    pub(super) log: Option<Expected>,
    pub(super) expect: Option<Expected>,
    pub(super) term: Option<Expected>,
    pub(super) timeout: Option<Timeout>,
}

impl Probe {
    /// Returns a probe with the timeout of Docker's health checks.
    pub(super) fn of_health_check(exec: Argv) -> Probe {
        Probe { exec: Some(exec), timeout: Some(Timeout(Duration::from_secs(30))), ..Probe::default() }
    }

    pub(super) fn without_timeout(&self) -> Probe {
        Probe { timeout: None, ..self.clone() }
    }

    /// Returns whether it has no keys, and so only connects to the client port.
    pub(super) fn is_empty(&self) -> bool {
        let names_target = self.port.is_some() || self.socket.is_some();
        self.requests() == 0 && self.log.is_none() && !names_target && self.expect.is_none()
    }

    pub(super) fn validate(&self, file: &SystemFile) -> anyhow::Result<()> {
        let kinds = self.requests() + usize::from(self.log.is_some());
        ensure!(kinds <= 1, "use only one of send, http, command, exec, client and log");
        ensure!(
            self.body.is_none() || self.http.is_some() || self.client.is_some(),
            "`body` needs `http` or `client`"
        );
        ensure!(
            self.http.is_some() || (self.method.is_none() && self.headers.is_empty()),
            "`method` and `headers` need `http`"
        );
        ensure!(self.send.is_none() || self.expect.is_some(), "`send` needs `expect`");
        ensure!(self.log.is_none() || self.expect.is_none(), "`log` is a pattern and takes no `expect`");
        ensure!(
            self.client.is_none() || file.client.command.is_some(),
            "`client` needs a `command` in [client]"
        );
        ensure!(self.client.as_deref() != Some(""), "`client` is the `f` of a request, like \"role\"");
        ensure!(self.timeout.is_none_or(|timeout| !timeout.0.is_zero()), "`timeout` is zero");
        ensure!(
            self.http.as_ref().is_none_or(|path| path.starts_with('/')),
            "`http` is a path, like /health"
        );
        let is_local =
            self.command.is_some() || self.exec.is_some() || self.client.is_some() || self.log.is_some();
        if let Some(path) = &self.socket {
            ensure!(self.port.is_none(), "use only one of port and socket");
            ensure!(!is_local, "`socket` goes with `send` or `http`");
            ensure!(!path.is_empty(), "`socket` is a path in the node, like \"ctl.sock\"");
            return Ok(());
        }
        ensure!(
            file.ports.contains_key(self.port()) || self.is_empty() || (is_local && self.port.is_none()),
            "port {:?} is not declared in [ports]",
            self.port()
        );
        Ok(())
    }

    pub(super) fn validate_as_request(&self, file: &SystemFile) -> anyhow::Result<()> {
        self.validate(file)?;
        ensure!(self.requests() == 1, "use one of send, http, command, exec and client");
        Ok(())
    }

    pub(super) fn validate_as_gauge(&self, file: &SystemFile) -> anyhow::Result<()> {
        if self.log.is_some() { self.validate(file) } else { self.validate_as_request(file) }
    }

    fn requests(&self) -> usize {
        let kinds = [self.send.is_some(), self.http.is_some(), self.command.is_some(), self.client.is_some()];
        kinds.into_iter().filter(|&is_set| is_set).count() + usize::from(self.exec.is_some())
    }

    pub(super) fn port(&self) -> &str {
        self.port.as_deref().unwrap_or("client")
    }
}

/// A regular expression that may be a template.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum Expected {
    Fixed(Regex),
    Template(String),
}

impl TryFrom<String> for Expected {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // A regular expression such as `\{{2}` only looks like a template.
        if has_tags(&text) && (compiles(&text) || Regex::new(&text).is_err()) {
            return Ok(Expected::Template(text));
        }
        Pattern::try_from(text).map(|pattern| Expected::Fixed(pattern.0))
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AdminSpec {
    /// Succeeds if `target` is a member.
    pub(super) member: Option<Probe>,
    pub(super) add: Option<Steps>,
    pub(super) remove: Option<Steps>,
    pub(super) transfer: Option<Steps>,
}

/// One step, or a list of them.
#[derive(Debug, Clone)]
pub(crate) struct Steps(pub(super) Vec<Probe>);

impl AdminSpec {
    /// Returns the fault kinds that it makes possible.
    pub(super) fn faults(&self) -> impl Iterator<Item = &'static str> {
        [self.remove.as_ref().map(|_| "members"), self.transfer.as_ref().map(|_| "transfer")]
            .into_iter()
            .flatten()
    }

    pub(super) fn validate(&self, file: &SystemFile) -> anyhow::Result<()> {
        ensure!(self.add.is_none() || self.remove.is_some(), "`add` needs `remove`");
        ensure!(
            self.remove.is_none() || self.add.is_some() || self.member.is_some(),
            "`remove` needs `add`, or else `member` to show that a node has joined by itself"
        );
        ensure!(self.transfer.is_none() || file.leader.is_some(), "`transfer` needs a [leader] probe");
        self.member.iter().try_for_each(|probe| probe.validate_as_request(file)).context("`member`")?;
        self.changes().try_for_each(|(name, steps)| steps.validate(file).with_context(|| format!("`{name}`")))
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = (&'static str, &Steps)> {
        let all = [("add", &self.add), ("remove", &self.remove), ("transfer", &self.transfer)];
        all.into_iter().filter_map(|(name, steps)| Some((name, steps.as_ref()?)))
    }
}

impl Steps {
    pub(super) fn validate(&self, file: &SystemFile) -> anyhow::Result<()> {
        ensure!(!self.0.is_empty(), "it has no steps");
        self.0.iter().try_for_each(|step| step.validate_as_request(file))
    }
}

/// An untagged enum would replace the errors of a step with one that names nothing.
impl<'de> Deserialize<'de> for Steps {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Steps, D::Error> {
        struct OneOrMany;

        impl<'de> Visitor<'de> for OneOrMany {
            type Value = Vec<Probe>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(r#"a step such as { command = ["program"] }, or a list of steps"#)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Vec<Probe>, A::Error> {
                Probe::deserialize(MapAccessDeserializer::new(map)).map(|step| vec![step])
            }

            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Vec<Probe>, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(list))
            }
        }

        deserializer.deserialize_any(OneOrMany).map(Steps)
    }
}
