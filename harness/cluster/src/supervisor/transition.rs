//! The former names of two methods, until their callers follow.

use ordeal_system::ExternalSystem;

use super::Supervisor;

impl Supervisor {
    pub fn check_started(&self, _system: &ExternalSystem) -> anyhow::Result<()> {
        self.check_boot()
    }

    pub fn await_settled(&self, _system: &ExternalSystem, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        self.await_settling(give_up)
    }
}
