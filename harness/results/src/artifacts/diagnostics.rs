//! `diagnostics.json`: what the nodes of a failing run said about their state, just before they were stopped.

use ordeal_system::Diagnostic;
use serde::{Deserialize, Serialize};

use super::rundir::{read_json, write_json};
use super::{RunDir, StoreError};

const FILE: &str = "diagnostics.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    diagnostics: Vec<Diagnostic>,
}

impl RunDir {
    /// Reads the diagnostics, in the order of their nodes. A run without any has no such file.
    pub fn read_diagnostics(&self) -> Vec<Diagnostic> {
        match read_json(&self.path().join(FILE)) {
            Ok(Stored { version: VERSION, diagnostics }) => diagnostics,
            _ => Vec::new(),
        }
    }

    /// Writes the diagnostics, if there are any.
    pub fn write_diagnostics(&self, diagnostics: Vec<Diagnostic>) -> Result<(), StoreError> {
        if diagnostics.is_empty() {
            return Ok(());
        }
        write_json(&self.path().join(FILE), &Stored { version: VERSION, diagnostics })
    }
}
