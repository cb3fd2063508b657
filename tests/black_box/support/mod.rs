//! Helpers that the tests of several commands share.

pub(crate) mod example;
pub(crate) mod tab;
