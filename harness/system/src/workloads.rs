//! What a system declares about its workloads, if it does not simply take all general ones.

use std::process::Command;

use ordeal_history::models::ModelKind;

/// The workloads that a system lists or defines.
pub trait Workloads {
    /// Returns their names. The first is the default.
    fn names(&self) -> Vec<String>;

    /// Returns whether the workload with this name is that of the user's commands.
    fn is_commands(&self, workload: &str) -> bool;

    /// Returns the workloads that a built-in client has without emulation, or `None` for any other client.
    fn native_workloads(&self) -> Option<&'static [&'static str]>;

    /// Returns the workloads that are to be emulated with the client's key-value calls.
    fn emulated_workloads(&self) -> &[String];

    /// Returns the programs of the workload with this name, if the system defines it.
    fn own_workload(&self, name: &str) -> anyhow::Result<Option<WorkloadPrograms>>;
}

/// The programs of a workload that a system defines. It has either a checker or a model.
pub struct WorkloadPrograms {
    pub generator: Command,
    pub checker: Option<Command>,
    pub model: Option<ModelKind>,
    pub model_program: Option<Command>,
}
