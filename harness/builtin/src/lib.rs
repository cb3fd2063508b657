//! The built-in store as a system under test: its [`adapter`], and the [`scenario`]s that only it can run.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod adapter;
pub mod scenario;
