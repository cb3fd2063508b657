//! The sequential models that histories are checked against. Each implements [`Model`](crate::linear::Model),
//! and [`ModelKind`] names them.

mod bank;
mod counter;
pub(crate) mod draining;
pub(crate) mod etcd;
pub mod key;
mod kind;
mod list;
mod lock;
pub(crate) mod queue;
mod register;
mod set;
mod store;
pub mod tagged;
pub(crate) mod versioned;

/// The trait through which the models can be executed directly.
pub use stateright::semantics::SequentialSpec;

pub use bank::{Bank, BankOp, BankRet};
pub use counter::{Counter, CounterOp, CounterRet};
pub use kind::ModelKind;
pub use list::{List, ListOp, ListRet};
pub use lock::{Lock, LockOp, LockRet};
pub use queue::{Queue, QueueOp, QueueRet};
pub use register::{Register, RegisterOp, RegisterRet};
pub use set::{Set, SetOp, SetRet};
pub use store::{Appendable, Compare, OpResult, Store, Test, Txn, TxnOp, TxnRet, independent_groups};
