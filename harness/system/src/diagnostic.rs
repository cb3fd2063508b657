//! A query of a node's state at the end of a run, such as its list of members.

use std::net::SocketAddr;

use ordeal_base::text::end;
use ordeal_client::wire::NodeId;
use ordeal_output::secrets::Foreign;
use serde::{Deserialize, Serialize};

/// Half of what is kept of any command's output, so a secret that was cut there is not in the rest.
const OUTPUT_BYTES_MAX: usize = 32 << 10;

/// The answer of one node to one of the system's diagnostics. Its secrets are masked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnostic {
    pub node: NodeId,
    pub name: String,
    pub output: String,
    /// Whether the output lacks its start, because it was too long.
    pub is_cut: bool,
    /// Why it failed or gave no answer, if it did.
    pub error: Option<String>,
}

/// How a node of a running cluster is reached.
#[derive(Debug, Clone)]
pub struct NodeAccess {
    pub node: NodeId,
    /// Absent until the node has started for the first time.
    pub address: Option<SocketAddr>,
}

impl Diagnostic {
    pub fn new(node: NodeId, name: &str, output: &Foreign, error: Option<&str>) -> Diagnostic {
        // A secret must be whole to be found, so the masking comes before the cut.
        let masked = output.masked();
        let kept = end(&masked, OUTPUT_BYTES_MAX);
        Diagnostic {
            node,
            name: name.to_owned(),
            output: kept.to_owned(),
            is_cut: kept.len() < masked.len(),
            error: error.map(str::to_owned),
        }
    }
}
