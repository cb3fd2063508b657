//! `kill leader`: SIGKILL, undone by a restart.

use crate::cluster::Action;
use crate::plan::kind::{Effect, Generator, Kind, Overlap, Syntax};
use crate::plan::slot::choose;
use crate::plan::typed_fault::{Injectable, Injected, Injection, Reversible, Site, TypedFault};
use crate::plan::{Fault, FaultKind, SyntaxError, Victims, Words};

pub(crate) static KIND: Kind = Kind {
    singular: "kill",
    plural: "kills",
    syntax: &[Syntax { keyword: "kill", read }],
    effect: Effect::Down,
    overlap: Overlap::Free,
    generator: Some(Generator::Shared(|slot| Fault::Kill { victims: choose(slot.choice, slot.order) })),
    ..Kind::new("kill", FaultKind::Kill)
};

pub(crate) fn of(victims: Victims) -> TypedFault {
    TypedFault::new(&KIND, victims, Kill)
}

struct Kill;

impl Injectable for Kill {
    fn text(&self, victims: &Victims) -> String {
        format!("kill {victims}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible { action: Action::Kill { node }, undo: Action::Start { node } };
        Ok(Injected::Actions(Injection::per_node("kill", site.nodes(), "", step)))
    }

    fn variant(&self, victims: Victims) -> Option<Fault> {
        Some(Fault::Kill { victims })
    }
}

fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    Ok(of(Victims::read(words)?))
}
