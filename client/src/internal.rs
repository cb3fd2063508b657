//! Items that only Ordeal's other crates use. They may change in any release.

pub use crate::cli::connect::check_against_directory;
pub use crate::shards::creation;
pub use crate::survey::{Survey, SurveyError};
pub use crate::table::align;
pub use crate::topology::{
    Down, FAULT_TOLERANT_VOTERS, Group, GroupState, Membership, Plan, Refusal, Topology,
};
