//! Seeded random schedules with message loss, duplication and reordering, slow writes and crashes. The oracle
//! checks every step, and the healed group must make progress. The second test also corrupts at most one copy
//! of each entry.

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Change, Config, Role};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use crate::member::{Member, command, n};
use crate::net::{Net, Packet};
use crate::oracle::Oracle;

/// Older messages in flight are dropped, so that a backlog cannot keep a schedule from making progress.
const IN_FLIGHT_MAX: usize = 60;

#[derive(Debug)]
struct Simulation {
    seed: u64,
    net: Net,
    oracle: Oracle,
    rng: Pcg32,
    tokens: u64,
    coverage: Coverage,
    /// Whether a crash may damage the disk.
    damages: bool,
}

/// Coverage of the schedules, over all seeds. The tests assert minimum counts so that they cannot pass
/// vacuously.
#[derive(Debug, Default)]
struct Coverage {
    committed: usize,
    terms: usize,
    reads: usize,
    crashes: usize,
    installs: usize,
    /// Committed configuration entries.
    changes: usize,
    /// Corrupted entries, and those among them that were not known to be committed.
    lost: usize,
    lost_uncommitted: usize,
    /// Corrupted snapshots.
    states_lost: usize,
    /// Steps in which a leader had corrupt entries.
    led_to_repair: usize,
    /// Groups that ended blocked on a corrupt entry.
    blocked: usize,
}

fn small_limits(config: &mut Config, seed: u64) {
    config.seed = seed;
    config.append_bytes_max = 100; // three entries
    config.inflight_max = 3;
    config.inflight_bytes_max = 200;
    config.uncommitted_bytes_max = 600;
    config.stall_ticks = if seed.is_multiple_of(3) { 5 } else { 25 };
    config.chunk_bytes = 16;
    config.apply_bytes_max = 100;
    config.trailing_entries = seed % 4;
    config.reads_max = 5;
    config.promotion_lag_entries = 3;
}

impl Simulation {
    fn new(seed: u64, damages: bool) -> Simulation {
        let voters = [3, 5, 3, 5, 3, 3, 2, 1][usize::try_from(seed % 8).expect("below 8")];
        let mut net = Net::with(voters, |config| small_limits(config, seed));
        // Half of the seeds change the membership.
        if seed % 16 >= 8 {
            [voters + 1, voters + 2].into_iter().for_each(|spare| net.join(spare));
        }
        Simulation {
            seed,
            net,
            oracle: Oracle::default(),
            rng: Pcg32::seed_from_u64(seed),
            tokens: 0,
            coverage: Coverage::default(),
            damages,
        }
    }

    fn random_member(&mut self) -> NodeId {
        let voters = u32::try_from(self.net.members.len()).expect("a small group");
        n(self.rng.random_range(1..=voters))
    }

    fn leader(&mut self) -> Option<NodeId> {
        let leaders = self.net.leaders();
        if leaders.is_empty() {
            return None;
        }
        Some(leaders[self.rng.random_range(0..leaders.len())].0)
    }

