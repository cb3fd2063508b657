//! Corrupts the files of a stopped node: bit rot, misdirected writes and lost writes. Works on any file
//! system.
//!
//! ```text
//!   lab-exec damage backup DIR                   copies DIR
//!   lab-exec damage harm DIR ENDINGS HARM SEED   corrupts a file and describes the change
//!   lab-exec damage mend DIR                     restores DIR from the copy
//! ```
//!
//! The work runs in a child process, like every access to a simulated [`disk`](super::disk). Most kinds spare
//! the latest writes, because corruption there is indistinguishable from a torn write.

use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context, bail, ensure};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};

use super::sandbox::exec;

const SECTOR: usize = 512;
const BLOCK: usize = 4096;
/// The number of most recent blocks to spare, up to half of all blocks. It far exceeds one write.
const SPARED: usize = 64;
/// The number of blocks that bit rot affects.
const ROTTEN: usize = 16;

/// A kind of corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Harm {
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

impl Harm {
    /// Every kind.
    pub const ALL: [Harm; 6] = [Harm::Rot, Harm::Sector, Harm::Block, Harm::Astray, Harm::Torn, Harm::Short];

    /// Returns whether this kind spares the latest writes, so that a replicated system can be expected to
    /// survive it.
    #[must_use]
    pub fn spares_the_last(self) -> bool {
        !matches!(self, Harm::Torn | Harm::Short)
    }
}

/// Backs up `dir`, corrupts a file whose name has one of the space-separated `endings`, and describes the
/// change.
///
/// # Errors
/// If there is too little data, or on an I/O error.
pub fn harm(dir: &Path, endings: &str, harm: Harm, seed: u64) -> anyhow::Result<String> {
    run(&["backup".into(), dir.into()])?;
    corrupt(dir, endings, harm, seed)
}

/// Like [`harm`], but keeps no copy for [`mend`].
pub(crate) fn corrupt(dir: &Path, endings: &str, harm: Harm, seed: u64) -> anyhow::Result<String> {
    let words = ["harm".into(), dir.into(), endings.into(), harm.to_string().into(), seed.to_string().into()];
    run(&words).map(|told| String::from_utf8_lossy(&told).trim().to_owned())
}

/// Restores `dir` from its backup.
///
/// # Errors
/// On an I/O error.
pub fn mend(dir: &Path) -> anyhow::Result<()> {
    run(&["mend".into(), dir.into()]).map(drop)
}

/// Deletes the backup.
pub fn forget(dir: &Path) {
    // A leftover is deleted with the run.
    let _ = fs::remove_dir_all(copy_of(dir));
}

fn copy_of(dir: &Path) -> PathBuf {
    dir.with_extension("before")
}

fn run(words: &[OsString]) -> anyhow::Result<Vec<u8>> {
    exec::answer([&["damage".into()], words].concat())
}

/// The entry point of the child process.
pub(in crate::lab) fn main(words: &[OsString]) -> anyhow::Result<()> {
    let words: Vec<&str> = words.iter().filter_map(|word| word.to_str()).collect();
    match words[..] {
        ["harm", dir, endings, harm, seed] => {
            let harm = harm.parse().map_err(anyhow::Error::msg)?;
            println!("{}", harm_here(Path::new(dir), endings, harm, seed.parse()?)?);
            Ok(())
        }
        ["backup", dir] => {
            let aside = copy_of(Path::new(dir));
            fs::create_dir_all(&aside)
                .and_then(|()| empty(&aside))
                .and_then(|()| copy(Path::new(dir), &aside))
                .with_context(|| format!("copy {dir}"))
        }
        ["mend", dir] => {
            let dir = Path::new(dir);
            empty(dir)
                .and_then(|()| copy(&copy_of(dir), dir))
                .with_context(|| format!("mend {}", dir.display()))
        }
        _ => bail!("expected `harm` or `mend` with what belongs to it"),
    }
}

