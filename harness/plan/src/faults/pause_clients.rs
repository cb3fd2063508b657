//! `pause-clients odd`: pauses half of the clients between two operations, while the others carry on.

use std::time::Duration;

use ordeal_cluster::until;
use rand::RngExt;

use crate::definition::{Definition, Draw, KindEpisode, Planned, Syntax};
use crate::injectable::{Injectable, Injected, Site, Topology};
use crate::{Fault, FaultKind, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "pause-clients", read }],
    episode: Some(KindEpisode {
        planned: Planned::WithRoles,
        has_victims: false,
        suits: |role| role.serves_clients,
        suitable_role: "a node that serves the workload's clients",
        ..KindEpisode::new(draw)
    }),
    ..Definition::NONE
};

/// A client finishes its operation before it pauses.
const OPERATION_TIME_MAX: Duration = Duration::from_secs(2);

struct Half {
    is_odd: bool,
}

impl Injectable for Half {
    fn text(&self, _victims: &Victims) -> String {
        format!("pause-clients {}", if self.is_odd { "odd" } else { "even" })
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let Some(pause) = site.cluster()?.client_pause().get() else {
            return Ok(Injected::Skipped("no clients run".to_owned()));
        };
        pause.begin(self.is_odd);
        Ok(match until(OPERATION_TIME_MAX, || pause.waiting(), |count| *count > 0) {
            (count, true) => Injected::Verified(format!("waiting clients: {count}")),
            (_, false) => Injected::Skipped("no client was paused".to_owned()),
        })
    }

    fn heal(&self, site: &Site<'_>) -> anyhow::Result<String> {
        let waiting = match site.cluster()?.client_pause().get() {
            Some(pause) => pause.end(),
            None => 0,
        };
        Ok(format!("clients that were waiting: {waiting}"))
    }

    fn check(&self, _victims: &Victims, topology: &Topology<'_>) -> Result<(), String> {
        if self.is_odd && topology.clients == Some(1) {
            return Err("the only client has the even number 0".to_owned());
        }
        Ok(())
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let is_odd = words.one_of(&["even", "odd"])? == "odd";
    Ok(Fault::without_victims(FaultKind::PauseClients, Half { is_odd }))
}

fn draw(choices: &mut Draw<'_>) -> Fault {
    let is_odd = choices.rng.random() && choices.clients > 1;
    Fault::without_victims(FaultKind::PauseClients, Half { is_odd })
}
