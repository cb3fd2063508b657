//! The user's own systems: system files, their clients, and containers.

mod clients;
mod compose_files;
pub(crate) mod containers;
mod etcd_login;
mod files;
mod names;
mod node_values;
mod output_limits;
mod ovsdb;
mod restarts;
mod roles;
mod secrets;
mod services;
