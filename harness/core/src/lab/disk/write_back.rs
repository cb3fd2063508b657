//! A child process that makes the kernel write dirty pages back without syncing them, as it may at any time.
//!
//! It is `lab-exec disk write-back DIR`. Without it, a disk sees a write to a mapping only together with its `msync`.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::Context;

use crate::lab::sandbox::command::this_program;

const INTERVAL: Duration = Duration::from_micros(500);

/// The process. It is killed on drop.
pub(crate) struct WriteBack(Child);

impl WriteBack {
    pub(crate) fn start(dir: &Path) -> anyhow::Result<WriteBack> {
        let mut command = this_program();
        command.args(["lab-exec", "disk", "write-back"]).arg(dir).stdin(Stdio::piped()).stdout(Stdio::null());
        command.spawn().map(WriteBack).context("start the write-back process")
    }
}

impl Drop for WriteBack {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The entry point of the child process. It runs until its stdin closes.
pub(super) fn main(dir: &Path) -> anyhow::Result<()> {
    let (dir, parent) = (File::open(dir)?, std::thread::spawn(|| std::io::stdin().lines().count()));
    while !parent.is_finished() {
        // On FUSE this sends writes and no sync. Its errors are those of injected faults.
        let _ = rustix::fs::syncfs(&dir);
        std::thread::sleep(INTERVAL);
    }
    Ok(())
}
