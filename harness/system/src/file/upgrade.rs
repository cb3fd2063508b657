//! The two versions of a system during a rolling upgrade.
//!
//! The older version decides how a node runs until it is replaced. Probes and clients are always those of the newer.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::ensure;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

use super::ExternalSystem;
use super::node_files::NodeFiles;
use super::roles::Layout;
use crate::Place;

/// The name of the older version's file in a run directory.
pub const UPGRADE_FILE_NAME: &str = "upgrade-from.toml";

#[derive(Debug)]
pub(super) struct Upgrade {
    from: Box<ExternalSystem>,
    replaced: Mutex<BTreeSet<NodeId>>,
    /// The replaced nodes that still have the older version's `[files]`.
    with_old_files: Mutex<BTreeSet<NodeId>>,
}

impl Upgrade {
    /// Loads the older version of `newer`, which was itself loaded as `name` with the assignments `set`.
    pub(super) fn load(
        newer: &ExternalSystem,
        name: &str,
        set: &[String],
        from: &Path,
    ) -> anyhow::Result<Upgrade> {
        let text = from.to_string_lossy();
        let mut from = match text.contains('=') && !from.exists() {
            true => ExternalSystem::load(name, &[set, &assignments(&text)].concat())?,
            false => ExternalSystem::load(&text, &[])?,
        };
        let shape = |system: &ExternalSystem| {
            Vec::from_iter(system.layout.nodes.keys().map(|&node| system.layout.table(node).role.clone()))
        };
        ensure!(
            shape(&from) == shape(newer),
            "--upgrade-from: the two versions differ in their roles\nhint: both need the same nodes"
        );
        from.node_values = Arc::clone(&newer.node_values);
        from.reporting = Arc::clone(&newer.reporting);
        Ok(Upgrade { from: Box::new(from), replaced: Mutex::default(), with_old_files: Mutex::default() })
    }

    pub(super) fn older(&self) -> &ExternalSystem {
        &self.from
    }

    /// Returns whether a node's next start runs the older version. One that may not be killed starts on the newer.
    pub(super) fn is_outdated(&self, newer: &Layout, node: NodeId) -> bool {
        let table = newer.table(node);
        !self.replaced.locked().contains(&node)
            && (table.is_job || table.file.faults().names().contains(&"kill".to_owned()))
    }

    pub(super) fn replace(&self, node: NodeId) {
        self.replaced.locked().insert(node);
        self.with_old_files.locked().insert(node);
    }

    /// Returns, once, the `[files]` in which a node that has been replaced differs from its older version.
    pub(super) fn take_changed_files(
        &self,
        newer: &NodeFiles<'_>,
        place: &Place,
    ) -> anyhow::Result<Vec<(String, String)>> {
        if !self.with_old_files.locked().remove(&place.node) {
            return Ok(Vec::new());
        }
        let old = self.from.node_files().render_files(place)?;
        let mut new = newer.render_files(place)?;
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
