//! `kill leader`: SIGKILL, undone by a restart.

use ordeal_cluster::Action;

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Injectable, Injected, Injection, Reversible, Site};
use crate::slot::choose;
use crate::{Fault, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "kill", read }],
    generator: Some(Generator::Shared(|slot| Fault::kill(choose(slot.choice, slot.order)))),
    ..Definition::NONE
};

pub(crate) struct Kill;

impl Injectable for Kill {
    fn text(&self, victims: &Victims) -> String {
        format!("kill {victims}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible { action: Action::Kill { node }, undo: Action::Start { node } };
        Ok(Injected::Actions(Injection::per_node("kill", site.nodes(), "", step)))
    }

    fn stops_nodes(&self) -> bool {
        true
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::kill(Victims::read(words)?))
}
