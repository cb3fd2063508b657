//! Corrupts the files of a stopped node: bit rot, misdirected writes and lost writes. Works on any file
//! system.
//!
//! ```text
//!   lab-exec damage harm DIR SUFFIXES KIND SEED [TARGET]  corrupts a file and describes the change
//!   lab-exec damage classes DIR SUFFIXES                  lists the masked paths of the files
//! ```
//!
//! The work runs in a child process, like every access to a simulated [`disk`](super::disk). Most kinds spare
//! the latest writes, because corruption there is indistinguishable from a torn write.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use anyhow::{Context, bail, ensure};
use ordeal_base::mask;
use ordeal_base::text::write_name;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};

use super::directory;
use super::sandbox::command::run_lab_exec;

const SECTOR: usize = 512;
const BLOCK: usize = 4096;
/// The number of most recent blocks to spare, up to half of all blocks. It far exceeds one write.
const SPARED_BLOCKS: usize = 64;
/// The number of blocks that bit rot affects.
const ROT_BLOCKS: usize = 16;

/// A kind of corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Corruption {
    /// Flips one bit in each of 16 blocks.
    Rot,
    /// Zeroes a 512-byte sector.
    Sector,
    /// Zeroes a 4096-byte block.
    Block,
    /// A misdirected write: one block overwrites another and leaves zeros behind.
    Astray,
    /// Zeroes the last written block.
    Torn,
    /// Truncates the file within its last written block.
    Short,
}

/// One class of files to corrupt. If it holds too little data, any file is corrupted instead.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Target {
    /// The masked path.
    pub class: String,
    /// Whether these files are never written in place, so that no part of them can pass for a torn write.
    pub is_immutable: bool,
}

impl Corruption {
    /// Every kind.
    pub const ALL: [Corruption; 6] = [
        Corruption::Rot,
        Corruption::Sector,
        Corruption::Block,
        Corruption::Astray,
        Corruption::Torn,
        Corruption::Short,
    ];

    /// Returns whether this kind spares the latest writes, so that a replicated system can be expected to
    /// survive it.
    #[must_use]
    pub fn spares_the_last(self) -> bool {
        !matches!(self, Corruption::Torn | Corruption::Short)
    }
}

/// The corruption that was made.
#[derive(Debug, Serialize, Deserialize)]
pub struct Corrupted {
    pub description: String,
    /// Whether it hit the class of files that was asked for.
    pub is_on_target: bool,
}

/// Backs up `dir`, corrupts a file whose name has one of the space-separated `suffixes`, and describes the
/// change.
///
/// # Errors
/// If there is too little data, or on an I/O error.
pub fn corrupt(
    dir: &Path,
    suffixes: &str,
    target: Option<&Target>,
    kind: Corruption,
    seed: u64,
) -> anyhow::Result<Corrupted> {
    directory::overwrite(dir, &backup_path(dir))?;
    let mut args =
        vec!["corrupt".into(), dir.into(), suffixes.into(), kind.to_string().into(), seed.to_string().into()];
    args.extend(target.map(serde_json::to_string).transpose()?.map(OsString::from));
    Ok(serde_json::from_slice(&run(&args)?)?)
}

/// Returns the classes of the files that are not empty and have one of the `suffixes`.
pub fn classes(dir: &Path, suffixes: &str) -> anyhow::Result<Vec<String>> {
    Ok(serde_json::from_slice(&run(&["classes".into(), dir.into(), suffixes.into()])?)?)
}

/// Restores `dir` from its backup.
///
/// # Errors
/// On an I/O error.
pub fn restore(dir: &Path) -> anyhow::Result<()> {
    directory::overwrite(&backup_path(dir), dir)
}

/// Deletes the backup.
pub fn delete_backup(dir: &Path) {
    // A leftover is deleted with the run.
    let _ = fs::remove_dir_all(backup_path(dir));
}

fn backup_path(dir: &Path) -> PathBuf {
    dir.with_extension("before")
}

