//! `pause leader`: SIGSTOP, undone by SIGCONT.

use crate::cluster::Action;
use crate::plan::Fault;
use crate::plan::definition::{Definition, Generator, Syntax};
use crate::plan::injectable::{Injectable, Injected, Injection, Reversible, Site};
use crate::plan::slot::choose;
use crate::plan::{SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "pause", read }],
    generator: Some(Generator::Shared(|slot| Fault::pause(choose(slot.choice, slot.order)))),
    ..Definition::NONE
};

pub(in crate::plan) struct Pause;

impl Injectable for Pause {
    fn text(&self, victims: &Victims) -> String {
        format!("pause {victims}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible { action: Action::Pause { node }, undo: Action::Resume { node } };
        Ok(Injected::Actions(Injection::per_node("pause", site.nodes(), "", step)))
    }

    fn stops_nodes(&self) -> bool {
        true
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::pause(Victims::read(words)?))
}
