//! Renders and writes the `[files]` of a node.
//!
//! An init step may need the very file that will name the values which such steps capture. So each file is first written
//! *early*, with those values empty. One whose text then changes is *late*, and is written again just before its node first
//! starts.

use std::fs;
use std::path::Path;

use anyhow::Context;

use super::attachment::Attachment;
use super::captures::Captures;
use super::images::Images;
use super::roles::Layout;
use super::template::Scope;
use super::variables::Variables;
use super::volumes::Volumes;
use crate::Place;

/// The `[files]` of the nodes and jobs.
#[derive(Clone, Copy)]
pub(super) struct NodeFiles<'a> {
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) images: Images<'a>,
    pub(super) captures: Captures<'a>,
    pub(super) variables: Variables<'a>,
    pub(super) volumes: Volumes<'a>,
}

impl NodeFiles<'_> {
    /// Renders the late files of a node, whose steps have run.
    pub(super) fn late_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        let early = self.early_files(place)?;
        let scope = self.variables.node_scope(place)?;
        let mut files = Vec::new();
        for (name, template) in &scope.file.files {
            let text = self.captures.explain_missing_value(scope.render(template)).context("[files]")?;
            let file = (name.clone(), text);
            if !early.contains(&file) {
                files.push(file);
            }
        }
        Ok(files)
    }

    /// Writes the volumes and the `[files]` of the node at `place` into `dir`, as its init steps need them.
    pub(super) fn write_files(&self, place: &Place, dir: &Path) -> anyhow::Result<()> {
        if let Some(cluster) =
            self.attachment.cluster_dir.get().filter(|_| self.images.image_of(place.node).is_some())
        {
            self.volumes.fill_volumes(place.node, dir, cluster)?;
        }
        write_all(dir, &self.early_files(place)?)
    }

    pub(super) fn render_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        self.render_files_in(&self.variables.node_scope(place)?)
    }

    /// Renders the `[files]` as they are before any init step.
    fn early_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        self.render_files_in(
            &self.variables.node_scope(place)?.with_empty_node_fields(&self.layout.node_value_names()),
        )
    }

    /// Renders the `[files]` of a node, except those that may lack a captured value.
    fn render_files_in(&self, scope: &Scope<'_>) -> anyhow::Result<Vec<(String, String)>> {
        let mut files = Vec::new();
        for (name, template) in &scope.file.files {
            match scope.render(template) {
                // `late_files` reports an error that remains.
                Err(_) if !self.layout.node_value_names().is_empty() => {}
                text => files.push((name.clone(), text?)),
            }
        }
        Ok(files)
    }
}

/// Writes files, given by their relative paths and their contents.
pub fn write_all(dir: &Path, files: &[(String, String)]) -> anyhow::Result<()> {
    for (name, content) in files {
        // A volume may have brought links from its image.
        let path = ordeal_lab::machine::resolve_within(dir, Path::new(name))?;
        fs::create_dir_all(path.parent().unwrap_or(dir))
            .and_then(|()| fs::write(&path, content))
            .with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}