fn run(args: &[OsString]) -> anyhow::Result<Vec<u8>> {
    run_lab_exec([&["damage".into()], args].concat())
}

/// The entry point of the child process.
pub(crate) fn main(args: &[OsString]) -> anyhow::Result<()> {
    let args: Vec<&str> = args.iter().filter_map(|word| word.to_str()).collect();
    match args[..] {
        ["corrupt", dir, suffixes, kind, seed, ref target @ ..] => {
            let kind = kind.parse().map_err(anyhow::Error::msg)?;
            let target: Option<Target> = target.first().copied().map(serde_json::from_str).transpose()?;
            let corrupt = |target| corrupt_here(Path::new(dir), suffixes, target, kind, seed.parse()?);
            let aimed = target.as_ref().and_then(|target| Some((&target.class, corrupt(Some(target)).ok()?)));
            let corrupted = match aimed {
                Some((class, description)) => {
                    Corrupted { description: format!("in {class}, {description}"), is_on_target: true }
                }
                None => Corrupted { description: corrupt(None)?, is_on_target: false },
            };
            Ok(serde_json::to_writer(io::stdout(), &corrupted)?)
        }
        ["classes", dir, suffixes] => {
            let (dir, mut paths) = (Path::new(dir), Vec::new());
            list(dir, suffixes, &mut paths)?;
            paths.retain(|path| path.metadata().is_ok_and(|file| file.len() > 0));
            let classes = BTreeSet::from_iter(paths.iter().map(|path| class_of(dir, path)));
            Ok(serde_json::to_writer(io::stdout(), &classes)?)
        }
        _ => bail!("expected `corrupt` or `classes` with its arguments"),
    }
}

fn class_of(dir: &Path, path: &Path) -> String {
    mask::path(&path.strip_prefix(dir).unwrap_or(path).to_string_lossy())
}

