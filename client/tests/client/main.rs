//! Tests the client against scripted fake nodes, checking both the outcome and the requests that they
//! received.

mod bench;
mod fake;
mod kv;
mod leaders;
mod reads;
mod shards;
mod watch;
mod writes;