fn harm_here(dir: &Path, endings: &str, harm: Harm, seed: u64) -> anyhow::Result<String> {
    let mut files = Vec::new();
    read(dir, endings, &mut files).with_context(|| format!("read {}", dir.display()))?;
    files.sort();
    let before = files.clone();
    let told = spoil(&mut files, harm, &mut Pcg64Mcg::seed_from_u64(seed))?;
    for ((path, now), (_, before)) in files.iter().zip(&before) {
        change(path, before, now).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(told)
}

/// A file's path and contents.
type Named = (PathBuf, Vec<u8>);

fn read(dir: &Path, endings: &str, files: &mut Vec<Named>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            read(&entry.path(), endings, files)?;
        } else if entry.file_type()?.is_file()
            && endings.split(' ').any(|ending| entry.file_name().to_string_lossy().ends_with(ending))
        {
            files.push((entry.path(), fs::read(entry.path())?));
        }
    }
    Ok(())
}

/// Writes only the sectors that differ.
fn change(path: &Path, before: &[u8], now: &[u8]) -> io::Result<()> {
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

fn empty(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Copies a directory durably, since a power loss may follow.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let there = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&there)?;
            copy(&entry.path(), &there)?;
        } else {
            fs::copy(entry.path(), &there)?;
            File::open(there)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

/// Corrupts one of `files`, which are ordered oldest first, and describes the change.
fn spoil(files: &mut [Named], harm: Harm, rng: &mut Pcg64Mcg) -> anyhow::Result<String> {
    let is_written = |bytes: &[u8]| bytes.iter().any(|&byte| byte != 0);
    let blocks = |(file, (_, bytes)): (usize, &Named)| {
        let blocks = bytes.chunks(BLOCK).enumerate().filter(|(_, block)| is_written(block));
        blocks.map(|(at, _)| (file, at * BLOCK)).collect::<Vec<_>>()
    };
    let written: Vec<(usize, usize)> = files.iter().enumerate().flat_map(blocks).collect();
    let spared = if harm.spares_the_last() { SPARED.min(written.len().div_ceil(2)) } else { 0 };
    let old = &written[..written.len() - spared];
    ensure!(old.len() > 1, "too little was written so far: {} blocks", written.len());
    let &(file, at) =
        if harm.spares_the_last() { old.choose(rng) } else { old.last() }.expect("there are some");
    let name = files[file].0.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let end = files[file].1.len().min(at + BLOCK);
    let block = &mut files[file].1[at..end];
    // Zeroing a zero would have no effect.
    let bytes: Vec<usize> = (0..block.len()).filter(|&byte| block[byte] != 0).collect();
    let &byte = bytes.choose(rng).expect("it was written to");
    Ok(match harm {
        Harm::Rot => {
            for &(file, at) in old.sample(rng, ROTTEN) {
                let block = &mut files[file].1[at..];
                let bytes: Vec<usize> =
                    (0..block.len().min(BLOCK)).filter(|&byte| block[byte] != 0).collect();
                block[*bytes.choose(rng).expect("it was written to")] ^= 1 << rng.random_range(0..8);
            }
            format!("a bit in each of {} blocks of {} files is flipped", ROTTEN.min(old.len()), files.len())
        }
        Harm::Sector => {
            let sector = byte / SECTOR * SECTOR;
            block[sector..].iter_mut().take(SECTOR).for_each(|byte| *byte = 0);
            format!("{SECTOR} bytes at {} of {name} are zeros", at + sector)
        }
        Harm::Block | Harm::Torn => {
            block.fill(0);
            format!("{BLOCK} bytes at {at} of {name} are zeros")
        }
        Harm::Astray => {
            let strayed = block.to_vec();
            let others: Vec<_> = old.iter().filter(|&&other| other != (file, at)).collect();
            let &&(there, place) = others.choose(rng).expect("there is more than one");
            files[file].1[at..end].fill(0);
            let taken = &mut files[there].1[place..];
            taken.iter_mut().zip(&strayed).for_each(|(byte, strayed)| *byte = *strayed);
            let place = format!("{place} of {}", files[there].0.file_name().unwrap_or_default().display());
            format!("the block at {at} of {name} stands at {place}, and zeros where it was")
        }
        Harm::Short => {
            files[file].1.truncate(at + byte);
            format!("{name} ends at {}", at + byte)
        }
    })
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Harm::Rot => "rot",
            Harm::Sector => "sector",
            Harm::Block => "block",
            Harm::Astray => "astray",
            Harm::Torn => "torn",
            Harm::Short => "short",
        })
    }
}

