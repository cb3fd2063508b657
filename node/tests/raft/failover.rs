//! Measures failover in virtual time, with unaligned ticks, message delays and slow disks. An election waits
//! for two consecutive syncs.
//!
//! To print the latencies: `cargo test --test raft failover -- --nocapture`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Config, LATE_TICKS_MAX};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use crate::member::voters;
use crate::net::{Net, Packet};

const TICK_US: u64 = 10_000;
const MS: u64 = 1_000;
/// Elections per measurement.
const SEEDS: u64 = 400;

/// The size and timing characteristics of a cluster.
#[derive(Debug, Clone)]
struct Profile {
    members: u32,
    sync_us: RangeInclusive<u64>,
    message_us: RangeInclusive<u64>,
    /// The probability, per thousand ticks, that a member is descheduled.
    stalls_permille: u64,
    /// The delay until followers see the leader's connection close, or `None` if the leader just goes silent.
    closes_us: Option<RangeInclusive<u64>>,
}

#[derive(Debug)]
enum Event {
    Tick(NodeId),
    Deliver(Packet),
    /// This many writes have become durable.
    Synced(NodeId, usize),
    /// A paused member resumes. It handles queued messages first, then its missed ticks.
    Resume(NodeId),
    /// The first member sees the second one's connection close.
    Closed(NodeId, NodeId),
    CatchUp(NodeId, u32),
}

impl Event {
    /// The member that handles the event.
    fn target(&self) -> NodeId {
        match self {
            Event::Tick(id)
            | Event::Synced(id, _)
            | Event::Resume(id)
            | Event::Closed(id, _)
            | Event::CatchUp(id, _) => *id,
            Event::Deliver(packet) => packet.to,
        }
    }
}

#[derive(Debug)]
struct Simulation {
    net: Net,
    rng: Pcg32,
    now_us: u64,
    events: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    profile: Profile,
    /// The members up to this number sync in a millisecond, whatever the profile says.
    fast_disks: u32,
    /// The arrival time of the last message on each link, which keeps links FIFO.
    arrivals: BTreeMap<(NodeId, NodeId), u64>,
    /// The number of writes in each member's current sync.
    syncing: BTreeMap<NodeId, usize>,
    /// Paused members, with the time at which they resume and the number of missed ticks.
    paused: BTreeMap<NodeId, (u64, u32)>,
}

impl Simulation {
    fn new(seed: u64, profile: Profile) -> Simulation {
        let count = profile.members;
        let net = Net::with(count, |config| *config = Config::new(config.id, voters(count), seed));
        let mut sim = Simulation {
            net,
            rng: Pcg32::seed_from_u64(seed),
            now_us: 0,
            events: BTreeMap::new(),
            sequence: 0,
            profile,
            fast_disks: 0,
            arrivals: BTreeMap::new(),
            syncing: BTreeMap::new(),
            paused: BTreeMap::new(),
        };
        for id in sim.net.members.keys().copied().collect::<Vec<_>>() {
            let phase_us = sim.rng.random_range(0..TICK_US);
            sim.schedule(phase_us, Event::Tick(id));
        }
        sim
    }

