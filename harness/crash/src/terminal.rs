//! A pseudo-terminal for the stdout of a recorded command.
//!
//! Each line that the command prints is an acknowledgement, which counts from the moment at which it can be read. Most
//! languages hold back what they print to a pipe until their buffer is full, but write each line to a terminal at once.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;

use nix::fcntl::OFlag;
use nix::pty::{PtyMaster, grantpt, posix_openpt, ptsname_r, unlockpt};
use nix::sys::termios::{SetArg, cfmakeraw, tcgetattr, tcsetattr};

/// These tell programs that the terminal has no colours, and that nobody is there to turn pages. The last one also covers
/// a Python program that prints into a pipe of the command's own.
pub(super) const VARIABLES: [(&str, &str); 5] =
    [("TERM", "dumb"), ("NO_COLOR", "1"), ("PAGER", "cat"), ("GIT_PAGER", "cat"), ("PYTHONUNBUFFERED", "1")];

/// The side of a terminal from which its output is read. A read does not block, and returns all that was written before.
pub(super) struct Terminal(PtyMaster);

impl Terminal {
    /// Returns a terminal that passes bytes unchanged, and the file through which a command writes to it.
    pub(super) fn open() -> io::Result<(Terminal, File)> {
        let master = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)?;
        grantpt(&master)?;
        unlockpt(&master)?;
        let writer =
            File::options().write(true).custom_flags(OFlag::O_NOCTTY.bits()).open(ptsname_r(&master)?)?;
        let mut settings = tcgetattr(&writer)?;
        cfmakeraw(&mut settings);
        tcsetattr(&writer, SetArg::TCSANOW, &settings)?;
        Ok((Terminal(master), writer))
    }
}

impl Read for Terminal {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

/// Removes the escape sequences that set colours. Some programs print them to any terminal, and a check would not
/// expect them.
pub(super) fn without_colours(mut text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    while let Some((&first, rest)) = text.split_first() {
        if let Some(sequence) = text.strip_prefix(b"\x1b[") {
            let parameters =
                sequence.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b';').count();
            if let Some(after) = sequence[parameters..].strip_prefix(b"m") {
                text = after;
                continue;
            }
        }
        plain.push(first);
        text = rest;
    }
    plain
}
