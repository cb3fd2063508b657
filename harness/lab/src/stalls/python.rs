//! Varies the interval at which the threads of CPython take turns, as `sys.setswitchinterval` does.
//!
//! The interval is written to the interpreter's memory, which also works in a container and whatever the command line
//! is. Its position differs between versions, so it is found by the default value and the fields that follow it.

use super::program::Program;
use crate::tracer::tracee::Memory;

pub(super) const DEFAULT_INTERVAL_US: u64 = 5_000;
/// The intervals that are drawn. The shortest has shown the most.
pub(super) const INTERVALS_US: [u64; 5] = [1, 1, 1, 20, 400];
pub(super) const NOT_FOUND: &str =
    "Python: its switch interval was not found, or the program has set its own";

pub(super) fn is_python(program: &Program) -> bool {
    program.modules.iter().any(|module| module.table.python_state.is_some())
}

/// Sets the interval, and returns whether it was found.
pub(super) fn set_switch_interval(program: &Program, interval_us: u64) -> bool {
    program.modules.iter().any(|module| {
        let Some((offset, size)) = module.table.python_state else { return false };
        let state = module.base.wrapping_add(offset);
        let known = &module.table.switch_interval_at;
        let Some(at) = known.get().copied().or_else(|| find(&program.memory, state, size)) else {
            return false;
        };
        known.get_or_init(|| at);
        // An interval that the program has chosen stays.
        let is_replaceable = |value: &u64| *value == DEFAULT_INTERVAL_US || INTERVALS_US.contains(value);
        program.memory.words(state + at).is_ok_and(|words| words.first().is_some_and(is_replaceable))
            && program.memory.write(state + at, &interval_us.to_le_bytes()).is_ok()
    })
}

/// Looks for the only default interval that is followed by a pointer to the lock's last holder, and by the flag `locked`.
fn find(memory: &Memory, state: u64, size: u64) -> Option<u64> {
    let bytes = memory.read(state, size.min(1 << 24)).ok()?;
    let words = Vec::from_iter(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes));
    let is_lock = |fields: &[u64]| {
        fields[0] == DEFAULT_INTERVAL_US && fields[2] <= 1 && memory.read(fields[1], 1).is_ok()
    };
    let mut found = (0..).step_by(8).zip(words.windows(3)).filter(|(_, fields)| is_lock(fields));
    let (at, _) = found.next()?;
    found.next().is_none().then_some(at)
}
