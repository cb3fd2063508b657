//! `pause leader`: SIGSTOP, undone by SIGCONT.

use ordeal_cluster::Action;

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Injectable, Injected, Injection, Reversible, Site};
use crate::slot::choose;
use crate::{Fault, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "pause", read }],
    generator: Some(Generator::Shared(|slot| Fault::pause(choose(slot.choice, slot.order)))),
    ..Definition::NONE
};

pub(crate) struct Pause;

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
