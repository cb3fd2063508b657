//! Connects a Unix socket of the harness to a path that only a node can see.
//!
//! The harness passes the socket to `lab-exec` as its standard input. That process enters the node, and connects it. The
//! harness could not do so itself: the path may be in another mount namespace, or on a simulated disk that it serves.

use std::path::Path;

use anyhow::Context;
use socket2::{SockAddr, SockRef};

/// Connects standard input to the socket at `path`.
pub(crate) fn main(path: &Path) -> anyhow::Result<u8> {
    let context = || format!("connect to the socket {}", path.display());
    // An address holds only 107 bytes of a path.
    if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        std::env::set_current_dir(dir).with_context(context)?;
    }
    let address = SockAddr::unix(path.file_name().unwrap_or_default()).with_context(context)?;
    SockRef::from(&std::io::stdin()).connect(&address).with_context(context)?;
    Ok(0)
}
