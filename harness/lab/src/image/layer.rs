//! Unpacks the layers of an image, and merges them.
//!
//! A layer is untrusted. No path is ever resolved through a symbolic link, so nothing outside its directory is read or
//! written. Owners, set-id bits, extended attributes and devices are dropped.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use ring::digest;
use tar::EntryType;

use super::{IMAGE_BYTES_MAX, format_digest};

const ENTRIES_MAX: usize = 1_000_000;
const DEPTH_MAX: usize = 128;
/// The tar reader holds long names and extended headers in memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// A file with this prefix removes a name of the lower layers, and [`OPAQUE`] removes all in its directory.
const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &str = ".wh..wh..opq";

/// A reader that fails once it has used up its [`Allowance`].
pub(super) struct Budgeted<R>(R, Allowance);

#[derive(Clone)]
pub(super) struct Allowance(Rc<Cell<u64>>);

struct Hashing<R>(R, digest::Context);

/// Unpacks a layer into the empty directory `dir`, and checks its digest. Its size is taken from `budget`.
pub(super) fn unpack(blob: impl Read, expected: &str, dir: &Path, budget: &mut u64) -> anyhow::Result<()> {
    let (reader, allowance) =
        Budgeted::new(Hashing(decompress(blob)?.0, digest::Context::new(&digest::SHA256)));
    let mut archive = tar::Archive::new(reader);
    for (count, entry) in archive.entries()?.enumerate() {
        let mut entry = entry.context("it is damaged")?;
        ensure!(count < ENTRIES_MAX, "it has over {ENTRIES_MAX} files");
        *budget = budget
            .checked_sub(entry.size())
            .with_context(|| format!("the image unpacks to over {} GiB", IMAGE_BYTES_MAX >> 30))?;
        allowance.renew(entry.size());
        let name = entry.path()?.into_owned();
        extract(&mut entry, &name, dir).with_context(|| format!("{name:?}"))?;
        io::copy(&mut entry, &mut io::sink())?;
        allowance.renew(0);
    }
    let mut rest = archive.into_inner();
    io::copy(&mut rest, &mut io::sink()).context("it is damaged")?;
    let found = format_digest(rest.0.1.finish().as_ref());
    ensure!(
        found == expected,
        "its digest is {found}, not {expected}\nhint: the image is damaged; get it again"
    );
    Ok(())
}

/// Lays the directory of a layer over `root`, with hard links.
pub(super) fn merge(layer: &Path, root: &Path) -> io::Result<()> {
    let entries = fs::read_dir(layer)?.collect::<io::Result<Vec<_>>>()?;
    let (whiteouts, entries): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|entry| entry.file_name().as_bytes().starts_with(WHITEOUT));
    for name in whiteouts.iter().map(fs::DirEntry::file_name) {
        // Only names that the directory lists are removed, so `.wh...` cannot reach its parent.
        for old in fs::read_dir(root)? {
            let old = old?;
            if name == OPAQUE || old.file_name() == OsStr::from_bytes(&name.as_bytes()[WHITEOUT.len()..]) {
                remove(&old.path())?;
            }
        }
    }
    for entry in entries {
        let target = root.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            make_directory(&target)?;
            fs::set_permissions(&target, entry.metadata()?.permissions())?;
            merge(&entry.path(), &target)?;
        } else {
            remove(&target)?;
            fs::hard_link(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Returns the plain bytes of a stream, and whether it was compressed.
pub(super) fn decompress<'a>(stream: impl Read + 'a) -> anyhow::Result<(Box<dyn Read + 'a>, bool)> {
    let mut stream = BufReader::with_capacity(1 << 16, stream);
    Ok(match stream.fill_buf()? {
        [0x1f, 0x8b, ..] => (Box::new(flate2::bufread::MultiGzDecoder::new(stream)), true),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => (Box::new(zstd::Decoder::with_buffer(stream)?), true),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => return Err(unsupported("xz")),
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => return Err(unsupported("bzip2")),
        _ => (Box::new(stream), false),
    })
}

fn unsupported(format: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "it is compressed with {format}\nhint: run `{format} -d` on it; Ordeal reads gzip and zstd"
    )
}

fn extract(entry: &mut tar::Entry<'_, impl Read>, name: &Path, dir: &Path) -> anyhow::Result<()> {
    let (kind, mode) = (entry.header().entry_type(), entry.header().mode().unwrap_or(0) & 0o1777);
    let path = confine(dir, name)?;
    if path == dir {
        return Ok(());
    }
    // The one user must be able to read every file, and to delete the cache.
    if kind.is_dir() {
        make_directory(&path)?;
        return Ok(fs::set_permissions(path, Permissions::from_mode(mode | 0o700))?);
    }
    let target = entry.link_name()?.map(std::borrow::Cow::into_owned);
    remove(&path)?;
    match kind {
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            let mut file = File::create_new(&path)?;
            io::copy(entry, &mut file)?;
            file.set_permissions(Permissions::from_mode(mode | 0o400))?;
            // Python compares it with the time in its compiled files.
            let modified =
                entry.header().mtime().ok().and_then(|it| UNIX_EPOCH.checked_add(Duration::from_secs(it)));
            file.set_modified(modified.unwrap_or(UNIX_EPOCH))?;
        }
        EntryType::Symlink => symlink(target.context("a link without a target")?, path)?,
        EntryType::Link => {
            let original = confine(dir, &target.context("a link without a target")?)?;
            fs::hard_link(original, path).context("a hard link must lead to a file of the same layer")?;
        }
        _ => {}
    }
    Ok(())
}

/// Returns the place of `name` in `dir`, and creates its parents.
fn confine(dir: &Path, name: &Path) -> anyhow::Result<PathBuf> {
    ensure!(name.components().count() <= DEPTH_MAX, "the path has over {DEPTH_MAX} parts");
    let mut path = dir.to_owned();
    for part in name.components() {
        let part = match part {
            Component::Normal(part) => part,
            Component::ParentDir => bail!("a path in a layer must not contain `..`"),
            _ => continue,
        };
        match path.symlink_metadata() {
            Ok(parent) => ensure!(parent.is_dir(), "the path leads through a link or a file"),
            Err(_) => fs::create_dir(&path)?,
        }
        path.push(part);
    }
    Ok(path)
}

/// Replaces anything that is not a real directory.
fn make_directory(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok_and(|it| it.is_dir()) {
        return Ok(());
    }
    remove(path).and_then(|()| fs::create_dir(path))
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(old) if old.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

impl<R> Budgeted<R> {
    pub(super) fn new(inner: R) -> (Budgeted<R>, Allowance) {
        let allowance = Allowance(Rc::new(Cell::new(HEADER_BYTES_MAX)));
        (Budgeted(inner, allowance.clone()), allowance)
    }
}

impl Allowance {
    /// Allows this many bytes, and the headers of one entry.
    pub(super) fn renew(&self, bytes: u64) {
        self.0.set(bytes.saturating_add(HEADER_BYTES_MAX));
    }
}

impl<R: Read> Read for Budgeted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let left = self.1.0.get().checked_sub(count as u64);
        self.1.0.set(left.ok_or_else(|| io::Error::other("a header or the padding is larger than 1 MiB"))?);
        Ok(count)
    }
}

impl<R: Seek> Seek for Budgeted<R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.0.seek(position)
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.update(&buffer[..count]);
        Ok(count)
    }
}
