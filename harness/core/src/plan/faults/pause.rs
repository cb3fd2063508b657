//! `pause leader`: SIGSTOP, undone by SIGCONT.

use crate::cluster::Action;
use crate::plan::kind::{Effect, Generator, Kind, Overlap, Syntax};
use crate::plan::slot::choose;
use crate::plan::typed_fault::{Injectable, Injected, Injection, Reversible, Site, TypedFault};
use crate::plan::{Fault, FaultKind, SyntaxError, Victims, Words};

pub(super) static KIND: Kind = Kind {
    singular: "pause",
    plural: "pauses",
    syntax: &[Syntax { keyword: "pause", read }],
    effect: Effect::Paused,
    overlap: Overlap::Free,
    generator: Some(Generator::Shared(|slot| Fault::Pause { victims: choose(slot.choice, slot.order) })),
    ..Kind::new("pause", FaultKind::Pause)
};

pub(in crate::plan) fn of(victims: Victims) -> TypedFault {
    TypedFault::new(&KIND, victims, Pause)
}

struct Pause;

impl Injectable for Pause {
    fn text(&self, victims: &Victims) -> String {
        format!("pause {victims}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible { action: Action::Pause { node }, undo: Action::Resume { node } };
        Ok(Injected::Actions(Injection::per_node("pause", site.nodes(), "", step)))
    }

    fn variant(&self, victims: Victims) -> Option<Fault> {
        Some(Fault::Pause { victims })
    }
}

fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    Ok(of(Victims::read(words)?))
}
