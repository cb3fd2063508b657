//! Reads the configuration and the layers of an image from an OCI layout, an archive of `docker save`, or a directory of
//! skopeo's `dir:` transport.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde::Deserialize;

use super::layer::{Budgeted, decompress};
use super::oci::{Descriptor, Index, Manifest, Platform, architecture};
use super::{IMAGE_BYTES_MAX, digest, hex_of};

/// The list of images in an archive, or the manifest in a directory of skopeo.
pub(super) const MANIFEST: &str = "manifest.json";
/// The file that marks a directory of skopeo, in which each blob is named by its digest.
const SKOPEO_MARK: &str = "version";
/// The directory of the blobs in an OCI layout.
const BLOBS: &str = "blobs/sha256";
/// The annotation that names an image in an index.
const REF_NAME: &str = "org.opencontainers.image.ref.name";
const JSON_BYTES_MAX: u64 = 8 << 20;
const MEMBERS_MAX: usize = 100_000;
/// The limit on indexes that list indexes, and on links that lead to links.
const DEPTH_MAX: usize = 8;

/// An image in a local file or directory.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) path: PathBuf,
    /// Selects one of several images.
    pub(super) name: Option<String>,
}

pub(super) struct Contents {
    files: Files,
    pub(super) config: Vec<u8>,
    /// The names of the layers' files, the lowest first.
    pub(super) layers: Vec<String>,
}

enum Files {
    Directory(PathBuf),
    Archive(File, BTreeMap<PathBuf, Member>),
}

enum Member {
    File { offset: u64, size: u64 },
    Link(PathBuf),
}

/// An entry of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

impl Location {
    /// Returns `None` for a reference to a registry.
    pub(super) fn parse(reference: &str, here: &Path) -> Option<Location> {
        let rest =
            ["docker-archive:", "oci-archive:", "oci:"].iter().find_map(|it| reference.strip_prefix(it))?;
        let (path, name) =
            rest.split_once(':').map_or((rest, None), |(path, name)| (path, Some(name.to_owned())));
        Some(Location { path: here.join(path), name })
    }

    /// Returns the one of `images` that has the name, or else the only one.
    fn select<T>(&self, images: Vec<T>, names: impl Fn(&T) -> Vec<String>) -> anyhow::Result<T> {
        let all = Vec::from_iter(images.iter().flat_map(&names)).join(", ");
        let is_named = |name: &String| {
            self.name.as_ref().is_none_or(|wanted| name == wanted || name.ends_with(&format!("/{wanted}")))
        };
        let mut found =
            images.into_iter().filter(|image| self.name.is_none() || names(image).iter().any(is_named));
        match (found.next(), found.next()) {
            (Some(image), None) => Ok(image),
            (None, _) => bail!("it has no such image\nhint: its names are: {}", all.escape_debug()),
            (Some(_), Some(_)) => {
                bail!("it has several images\nhint: add `:` and one of {}", all.escape_debug())
            }
        }
    }
}

impl Contents {
    /// A compressed archive is unpacked into a temporary file in `scratch`.
    pub(super) fn open(location: &Location, scratch: &Path) -> anyhow::Result<Contents> {
        let files = Files::open(&location.path, scratch)?;
        if files.member(MANIFEST).is_ok() {
            let manifest = files.read(MANIFEST)?;
            if files.member(SKOPEO_MARK).is_ok() {
                return Contents::of_manifest(files, &manifest, ".");
            }
            let images = serde_json::from_slice(&manifest).context(MANIFEST)?;
            let image =
                location.select(images, |it: &SavedImage| it.repo_tags.clone().unwrap_or_default())?;
            let config = files.read(&image.config)?;
            let claimed =
                format!("sha256:{}", Path::new(&image.config).file_stem().unwrap_or_default().display());
            ensure!(
                hex_of(&claimed).is_err() || claimed == digest(&config),
                "its configuration does not match its digest"
            );
            return Ok(Contents { files, config, layers: image.layers });
        }
        let index = files
            .read("index.json")
            .context("it is neither an OCI layout nor an archive of `docker save`")?;
        let listed = serde_json::from_slice::<Index>(&index).context("index.json")?.manifests;
        let names =
            |it: &Descriptor| Vec::from_iter(it.annotations.iter().flat_map(|it| it.get(REF_NAME)).cloned());
        let mut bytes = files.blob(BLOBS, &location.select(for_this_machine(listed), names)?)?;
        for _ in 0..DEPTH_MAX {
            let Ok(index) = serde_json::from_slice::<Index>(&bytes) else { break };
            let first = for_this_machine(index.manifests).into_iter().next();
            bytes = files.blob(
                BLOBS,
                &first.with_context(|| format!("it has no image for linux/{}", architecture()))?,
            )?;
        }
        Contents::of_manifest(files, &bytes, BLOBS)
    }

