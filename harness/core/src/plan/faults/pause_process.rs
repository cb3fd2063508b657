//! `pause-process n1 number 2`: like `kill-process`, with SIGSTOP and SIGCONT.

use nix::sys::signal::Signal;

use super::added::{AddedKind, Episode};
use super::kill_process::{EPISODE, draw, read};
use crate::plan::FaultKind;

pub(super) const KIND: AddedKind = AddedKind {
    name: "pause-process",
    noun: ("process pause", "process pauses"),
    nearest: FaultKind::Pause,
    has_victims: true,
    read: Some(|words| read(words, Signal::SIGSTOP)),
    episode: Some(Episode { draw: |choices| draw(choices, Signal::SIGSTOP), ..EPISODE }),
};
