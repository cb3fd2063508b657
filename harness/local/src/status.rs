//! The output of `ordeal cluster status`.

use ordeal_client::table::align;

use super::control::NodeStatus;

pub(super) fn as_json(nodes: &[NodeStatus]) -> anyhow::Result<String> {
    let mut text = String::new();
    for node in nodes {
        text += &serde_json::to_string(node)?;
        text.push('\n');
    }
    Ok(text)
}

/// Only the built-in store has several groups to lead.
pub(super) fn as_table(nodes: &[NodeStatus], has_groups: bool) -> String {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let mut rows = vec![["NODE", "HOST", "ROLE", "PID", "ADDRESS", "LEADS", "STATE"].map(str::to_owned)];
    for line in nodes {
        let leads =
            line.leads.iter().map(|group| if has_groups { format!("g{group}") } else { "leader".to_owned() });
        let cells = [
            line.node.to_string(),
            line.hostname.clone().unwrap_or_default(),
            line.role.clone().unwrap_or_default(),
            line.pid.map(|pid| pid.to_string()).unwrap_or_default(),
            line.address.clone(),
            Vec::from_iter(leads).join(" "),
            line.state.clone(),
        ];
        rows.push(cells.map(or_dash));
    }
    let mut text = match nodes.iter().any(|line| line.role.is_some()) {
        true => align(&rows, 0..0),
        false => {
            align(&Vec::from_iter(rows.iter().map(|row| [0, 3, 4, 5, 6].map(|at| row[at].clone()))), 0..0)
        }
    };
    for line in nodes {
        let name = line.hostname.clone().unwrap_or_else(|| line.node.to_string());
        text.extend(line.published.iter().map(|(port, address)| published(&name, *port, address) + "\n"));
    }
    // Every node reports the same faults.
    text.extend(
        nodes.first().iter().flat_map(|line| &line.in_force).map(|fault| format!("in force: {fault}\n")),
    );
    text
}

pub(super) fn published(name: &str, port: u16, address: &str) -> String {
    format!("published: port {port} of {name} at {address}")
}
