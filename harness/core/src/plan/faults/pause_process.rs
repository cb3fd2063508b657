//! `pause-process n1 number 2`: like `kill-process`, with SIGSTOP and SIGCONT.

use nix::sys::signal::Signal;

use super::kill_process::{draw, episode, read};
use crate::plan::FaultKind;
use crate::plan::kind::{Kind, Syntax};

pub(super) static KIND: Kind = Kind {
    singular: "process pause",
    plural: "process pauses",
    syntax: &[Syntax { keyword: "pause-process", read: |words| read(words, &KIND, Signal::SIGSTOP) }],
    episode: Some(episode(|choices| draw(choices, &KIND, Signal::SIGSTOP))),
    ..Kind::new("pause-process", FaultKind::Pause)
};
