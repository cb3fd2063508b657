//! `cut-clients n1 n2`: cuts the clients off from some nodes. With `replies`, their requests still arrive.

use std::collections::BTreeSet;

use rand::RngExt;

use crate::definition::{Definition, Draw, KindEpisode, Planned, Syntax};
use crate::injectable::{Injectable, Injected, Site};
use crate::{Fault, FaultKind, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "cut-clients", read }],
    episode: Some(KindEpisode {
        planned: Planned::WithRoles,
        nodes_min: 2,
        suits: |role| role.serves_clients || role.serves_commands,
        suitable_role: "a node that serves clients",
        ..KindEpisode::new(draw)
    }),
    ..Definition::NONE
};

struct Cut {
    keeps_requests: bool,
}

impl Injectable for Cut {
    fn text(&self, victims: &Victims) -> String {
        format!("cut-clients {victims}{}", if self.keeps_requests { " replies" } else { "" })
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        site.cluster()?
            .network()
            .cut_clients(&site.nodes().iter().copied().collect(), self.keeps_requests)?;
        Ok(Injected::Verified("connections time out there, and nowhere else".to_owned()))
    }

    fn heal(&self, site: &Site<'_>) -> anyhow::Result<String> {
        let cluster = site.cluster()?;
        cluster.network().cut_clients(&BTreeSet::new(), false)?;
        Ok(match cluster.lab().heal_evidence() {
            Some(evidence) => format!("every node answers; {evidence}"),
            None => "every node answers".to_owned(),
        })
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let victims = Victims::read(words)?;
    Ok(Fault::new(FaultKind::CutClients, victims, Cut { keeps_requests: words.take("replies") }))
}

/// One cut in three hits the whole role.
fn draw(choices: &mut Draw<'_>) -> Fault {
    let is_whole_role = choices.rng.random_ratio(1, 3);
    let victims = if is_whole_role { Victims::Nodes(choices.nodes.to_vec()) } else { choices.one_node() };
    Fault::new(FaultKind::CutClients, victims, Cut { keeps_requests: choices.rng.random() })
}
