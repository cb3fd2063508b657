//! Black-box tests of the WAL's guarantees under crashes and corruption.
//!
//! `ORDEAL_WAL_CASES=1000000` runs a million crashes, and `ORDEAL_WAL_WHOLE=1` flips every bit. Under Miri,
//! only small in-memory tests run (`common::shorter`).

mod basic;
mod common;
#[cfg(not(miri))]
mod counts;
mod crash;
#[cfg(not(miri))]
mod damage;
#[cfg(not(miri))]
mod directory;
#[cfg(not(miri))]
mod fuzz;
mod golden;
#[cfg(not(miri))]
mod os_errors;
#[cfg(not(miri))]
mod read_errors;
mod recovery;
mod script;
