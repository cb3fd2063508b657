//! Function stalls, which pause single threads during the whole run. `run::nemesis::stalls` injects them.

use crate::plan::FaultKind;
use crate::plan::kind::{Driver, Kind};

pub(crate) static KIND: Kind = Kind {
    singular: "function stall",
    plural: "function stalls",
    driver: Driver::Background,
    ..Kind::new("stalls", FaultKind::Pause)
};
