//! The ports that a local cluster forwards from the host's loopback address.

use std::num::NonZeroU16;

use ordeal_base::node_id::NodeId;
use serde::Deserialize;

use super::ExternalSystem;

/// An entry of `publish`: `HOST:PORT`, or `PORT` for any free port of the host.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Published {
    host: u16,
    port: NonZeroU16,
}

impl TryFrom<String> for Published {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (host, port) = text.split_once(':').unwrap_or(("0", &text));
        let (host, port) =
            host.parse().ok().zip(port.parse().ok()).ok_or("expected ports like \"8080:80\" or \"80\"")?;
        Ok(Published { host, port })
    }
}

impl ExternalSystem {
    /// Returns the published ports of a node, each after the port that it wants on the host, or zero.
    pub fn published_ports(&self, node: NodeId) -> Vec<(u16, u16)> {
        self.file_of(node).publish.iter().map(|it| (it.host, it.port.get())).collect()
    }
}
