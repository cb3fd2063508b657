//! The workloads by name: the built-in ones, and those that a system file or a Rust test adds.

use std::sync::{Arc, Mutex};

use anyhow::{Context, bail, ensure};
use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_history::check::Consistency;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_plan::{Options, WorkloadName};
use ordeal_system::{Capabilities, Feature, Workloads};

pub use super::builtin::{Builtin, ConsistencyOptions};
use super::process::ProcessWorkload;
use super::{Workload, key_value, maelstrom};

/// The built-in workloads that any system can have. To add one, write its file and list it here.
const GENERAL: &[Builtin] = &[
    super::set::WORKLOAD,
    super::log::WORKLOAD,
    super::queue::WORKLOAD,
    super::lock::WORKLOAD,
    super::watch::WORKLOAD,
    super::listing::WORKLOAD,
    super::transfers::WORKLOAD,
    super::rw_register::WORKLOAD,
    super::counter::WORKLOAD,
    super::ids::WORKLOAD,
];

/// Those that only a system file can have.
pub const OF_FILES: &[Builtin] = &[super::jobs::WORKLOAD];

static REGISTERED: Mutex<Vec<Arc<dyn Workload>>> = Mutex::new(Vec::new());

/// A workload that was found by name.
#[derive(Clone)]
pub enum Entry {
    Builtin(Builtin),
    Custom(Arc<dyn Workload>),
}

impl Entry {
    /// Returns whether a system's promise applies to this workload.
    pub fn takes(&self, model: &ConsistencyModel) -> bool {
        match self.consistency_options() {
            Some(ConsistencyOptions::Isolation) => model.consistency().is_none(),
            Some(ConsistencyOptions::Objects) => model.consistency().is_some(),
            Some(ConsistencyOptions::Fixed) => false,
            None => true,
        }
    }

    pub fn workload(&self) -> &dyn Workload {
        match self {
            Entry::Builtin(builtin) => builtin,
            Entry::Custom(workload) => workload.as_ref(),
        }
    }

    /// Returns `None` for a user's workload, whose checker gets any consistency models.
    pub fn consistency_options(&self) -> Option<ConsistencyOptions> {
        self.builtin().map(|builtin| builtin.consistency_options)
    }

    pub fn is_key_value(&self) -> bool {
        self.builtin().is_some_and(|builtin| builtin.is_key_value)
    }

    /// Returns whether this is the built-in `jobs`, and not a user's workload with that name.
    pub fn is_jobs(&self) -> bool {
        self.builtin().is_some_and(|builtin| builtin.name == super::jobs::WORKLOAD.name)
    }

    pub fn builtin(&self) -> Option<&Builtin> {
        if let Entry::Builtin(builtin) = self { Some(builtin) } else { None }
    }

    /// Returns the workloads that run beside this one, each with a history of its own.
    pub fn companions(&self, features: &[Feature]) -> Vec<Entry> {
        let joins = |builtin: &&Builtin| builtin.joins_mix.is_some_and(|it| features.contains(&it));
        let is_mix = self.workload().name() == key_value::MIXED;
        GENERAL.iter().filter(joins).filter(|_| is_mix).copied().map(Entry::Builtin).collect()
    }
}

/// Returns the built-in workloads of systems with sockets, one for each name.
pub fn general() -> impl Iterator<Item = &'static Builtin> {
    let is_new = |it: &&Builtin| key_value::WORKLOADS.iter().all(|other| other.name != it.name);
    key_value::WORKLOADS.iter().chain(GENERAL.iter().filter(is_new))
}

/// Returns Maelstrom's workloads, which other systems can have too.
pub fn of_maelstrom() -> &'static [Builtin] {
    maelstrom::WORKLOADS
}

/// Finds a workload. A bank is made of guarded transactions if the system has them, and else of transfers.
pub fn find(name: &str, system: &Capabilities) -> anyhow::Result<Entry> {
    let registered = REGISTERED.locked();
    if let Some(workload) = registered.iter().rfind(|workload| workload.name() == name) {
        return Ok(Entry::Custom(Arc::clone(workload)));
    }
    let calls = key_value::WORKLOADS.iter().filter(|it| system.guarded_transactions || it.name != "bank");
    let found =
        calls.chain(GENERAL).chain(OF_FILES).chain(maelstrom::WORKLOADS).find(|builtin| builtin.name == name);
    found.copied().map(Entry::Builtin).with_context(|| {
        let names = Vec::from_iter(general().chain(OF_FILES).map(|builtin| builtin.name)).join(", ");
        format!("unknown workload `{}`\nhint: the built-in ones are {names}", printable(name))
    })
}

