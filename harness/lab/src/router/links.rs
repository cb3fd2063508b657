//! Decides when a message arrives, if at all: latency, partitions and impairments.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use ordeal_base::rng::{Stream, derive};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use crate::net::impairment::model::{LinkModel, PacketDecision};
use crate::{Impairment, Impairments, Link};

/// The latency of messages that involve no client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Latency {
    pub mean: Duration,
    pub distribution: Distribution,
}

/// The distribution from which each message's latency is drawn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Distribution {
    #[default]
    Constant,
    Uniform,
    Exponential,
}

/// The outcome of a message when it is sent.
pub(super) enum SendOutcome {
    Lost,
    Arrives { due: Instant, is_duplicated: bool },
}

pub(super) struct Links {
    pub(super) cut: HashSet<Link>,
    impaired: HashMap<Link, (Impairment, LinkModel)>,
    latency: Latency,
    rng: Pcg64Mcg,
}

impl Links {
    pub(super) fn new(latency: Latency, rng: Pcg64Mcg) -> Links {
        Links { cut: HashSet::new(), impaired: HashMap::new(), latency, rng }
    }

    pub(super) fn is_cut(&self, link: Link) -> bool {
        self.cut.contains(&link)
    }

    pub(super) fn impairment(&self, link: Link) -> Impairment {
        self.impaired.get(&link).map(|(impairment, _)| *impairment).unwrap_or_default()
    }

    /// Replaces all impairments. A link whose impairment is unchanged keeps its state.
    pub(super) fn impair(&mut self, links: Impairments, now: Instant) {
        let mut before = std::mem::take(&mut self.impaired);
        for (link, (impairment, seed)) in links {
            let seed = derive(seed, Stream::Link(link.from.0, link.to.0));
            let kept = before.remove(&link).filter(|(old, _)| *old == impairment);
            self.impaired
                .insert(link, kept.unwrap_or_else(|| (impairment, LinkModel::new(impairment, seed, now))));
        }
    }

    /// Decides the outcome of a message. `link` is `None` if one end is a service. Cuts and holds apply on arrival.
    pub(super) fn send(&mut self, link: Option<Link>, bytes: usize, now: Instant) -> SendOutcome {
        let factor: f64 = match self.latency.distribution {
            Distribution::Constant => 1.0,
            Distribution::Uniform => self.rng.random_range(0.0..2.0),
            Distribution::Exponential => -(1.0 - self.rng.random::<f64>()).ln(),
        };
        let latency = self.latency.mean.mul_f64(factor.abs());
        match link.and_then(|link| self.impaired.get_mut(&link)).map(|(_, model)| model.admit(now, bytes)) {
            None | Some(PacketDecision::Held) => {
                SendOutcome::Arrives { due: now + latency, is_duplicated: false }
            }
            Some(PacketDecision::Lost | PacketDecision::Full) => SendOutcome::Lost,
            Some(PacketDecision::Arrives(it)) => {
                SendOutcome::Arrives { due: it.due + latency, is_duplicated: it.is_copied }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::generator;

    use super::*;

    #[test]
    fn every_distribution_has_the_mean_and_its_own_spread() {
        let (mean, now) = (Duration::from_millis(100), Instant::now());
        for (distribution, longest_ms) in [
            (Distribution::Constant, 100..101),
            (Distribution::Uniform, 190..200),
            (Distribution::Exponential, 500..3_000),
        ] {
            let mut links = Links::new(Latency { mean, distribution }, generator(1, Stream::Packets));
            let draw = |_| match links.send(None, 0, now) {
                SendOutcome::Arrives { due, .. } => (due - now).as_millis(),
                SendOutcome::Lost => panic!("no link is impaired"),
            };
            let all: Vec<u128> = (0..5_000).map(draw).collect();
            assert!((95..105).contains(&(all.iter().sum::<u128>() / 5_000)), "{distribution:?}");
            assert!(longest_ms.contains(all.iter().max().unwrap()), "{distribution:?}");
        }
    }
}