    /// Returns a layer as it is stored, and its size. One layer can be read at a time.
    pub(super) fn layer(&self, index: usize) -> anyhow::Result<(impl Read, u64)> {
        self.files.member(&self.layers[index])
    }

    fn of_manifest(files: Files, manifest: &[u8], blob_dir: &str) -> anyhow::Result<Contents> {
        let manifest: Manifest = serde_json::from_slice(manifest).context("its manifest")?;
        let layers =
            manifest.layers.iter().map(|layer| blob_name(blob_dir, layer)).collect::<anyhow::Result<_>>()?;
        Ok(Contents { config: files.blob(blob_dir, &manifest.config)?, files, layers })
    }
}

impl Files {
    fn open(path: &Path, scratch: &Path) -> anyhow::Result<Files> {
        if path.is_dir() {
            return Ok(Files::Directory(path.to_owned()));
        }
        ensure!(path.is_file(), "{} is not a regular file", path.display());
        let mut file = File::open(path).with_context(|| path.display().to_string())?;
        if let (mut plain, true) = decompress(file.try_clone()?)? {
            file = tempfile::tempfile_in(scratch)?;
            let size =
                io::copy(&mut plain.by_ref().take(IMAGE_BYTES_MAX), &mut file).context("decompress it")?;
            ensure!(size < IMAGE_BYTES_MAX, "it is larger than {} GiB", IMAGE_BYTES_MAX >> 30);
        }
        file.rewind()?;
        let members = list(&file).context("it is not a complete tar archive")?;
        Ok(Files::Archive(file, members))
    }

    fn member(&self, name: &str) -> anyhow::Result<(io::Take<File>, u64)> {
        let missing = || format!("it lacks the file {name:?}");
        let mut path = normalize(Path::new(name)).with_context(missing)?;
        match self {
            Files::Directory(dir) => {
                ensure!(dir.join(&path).is_file(), missing());
                let file = File::open(dir.join(path)).with_context(missing)?;
                let size = file.metadata()?.len();
                Ok((file.take(size), size))
            }
            Files::Archive(file, members) => {
                for _ in 0..DEPTH_MAX {
                    match members.get(&path).with_context(missing)? {
                        Member::Link(target) => path.clone_from(target),
                        &Member::File { offset, size } => {
                            let mut file = file.try_clone()?;
                            file.seek(SeekFrom::Start(offset))?;
                            return Ok((file.take(size), size));
                        }
                    }
                }
                bail!(missing())
            }
        }
    }

    fn read(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        let ((mut file, size), mut bytes) = (self.member(name)?, Vec::new());
        ensure!(size <= JSON_BYTES_MAX, "{name:?} is larger than {} MiB", JSON_BYTES_MAX >> 20);
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn blob(&self, dir: &str, descriptor: &Descriptor) -> anyhow::Result<Vec<u8>> {
        let (bytes, expected) = (self.read(&blob_name(dir, descriptor)?)?, &descriptor.digest);
        ensure!(digest(&bytes) == *expected, "the blob {expected} does not match its digest");
        Ok(bytes)
    }
}

fn list(file: &File) -> anyhow::Result<BTreeMap<PathBuf, Member>> {
    let (reader, allowance) = Budgeted::new(file);
    let (mut archive, mut members) = (tar::Archive::new(reader), BTreeMap::new());
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        ensure!(members.len() < MEMBERS_MAX, "it has over {MEMBERS_MAX} files");
        allowance.renew(0);
        let Some(path) = normalize(&entry.path()?) else { continue };
        // `docker save` stores a repeated layer as a link.
        let member = match entry.link_name()? {
            Some(target) if entry.header().entry_type().is_hard_link() => {
                normalize(&target).map(Member::Link)
            }
            Some(target) => normalize(&path.with_file_name(&*target)).map(Member::Link),
            None => Some(Member::File { offset: entry.raw_file_position(), size: entry.size() }),
        };
        members.extend(member.map(|member| (path, member)));
    }
    Ok(members)
}

fn for_this_machine(mut manifests: Vec<Descriptor>) -> Vec<Descriptor> {
    manifests.retain(|manifest| manifest.platform.as_ref().is_none_or(Platform::is_this_machine));
    manifests
}

fn blob_name(dir: &str, descriptor: &Descriptor) -> anyhow::Result<String> {
    Ok(format!("{dir}/{}", hex_of(&descriptor.digest)?))
}

/// Resolves `.` and `..`, unless that leaves the top directory.
fn normalize(path: &Path) -> Option<PathBuf> {
    path.components().try_fold(PathBuf::new(), |mut normal, part| match part {
        Component::Normal(name) => Some(normal.join(name)),
        Component::ParentDir => normal.pop().then_some(normal),
        _ => Some(normal),
    })
}