fn corrupt_here(
    dir: &Path,
    suffixes: &str,
    target: Option<&Target>,
    kind: Corruption,
    seed: u64,
) -> anyhow::Result<String> {
    let mut files = read(dir, suffixes, target).with_context(|| format!("read {}", dir.display()))?;
    let before = files.clone();
    let spares = kind.spares_the_last() && target.is_none_or(|target| !target.is_immutable);
    let description = corrupt_files(&mut files, kind, spares, &mut Pcg64Mcg::seed_from_u64(seed))?;
    for ((path, now), (_, before)) in files.iter().zip(&before) {
        write_changes(path, before, now).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(description)
}

/// A file's path and contents.
type NamedFile = (PathBuf, Vec<u8>);

/// Reads the files in the order of their paths.
fn read(dir: &Path, suffixes: &str, target: Option<&Target>) -> io::Result<Vec<NamedFile>> {
    let mut paths = Vec::new();
    list(dir, suffixes, &mut paths)?;
    paths.retain(|path| target.is_none_or(|target| class_of(dir, path) == target.class));
    paths.sort();
    paths.into_iter().map(|path| fs::read(&path).map(|bytes| (path, bytes))).collect()
}

fn list(dir: &Path, suffixes: &str, paths: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in directory::entries(dir)? {
        if entry.file_type()?.is_dir() {
            list(&entry.path(), suffixes, paths)?;
        } else if entry.file_type()?.is_file()
            && suffixes.split(' ').any(|suffix| entry.file_name().to_string_lossy().ends_with(suffix))
        {
            paths.push(entry.path());
        }
    }
    Ok(())
}

/// Writes only the sectors that differ.
fn write_changes(path: &Path, before: &[u8], now: &[u8]) -> io::Result<()> {
    if before == now {
        return Ok(());
    }
    let file = File::options().write(true).open(path)?;
    for (at, (before, now)) in before.chunks(SECTOR).zip(now.chunks(SECTOR)).enumerate() {
        if before != now {
            file.write_all_at(now, (at * SECTOR) as u64)?;
        }
    }
    file.set_len(now.len() as u64)?;
    file.sync_all()
}

/// Corrupts one of `files`, which are ordered oldest first, and describes the change. With `spares`, the latest
/// writes stay intact.
fn corrupt_files(
    files: &mut [NamedFile],
    kind: Corruption,
    spares: bool,
    rng: &mut Pcg64Mcg,
) -> anyhow::Result<String> {
    let is_written = |bytes: &[u8]| bytes.iter().any(|&byte| byte != 0);
    let blocks = |(file, (_, bytes)): (usize, &NamedFile)| {
        let blocks = bytes.chunks(BLOCK).enumerate().filter(|(_, block)| is_written(block));
        blocks.map(|(at, _)| (file, at * BLOCK)).collect::<Vec<_>>()
    };
    let written: Vec<(usize, usize)> = files.iter().enumerate().flat_map(blocks).collect();
    let spared = if spares { SPARED_BLOCKS.min(written.len().div_ceil(2)) } else { 0 };
    let old = &written[..written.len() - spared];
    let needed = if spares || kind == Corruption::Astray { 2 } else { 1 };
    ensure!(old.len() >= needed, "too little was written so far: {} blocks", written.len());
    let &(file, at) =
        if kind.spares_the_last() { old.choose(rng) } else { old.last() }.expect("a block is a candidate");
    let name = files[file].0.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let end = files[file].1.len().min(at + BLOCK);
    let block = &mut files[file].1[at..end];
    // Zeroing a zero would have no effect.
    let bytes: Vec<usize> = (0..block.len()).filter(|&byte| block[byte] != 0).collect();
    let &byte = bytes.choose(rng).expect("the block has a non-zero byte");
    Ok(match kind {
        Corruption::Rot => {
            for &(file, at) in old.sample(rng, ROT_BLOCKS) {
                let block = &mut files[file].1[at..];
                let bytes: Vec<usize> =
                    (0..block.len().min(BLOCK)).filter(|&byte| block[byte] != 0).collect();
                block[*bytes.choose(rng).expect("the block has a non-zero byte")] ^=
                    1 << rng.random_range(0..8);
            }
            format!(
                "a bit in each of {} blocks of {} files is flipped",
                ROT_BLOCKS.min(old.len()),
                files.len()
            )
        }
        Corruption::Sector => {
            let sector = byte / SECTOR * SECTOR;
            block[sector..].iter_mut().take(SECTOR).for_each(|byte| *byte = 0);
            format!("{SECTOR} bytes at {} of {name} are zeros", at + sector)
        }
        Corruption::Block | Corruption::Torn => {
            block.fill(0);
            format!("{BLOCK} bytes at {at} of {name} are zeros")
        }
        Corruption::Astray => {
            let misdirected = block.to_vec();
            let others: Vec<_> = old.iter().filter(|&&other| other != (file, at)).collect();
            let &&(target, place) = others.choose(rng).expect("at least two blocks are candidates");
            files[file].1[at..end].fill(0);
            let overwritten = &mut files[target].1[place..];
            overwritten.iter_mut().zip(&misdirected).for_each(|(byte, misdirected)| *byte = *misdirected);
            let place = format!("{place} of {}", files[target].0.file_name().unwrap_or_default().display());
            format!("the block at {at} of {name} was moved to {place} and replaced by zeros")
        }
        Corruption::Short => {
            files[file].1.truncate(at + byte);
            format!("{name} ends at {}", at + byte)
        }
    })
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Corruption::Astray => f.write_str("misdirected"),
            _ => write_name(self, f),
        }
    }
}

impl FromStr for Corruption {
    type Err = String;

