//! Names from earlier releases, kept so that programs written against them still compile.
//!
//! Each submodule holds the aliases that the public module of the same name re-exports. The workspace itself
//! must not use these names.

/// Aliases at the crate root.
pub(crate) mod root {
    pub use crate::check::{objects, online, report, spill as parts};
    pub use crate::display::txn as txn_words;
    pub use crate::formats::jsonl as file;
    pub use crate::models::{key as model, tagged as txn_model};
    pub use crate::{
        Frontier as Impasse, Guarantee as Promise, GuaranteeReport as PromiseReport, GuaranteeStatus as Kept,
        Guarantees as Promises, check_guarantees as promises, frontier as impasse,
    };
}

pub(crate) mod linear {
    pub use crate::linear::{Counterexample as Core, ObservedStates as Sights, minimize as smallest_core};
}

pub(crate) mod models {
    pub use crate::models::{Appendable as Grows, OpResult as Told, independent_groups as tied};
}

pub(crate) mod objects {
    pub use crate::check::objects::check_object as judge_object;
}

pub(crate) mod spill {
    pub use crate::check::spill::SplitOptions as Division;
}

pub(crate) mod txn {
    pub use crate::display::txn::describe_txn as asked;
}
