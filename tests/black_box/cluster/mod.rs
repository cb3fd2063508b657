//! `ordeal cluster`: local clusters that the user controls.

mod daily;
mod keep_up;
pub(crate) mod local;
pub(crate) mod manual_faults;
mod repairs;
