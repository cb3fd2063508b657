//! The ports that a local cluster forwards from the host's loopback address.

use std::num::NonZeroU16;

use serde::Deserialize;

/// An entry of `publish`: `HOST:PORT`, or `PORT` for any free port of the host.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Published {
    pub(super) host: u16,
    pub(super) port: NonZeroU16,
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
