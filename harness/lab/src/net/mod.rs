//! Network backends and the faults that they inject.

pub mod existing;
pub mod impairment;
pub mod kernel;
mod nonblocking;
pub mod partition;
pub mod proxy;
