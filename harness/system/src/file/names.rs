//! The host names of the nodes, and the lines of `/etc/hosts` that resolve them.

use std::collections::BTreeSet;

use super::roles::Layout;
use super::template::Hosts;

/// The kernel's limit.
const HOSTNAME_BYTES_MAX: usize = 64;
/// The limit of DNS.
const ALIAS_BYTES_MAX: usize = 253;
/// musl ignores what follows the first 511 bytes of a line.
const LINE_BYTES_MAX: usize = 500;

/// Returns the lines of `/etc/hosts`. A node also has its number as a name, unless the user has given that name away.
pub(crate) fn host_lines(layout: &Layout, hosts: &Hosts) -> String {
    let mut present = Vec::new();
    for (&id, node) in &layout.nodes {
        present.extend(layout.ip_of(id, hosts).map(|ip| (id, ip, &node.names)));
    }
    let taken =
        BTreeSet::from_iter(present.iter().flat_map(|(_, _, names)| *names).map(|name| name.to_lowercase()));
    let mut text = String::new();
    for (id, ip, names) in present {
        let number = Some(id.to_string()).filter(|name| !layout.table(id).is_job && !taken.contains(name));
        let mut written = BTreeSet::new();
        let mut line = ip.to_string();
        // A name on two lines would resolve to this address twice.
        for name in names.iter().chain(&number).filter(|name| written.insert(name.to_lowercase())) {
            if line.len() + name.len() >= LINE_BYTES_MAX {
                text += &std::mem::replace(&mut line, format!("\n{ip}"));
            }
            line += &format!(" {name}");
        }
        text += &format!("{line}\n");
    }
    text
}

/// Returns whether a text can be the name of a role, or the host name of a node.
pub(crate) fn is_hostname(name: &str) -> bool {
    name.len() <= HOSTNAME_BYTES_MAX && is_alias(name)
}

/// Returns whether a text can be a further name of a node.
pub(crate) fn is_alias(name: &str) -> bool {
    (1..=ALIAS_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}
