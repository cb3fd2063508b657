//! Everything that serves only the built-in store: its [`adapter`] as a system under test, the [`scenario`]s that only it can
//! run, and how its local clusters [`resize`] and [`restore`].

#![expect(missing_docs, reason = "private to the workspace")]

pub mod adapter;
pub mod resize;
pub mod restore;
pub mod scenario;