/// Finds the workload that the options name, and refuses consistency models that it cannot be checked against.
pub fn select(options: &mut Options, capabilities: &Capabilities) -> anyhow::Result<Entry> {
    use Consistency::{Acknowledged, Convergent, Durable, Regular, Sequential};
    use ConsistencyOptions::{Fixed, Isolation, Objects};
    let entry = find(options.settings().workload.as_str(), capabilities)?;
    ensure!(
        !entry.is_jobs() || options.system.is_some(),
        "the workload jobs needs a system with workers\nhint: name one with --system; see docs/workloads.md"
    );
    for model in &options.consistency_models {
        let hint = match (entry.consistency_options(), model.consistency()) {
            _ if entry.is_jobs() => "leave it out, and set `promise` in [jobs] of the system file",
            (Some(Fixed), None | Some(Convergent | Acknowledged | Durable | Regular | Sequential)) => {
                "leave it out, or use --workload list-append or mixed"
            }
            (Some(Objects), None) => {
                "use linearizable, sequential, regular, durable, acknowledged or convergent, or --workload list-append"
            }
            (Some(Isolation), Some(Convergent | Acknowledged | Durable | Regular)) => {
                "use an isolation level, such as read-committed"
            }
            _ => continue,
        };
        let name = entry.workload().name();
        bail!("--consistency-models {model} does not apply to the workload {name}\nhint: {hint}");
    }
    ConsistencyModel::require_compatible(&options.consistency_models).map_err(anyhow::Error::msg)?;
    if entry.consistency_options() == Some(Fixed) {
        options.consistency_models.clear();
    }
    Ok(entry)
}

/// Adds a workload for the rest of this process. It hides a built-in one with the same name.
pub fn register(workload: Arc<dyn Workload>) -> anyhow::Result<()> {
    let name = workload.name();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    ensure!(
        is_plain && (1..=64).contains(&name.len()),
        "the name of a workload has 1 to 64 letters, digits, `-` or `_`, but this is {name:?}"
    );
    ensure!(
        !WorkloadName::from(name).is_reserved(),
        "`{name}` is the name of a built-in workload\nhint: choose another"
    );
    REGISTERED.locked().push(workload);
    Ok(())
}

/// Registers the workloads that a system file defines, and checks that its client can run those that it lists.
pub fn register_file(system: &dyn Workloads) -> anyhow::Result<()> {
    let is_emulated = |name: &str| GENERAL.iter().any(|it| it.name == name && it.emulation.is_some());
    for name in system.emulated_workloads() {
        ensure!(is_emulated(name), "`emulate`: the workload {name:?} cannot be emulated on plain keys");
    }
    for name in system.names() {
        if system.is_commands(&name) {
            register(Arc::new(super::commands::Commands))?;
            continue;
        }
        match (system.own_workload(&name), system.native_workloads()) {
            (Ok(Some(programs)), _) => register(Arc::new(ProcessWorkload { name, programs }))?,
            // A missing program is reported when the system is started.
            (Err(_), _) => {}
            (Ok(None), Some(native)) if !native.contains(&name.as_str()) && !is_emulated(&name) => {
                bail!("`workloads`: this client cannot run {name:?}, expected some of {}", native.join(", "));
            }
            (Ok(None), _) => _ = find(&name, &Capabilities::default()).context("`workloads`")?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserved_names_are_those_of_the_key_value_and_maelstrom_workloads() {
        let names = Vec::from_iter(of_maelstrom().iter().map(|builtin| builtin.name));
        assert_eq!(names, WorkloadName::OF_MAELSTROM);
        for builtin in general().chain(OF_FILES) {
            assert_eq!(
                WorkloadName::from(builtin.name).is_reserved(),
                builtin.is_key_value,
                "{}",
                builtin.name
            );
        }
    }
}
