//! A run, from its settings to its verdict.
//!
//! `spec` resolves the settings into one test, and `session` is the lifecycle that plans and scenarios share. [`perform`]
//! takes a session through the phases of a plan. Each job in a phase belongs to another module, and `state` has what
//! they share.
//!
//! | When | Module | Job |
//! | --- | --- | --- |
//! | Before | `introduction` | Says what the run will do |
//! | | `confined` | Keeps the crash test of a cluster from changing other files |
//! | Under load | [`nemesis`], [`episodes`] | Inject the faults |
//! | | `watchdog`, `goals`, `timing` | Supervise the nodes, and decide when the workload ends |
//! | | [`monitor`], `assertions` | Check the nodes' status, the history so far, and the system's own assertions |
//! | | [`commands`], [`jobs`] | Drive the workloads that are more than requests |
//! | After the faults | `healing`, [`recovery`] | Check that the cluster works again |
//! | | `durability`, `audit` | Check that power losses reach the data, and that the data is durable |
//! | At the end | `observation`, `states`, `fault_table`, `expected` | Count what the run has covered, and what it should have |
//! | | `record` | Stores the schedule |
//! | | [`keep_up`] | Leaves a failed cluster running |

#![expect(missing_docs, reason = "private to the workspace")]

pub mod amend;
mod assertions;
mod audit;
mod capabilities;
pub mod commands;
mod confined;
mod durability;
pub mod episodes;
mod expected;
mod fault_table;
mod goals;
mod healing;
mod introduction;
pub mod jobs;
pub mod keep_up;
pub mod memory;
pub mod monitor;
pub mod nemesis;
mod observation;
pub mod perform;
mod record;
pub mod recovery;
pub mod request;
mod running;
pub mod session;
pub mod spec;
mod state;
mod states;
mod timing;
mod transport;
mod watchdog;

pub use self::capabilities::capabilities;
