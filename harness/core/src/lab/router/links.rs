//! Decides when a message arrives, if at all: latency, partitions and impairments.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use crate::lab::net::impairment::model::{Fate, LinkModel};
use crate::lab::{Impairments, Link, Treatment};
use crate::rng::{Stream, derive};

/// The latency of messages that involve no client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Latency {
    #[doc(hidden)]
    pub mean: Duration,
    pub(crate) distribution: Distribution,
}

/// The distribution from which each message's latency is drawn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Distribution {
    #[default]
    Constant,
    Uniform,
    Exponential,
}

/// The fate of a message when it is sent.
pub(super) enum Passage {
    Lost,
    Arrives { due: Instant, is_duplicated: bool },
}

pub(super) struct Links {
    pub(super) cut: HashSet<Link>,
    impaired: HashMap<Link, (Treatment, LinkModel)>,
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

    pub(super) fn treatment(&self, link: Link) -> Treatment {
        self.impaired.get(&link).map(|(treatment, _)| *treatment).unwrap_or_default()
    }

    /// Replaces all impairments. A link whose impairment is unchanged keeps its state.
    pub(super) fn impair(&mut self, links: Impairments, now: Instant) {
        let mut before = std::mem::take(&mut self.impaired);
        for (link, (treatment, seed)) in links {
            let seed = derive(seed, Stream::Link(link.from.0, link.to.0));
            let kept = before.remove(&link).filter(|(old, _)| *old == treatment);
            self.impaired
                .insert(link, kept.unwrap_or_else(|| (treatment, LinkModel::new(treatment, seed, now))));
        }
    }

    /// Decides the fate of a message. `link` is `None` if one end is a service. Cuts and holds apply on arrival.
    pub(super) fn send(&mut self, link: Option<Link>, bytes: usize, now: Instant) -> Passage {
        let latency = self.latency.mean.mul_f64(
            match self.latency.distribution {
                Distribution::Constant => 1.0,
                Distribution::Uniform => self.rng.random_range(0.0..2.0),
                Distribution::Exponential => -(1.0 - self.rng.random::<f64>()).ln(),
            }
            .abs(),
        );
        match link.and_then(|link| self.impaired.get_mut(&link)).map(|(_, model)| model.admit(now, bytes)) {
            None | Some(Fate::Held) => Passage::Arrives { due: now + latency, is_duplicated: false },
            Some(Fate::Lost | Fate::Full) => Passage::Lost,
            Some(Fate::Arrives(it)) => {
                Passage::Arrives { due: it.due + latency, is_duplicated: it.is_copied }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::generator;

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
                Passage::Arrives { due, .. } => (due - now).as_millis(),
                Passage::Lost => panic!("no link is impaired"),
            };
            let all: Vec<u128> = (0..5_000).map(draw).collect();
            assert!((95..105).contains(&(all.iter().sum::<u128>() / 5_000)), "{distribution:?}");
            assert!(longest_ms.contains(all.iter().max().unwrap()), "{distribution:?}");
        }
    }
}
