//! Loads the images that the nodes of a system file run.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::anyhow;
use ordeal_client::wire::NodeId;
use ordeal_lab::image::Image;
use ordeal_output::exit::Explanation;
use ordeal_output::secrets::mask_error;

use super::definition::Definition;
use super::printable;
use super::roles::Layout;
use super::schema::SystemFile;

/// The images of the nodes and jobs.
#[derive(Clone, Copy)]
pub(super) struct Images<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) here: &'a Path,
    /// By reference, once they are loaded.
    pub(super) loaded: &'a OnceLock<BTreeMap<String, Image>>,
    pub(super) definition: Definition<'a>,
}

impl<'a> Images<'a> {
    /// Fetches and unpacks the images, unless that has been done.
    pub(super) fn load(&self) -> anyhow::Result<()> {
        if self.loaded.get().is_none() {
            // Every start comes through here once, and a warning may explain why an image is not found.
            self.definition.print_warnings();
            let mut images = BTreeMap::new();
            for reference in self.layout.nodes.values().filter_map(|node| node.image.as_ref()) {
                if !images.contains_key(reference) {
                    let pinned = self.file.digests.get(reference).map(String::as_str);
                    let image = Image::load(reference, self.here, pinned).map_err(|error| {
                        let install =
                            self.file.install.as_ref().map(|it| format!("\nhint: {}", printable(it)));
                        let hint = if Explanation::of(&error).hints.is_empty() {
                            Some("\nhint: check `image`")
                        } else {
                            None
                        };
                        anyhow!(
                            "image {}: {error:#}{}",
                            printable(reference),
                            install.as_deref().or(hint).unwrap_or_default()
                        )
                    });
                    images.insert(reference.clone(), image.map_err(mask_error)?);
                }
            }
            self.loaded.get_or_init(|| images);
        }
        Ok(())
    }

    /// Returns the image of a node, once the images are loaded.
    pub(super) fn image_of(&self, node: NodeId) -> Option<&'a Image> {
        self.loaded.get()?.get(self.layout.nodes.get(&node)?.image.as_ref()?)
    }

    /// Returns the id of each image, by its reference.
    pub(super) fn digests(&self) -> BTreeMap<String, String> {
        let images = self.loaded.get().into_iter().flatten();
        images.map(|(reference, image)| (reference.clone(), image.id.clone())).collect()
    }

    pub(super) fn image_ids(&self) -> String {
        Vec::from_iter(self.digests().into_values().map(|id| id[.."sha256:".len() + 12].to_owned()))
            .join(", ")
    }
}