    fn happens(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    fn step(&mut self) {
        let roll = self.rng.random_range(0..1000);
        let node_id = match roll {
            0..600 => self.deliver(),
            600..760 => self.persist(),
            760..860 => self.on_random_member(|member, _| member.tick()),
            860..920 => self.propose(),
            920..950 => self.read(),
            950..960 => self.on_random_member(|member, _| member.compact()),
            960..966 => self.change_members(),
            966..968 => self.transfer(),
            968..972 => self.on_random_member(|member, _| {
                let leader = member.status().leader.unwrap_or(n(1));
                member.raft.leader_unreachable(leader); // possibly a false alarm
                member.turn();
            }),
            972..978 => self.crash(),
            978..985 => {
                let cut = self.random_member();
                self.net.isolate(cut.0);
                None
            }
            _ => {
                // With half of the seeds partitions last longer, so that logs diverge by more than one
                // request.
                if self.seed % 16 < 8 || self.happens(20) {
                    self.net.heal();
                }
                None
            }
        };
        let Some(node_id) = node_id else { return };
        self.coverage.installs += usize::from(self.check_oracle(node_id));
        self.net.collect_from(node_id);
        while self.net.in_flight.len() > IN_FLIGHT_MAX {
            self.net.in_flight.pop_front();
        }
    }

    /// Runs the oracle. Returns whether the member installed a snapshot.
    fn check_oracle(&mut self, node_id: NodeId) -> bool {
        let events = &self.net.members[&node_id].events;
        let installed = events.iter().any(|event| matches!(event, ordeal_node::raft::Event::Install(_)));
        self.oracle.check(&mut self.net, node_id);
        let status = self.net.members[&node_id].status();
        self.coverage.led_to_repair += usize::from(status.role == Role::Leader && status.lost > 0);
        installed
    }

    fn on_random_member(&mut self, act: impl Fn(&mut Member, u64)) -> Option<NodeId> {
        let node_id = self.random_member();
        self.tokens += 1;
        act(self.net.members.get_mut(&node_id)?, self.tokens);
        Some(node_id)
    }

    fn deliver(&mut self) -> Option<NodeId> {
        if self.net.in_flight.is_empty() {
            return None;
        }
        // Delivery is mostly near the sending order, as with TCP, and sometimes arbitrary.
        let window =
            if self.happens(20) { self.net.in_flight.len() } else { 4.min(self.net.in_flight.len()) };
        let at = self.rng.random_range(0..window);
        if self.happens(5) {
            self.net.in_flight.remove(at);
            return None;
        }
        let packet =
            if self.happens(5) { self.net.in_flight.get(at).cloned() } else { self.net.in_flight.remove(at) };
        let Packet { from, to, message } = packet?;
        self.net.members.get_mut(&to)?.step(from, message);
        Some(to)
    }

    fn persist(&mut self) -> Option<NodeId> {
        let node_id = self.random_member();
        if self.happens(70) {
            self.net.members.get_mut(&node_id)?.persist_all();
        } else {
            self.net.members.get_mut(&node_id)?.persist();
        }
        Some(node_id)
    }

    fn propose(&mut self) -> Option<NodeId> {
        let node_id = self.leader()?;
        for _ in 0..self.rng.random_range(1..4) {
            self.tokens += 1;
            let text = format!("command {}", self.tokens);
            let _busy_is_fine = self.net.members.get_mut(&node_id)?.raft.propose(command(&text));
        }
        self.net.members.get_mut(&node_id)?.turn();
        Some(node_id)
    }

    fn read(&mut self) -> Option<NodeId> {
        let random_member = self.random_member();
        let (node_id, here) = if self.happens(50) { (random_member, true) } else { (self.leader()?, false) };
        self.tokens += 1;
        let raft = &mut self.net.members.get_mut(&node_id)?.raft;
        let taken = if here { raft.read_here(self.tokens) } else { raft.read(self.tokens) };
        if taken.is_ok() {
            self.oracle.read_begins(self.tokens, node_id);
            self.coverage.reads += 1;
        }
        self.net.members.get_mut(&node_id)?.turn();
        Some(node_id)
    }

    fn change_members(&mut self) -> Option<NodeId> {
        if self.seed % 16 < 8 {
            return None;
        }
        let (node_id, node) = (self.leader()?, self.random_member());
        let address = format!("{node}:1");
        let change = match self.rng.random_range(0..5) {
            0..3 => Change::Add { node, address },
            3 => Change::AddLearner { node, address },
            _ => Change::Remove { node },
        };
        let member = self.net.members.get_mut(&node_id)?;
        let _refused_is_fine = member.raft.change_members(&change);
        member.turn();
        Some(node_id)
    }

    fn transfer(&mut self) -> Option<NodeId> {
        let (node_id, transferee) = (self.leader()?, self.random_member());
        let transferee = self.happens(50).then_some(transferee);
        let member = self.net.members.get_mut(&node_id)?;
        let _refused_is_fine = member.raft.transfer(transferee);
        member.turn();
        Some(node_id)
    }

    fn crash(&mut self) -> Option<NodeId> {
        let node_id = self.random_member();
        let survive = self.rng.random_range(0..3);
        let torn = self.happens(50).then(|| self.rng.random_range(0..3));
        for _ in 0..if self.damages { self.rng.random_range(0..4) } else { 0 } {
            self.damage(node_id);
        }
        if self.damages && self.happens(20) {
            self.damage_snapshot(node_id);
        }
        let member = self.net.members.get_mut(&node_id)?;
        member.crash(survive, torn);
        member.turn();
        self.oracle.restarted(node_id);
        self.coverage.crashes += 1;
        Some(node_id)
    }

    /// Corrupts an entry that no other member has lost. With membership changes, it must also be committed
    /// and intact elsewhere. Otherwise too few members may remain to confirm that they never had it.
    fn damage(&mut self, node_id: NodeId) {
        let disk = &self.net.members[&node_id].disk;
        let Some(last) = disk.entries.len().checked_sub(1) else { return };
        let at = self.rng.random_range(0..=last);
        // Favour the last entry, which decides elections.
        let at = if self.rng.random_range(0..3) == 0 { last } else { at };
        let id = disk.entries[at].id;
        if disk.snapshot_damaged && id.index <= disk.covered().index {
            return; // Recovery would drop the earlier entries too, and they may be the last copies.
        }
        let mut others =
            self.net.members.iter().filter(|(node, _)| **node != node_id).map(|(_, member)| member);
        let lost_elsewhere =
            others.clone().any(|other| other.disk.claims(id) && other.disk.has_lost(id.index));
        let is_safe = self.oracle.is_committed(id) && others.any(|other| other.disk.holds(id));
        let voters = self.net.members.len();
        if lost_elsewhere || !(is_safe || (self.seed % 16 < 8 && voters > 2)) {
            return;
        }
        let committed = self.oracle.is_committed(id);
        let may_be_membership = self.seed % 16 >= 8 && self.happens(50);
        let disk = &mut self.net.members.get_mut(&node_id).expect("a member").disk;
        disk.lost.insert(id.index);
        disk.lost_may_be_membership |= may_be_membership;
        self.coverage.lost += 1;
        self.coverage.lost_uncommitted += usize::from(!committed);
    }

    /// Corrupts a snapshot if every entry that it covers is intact on the others or still in this member's
    /// log.
    fn damage_snapshot(&mut self, node_id: NodeId) {
        let disk = &self.net.members[&node_id].disk;
        let covered = disk.covered().index;
        let mut others = self.net.members.iter().filter(|(node, _)| **node != node_id);
        let is_safe = others.all(|(_, other)| {
            (1..=covered).all(|index| !other.disk.has_lost(index) || disk.remains_in_log(index))
        });
        if covered > 0 && is_safe && self.seed % 16 < 8 && self.net.members.len() > 2 {
            self.net.members.get_mut(&node_id).expect("a member").disk.snapshot_damaged = true;
            self.coverage.states_lost += 1;
        }
    }

    /// Heals all faults. Within a bounded time the group must elect a leader, commit and converge.
    fn heal_and_converge(&mut self) {
        self.net.heal();
        let goal = "the end";
        let mut proposed = false;
        for _ in 0..300 {
            self.settle();
            let leader =
                self.leader().filter(|node_id| self.net.members[node_id].status().role == Role::Leader);
            if let (Some(node_id), 1) = (leader, self.net.leaders().len()) {
                let member = self.net.members.get_mut(&node_id).expect("a member");
                proposed = proposed || member.raft.propose(command(goal)).is_ok();
                let leader = &self.net.members[&node_id];
                let (members, last) = (leader.raft.membership().clone(), leader.status().last);
                let machines: Vec<_> =
                    members.members().map(|node| self.net.members[&node].machine).collect();
                if proposed && machines.iter().all(|machine| machine.last == last) {
                    assert!(machines.iter().all(|machine| *machine == machines[0]), "the states diverge");
                    // A read whose request was lost is retried after a heartbeat interval.
                    if self.oracle.pending_reads(&members) == 0 {
                        return;
                    }
                }
            }
            let node_ids: Vec<NodeId> = self.net.members.keys().copied().collect();
            for node_id in node_ids {
                self.net.members.get_mut(&node_id).expect("a member").tick();
                self.after_step(node_id);
            }
        }
        let all: Vec<_> = self.net.members.values().map(Member::status).collect();
        // The last copy of an entry may be in the snapshot of a non-voter, which cannot lead. The group then
        // blocks.
        if self.seed % 16 >= 8 && all.iter().any(|status| status.lost > 0) {
            self.coverage.blocked += 1;
            return;
        }
        panic!("the healed group did not converge, or a read is still pending: {all:#?}");
    }

    fn after_step(&mut self, node_id: NodeId) {
        let member = self.net.members.get_mut(&node_id).expect("a member");
        member.turn();
        member.compact_if_needed();
        self.oracle.check(&mut self.net, node_id);
        self.net.collect_from(node_id);
    }

    fn settle(&mut self) {
        let node_ids: Vec<NodeId> = self.net.members.keys().copied().collect();
        for _ in 0..10_000 {
            for &node_id in &node_ids {
                self.net.members.get_mut(&node_id).expect("a member").persist_all();
                self.after_step(node_id);
            }
            let Some(packet) = self.net.in_flight.pop_front() else { return };
            let Packet { from, to, message } = packet;
            self.net.members.get_mut(&to).expect("a member").step(from, message);
            self.after_step(to);
        }
        panic!("the network does not settle");
    }
}

fn run(seed: u64, steps: u32, damages: bool, coverage: &mut Coverage) {
    let mut sim = Simulation::new(seed, damages);
    for _ in 0..steps {
        sim.step();
    }
    sim.heal_and_converge();
    coverage.committed += sim.oracle.committed();
    coverage.changes += sim.oracle.changes();
    coverage.terms += sim.oracle.terms_with_a_leader();
    coverage.reads += sim.coverage.reads;
    coverage.crashes += sim.coverage.crashes;
    coverage.installs += sim.coverage.installs;
    coverage.lost += sim.coverage.lost;
    coverage.lost_uncommitted += sim.coverage.lost_uncommitted;
    coverage.states_lost += sim.coverage.states_lost;
    coverage.led_to_repair += sim.coverage.led_to_repair;
    coverage.blocked += sim.coverage.blocked;
    let lost: usize = sim.net.members.values().map(|member| member.status().lost).sum();
    // A removed member may never be repaired.
    assert!(lost == 0 || seed % 16 >= 8, "{lost} entries are still lost");
}

/// Runs the seeds in `ORDEAL_RAFT_SEEDS` (`from..upto`), by default `0..400`. Returns the coverage, and
/// whether enough seeds ran to assert on it.
fn run_all(damages: bool) -> (Coverage, bool) {
    let range = std::env::var("ORDEAL_RAFT_SEEDS").ok();
    let (from, upto) = match range.as_deref().and_then(|range| range.split_once("..")) {
        Some((from, upto)) => (from.parse().expect("a number"), upto.parse().expect("a number")),
        None => (0, 400),
    };
    let mut coverage = Coverage::default();
    for seed in from..upto {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            run(seed, 1_500, damages, &mut coverage);
        }));
        assert!(outcome.is_ok(), "seed {seed}: run again with ORDEAL_RAFT_SEEDS={seed}..{}", seed + 1);
    }
    println!("{} seeds: {coverage:?}", upto - from);
    (coverage, upto - from >= 400)
}

#[test]
fn figure_3_holds_under_random_corruption() {
    let (coverage, enough_seeds) = run_all(true);
    let too_little = coverage.states_lost < 50
        || coverage.lost < 1_000
        || coverage.lost_uncommitted < 100
        || coverage.led_to_repair < 10;
    assert!(!(enough_seeds && too_little), "the schedules cover too little: {coverage:?}");
    assert!(coverage.blocked * 100 <= coverage.lost, "too many groups are blocked: {coverage:?}");
}

#[test]
fn figure_3_holds_under_random_schedules() {
    let (coverage, enough_seeds) = run_all(false);
    if enough_seeds {
        let too_little = coverage.committed < 10_000 || coverage.terms < 1_000 || coverage.reads < 1_000;
        let too_little = too_little || coverage.changes < 300;
        assert!(
            !too_little && coverage.crashes > 1_000 && coverage.installs > 100,
            "the schedules cover too little: {coverage:?}"
        );
    }
}
