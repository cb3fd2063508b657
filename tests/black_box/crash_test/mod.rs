//! `ordeal crash-test`, on servers and on commands.

mod commands;
mod confinement;
mod findings;
mod isolation;
mod servers;