    fn schedule(&mut self, delay_us: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now_us + delay_us, self.sequence), event);
    }

    /// Handles the next event and schedules the resulting messages and syncs.
    fn step(&mut self) {
        let ((at_us, _), event) = self.events.pop_first().expect("ticks never end");
        self.now_us = at_us;
        let id = event.target();
        match (self.paused.get_mut(&id), event) {
            (Some((_, missed)), Event::Tick(_)) => {
                *missed += 1;
                self.schedule(TICK_US, Event::Tick(id));
            }
            (None, Event::Tick(_)) => {
                self.schedule(TICK_US, Event::Tick(id));
                self.net.member(id.0).tick();
                if self.rng.random_range(0..1_000) < self.profile.stalls_permille {
                    let pause_us = self.rng.random_range(10 * MS..=200 * MS);
                    self.paused.insert(id, (at_us + pause_us, 0));
                    self.schedule(pause_us, Event::Resume(id));
                }
            }
            (paused, Event::Resume(_)) => {
                let (_, missed) = *paused.expect("the member was paused");
                self.paused.remove(&id);
                self.schedule(0, Event::CatchUp(id, missed.min(LATE_TICKS_MAX)));
            }
            (
                Some((until_us, _)),
                event @ (Event::Deliver(_) | Event::Synced(..) | Event::Closed(..) | Event::CatchUp(..)),
            ) => {
                let wait_us = *until_us - at_us;
                self.schedule(wait_us, event);
            }
            (None, Event::CatchUp(_, ticks)) => (0..ticks).for_each(|_| self.net.member(id.0).tick()),
            (None, Event::Closed(_, old)) => self.net.member(id.0).raft.leader_unreachable(old),
            (None, Event::Deliver(packet)) => self.net.deliver(packet),
            (None, Event::Synced(_, writes)) => {
                (0..writes).for_each(|_| self.net.member(id.0).persist());
                self.syncing.remove(&id);
            }
        }
        self.net.collect_from(id);
        while let Some(packet) = self.net.in_flight.pop_front() {
            let arrival = self.arrivals.entry((packet.from, packet.to)).or_default();
            *arrival = (self.now_us + self.rng.random_range(self.profile.message_us.clone())).max(*arrival);
            let delay_us = *arrival - self.now_us;
            self.schedule(delay_us, Event::Deliver(packet));
        }
        let writes = self.net.member(id.0).pending.len();
        if writes > 0 && !self.syncing.contains_key(&id) {
            self.syncing.insert(id, writes);
            let sync_us = self.rng.random_range(self.profile.sync_us.clone());
            self.schedule(if id.0 <= self.fast_disks { MS } else { sync_us }, Event::Synced(id, writes));
        }
    }

    fn run(&mut self, time_us: u64) {
        let until_us = self.now_us + time_us;
        while self.events.first_key_value().is_some_and(|((at_us, _), _)| *at_us <= until_us) {
            self.step();
        }
        self.now_us = until_us;
    }

    /// Proposes twice per `sync_us` at the leaders above `term`, until one has applied twenty entries of its own. Returns
    /// that leader and its term.
    fn await_service_above(&mut self, term: u64, sync_us: u64) -> Option<(NodeId, u64)> {
        let mut targets = BTreeMap::new();
        for _ in 0..100 {
            for leader in self.net.leaders().into_iter().filter(|(_, of)| *of > term) {
                let member = self.net.member(leader.0.0);
                if member.status().applied
                    >= *targets.entry(leader).or_insert(member.status().last.index + 20)
                {
                    return Some(leader);
                }
                member.propose("a");
            }
            self.run(sync_us / 2);
        }
        None
    }

    /// Runs until there is a leader in a term above `term`. Returns the elapsed milliseconds.
    fn await_leader_above(&mut self, term: u64) -> u64 {
        let start_us = self.now_us;
        while self.net.leaders().iter().all(|(_, of)| *of <= term) {
            self.step();
            assert!(self.now_us - start_us < 100_000 * MS, "no leader in 100 s");
        }
        (self.now_us - start_us) / MS
    }
}

/// Cuts off the leader. Returns the milliseconds and the number of terms until there is a new one.
fn failover(seed: u64, profile: Profile) -> (u64, u64) {
    let mut sim = Simulation::new(seed, profile.clone());
    sim.await_leader_above(0);
    let warmup_us = sim.rng.random_range(1_000 * MS..1_100 * MS);
    sim.run(warmup_us);
    sim.await_leader_above(0);
    let newest = sim.net.leaders().into_iter().max_by_key(|(_, term)| *term);
    let (old, term) = newest.expect("there is a leader");
    sim.net.isolate(old.0);
    if let Some(closes_us) = profile.closes_us {
        for id in sim.net.members.keys().copied().filter(|&id| id != old).collect::<Vec<_>>() {
            let closed_us = sim.now_us + sim.rng.random_range(closes_us.clone());
            // A connection delivers its pending data before it closes.
            let at_us = closed_us.max(sim.arrivals.get(&(old, id)).copied().unwrap_or_default());
            sim.schedule(at_us - sim.now_us, Event::Closed(id, old));
        }
    }
    (
        sim.await_leader_above(term),
        sim.net.leaders().iter().map(|(_, term)| *term).max().expect("there is a leader") - term,
    )
}