impl FromStr for Harm {
    type Err = String;

    fn from_str(text: &str) -> Result<Harm, String> {
        let found = Harm::ALL.into_iter().find(|harm| harm.to_string() == text);
        found.ok_or_else(|| format!("`{text}` is not a kind of corruption"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two files of 100 blocks each, of which 80 were written to.
    fn files() -> Vec<Named> {
        let block = |number: u8| vec![if number < 80 { number + 1 } else { 0 }; BLOCK];
        let bytes: Vec<u8> = (0..100).flat_map(block).collect();
        vec![("a.wal".into(), bytes.clone()), ("b.wal".into(), bytes)]
    }

    /// Blocks that are other than before, by their numbers in both files together.
    fn changed(harm: Harm, seed: u64) -> (Vec<usize>, String) {
        let (before, mut now) = (files(), files());
        let told = spoil(&mut now, harm, &mut Pcg64Mcg::seed_from_u64(seed)).unwrap();
        let blocks = |files: &[Named]| -> Vec<Vec<u8>> {
            files.iter().flat_map(|(_, bytes)| bytes.chunks(BLOCK).map(<[u8]>::to_vec)).collect()
        };
        let (before, now) = (blocks(&before), blocks(&now));
        let differs = |&at: &usize| before.get(at) != now.get(at);
        ((0..before.len()).filter(differs).collect(), told)
    }

    #[test]
    fn each_harm_does_what_it_says_and_spares_what_was_written_last() {
        for seed in 0..50 {
            for (harm, count) in [(Harm::Rot, 16), (Harm::Sector, 1), (Harm::Block, 1), (Harm::Astray, 2)] {
                let (blocks, told) = changed(harm, seed);
                assert_eq!(blocks.len(), count, "{harm}: {told}");
                // 160 were written to, and 64 of them are spared: those of the second file from its 17th on.
                assert!(blocks.iter().all(|&at| at < 116), "{harm}: {told}");
            }
            assert_eq!(changed(Harm::Torn, seed).0, [179]);
            let (blocks, told) = changed(Harm::Short, seed);
            assert!(blocks[0] == 179 && told.starts_with("b.wal ends at "), "{told}");
        }
        assert_ne!(changed(Harm::Rot, 1), changed(Harm::Rot, 2));
        let mut none = vec![("a".into(), vec![0; 2 * BLOCK])];
        let told = spoil(&mut none, Harm::Rot, &mut Pcg64Mcg::seed_from_u64(1)).unwrap_err().to_string();
        assert_eq!(told, "too little was written so far: 0 blocks");
    }

    #[test]
    fn what_is_mended_is_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir_all(data.join("wal")).unwrap();
        for (name, bytes) in files() {
            fs::write(data.join("wal").join(name), bytes).unwrap();
        }
        fs::write(data.join("identity"), "n1").unwrap();
        for harm in Harm::ALL {
            main(&["backup".into(), data.clone().into()]).unwrap();
            harm_here(&data, ".wal", harm, 7).unwrap();
            let mut now = Vec::new();
            read(&data.join("wal"), "", &mut now).unwrap();
            now.sort();
            assert!(now.iter().zip(files()).any(|(now, before)| now.1 != before.1), "{harm}");
            fs::write(data.join("new"), "of a start that refused").unwrap();
            let words: Vec<OsString> = vec!["mend".into(), data.clone().into()];
            main(&words).unwrap();
            assert!(!data.join("new").exists());
            for (name, bytes) in files() {
                assert_eq!(fs::read(data.join("wal").join(name)).unwrap(), bytes);
            }
        }
        forget(&data);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
