//! Leases under random schedules with clock drift. No read is stale while the clock assumption holds; a
//! negative control violates it.
//!
//! Time is in hundredths of a tick. A replica's tick takes 95 to 104 units and a message up to 300. Replicas
//! are delayed, partitioned, paused, crashed and disconnected under constant reads and writes.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Config, LATE_TICKS_MAX, Role, lease_ticks};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use crate::member::{command, voters};
use crate::net::{Net, Packet};
use crate::oracle::Oracle;

#[derive(Debug)]
struct Simulation {
    net: Net,
    oracle: Oracle,
    rng: Pcg32,
    /// Whether members are notified of lost ticks.
    reports_lost_ticks: bool,
    time: u64,
    /// Messages in flight, by arrival time.
    arrivals: BTreeMap<(u64, u64), Packet>,
    sent: u64,
    clocks: BTreeMap<NodeId, Clock>,
    cut: BTreeSet<NodeId>,
    tokens: u64,
    coverage: Coverage,
}

/// One member's clock.
#[derive(Debug)]
struct Clock {
    /// Length of a tick.
    tick: u64,
    tick_due: u64,
    next_turn: u64,
}

/// Coverage of the schedules.
#[derive(Debug, Default)]
struct Coverage {
    leader_reads: usize,
    terms: usize,
}

impl Simulation {
    fn new(seed: u64, reports_lost_ticks: bool) -> Simulation {
        let mut rng = Pcg32::seed_from_u64(seed);
        let count = if seed.is_multiple_of(2) { 3 } else { 5 };
        let net = Net::with(count, |config| {
            *config = Config::new(config.id, voters(count), seed);
            // With every third seed the members have different timeouts, and one may have leases disabled.
            if seed % 3 == 2 {
                config.election_ticks = [16, 25, 40, 60, 90][config.id.0 as usize - 1];
            }
            config.lease_ticks =
                lease_ticks(config.election_ticks).filter(|_| seed % 9 < 8 || config.id.0 > 1);
        });
        let clocks = net
            .members
            .keys()
            .map(|&id| (id, Clock { tick: rng.random_range(95..105), tick_due: 100, next_turn: 0 }));
        let clocks = clocks.collect();
        Simulation {
            net,
            oracle: Oracle::default(),
            rng,
            reports_lost_ticks,
            time: 0,
            arrivals: BTreeMap::new(),
            sent: 0,
            clocks,
            cut: BTreeSet::new(),
            tokens: 0,
            coverage: Coverage::default(),
        }
    }

    /// Advances time by a tenth of a tick.
    fn step(&mut self) {
        self.time += 10;
        let node_ids: Vec<NodeId> = self.net.members.keys().copied().collect();
        for node_id in node_ids {
            if self.clocks[&node_id].next_turn <= self.time {
                self.turn(node_id);
                // The next iteration usually follows at once, but a slow disk or SIGSTOP can delay it.
                let max_delay = match self.rng.random_range(0..1_000) {
                    0 => 6_000,
                    1..20 => 600,
                    _ => 10,
                };
                let next_turn = self.time + self.rng.random_range(10..=max_delay);
                self.clocks.get_mut(&node_id).expect("a member").next_turn = next_turn;
            }
            if self.happens(2) {
                self.net.members.get_mut(&node_id).expect("a member").crash(0, None);
                self.oracle.restarted(node_id);
            }
            if self.happens(20) && !self.cut.remove(&node_id) && self.cut.len() < 2 {
                self.cut.insert(node_id);
                // Its connections are reset, but it keeps running.
                for other in self.net.members.values_mut() {
                    other.raft.leader_unreachable(node_id);
                }
            }
        }
    }

    /// One iteration of the server's event loop: incoming messages, then due ticks, then the resulting
    /// output.
    fn turn(&mut self, node_id: NodeId) {
        let arrived: Vec<(u64, u64)> =
            self.arrivals.range(..=(self.time, u64::MAX)).map(|(key, _)| *key).collect();
        for key in arrived.into_iter().filter(|key| self.arrivals[key].to == node_id).collect::<Vec<_>>() {
            let Packet { from, message, .. } = self.arrivals.remove(&key).expect("checked above");
            if !self.cut.contains(&from) && !self.cut.contains(&node_id) {
                self.net.members.get_mut(&node_id).expect("a member").raft.step(from, message);
            }
        }
        let (write, reset, transfer) = (self.happens(100), self.happens(20), self.happens(20));
        let member = self.net.members.get_mut(&node_id).expect("a member");
        self.tokens += 1;
        if member.raft.read_here(self.tokens).is_ok() {
            self.oracle.read_begins(self.tokens, node_id);
        }
        if write {
            let _not_leader = member.raft.propose(command("x"));
        }
        if transfer {
            let _no_leader = member.raft.transfer(None);
        }
        if reset && let Some(leader) = member.status().leader {
            member.raft.leader_unreachable(leader);
        }
        let clock = self.clocks.get_mut(&node_id).expect("a member");
        let lost = clock.tick_due + u64::from(LATE_TICKS_MAX) * clock.tick <= self.time;
        while clock.tick_due <= self.time {
            if !lost || clock.tick_due + u64::from(LATE_TICKS_MAX) * clock.tick > self.time {
                member.raft.tick();
            }
            clock.tick_due += clock.tick;
        }
        if lost && self.reports_lost_ticks {
            member.raft.ticks_lost();
        }
        let before = member.answered.len();
        member.turn();
        if member.status().role == Role::Leader {
            self.coverage.leader_reads += member.answered.len() - before;
        }
        member.persist_all();
        self.oracle.check(&mut self.net, node_id);
        self.net.collect_from(node_id);
        while let Some(packet) = self.net.in_flight.pop_front() {
            let slow = if self.happens(1_000) { 300 } else { 30 };
            let arrival = self.time + self.rng.random_range(1..slow);
            self.sent += 1;
            self.arrivals.insert((arrival, self.sent), packet);
        }
    }

    fn happens(&mut self, of_ten_thousand: u32) -> bool {
        self.rng.random_range(0..10_000) < of_ten_thousand
    }
}

fn run(seed: u64, reports_lost_ticks: bool) -> Coverage {
    let mut sim = Simulation::new(seed, reports_lost_ticks);
    (0..8_000).for_each(|_| sim.step());
    sim.coverage.terms = sim.oracle.terms_with_a_leader();
    sim.coverage
}

#[test]
fn no_lease_lets_a_stale_read_through() {
    let mut total = Coverage::default();
    for seed in 0..40 {
        let coverage = std::panic::catch_unwind(|| run(seed, true));
        let Ok(coverage) = coverage else { panic!("seed {seed}") };
        total.leader_reads += coverage.leader_reads;
        total.terms += coverage.terms;
    }
    println!("{total:?}");
    assert!(total.leader_reads > 10_000 && total.terms > 100, "the schedules cover too little: {total:?}");
}

/// Negative control: members that are not notified of a pause trust an expired lease and serve stale reads.
/// This shows that the test above can fail.
#[test]
fn unreported_pauses_cause_stale_reads() {
    let stale = (0..40).filter(|&seed| std::panic::catch_unwind(|| run(seed, false)).is_err()).count();
    assert!(stale > 0);
}