/// Returns the p50, p99 and maximum failover time in milliseconds over all seeds, and the number of elections
/// that took more than one term.
fn measure(label: &str, profile: &Profile) -> [u64; 4] {
    let all: Vec<(u64, u64)> = (0..SEEDS).map(|seed| failover(seed, profile.clone())).collect();
    let mut times: Vec<u64> = all.iter().map(|(ms, _)| *ms).collect();
    times.sort_unstable();
    let of = |percent: usize| times[(times.len() * percent / 100).min(times.len() - 1)];
    let split = all.iter().filter(|(_, terms)| *terms > 1).count() as u64;
    let measure @ [p50, p99, max, _] = [of(50), of(99), of(100), split];
    println!(
        "{} members, {label}: p50 {p50} p99 {p99} max {max} ms, {split} of {SEEDS} split",
        profile.members
    );
    measure
}

/// Checks each result of [`measure`] against its limit. The minimum election timeout is 250 ms.
fn check(label: &str, profile: &Profile, limits: [u64; 4]) {
    for members in [3, 5, 7] {
        let seen = measure(label, &Profile { members, ..profile.clone() });
        let within_limits = seen.iter().zip(limits).all(|(seen, limits)| *seen <= limits);
        assert!(within_limits, "{members} members, {label}: {seen:?}, at most {limits:?}");
    }
}

const FAST: Profile =
    Profile { members: 3, sync_us: 200..=2_000, message_us: 100..=500, stalls_permille: 0, closes_us: None };

/// Including the 50 ms that a client needs to find the new leader, failover stays below 400 ms.
#[test]
fn a_silent_leader_is_replaced_within_a_timeout_and_a_quarter() {
    check("fast", &FAST, [260, 310, 320, 0]);
}

#[test]
fn an_election_tolerates_two_slow_syncs() {
    check("syncs of 20 to 60 ms", &Profile { sync_us: 20 * MS..=60 * MS, ..FAST }, [340, 400, 430, 0]);
    // Two syncs take longer than competing candidates yield for, and than the minimum election timeout.
    check("syncs of 50 to 150 ms", &Profile { sync_us: 50 * MS..=150 * MS, ..FAST }, [480, 700, 1_000, 4]);
}

#[test]
fn a_group_with_slow_disks_elects_keeps_and_replaces_a_leader() {
    for (members, fast_disks) in [(1, 0), (3, 0), (3, 1), (3, 2), (5, 0), (5, 2), (5, 3)] {
        for sync_us in [300 * MS, 700 * MS, 2_000 * MS] {
            for seed in [1, 5] {
                let case = format!("{members} members, {fast_disks} fast, {sync_us} us, seed {seed}");
                let profile = Profile { members, sync_us: sync_us..=sync_us * 5 / 4, ..FAST };
                let mut sim = Simulation { fast_disks, ..Simulation::new(seed, profile) };
                let (leader, term) = sim.await_service_above(0, sync_us).expect(&case);
                if members > 1 {
                    sim.net.isolate(leader.0);
                    assert!(sim.await_service_above(term, sync_us).is_some(), "no successor: {case}");
                }
            }
        }
    }
}

#[test]
fn an_election_tolerates_paused_members() {
    check("random pauses", &Profile { stalls_permille: 10, ..FAST }, [280, 530, 700, 4]);
}

#[test]
fn slow_messages_split_few_votes() {
    check("messages of 2 to 15 ms", &Profile { message_us: 2 * MS..=15 * MS, ..FAST }, [310, 400, 650, 4]);
}

/// The leader's process is killed, and its kernel closes each connection after a random delay.
#[test]
fn a_leader_whose_connections_closed_is_replaced_within_a_few_ticks() {
    let profile = |closes_us| Profile { closes_us: Some(closes_us), ..FAST };
    check("closed at once", &profile(100..=500), [25, 40, 60, 0]);
    check("closed within 20 ms", &profile(100..=20 * MS), [30, 60, 80, 0]);
}
