//! Deletes large files without stalling syncs.
//!
//! On ext4 with `discard`, freeing blocks takes 0.4 ms per MB and blocks all syncs, or 25 ms for a 64 MB
//! segment. The name is therefore removed at once, and a background thread truncates the file in throttled
//! steps, one file at a time.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Bytes freed per step.
const STEP_BYTES: u64 = 1 << 20;

/// After a step, sleep for this multiple of its duration. Three nodes then use under half of a shared disk's
/// time.
const PAUSE_SHARE: u32 = 7;
/// Cap on that sleep.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Throttling stops when more files than this are waiting, which bounds the unfreed space.
const WAITING_MAX: usize = 32;
/// Files not yet freed.
static WAITING: AtomicUsize = AtomicUsize::new(0);

/// Serializes the steps of all files, including their sleeps.
static STEP_LOCK: Mutex<()> = Mutex::new(());

/// Removes a file's name now and frees its space in the background. The file must not be mapped.
///
/// Its contents stay intact if it has another link or a reader holds [`File::try_lock_shared`].
///
/// # Errors
/// As [`std::fs::remove_file`].
pub fn unlink(path: &Path) -> io::Result<()> {
    // If this fails, the file is deleted in the ordinary way.
    let file = OpenOptions::new().write(true).open(path);
    std::fs::remove_file(path)?;
    if let Ok(file) = file
        && file.metadata().is_ok_and(|found| found.len() > STEP_BYTES)
    {
        // If spawning fails, the file is closed and freed here.
        let _ = std::thread::Builder::new().name("unlink".to_owned()).spawn(move || {
            WAITING.fetch_add(1, Ordering::Relaxed);
            let shrunk = shrink(&file);
            WAITING.fetch_sub(1, Ordering::Relaxed);
            shrunk
        });
    }
    Ok(())
}

/// Removes a file and frees its space before returning, which some file systems otherwise defer. Its contents stay
/// intact if it has another link, which a power failure during a rename can leave.
///
/// # Errors
/// I/O errors.
pub fn unlink_at_once(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    if file.metadata()?.nlink() == 1 {
        file.set_len(0)?;
    }
    std::fs::remove_file(path)
}

/// Truncates an unlinked file in steps. On an error, closing it frees the rest.
fn shrink(file: &File) -> io::Result<()> {
    let found = file.metadata()?;
    if found.nlink() > 0 || file.try_lock().is_err() {
        return Ok(());
    }
    let mut bytes = found.len();
    while bytes > 0 {
        let _guard = STEP_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let begun = Instant::now();
        bytes = bytes.saturating_sub(STEP_BYTES);
        file.set_len(bytes)?;
        std::thread::sleep(rest(begun.elapsed(), WAITING.load(Ordering::Relaxed)));
    }
    Ok(())
}

/// The sleep after a step.
fn rest(step: Duration, waiting: usize) -> Duration {
    if waiting > WAITING_MAX { Duration::ZERO } else { (step * PAUSE_SHARE).min(PAUSE_MAX) }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const BYTES: u64 = 3 * STEP_BYTES + 5;

    #[test]
    fn the_name_is_removed_immediately_and_the_space_soon_after() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("long");
        File::create(&path).unwrap().set_len(BYTES).unwrap();
        let file = File::open(&path).unwrap();
        unlink(&path).unwrap();
        assert!(!path.exists());
        while file.metadata().unwrap().len() > 0 {
            std::thread::yield_now();
        }
        assert_eq!(unlink(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn removing_a_temporary_name_leaves_the_final_one_intact() {
        let dir = tempfile::tempdir().unwrap();
        let [temporary, segment] = ["1.tmp", "1.wal"].map(|name| dir.path().join(name));
        fs::write(&temporary, "header").unwrap();
        fs::hard_link(&temporary, &segment).unwrap();
        unlink_at_once(&temporary).unwrap();
        assert!(!temporary.exists());
        assert_eq!(fs::read(segment).unwrap(), b"header");
    }

    #[test]
    fn freeing_is_throttled_unless_the_backlog_is_large() {
        let step = Duration::from_millis(1);
        assert_eq!(rest(step, WAITING_MAX), step * PAUSE_SHARE);
        assert_eq!(rest(step * 10, 1), PAUSE_MAX);
        assert_eq!(rest(step, WAITING_MAX + 1), Duration::ZERO);
    }

    #[test]
    fn a_file_stays_intact_for_other_links_and_open_readers() {
        let dir = tempfile::tempdir().unwrap();
        let [path, other] = ["long", "other"].map(|name| dir.path().join(name));
        File::create(&path).unwrap().set_len(BYTES).unwrap();
        let (reader, removed) =
            (File::open(&path).unwrap(), File::options().write(true).open(&path).unwrap());
        let length_after = || {
            shrink(&removed).unwrap();
            reader.metadata().unwrap().len()
        };
        fs::rename(&path, &other).unwrap();
        assert_eq!(length_after(), BYTES);
        fs::remove_file(&other).unwrap();
        reader.try_lock_shared().unwrap();
        assert_eq!(length_after(), BYTES);
        reader.unlock().unwrap();
        assert_eq!(length_after(), 0);
    }
}
