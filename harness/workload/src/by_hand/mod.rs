//! Operations that a person types, such as `add s0 7`.
//!
//! Each operation that a workload has is described by a `Form`, which is an example of it. The example shows the
//! person what to type, and tells the parser whether there is a key and which type the value has. `forms` lists those
//! of the general workloads. Those of any other are the first operations that its generator draws.

mod forms;
mod guarded_bank;
mod words;

use std::fmt::Write;
use std::path::Path;

use anyhow::{anyhow, bail};
use ordeal_base::text::printable;
use ordeal_history::Call;
use ordeal_system::op::Op;
use ordeal_system::{Capabilities, Feature, System};

use super::key_value::MIXED;
use super::registry;

/// The operations that the client of one system can be given.
pub struct Catalog {
    /// Those of the default workload come first.
    forms: Vec<Form>,
    capabilities: Capabilities,
}

/// One kind of operation.
#[derive(Clone)]
struct Form {
    workload: String,
    example: Op,
    /// Its effect. That is known only for the general workloads.
    about: Option<&'static str>,
}

impl Catalog {
    /// Collects the operations of one workload, or of all that the system has. `dir` receives the log of a generator.
    pub fn of(system: &dyn System, workload: Option<&str>, dir: &Path) -> anyhow::Result<Catalog> {
        let capabilities = system.capabilities();
        if let Some(declared) = system.workloads() {
            registry::register_file(declared)?;
        }
        let mut names = match (workload, system.workloads()) {
            (Some(name), _) => vec![name.to_owned()],
            (None, Some(declared)) => declared.names(),
            (None, None) => registry::general().map(|builtin| builtin.name.to_owned()).collect(),
        };
        if let Some(declared) = system.workloads() {
            names.retain(|name| !declared.is_commands(name));
        }
        if names.is_empty() {
            bail!("there are no operations for a client\nhint: run a command with `ordeal cluster exec`");
        }
        if workload.is_none() && names.iter().any(|name| name == MIXED) {
            for companion in registry::find(MIXED, &capabilities)?.companions(&capabilities.features) {
                names.push(companion.workload().name().to_owned());
            }
        }
        let mut catalog = Catalog { forms: Vec::new(), capabilities };
        for name in names {
            for form in forms::of(&registry::find(&name, &catalog.capabilities)?, dir)? {
                let is_undeclared = form.example.call() == Some(&Call::Delete)
                    && workload.is_none()
                    && !catalog.capabilities.features.contains(&Feature::Delete);
                if !is_undeclared && !catalog.forms.iter().any(|known| known.is_same(&form)) {
                    catalog.forms.push(form);
                }
            }
        }
        Ok(catalog)
    }

    /// Returns the operation with the function `f` and these arguments. An error lists what could have been meant.
    pub fn parse(&self, f: &str, arguments: &[String]) -> anyhow::Result<Op> {
        let form = self.find(f, arguments)?;
        let mut op = words::parse(&form, arguments).map_err(|error| {
            let same_name = Vec::from_iter(self.forms.iter().filter(|form| form.example.f == f));
            anyhow!(
                "{}: {error}\nhint: after the node, write it like this:\n{}",
                printable(f),
                table(&same_name)
            )
        })?;
        if op.call().is_none() {
            let entry = registry::find(&form.workload, &self.capabilities)?;
            let emulation = match entry.builtin() {
                Some(builtin) if builtin.is_key_value => Some(guarded_bank::emulate as _),
                Some(builtin) => builtin.emulation,
                None => None,
            };
            op.origin = Some((form.workload.as_str().into(), emulation));
        }
        Ok(op)
    }

    /// Returns an example of each operation, one per line.
    pub fn examples(&self) -> String {
        table(&Vec::from_iter(&self.forms))
    }

    /// Of several workloads with such a function, takes plain keys or else the default workload.
    fn find(&self, f: &str, arguments: &[String]) -> anyhow::Result<Form> {
        let named = Vec::from_iter(self.forms.iter().filter(|form| form.example.f == f));
        let default = self.forms.first().map(|form| form.workload.as_str());
        let on_plain_key = named.iter().find(|form| form.is_on_plain_key());
        let of_default = named.iter().find(|form| Some(form.workload.as_str()) == default);
        if let Some(form) = on_plain_key.or(of_default) {
            return Ok((*form).clone());
        }
        match named[..] {
            [form] => return Ok(form.clone()),
            [] => {}
            _ => bail!("several workloads have `{}`\nhint: name one:\n{}", printable(f), table(&named)),
        }
        // A generator may have more operations than it has drawn.
        if let Some(first) = self.forms.first()
            && self.forms.iter().all(|form| form.about.is_none() && form.workload == first.workload)
        {
            let example = if arguments.len() > 1 { Op::new(f, ()).on("") } else { Op::new(f, ()) };
            return Ok(Form { example, ..first.clone() });
        }
        bail!(
            "unknown operation `{}`\nhint: after the node, write one of these:\n{}",
            printable(f),
            self.examples()
        )
    }
}

impl Form {
    /// Several workloads share such a call, and a client cannot tell which has sent it.
    fn is_on_plain_key(&self) -> bool {
        self.example.call().is_some_and(|call| !matches!(call, Call::Txn(_)))
    }

    fn is_same(&self, other: &Form) -> bool {
        let have_same_origin =
            self.workload == other.workload || (self.is_on_plain_key() && other.is_on_plain_key());
        have_same_origin && self.example.f == other.example.f
    }
}

/// Returns an example of each operation of the general workloads, one per line.
pub fn general_examples() -> String {
    table(&Vec::from_iter(&forms::general()))
}

/// Lists the examples as they are typed, each with a comment.
fn table(forms: &[&Form]) -> String {
    let mut text = String::new();
    for form in forms {
        let mut line = words::of(&form.example);
        if !form.is_on_plain_key() {
            line = format!("-w {} {line}", form.workload);
        }
        let _ = match form.about {
            Some(about) => writeln!(text, "  {line:<30}  # {about}"),
            None => writeln!(text, "  {}", printable(&line)),
        };
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests;
