//! The standard input of a container's program. One that stays open keeps a shell or an interpreter from ending.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;

use anyhow::Context;
use nix::fcntl::OFlag;
use nix::pty::{posix_openpt, ptsname_r, unlockpt};
use serde::{Deserialize, Serialize};

/// The input of a program. Nothing ever writes to it, unless it is interactive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stdin {
    /// It is at its end at once.
    Empty,
    Pipe,
    Terminal,
    /// It is inherited, and is the controlling terminal, at which a user types.
    Interactive,
}

impl Stdin {
    /// Connects it to a command. It stays open for as long as the returned end does.
    pub(super) fn attach(self, command: &mut Command) -> anyhow::Result<Option<OwnedFd>> {
        let (input, other_end) = match self {
            Stdin::Empty | Stdin::Interactive => return Ok(None),
            Stdin::Pipe => pipe(),
            // Some hosts refuse terminals in a container.
            Stdin::Terminal => terminal().or_else(|_| pipe()),
        }
        .context("open the standard input")?;
        command.stdin(input);
        Ok(Some(other_end))
    }
}

fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let (reader, writer) = io::pipe()?;
    Ok((reader.into(), writer.into()))
}

fn terminal() -> io::Result<(OwnedFd, OwnedFd)> {
    let controller = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC)?;
    unlockpt(&controller)?;
    let path = ptsname_r(&controller)?;
    let terminal = File::options().read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits()).open(path)?;
    Ok((terminal.into(), controller.into()))
}
