//! The two versions of a system during a rolling upgrade.
//!
//! The older version decides how a node runs until it is replaced. Probes and clients are always those of the newer.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::ensure;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;

use super::ExternalSystem;

/// The name of the older version's file in a run directory.
pub const UPGRADE_FILE_NAME: &str = "upgrade-from.toml";

#[derive(Debug)]
pub(super) struct Upgrade {
    from: Box<ExternalSystem>,
    replaced: Mutex<BTreeSet<NodeId>>,
    /// The replaced nodes that still have the older version's `[files]`.
    with_old_files: Mutex<BTreeSet<NodeId>>,
}

impl ExternalSystem {
    /// Makes the nodes start as `from` says: another file, or assignments such as `a=1,b=2` on top of `set`.
    pub fn upgrade_from(&mut self, name: &str, set: &[String], from: &Path) -> anyhow::Result<()> {
        let text = from.to_string_lossy();
        let mut from = match text.contains('=') && !from.exists() {
            true => ExternalSystem::load(name, &[set, &assignments(&text)].concat())?,
            false => ExternalSystem::load(&text, &[])?,
        };
        let shape = |system: &ExternalSystem| {
            Vec::from_iter(system.layout.nodes.keys().map(|&node| system.layout.table(node).role.clone()))
        };
        ensure!(
            shape(&from) == shape(self),
            "--upgrade-from: the two versions differ in their roles\nhint: both need the same nodes"
        );
        from.node_values = Arc::clone(&self.node_values);
        from.reporting = Arc::clone(&self.reporting);
        let (replaced, with_old_files) = Default::default();
        self.upgrade = Some(Upgrade { from: Box::new(from), replaced, with_old_files });
        Ok(())
    }

    pub(super) fn previous(&self) -> Option<&ExternalSystem> {
        self.upgrade.as_ref().map(|upgrade| &*upgrade.from)
    }

    /// Returns the version that a node runs from its next start. One that may not be killed starts on the newer.
    pub fn version_of(&self, node: NodeId) -> &ExternalSystem {
        let is_replaceable = || {
            self.layout.table(node).is_job || self.file_of(node).faults().names().contains(&"kill".to_owned())
        };
        let upgrade =
            self.upgrade.as_ref().filter(|it| !it.replaced.locked().contains(&node) && is_replaceable());
        upgrade.map_or(self, |upgrade| &upgrade.from)
    }

    pub(super) fn outdated_nodes(&self) -> Vec<NodeId> {
        let nodes = self.hosts.get().into_iter().flat_map(|hosts| hosts.keys().copied());
        nodes.filter(|&node| !std::ptr::eq(self.version_of(node), self)).collect()
    }

    pub(super) fn replace(&self, node: NodeId) {
        if let Some(upgrade) = &self.upgrade {
            upgrade.replaced.locked().insert(node);
            upgrade.with_old_files.locked().insert(node);
        }
    }

    /// Returns, once, the `[files]` in which a node that has been replaced differs from its older version.
    pub fn changed_files(&self, place: &crate::Place) -> anyhow::Result<Vec<(String, String)>> {
        let Some(upgrade) = self.upgrade.as_ref().filter(|it| it.with_old_files.locked().remove(&place.node))
        else {
            return Ok(Vec::new());
        };
        let (old, mut new) = (upgrade.from.render_files(place)?, self.render_files(place)?);
        new.retain(|file| !old.contains(file));
        Ok(new)
    }
}

/// Splits `a=1,b=2`. A part without `=` continues the value before it.
fn assignments(text: &str) -> Vec<String> {
    text.split(',').fold(Vec::new(), |mut all: Vec<String>, part| {
        match all.last_mut().filter(|_| !part.contains('=')) {
            Some(last) => *last += &format!(",{part}"),
            None => all.push(part.to_owned()),
        }
        all
    })
}
