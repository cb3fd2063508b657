//! Puts a node's older files back. It needs an earlier backup, so only the episode `rollback` injects it.

use super::added::AddedKind;
use crate::plan::FaultKind;

pub(crate) const KIND: AddedKind = AddedKind {
    name: "rollback",
    noun: ("rollback", "rollbacks"),
    nearest: FaultKind::Damage,
    has_victims: true,
    read: None,
    episode: None,
};
