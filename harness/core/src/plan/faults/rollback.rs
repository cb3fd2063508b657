//! Puts a node's older files back. It needs an earlier backup, so only the episode `rollback` injects it.

use crate::plan::FaultKind;
use crate::plan::kind::{Driver, Kind};

pub(crate) static KIND: Kind = Kind {
    singular: "rollback",
    plural: "rollbacks",
    // It needs only a kill, but to a reader of results it is a loss of data.
    released: FaultKind::Damage,
    driver: Driver::Script,
    ..Kind::new("rollback", FaultKind::Kill)
};
