//! Tests of in-process nodes and their storage, with real sockets and files.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the tests dial nodes, act as fake nodes, wait for them and modify their files"
)]

mod bad_input;
mod cluster;
mod full_disk;
mod layout;
mod links;
mod pipeline;
mod quiesce;
mod repair;
mod storage;
mod support;
