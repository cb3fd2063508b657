//! Draws the conditions of an episode and brings them about.
//!
//! Scripts that need exact timing work best under constant conditions, so each is drawn in a minority of the turns. A
//! short run has only one turn of most scripts, and that keeps the usual load, waits and healing.

use std::time::Duration;

use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_plan::LoadLevel::{Full, Reads, Silence, Writes};
use ordeal_plan::{Conditions, LoadLevel, Variation};
use ordeal_workload::Demand;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::names::{COMPOSE, LONG_OUTAGE, SLOW_CLOCK, WALK};
use super::{Context, Property, Step};

const PROBABILITY: f64 = 0.3;
const QUIET_WALK_PROBABILITY: f64 = 0.6;
/// The reduced loads. A silence takes long, so it is the rarest.
const LEVELS: &[LoadLevel] = &[Reads, Reads, Writes, Writes, Silence];
/// Those for the episodes that look for stale reads, which get them more often. Writes keep correcting a node that holds
/// old beliefs.
const IDLE_LEVELS: &[LoadLevel] = &[Reads, Silence];
/// Waits are between a quarter and eight times as long.
const STRETCH_DOUBLINGS: std::ops::Range<f64> = -2.0..3.0;
/// The slowest sync, as a share of the failover time and of the operation timeout.
const SYNC_FAILOVERS_MAX: f64 = 0.4;
const SYNC_TIMEOUTS_MAX: f64 = 0.1;
/// The failover times for which a reduced load lasts before the first fault, so that nodes become idle.
const LEAD_IN: f64 = 2.0;
/// The timers that put a node into an idle state are of the order of a second, however quick its failover is.
const SILENCE_MIN: Duration = Duration::from_millis(1_300);
/// Conditions that cost time need this many failover times for each fault kind that still waits for its turn.
const SHARE_MIN: u32 = 8;
/// The steps of a gradual healing, and the failover times between them.
const HEALING_STEPS_MAX: usize = 6;
const HEALING_PAUSE: f64 = 0.3;

