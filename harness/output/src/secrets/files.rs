//! Writes the files of results without their secrets, and removes the secrets from files that others have written.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_lab::directory::copy_tree;
use rustix::fs::SeekFrom::Data;
use tempfile::NamedTempFile;
use walkdir::WalkDir;

use super::matcher::{Matcher, Precision};
use super::{mask_bytes, matcher, placeholder, require_bytes, restore_bytes};

/// The part of a file that is searched at once.
const CHUNK_BYTES: u64 = 4 << 20;
/// A larger file is not read whole, and so is masked as if it were binary.
const TEXT_BYTES_MAX: u64 = 256 << 20;
/// Follows the name of a log in that of the file with the offsets of its lines.
const OFFSETS_ENDING: &str = "times";
/// Begins the checksum at the end of a history's line. A line without one is valid too.
const CHECKSUM: &str = ",\"crc\":";
/// Lies in the directory of a test until [`mask_tree`] has been through it.
const UNMASKED: (&str, &str) =
    ("UNMASKED", "This test is running or was killed, so its files may hold secrets. Do not share them.\n");

/// Writes a file of a result. Every such file passes through here, or through [`mask_bytes`] if it is appended to.
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    fs::write(path, mask_bytes(contents.as_ref()))
}

/// Notes that other programs will write below `dir`. The note outlasts a SIGKILL.
pub fn note_unmasked(dir: &Path) -> io::Result<()> {
    fs::write(dir.join(UNMASKED.0), UNMASKED.1)
}

/// Fails if a test has not masked its directory. No other process knows the secrets that it has captured.
pub fn require_masked(dir: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        !dir.join(UNMASKED.0).exists(),
        "{} may hold secrets, because its test is running or was killed\nhint: wait for the test, or run it again",
        dir.display()
    );
    Ok(())
}

/// Masks all files below `dir`, once their writers have ended. Text gets placeholders. In any other file a secret is
/// overwritten with `*`, so that its offsets stay valid. A file that cannot be masked is deleted.
pub fn mask_tree(dir: &Path) -> anyhow::Result<()> {
    let matcher = matcher();
    if !matcher.is_empty() {
        mask_files(&matcher, dir)?;
    }
    // Only the directory of a test has the note.
    let _ = fs::remove_file(dir.join(UNMASKED.0));
    Ok(())
}

/// Masks a disk image such that [`with_restored_image`] finds its exact bytes.
pub fn mask_image(dir: &Path) -> anyhow::Result<()> {
    let matcher = matcher();
    if matcher.is_empty() {
        return Ok(());
    }
    for path in files_in(dir) {
        let mask = || {
            if !offsets(&matcher, &path)?.is_empty() {
                let bytes = fs::read(&path)?;
                rewrite(&path, &matcher.replace(&bytes, Precision::Exact))?;
            }
            io::Result::Ok(())
        };
        mask().with_context(|| format!("remove the secrets from {}", path.display()))?;
    }
    Ok(())
}

/// Calls `read` with the path of a disk image or of one file. If it lacks secrets, that is a complete, temporary copy.
pub fn with_restored_image<T>(
    path: &Path,
    read: impl FnOnce(&Path) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let is_masked = |file: &PathBuf| !names_in_file(file).is_empty();
    if !files_in(path).any(|file| is_masked(&file)) {
        return read(path);
    }
    let private = tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir()?;
    let copy = private.path().join("image");
    copy_tree(path, &copy)?;
    for file in files_in(&copy).filter(is_masked) {
        let bytes = fs::read(&file)?;
        let restored = restore_bytes(&bytes);
        require_bytes(&restored)?;
        rewrite(&file, &restored)?;
    }
    read(&copy)
}

/// Returns the names of the secrets that have been left out of a file.
pub fn names_in_file(path: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    // The file's real reader reports an error.
    let _ = for_each_chunk(path, placeholder::BYTES_MAX, |_, chunk| names.extend(super::names_in(chunk)));
    names
}

/// Applies a change to a line of a history. A line that changes loses its checksum.
pub fn change_history_line(line: &str, change: impl FnOnce(&str) -> String) -> String {
    let changed = change(line);
    match changed.rsplit_once(CHECKSUM) {
        Some((fields, _)) if changed != line => format!("{fields}}}"),
        _ => changed,
    }
}

/// Lists the regular files at or below a path. Links and mounts may lead to the user's own files, and are left out.
pub fn files_in(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = WalkDir::new(dir).same_file_system(true).sort_by_file_name().into_iter().flatten();
    entries.filter(|entry| entry.file_type().is_file()).map(walkdir::DirEntry::into_path)
}

fn mask_files(matcher: &Matcher, dir: &Path) -> anyhow::Result<()> {
    let mut result = Ok(());
    for path in files_in(dir) {
        // What its owner cannot read, nobody can upload.
        if File::open(&path).is_ok()
            && let Err(error) = mask_file(matcher, &path)
        {
            let removed = fs::remove_file(&path).map_err(|_| error);
            result =
                result.and(removed.with_context(|| format!("remove the secrets from {}", path.display())));
        }
    }
    result
}