    fn from_str(text: &str) -> Result<Corruption, String> {
        // The spelling of the first release, which JSON still uses.
        if text == "astray" {
            return Ok(Corruption::Astray);
        }
        let found = Corruption::ALL.into_iter().find(|kind| kind.to_string() == text);
        found.ok_or_else(|| format!("`{text}` is not a kind of corruption"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two files of 100 blocks each, of which 80 were written to.
    fn files() -> Vec<NamedFile> {
        let block = |number: u8| vec![if number < 80 { number + 1 } else { 0 }; BLOCK];
        let bytes: Vec<u8> = (0..100).flat_map(block).collect();
        vec![("a.wal".into(), bytes.clone()), ("b.wal".into(), bytes)]
    }

    /// Returns the changed blocks, numbered across both files, and the description of the change.
    fn changed(kind: Corruption, seed: u64) -> (Vec<usize>, String) {
        let (before, mut now) = (files(), files());
        let description =
            corrupt_files(&mut now, kind, kind.spares_the_last(), &mut Pcg64Mcg::seed_from_u64(seed))
                .unwrap();
        let blocks = |files: &[NamedFile]| -> Vec<Vec<u8>> {
            files.iter().flat_map(|(_, bytes)| bytes.chunks(BLOCK).map(<[u8]>::to_vec)).collect()
        };
        let (before, now) = (blocks(&before), blocks(&now));
        let differs = |&at: &usize| before.get(at) != now.get(at);
        ((0..before.len()).filter(differs).collect(), description)
    }

    #[test]
    fn each_kind_changes_the_expected_blocks_and_spares_the_latest_writes() {
        for seed in 0..50 {
            for (kind, count) in [
                (Corruption::Rot, 16),
                (Corruption::Sector, 1),
                (Corruption::Block, 1),
                (Corruption::Astray, 2),
            ] {
                let (blocks, description) = changed(kind, seed);
                assert_eq!(blocks.len(), count, "{kind}: {description}");
                // Of 160 written blocks the last 64 are spared: those of the second file from its 17th on.
                assert!(blocks.iter().all(|&at| at < 116), "{kind}: {description}");
            }
            assert_eq!(changed(Corruption::Torn, seed).0, [179]);
            let (blocks, description) = changed(Corruption::Short, seed);
            assert!(blocks[0] == 179 && description.starts_with("b.wal ends at "), "{description}");
        }
        assert_ne!(changed(Corruption::Rot, 1), changed(Corruption::Rot, 2));
        let mut none = vec![("a".into(), vec![0; 2 * BLOCK])];
        let description = corrupt_files(&mut none, Corruption::Rot, true, &mut Pcg64Mcg::seed_from_u64(1))
            .unwrap_err()
            .to_string();
        assert_eq!(description, "too little was written so far: 0 blocks");
    }

    #[test]
    fn a_target_selects_one_class_however_small() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("log.1"), vec![1; 100 * BLOCK]).unwrap();
        fs::write(dir.path().join("epoch-7"), "12").unwrap();
        let target = |is_immutable| Target { class: "epoch-#".to_owned(), is_immutable };
        let corrupt = |target: Target| corrupt_here(dir.path(), "", Some(&target), Corruption::Rot, 1);
        assert!(corrupt(target(false)).is_err(), "its only block may be the latest write");
        corrupt(target(true)).unwrap();
        assert_ne!(fs::read(dir.path().join("epoch-7")).unwrap(), b"12");
        assert_eq!(fs::read(dir.path().join("log.1")).unwrap(), vec![1; 100 * BLOCK]);
    }

    #[test]
    fn restore_undoes_every_kind() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir_all(data.join("wal")).unwrap();
        for (name, bytes) in files() {
            fs::write(data.join("wal").join(name), bytes).unwrap();
        }
        fs::write(data.join("identity"), "n1").unwrap();
        for kind in Corruption::ALL {
            directory::main(&["overwrite".into(), data.clone().into(), backup_path(&data).into()]).unwrap();
            corrupt_here(&data, ".wal", None, kind, 7).unwrap();
            let now = read(&data.join("wal"), "", None).unwrap();
            assert!(now.iter().zip(files()).any(|(now, before)| now.1 != before.1), "{kind}");
            fs::write(data.join("new"), "left by a failed start").unwrap();
            directory::main(&["overwrite".into(), backup_path(&data).into(), data.clone().into()]).unwrap();
            assert!(!data.join("new").exists());
            for (name, bytes) in files() {
                assert_eq!(fs::read(data.join("wal").join(name)).unwrap(), bytes);
            }
        }
        delete_backup(&data);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