impl Context<'_> {
    /// Draws the conditions of the current episode. They have a stream of their own, so that a replay, which is given
    /// them, draws the same numbers for everything else.
    pub fn draw_conditions(&self, seed: u64) -> Conditions {
        let (mut rng, mut conditions) = (generator(seed, Stream::Settings), Conditions::default());
        // Clients then write only when a step asks them to, so that nodes lag by just the drawn amounts at any rate.
        let is_quiet_walk = self.name == WALK
            && self.leaders.has_probe
            && self.run.spec.options.varies(Variation::Load)
            && rng.random_bool(QUIET_WALK_PROBABILITY);
        // The failover time is that of the usual conditions.
        if self.failover.needs_measurement() {
            if is_quiet_walk {
                conditions.load = Reads;
            }
            return conditions;
        }
        let has_time = self.share().is_none_or(|share| share >= SHARE_MIN * self.failover());
        let [load, waits, syncs, clocks, healing] =
            [Variation::Load, Variation::Waits, Variation::Syncs, Variation::Clocks, Variation::Healing]
                .map(|variation| rng.random_bool(PROBABILITY) && self.run.spec.options.varies(variation));
        let is_repeat = self.run.coverage.locked().episodes.iter().any(|it| it.name == self.name);
        let [load, waits, healing] = [load, waits, healing].map(|is_drawn| is_drawn && is_repeat);
        let (load, levels) = match self.has(Property::SeeksStaleReads) {
            true => ((load || rng.random()) && self.run.spec.options.varies(Variation::Load), IDLE_LEVELS),
            false => (load, LEVELS),
        };
        let level = levels.choose(&mut rng).copied();
        // Without a probe, only writes show a failover. Most events that an episode waits for come from writes too.
        let needs_writes =
            !self.leaders.has_probe || self.has(Property::StrikesCalls) || self.name == COMPOSE;
        if load && has_time {
            conditions.load = level.filter(|it| !needs_writes || *it == Writes).unwrap_or_default();
        }
        let percent = whole(100.0 * rng.random_range(STRETCH_DOUBLINGS).exp2());
        conditions.waits_percent = Some(percent).filter(|percent| waits && (has_time || *percent < 100));
        if syncs && self.cluster.disks().are_simulated() {
            let timeout_ms = self.op_timeout().as_secs_f64() * 1e3;
            let slowest_ms = (self.failover().as_secs_f64() * 1e3 * SYNC_FAILOVERS_MAX)
                .min(timeout_ms * SYNC_TIMEOUTS_MAX);
            let latency = |_| whole((slowest_ms + 1.0).powf(rng.random()) - 1.0);
            conditions.syncs_ms = self.cluster.nodes().iter().map(latency).collect();
        }
        // An idle worker waits in a blocking read, and recovers by other code than one that is busy.
        if self.is_outage_of_dependency() && self.run.spec.options.varies(Variation::Load) && rng.random() {
            conditions.load = Silence;
        }
        if is_quiet_walk {
            conditions.load = Reads;
        }
        conditions.stops_clock = clocks && self.name == SLOW_CLOCK;
        conditions.heals_gradually = healing && has_time;
        conditions
    }

    /// Brings about the conditions of the current episode.
    pub(crate) fn apply_conditions(&mut self) -> Step {
        for (&node, &ms) in self.cluster.nodes().iter().zip(&self.conditions.syncs_ms) {
            self.cluster.disks().set_sync_latency(node, Duration::from_millis(ms.into()));
        }
        self.load.set_level(self.conditions.load);
        match self.conditions.load {
            Reads if self.name == WALK => Ok(()),
            Reads => self.wait(LEAD_IN),
            Silence => {
                // Faster clocks do not work off a backlog sooner.
                let least = match self.is_outage_of_dependency() {
                    true => SILENCE_MIN,
                    false => self.cluster.clocks().speed().to_real(SILENCE_MIN),
                };
                self.extend(least);
                self.sleep(self.failover().mul_f64(LEAD_IN * self.conditions.stretch()).max(least))
            }
            Full | Writes => Ok(()),
        }
    }

    /// Lets the last faults of an episode last for as long as its waits are stretched, and restores the links one by one
    /// if it is to. The deadline may cut this short.
    pub(crate) fn wind_down(&mut self) -> Step {
        if self.conditions.stretch() > 1.0 && !self.injector.active().is_empty() {
            self.wait(1.0 - 1.0 / self.conditions.stretch())?;
        }
        if !self.conditions.heals_gradually {
            return Ok(());
        }
        let mut links = Vec::from_iter(self.blocked.0.iter().copied());
        links.shuffle(&mut self.rng);
        let step = links.len().div_ceil(HEALING_STEPS_MAX);
        while links.len() > step {
            links.truncate(links.len() - step);
            self.block_links(links.iter().copied().collect())?;
            self.sleep(self.failover().mul_f64(HEALING_PAUSE))?;
        }
        Ok(())
    }

    /// Lets silent clients read. Only a read can show that an idle node has missed something.
    pub(crate) fn end_silence(&self) {
        if self.conditions.load == Silence {
            self.load.set_level(Reads);
        }
    }

    /// Lets all clients send again, while the other conditions last.
    pub(crate) fn resume_load(&self) {
        self.load.set_level(Full);
    }

    fn is_outage_of_dependency(&self) -> bool {
        self.name == LONG_OUTAGE && self.is_dependency()
    }

    pub(crate) fn end_conditions(&mut self) {
        self.conditions = Conditions::default();
        self.load.set_level(Full);
        for &node in self.cluster.nodes() {
            self.cluster.disks().set_sync_latency(node, Duration::ZERO);
        }
    }

    /// Waits for something that needs writes, whatever the load. Clients that are pinned to the episode's leader keep
    /// the reduced load, so that it can stay idle once it is cut off.
    pub(crate) fn with_writes<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.with_demand(Demand::Except(self.leader), wait)
    }

    /// Like [`Context::with_writes`], but the leader's clients write too.
    pub(crate) fn with_all_writers<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.with_demand(Demand::All, wait)
    }

    /// Like [`Context::with_writes`], but sends no write to any other node, if that is possible.
    pub(crate) fn with_writes_at<T>(&self, node: NodeId, wait: impl FnOnce() -> T) -> T {
        match self.leaders.is_single() && self.clients.has_pinned_writers(node) {
            true => self.with_demand(Demand::At(node), wait),
            false => self.with_writes(wait),
        }
    }

    fn with_demand<T>(&self, demand: Demand, wait: impl FnOnce() -> T) -> T {
        let outer = self.clients.demand_writes(Some(demand));
        let result = wait();
        self.clients.demand_writes(outer);
        result
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the numbers are small, and the cast saturates")]
pub fn whole(number: f64) -> u32 {
    number.round() as u32
}
