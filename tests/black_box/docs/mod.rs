//! The documentation agrees with the program, and its commands run as written.

mod commands;
mod links;
mod tables;
