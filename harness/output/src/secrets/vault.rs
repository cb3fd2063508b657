//! The owner's store of the secrets that stored settings need. It lies outside all results, and only its owner can open it.
//!
//! It is a directory with a random `key`, and one file for each value, named by the value's id. An id is a keyed hash,
//! so that all processes of one user agree on it without a lock, and nobody else can test a guess against it.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, Once};

use ordeal_base::threads::Lock;
use ordeal_lab::machine::unconfined;
use ring::hmac;
use ring::rand::{SystemRandom, generate};

use super::placeholder::ID_DIGITS;

const KEY_FILE: &str = "key";
const KEY_BYTES: usize = 32;

static KEY: LazyLock<hmac::Key> = LazyLock::new(|| {
    let fresh: [u8; KEY_BYTES] = generate(&SystemRandom::new()).expect("Linux has random numbers").expose();
    // Without a vault, the ids last as long as the process.
    let stored = create(KEY_FILE, &fresh).ok().and_then(|()| read(KEY_FILE));
    hmac::Key::new(hmac::HMAC_SHA256, stored.as_deref().unwrap_or(&fresh))
});

/// Returns a name for some bytes, against which other users cannot test a guess of them.
pub fn id(value: &[u8]) -> String {
    let tag = hmac::sign(&KEY, value);
    let start = tag.as_ref().first_chunk().expect("a hash has 32 bytes");
    format!("{:020}", u64::from_le_bytes(*start)).split_off(20 - ID_DIGITS)
}

/// Stores a value. A failure does not stop the run, whose secrets can still be supplied by name.
pub(super) fn keep(id: &str, value: &[u8]) {
    static WARNING: Once = Once::new();
    // A log may repeat a secret on every line.
    static TRIED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut tried = TRIED.locked();
    if tried.insert(id.to_owned())
        && let Err(error) = create(id, value)
    {
        WARNING.call_once(|| {
            // A closed pipe is not an error.
            let _ = writeln!(
                io::stderr(),
                "warning: secrets cannot be kept for `replay` and `shrink`: {error}\n\
                 hint: set XDG_STATE_HOME to a private directory that you can write"
            );
        });
    }
}

pub(super) fn read(name: &str) -> Option<Vec<u8>> {
    unconfined(|| Ok(fs::read(dir()?.join(name))?)).ok()
}

/// Returns the directory that Ordeal has for its user alone, outside all results.
pub fn state_dir() -> io::Result<PathBuf> {
    let named = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let state = named.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    Ok(state.ok_or_else(|| io::Error::other("there is no home directory"))?.join("ordeal"))
}

fn dir() -> io::Result<PathBuf> {
    Ok(state_dir()?.join("secrets"))
}

/// Creates a file atomically, unless it exists. A secret may first be met during a trial of a crash test.
fn create(name: &str, bytes: &[u8]) -> anyhow::Result<()> {
    unconfined(|| Ok(create_in(&dir()?, name, bytes)?))
}

fn create_in(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let path = dir.join(name);
    if path.exists() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Err(failure) if failure.error.kind() != io::ErrorKind::AlreadyExists => Err(failure.error),
        _ => Ok(()),
    }
}
