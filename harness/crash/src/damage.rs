//! Damages one spot of one file, as in CORDS (Ganesan et al., FAST 2017).

use std::collections::BTreeMap;

use ordeal_base::mask;
use ordeal_lab::disk::Torn;
use ordeal_lab::disk::image::{File, Image};
use ordeal_output::secrets;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

/// Groups the files that hold data by their masked path. Empty `suffixes` select all files.
pub(super) fn file_classes(image: &Image, suffixes: &str) -> BTreeMap<String, Vec<File>> {
    let is_data =
        |path: &str| suffixes.is_empty() || suffixes.split(' ').any(|suffix| path.ends_with(suffix));
    let mut classes: BTreeMap<String, Vec<File>> = BTreeMap::new();
    for file in image.files().into_iter().filter(|file| !file.blocks.is_empty() && is_data(&file.path)) {
        classes.entry(mask::path(&secrets::mask(&file.path))).or_default().push(file);
    }
    classes.values_mut().for_each(|files| files.sort_by_key(|file| file.ino));
    classes
}

/// Damages one of the `files` of a class. Returns the new image and a description.
pub(super) fn damage(image: &Image, files: &[File], rng: &mut Pcg64Mcg) -> (Image, String) {
    // Recovery mostly reads the newest file.
    let oldest = if rng.random() { files.len() - 1 } else { 0 };
    let File { path, ino, blocks } = files[oldest..].choose(rng).expect("a class has a file");
    let block = *blocks.choose(rng).expect("the file holds data");
    let (old, sector) = (image.bytes(*ino, block, Torn::Block.bytes()), Torn::Sector.bytes());
    let used = Vec::from_iter((0..old.len()).filter(|at| old[*at] != 0));
    let at = *used.choose(rng).expect("the block holds data");
    let other = files.choose(rng).filter(|other| other.ino != *ino && other.blocks.contains(&block));
    let (offset, bytes, description) = match (rng.random_range(0..4), other) {
        (0, _) => (block, vec![0; old.len()], format!("the block at {block} of {path} is zeroed")),
        (1, _) => {
            let (offset, length) =
                (block + at / sector * sector, sector.min(old.len() - at / sector * sector));
            (offset, vec![0; length], format!("the sector at {offset} of {path} is zeroed"))
        }
        (2, Some(other)) => {
            let description = format!("the block at {block} of {path} is replaced by that of {}", other.path);
            (block, image.bytes(other.ino, block, old.len()), description)
        }
        _ => {
            let bit = rng.random_range(0..8);
            let description = format!("bit {bit} of byte {} of {path} is flipped", block + at);
            (block + at, vec![old[at] ^ 1 << bit], description)
        }
    };
    (image.clone().overwrite(*ino, offset, &bytes), description)
}
