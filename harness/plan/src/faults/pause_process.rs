//! `pause-process n1 number 2`: like `kill-process`, with SIGSTOP and SIGCONT.

use nix::sys::signal::Signal;

use super::kill_process::{draw, episode, read};
use crate::FaultKind;
use crate::definition::{Definition, Syntax};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax {
        keyword: "pause-process",
        read: |words| read(words, FaultKind::PauseProcess, Signal::SIGSTOP),
    }],
    episode: Some(episode(|choices| draw(choices, FaultKind::PauseProcess, Signal::SIGSTOP))),
    ..Definition::NONE
};
