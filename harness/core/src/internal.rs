//! Plumbing for the other crates of the harness. It may change in any release.

pub use crate::artifacts::fault_log::LoggedKinds;
pub use crate::artifacts::fault_log::{FaultEntry, FaultLog};
pub use crate::artifacts::jepsen::{JepsenHistory, JepsenLogs, JepsenTest};
pub use crate::artifacts::logs::LogFollower;
pub use crate::artifacts::require::Requirement;
pub use crate::artifacts::result::RunResult;
pub use crate::failure::Failure;
pub use crate::lab::directory::copy_tree;
pub use crate::lab::image::PULL_VARIABLE;
pub use crate::lab::procfs::{has_signal, status_field};
pub use crate::lab::sandbox::command::{Launch, this_program};
pub use crate::lab::sandbox::step_kind::StepKind;
pub use crate::lab::stalls::prove_stalls;
pub use crate::observe::is_glob_match;
pub use crate::observe::memory::Memories;
pub use crate::op::emulation::{Emulation, Keys};
pub use crate::op::probe::{PROBE_KEY, probe_write};
pub use crate::op::reject::{reject, unsupported};
pub use crate::plan::has_episodes;
pub use crate::plan::node_names::NodeNames;
pub use crate::plan::timing::{repeated, rescale, round_ms};
pub use crate::plan::validate::check_nodes;
pub use crate::plan::{Fault, KindSet};
pub use crate::problem::signature::{LOST, panic_site};
pub use crate::problem::{LOG_BYTES_MAX, Problem, ProblemKind};
pub use crate::report::bands::Band;
pub use crate::report::compare::{Comparison, Side};
pub use crate::report::entry::Entry;
pub use crate::report::errors::{ErrorCount, error_excerpt};
pub use crate::report::filter::{Filter, Selection};
pub use crate::report::listing::{FileListing, Listing};
pub use crate::report::page::{PAGE_VERSION, STYLE, file_page, html_around, html_filtered, unchecked_page};
pub use crate::report::table::Context as HistoryContext;
pub use crate::run::amend::add_real_time_replay;
pub use crate::run::commands::try_commands;
pub use crate::run::jobs::try_jobs;
pub use crate::run::monitor::invariants::InvariantMonitor;
pub use crate::run::nemesis::action_error::ActionError;
pub use crate::run::nemesis::manual::{CALM_MS, InvalidWords, ManualFault, ManualFaults};
pub use crate::run::recovery::known::KNOWN_FAILURES_VARIABLE;
pub use crate::run::session::Session;
pub use crate::system::build::hash_files;
pub use crate::system::external::commands::COMMAND_PREFIXES;
pub use crate::system::external::secrets::mark_system;
pub use crate::system::external::{EXAMPLE, FILE_NAME, PRESETS, SystemSummary, UPGRADE_FILE_NAME};
pub use crate::system::maelstrom::check_executable;
pub use crate::text::{one_line, printable, quote_tail};
pub use crate::threads::{Lock, alongside, concurrently};
pub use crate::units::{millis, nanos};
pub use crate::verdict::diagnosis::diagnose;
pub use crate::verdict::impact::Impact;
pub use crate::verdict::kind_counts::{KindCounts, counts_of_report};
pub use crate::verdict::requests::requests;
pub use crate::verdict::require::check_requirements;
pub use crate::verdict::workload::{anomalies_of, examine_analysis, outline, ranked, recorded};
pub use crate::workload::load::trial;
pub use crate::workload::own_check::{OwnCheck, OwnHistory};

macro_rules! expose {
    ($($name:ident = $($path:ident)::+;)*) => {$(
        pub mod $name {
            pub use crate::$($path)::+::*;
        }
    )*};
}

expose! {
    crash_test = crash_test;
    diagnosis = report::diagnosis;
    episodes = run::nemesis::episodes;
    escape = escape;
    histories = verdict::histories;
    host = lab::sandbox::host;
    live = report::live;
    maelstrom = plan::maelstrom;
    registry = workload::registry;
    repeat = report::repeat;
    router = lab::router;
    secrets = secrets;
    spec = run::spec;
}