fn mask_file(matcher: &Matcher, path: &Path) -> io::Result<()> {
    let offsets = offsets(matcher, path)?;
    if offsets.is_empty() {
        return Ok(());
    }
    // A node may have linked the user's own file into its directory.
    if path.metadata()?.nlink() > 1 {
        let copy = NamedTempFile::new_in(path.with_file_name(""))?;
        fs::copy(path, &copy)?;
        copy.persist(path)?;
    }
    let can_grow =
        path.metadata()?.len() <= TEXT_BYTES_MAX && !path.with_added_extension(OFFSETS_ENDING).exists();
    if can_grow && let Some(text) = fs::read_to_string(path).ok().filter(|text| !text.contains('\0')) {
        let is_history = path.extension().is_some_and(|ending| ending == "jsonl");
        return rewrite(
            path,
            &if is_history { mask_history(&text) } else { mask_bytes(text.as_bytes()).into_owned() },
        );
    }
    change(path, |file| {
        offsets.iter().try_for_each(|(offset, length)| file.write_all_at(&vec![b'*'; *length], *offset))
    })
}

fn mask_history(text: &str) -> Vec<u8> {
    let lines = text.split('\n').map(|line| change_history_line(line, |line| super::mask(line).into_owned()));
    Vec::from_iter(lines).join("\n").into_bytes()
}

/// Returns the offset and the length of each secret in a file.
fn offsets(matcher: &Matcher, path: &Path) -> io::Result<Vec<(u64, usize)>> {
    let mut offsets = Vec::new();
    for_each_chunk(path, matcher.longest(), |start, chunk| {
        offsets.extend(
            matcher.find(chunk).into_iter().map(|(range, _)| (start + range.start as u64, range.len())),
        );
    })?;
    Ok(offsets)
}

/// Reads a file in chunks that overlap, and skips its holes.
pub(super) fn for_each_chunk(
    path: &Path,
    overlap: usize,
    mut visit: impl FnMut(u64, &[u8]),
) -> io::Result<()> {
    let mut file = File::open(path)?;
    let mut chunk = Vec::new();
    let mut next = 0;
    loop {
        let start = match rustix::fs::seek(&file, Data(next)) {
            Err(rustix::io::Errno::NXIO) => return Ok(()),
            start => start?,
        };
        chunk.clear();
        file.seek(SeekFrom::Start(start))?;
        file.by_ref().take(CHUNK_BYTES + overlap as u64).read_to_end(&mut chunk)?;
        visit(start, &chunk);
        next = start + CHUNK_BYTES;
    }
}

fn rewrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    change(path, |file| file.write_all_at(bytes, 0).and_then(|()| file.set_len(bytes.len() as u64)))
}

/// Changes a file in place, even a read-only one. It keeps its mode and its time, on which a server may depend.
fn change(path: &Path, edit: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let before = path.metadata()?;
    fs::set_permissions(path, PermissionsExt::from_mode(0o600))?;
    let file = File::options().write(true).open(path)?;
    edit(&file)?;
    file.set_modified(before.modified()?)?;
    file.set_permissions(before.permissions())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::{Lifetime, mark};

    #[test]
    fn a_tree_loses_its_secrets_and_nothing_else_changes() {
        const SECRET: &str = "Tz4-in-a-tree-7719";
        mark(|marks| marks.secret("A", SECRET, Lifetime::Process));
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (path, original) = (|name: &str| dir.path().join(name), outside.path().join("key"));
        fs::write(&original, SECRET).unwrap();
        fs::hard_link(&original, path("hard")).unwrap();
        std::os::unix::fs::symlink(&original, path("soft")).unwrap();
        let lines = format!("{{\"a\":\"{SECRET}\",\"crc\":\"0a\"}}\n{{\"a\":1,\"crc\":\"0b\"}}\n");
        fs::write(path("history.jsonl"), lines).unwrap();
        // The second copy lies across two chunks, and the third behind a terabyte of holes.
        let sparse = File::create(path("sparse")).unwrap();
        let places = [0, CHUNK_BYTES - 5, 1 << 40];
        for offset in places {
            sparse.write_all_at(SECRET.as_bytes(), offset).unwrap();
        }
        sparse.set_permissions(PermissionsExt::from_mode(0o400)).unwrap();

        mask_tree(dir.path()).unwrap();
        let read = |name| fs::read_to_string(path(name)).unwrap();
        assert_eq!(fs::read_to_string(&original).unwrap(), SECRET);
        assert!(read("hard").starts_with("ORDEAL_SECRET_A_"), "{}", read("hard"));
        assert_eq!(
            read("history.jsonl"),
            format!("{{\"a\":\"{}\"}}\n{{\"a\":1,\"crc\":\"0b\"}}\n", read("hard"))
        );
        let sparse = File::open(path("sparse")).unwrap();
        for offset in places {
            let mut bytes = [0; SECRET.len()];
            sparse.read_exact_at(&mut bytes, offset).unwrap();
            assert_eq!(bytes, [b'*'; SECRET.len()]);
        }
        assert_eq!(sparse.metadata().unwrap().mode() & 0o777, 0o400);
    }
}
