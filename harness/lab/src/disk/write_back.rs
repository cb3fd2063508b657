//! A child process that makes the kernel write mapped pages back without syncing them, as it may at any time.
//!
//! It is `lab-exec disk write-back DIR`. Without it, a disk sees a write to a mapping only together with its `msync`.
//! The process syncs the files that it is given, and the disk ignores those syncs.

use std::fs::File;
use std::io::{self, BufRead, Read, Write};
use std::path::Path;
use std::process::{Child, Stdio};

use crate::sandbox::command::this_program;

/// The process. It is killed on drop.
#[derive(Debug)]
pub(super) struct WriteBack(Child);

impl WriteBack {
    pub(super) fn start(dir: &Path) -> io::Result<WriteBack> {
        let mut command = this_program();
        command.args(["lab-exec", "disk", "write-back"]).arg(dir);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        // In its own group, it does not receive the terminal's Ctrl-C.
        std::os::unix::process::CommandExt::process_group(&mut command, 0).spawn().map(WriteBack)
    }

    pub(super) fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Writes back the files at these paths, and returns whether each had the expected inode.
    pub(super) fn round(&mut self, files: &[(u64, String)]) -> io::Result<bool> {
        let (Some(requests), Some(replies)) = (&mut self.0.stdin, &mut self.0.stdout) else {
            return Ok(false);
        };
        requests.write_all((serde_json::to_string(files)? + "\n").as_bytes())?;
        let mut is_complete = [0];
        replies.read_exact(&mut is_complete)?;
        Ok(is_complete == *b"1")
    }
}

impl Drop for WriteBack {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The entry point of the child process. It runs until its stdin closes.
pub(super) fn main(dir: &Path) -> anyhow::Result<()> {
    let write_back = |(ino, path): &(u64, String)| {
        let flags = rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::NOFOLLOW;
        let file = File::from(rustix::fs::open(dir.join(path), flags, rustix::fs::Mode::empty()).ok()?);
        // Its errors are those of injected faults.
        let _ = file.sync_data();
        let mask = rustix::fs::AtFlags::EMPTY_PATH | rustix::fs::AtFlags::STATX_DONT_SYNC;
        (rustix::fs::statx(&file, "", mask, rustix::fs::StatxFlags::INO).ok()?.stx_ino == *ino).then_some(())
    };
    for line in io::stdin().lock().lines() {
        let files: Vec<(u64, String)> = serde_json::from_str(&line?)?;
        let is_complete = files.iter().filter_map(write_back).count() == files.len();
        io::stdout().write_all(if is_complete { b"1" } else { b"0" })?;
        io::stdout().flush()?;
    }
    Ok(())
}
