//! The ways in which a recovery can fail.

use std::time::Duration;

use ordeal_history::display::{printable, shortened};
use serde::Serialize;

use crate::exit::Cause;
use crate::verdict::full_stop;

const SENTENCE_CHARS_MAX: usize = 600;

/// The failure of one recovery.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Problem {
    #[serde(skip)]
    pub(super) cause: Cause,
    pub(super) kind: String,
    #[serde(rename = "what")]
    pub(super) description: String,
    /// The server's last lines.
    pub(super) output: Vec<String>,
}

impl Problem {
    pub(super) fn violation(kind: &str, description: &str) -> Problem {
        let description = printable(&shortened(&full_stop(description), SENTENCE_CHARS_MAX));
        Problem { cause: Cause::NotLinearizable, kind: printable(kind), description, output: Vec::new() }
    }

    pub(super) fn crash(cause: &str, output: Vec<String>) -> Problem {
        let description = format!("The server stopped: {cause}.");
        Problem { cause: Cause::Cluster, kind: "server exit".to_owned(), description, output }
    }

    pub(super) fn unavailable(timeout: Duration, reason: &str) -> Problem {
        let description = format!("The server did not serve within {timeout:.1?}: {reason}");
        Problem { cause: Cause::Cluster, kind: "no recovery".to_owned(), description, output: Vec::new() }
    }
}
