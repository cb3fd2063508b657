//! `ordeal check` and the other commands that read histories.

pub(crate) mod histories;
mod imports;
mod isolation;
mod limits;
mod misread;
mod notation;
mod own_models;
mod peer_results;
mod tables;
