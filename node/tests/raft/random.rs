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

/// More on the wires are dropped: a schedule that only sends goes nowhere.
const WIRES_MAX: usize = 60;

#[derive(Debug)]
struct World {
    seed: u64,
    net: Net,
    oracle: Oracle,
    rng: Pcg32,
    tokens: u64,
    seen: Seen,
    /// Whether a crash may damage the disk.
    damages: bool,
}

/// What the schedules reached, over all seeds: a test that never gets to a snapshot tests none.
#[derive(Debug, Default)]
struct Seen {
    committed: usize,
    terms: usize,
    reads: usize,
    crashes: usize,
    installs: usize,
    /// Configurations that were committed.
    changes: usize,
    /// Entries that disks lost, and those of them that nobody knew to be committed.
    lost: usize,
    lost_undecided: usize,
    /// Snapshots that disks lost.
    states_lost: usize,
    /// Members that led while they lacked entries.
    led_to_repair: usize,
    /// Groups that wait for an entry at the end.
    waiting: usize,
}

fn narrow(config: &mut Config, seed: u64) {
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

impl World {
    fn new(seed: u64, damages: bool) -> World {
        let voters = [3, 5, 3, 5, 3, 3, 2, 1][usize::try_from(seed % 8).expect("below 8")];
        let mut net = Net::with(voters, |config| narrow(config, seed));
        // In half of the seeds members come and go.
        if seed % 16 >= 8 {
            [voters + 1, voters + 2].into_iter().for_each(|spare| net.join(spare));
        }
        World {
            seed,
            net,
            oracle: Oracle::default(),
            rng: Pcg32::seed_from_u64(seed),
            tokens: 0,
            seen: Seen::default(),
            damages,
        }
    }

    fn anybody(&mut self) -> NodeId {
        let voters = u32::try_from(self.net.members.len()).expect("a handful");
        n(self.rng.random_range(1..=voters))
    }

    fn leader(&mut self) -> Option<NodeId> {
        let leaders = self.net.leaders();
        if leaders.is_empty() {
            return None;
        }
        Some(leaders[self.rng.random_range(0..leaders.len())].0)
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    fn step(&mut self) {
        let dice = self.rng.random_range(0..1000);
        let who = match dice {
            0..600 => self.deliver(),
            600..760 => self.persist(),
            760..860 => self.on(|member, _| member.tick()),
            860..920 => self.propose(),
            920..950 => self.read(),
            950..960 => self.on(|member, _| member.compact()),
            960..966 => self.change_members(),
            966..968 => self.transfer(),
            968..972 => self.on(|member, _| {
                let leader = member.status().leader.unwrap_or(n(1));
                member.raft.leader_unreachable(leader); // true or not
                member.turn();
            }),
            972..978 => self.crash(),
            978..985 => {
                let cut = self.anybody();
                self.net.isolate(cut.0);
                None
            }
            _ => {
                // In half of the seeds partitions last, so that logs get to differ by more than one request.
                if self.seed % 16 < 8 || self.chance(20) {
                    self.net.heal();
                }
                None
            }
        };
        let Some(who) = who else { return };
        self.seen.installs += usize::from(self.oracle_look(who));
        self.net.collect_from(who);
        while self.net.wires.len() > WIRES_MAX {
            self.net.wires.pop_front();
        }
    }

    /// True when the member took over a snapshot.
    fn oracle_look(&mut self, who: NodeId) -> bool {
        let events = &self.net.members[&who].events;
        let installed = events.iter().any(|event| matches!(event, ordeal_node::raft::Event::Install(_)));
        self.oracle.look(&mut self.net, who);
        let status = self.net.members[&who].status();
        self.seen.led_to_repair += usize::from(status.role == Role::Leader && status.lost > 0);
        installed
    }

    fn on(&mut self, act: impl Fn(&mut Member, u64)) -> Option<NodeId> {
        let who = self.anybody();
        self.tokens += 1;
        act(self.net.members.get_mut(&who)?, self.tokens);
        Some(who)
    }

    fn deliver(&mut self) -> Option<NodeId> {
        if self.net.wires.is_empty() {
            return None;
        }
        // Mostly in order, as TCP would, now and then from anywhere.
        let far = if self.chance(20) { self.net.wires.len() } else { 4.min(self.net.wires.len()) };
        let at = self.rng.random_range(0..far);
        if self.chance(5) {
            self.net.wires.remove(at);
            return None;
        }
        let packet = if self.chance(5) { self.net.wires.get(at).cloned() } else { self.net.wires.remove(at) };
        let Packet { from, to, message } = packet?;
        self.net.members.get_mut(&to)?.step(from, message);
        Some(to)
    }

    fn persist(&mut self) -> Option<NodeId> {
        let who = self.anybody();
        if self.chance(70) {
            self.net.members.get_mut(&who)?.persist_all();
        } else {
            self.net.members.get_mut(&who)?.persist();
        }
        Some(who)
    }

    fn propose(&mut self) -> Option<NodeId> {
        let who = self.leader()?;
        for _ in 0..self.rng.random_range(1..4) {
            self.tokens += 1;
            let text = format!("command {}", self.tokens);
            let _busy_is_fine = self.net.members.get_mut(&who)?.raft.propose(command(&text));
        }
        self.net.members.get_mut(&who)?.turn();
        Some(who)
    }

    fn read(&mut self) -> Option<NodeId> {
        let anybody = self.anybody();
        let (who, here) = if self.chance(50) { (anybody, true) } else { (self.leader()?, false) };
        self.tokens += 1;
        let raft = &mut self.net.members.get_mut(&who)?.raft;
        let taken = if here { raft.read_here(self.tokens) } else { raft.read(self.tokens) };
        if taken.is_ok() {
            self.oracle.read_begins(self.tokens, who);
            self.seen.reads += 1;
        }
        self.net.members.get_mut(&who)?.turn();
        Some(who)
    }

    fn change_members(&mut self) -> Option<NodeId> {
        if self.seed % 16 < 8 {
            return None;
        }
        let (who, node) = (self.leader()?, self.anybody());
        let address = format!("{node}:1");
        let change = match self.rng.random_range(0..5) {
            0..3 => Change::Add { node, address },
            3 => Change::AddLearner { node, address },
            _ => Change::Remove { node },
        };
        let member = self.net.members.get_mut(&who)?;
        let _refused_is_fine = member.raft.change_members(&change);
        member.turn();
        Some(who)
    }

    fn transfer(&mut self) -> Option<NodeId> {
        let (who, heir) = (self.leader()?, self.anybody());
        let heir = self.chance(50).then_some(heir);
        let member = self.net.members.get_mut(&who)?;
        let _refused_is_fine = member.raft.transfer(heir);
        member.turn();
        Some(who)
    }

    fn crash(&mut self) -> Option<NodeId> {
        let who = self.anybody();
        let survive = self.rng.random_range(0..3);
        let torn = self.chance(50).then(|| self.rng.random_range(0..3));
        for _ in 0..if self.damages { self.rng.random_range(0..4) } else { 0 } {
            self.damage(who);
        }
        if self.damages && self.chance(20) {
            self.damage_snapshot(who);
        }
        let member = self.net.members.get_mut(&who)?;
        member.crash(survive, torn);
        member.turn();
        self.oracle.restarted(who);
        self.seen.crashes += 1;
        Some(who)
    }

    /// The disk of a member loses an entry that no other has lost. Where members come and go, only one that is committed
    /// and whole elsewhere: else too few may be left who could say that they never had it.
    fn damage(&mut self, who: NodeId) {
        let disk = &self.net.members[&who].disk;
        let Some(last) = disk.entries.len().checked_sub(1) else { return };
        let at = self.rng.random_range(0..=last);
        // The end of the log decides elections.
        let at = if self.rng.random_range(0..3) == 0 { last } else { at };
        let id = disk.entries[at].id;
        if disk.snapshot_damaged && id.index <= disk.covered().index {
            return; // what stands before it would go as well, and may be all that is left of it
        }
        let mut others = self.net.members.iter().filter(|(node, _)| **node != who).map(|(_, member)| member);
        let lost_elsewhere = others.clone().any(|other| other.disk.claims(id) && other.disk.lacks(id.index));
        let is_safe = self.oracle.is_committed(id) && others.any(|other| other.disk.holds(id));
        let voters = self.net.members.len();
        if lost_elsewhere || !(is_safe || (self.seed % 16 < 8 && voters > 2)) {
            return;
        }
        let committed = self.oracle.is_committed(id);
        let is_doubtful = self.seed % 16 >= 8 && self.chance(50);
        let disk = &mut self.net.members.get_mut(&who).expect("a member").disk;
        disk.lost.insert(id.index);
        disk.doubtful |= is_doubtful;
        self.seen.lost += 1;
        self.seen.lost_undecided += usize::from(!committed);
    }

    /// So does one its snapshot, if all that it covers is whole on the others, or in its own log still.
    fn damage_snapshot(&mut self, who: NodeId) {
        let disk = &self.net.members[&who].disk;
        let covered = disk.covered().index;
        let mut others = self.net.members.iter().filter(|(node, _)| **node != who);
        let is_safe = others
            .all(|(_, other)| (1..=covered).all(|index| !other.disk.lacks(index) || disk.is_left(index)));
        if covered > 0 && is_safe && self.seed % 16 < 8 && self.net.members.len() > 2 {
            self.net.members.get_mut(&who).expect("a member").disk.snapshot_damaged = true;
            self.seen.states_lost += 1;
        }
    }

    /// Everything is whole again: within some election timeouts somebody leads, commits, and all are at the same place.
    fn heal_and_go_on(&mut self) {
        self.net.heal();
        let goal = "the end";
        let mut proposed = false;
        for _ in 0..300 {
            self.settle();
            let leader = self.leader().filter(|who| self.net.members[who].status().role == Role::Leader);
            if let (Some(who), 1) = (leader, self.net.leaders().len()) {
                let member = self.net.members.get_mut(&who).expect("a member");
                proposed = proposed || member.raft.propose(command(goal)).is_ok();
                let leader = &self.net.members[&who];
                let (members, last) = (leader.raft.membership().clone(), leader.status().last);
                let machines: Vec<_> =
                    members.members().map(|node| self.net.members[&node].machine).collect();
                if proposed && machines.iter().all(|machine| machine.last == last) {
                    assert!(machines.iter().all(|machine| *machine == machines[0]), "one state for all");
                    // One whose request was lost is asked for again after a heartbeat's time.
                    if self.oracle.reads_under_way(&members) == 0 {
                        return;
                    }
                }
            }
            let everybody: Vec<NodeId> = self.net.members.keys().copied().collect();
            for who in everybody {
                self.net.members.get_mut(&who).expect("a member").tick();
                self.after(who);
            }
        }
        let all: Vec<_> = self.net.members.values().map(Member::status).collect();
        // What is left of an entry may be the snapshot of one who does not vote, and cannot lead: the group waits.
        if self.seed % 16 >= 8 && all.iter().any(|status| status.lost > 0) {
            self.seen.waiting += 1;
            return;
        }
        panic!("healed, but not the same everywhere, or a read is not answered: {all:#?}");
    }

    fn after(&mut self, who: NodeId) {
        let member = self.net.members.get_mut(&who).expect("a member");
        member.turn();
        member.compact_if_needed();
        self.oracle.look(&mut self.net, who);
        self.net.collect_from(who);
    }

    fn settle(&mut self) {
        let everybody: Vec<NodeId> = self.net.members.keys().copied().collect();
        for _ in 0..10_000 {
            for &who in &everybody {
                self.net.members.get_mut(&who).expect("a member").persist_all();
                self.after(who);
            }
            let Some(packet) = self.net.wires.pop_front() else { return };
            let Packet { from, to, message } = packet;
            self.net.members.get_mut(&to).expect("a member").step(from, message);
            self.after(to);
        }
        panic!("the members never stop talking");
    }
}

fn run(seed: u64, steps: u32, damages: bool, seen: &mut Seen) {
    let mut world = World::new(seed, damages);
    for _ in 0..steps {
        world.step();
    }
    world.heal_and_go_on();
    seen.committed += world.oracle.committed();
    seen.changes += world.oracle.changes();
    seen.terms += world.oracle.terms_with_a_leader();
    seen.reads += world.seen.reads;
    seen.crashes += world.seen.crashes;
    seen.installs += world.seen.installs;
    seen.lost += world.seen.lost;
    seen.lost_undecided += world.seen.lost_undecided;
    seen.states_lost += world.seen.states_lost;
    seen.led_to_repair += world.seen.led_to_repair;
    seen.waiting += world.seen.waiting;
    let lost: usize = world.net.members.values().map(|member| member.status().lost).sum();
    assert!(lost == 0 || seed % 16 >= 8, "{lost} entries are still lost"); // who was removed may lack some for ever
}

/// Seeds from `ORDEAL_RAFT_SEEDS` (as `from..upto`), else `0..count`; the seed is named when one fails.
fn run_all(damages: bool) -> (Seen, bool) {
    let range = std::env::var("ORDEAL_RAFT_SEEDS").ok();
    let (from, upto) = match range.as_deref().and_then(|range| range.split_once("..")) {
        Some((from, upto)) => (from.parse().expect("a number"), upto.parse().expect("a number")),
        None => (0, 400),
    };
    let mut seen = Seen::default();
    for seed in from..upto {
        let outcome =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed, 1_500, damages, &mut seen)));
        assert!(outcome.is_ok(), "seed {seed}: run again with ORDEAL_RAFT_SEEDS={seed}..{}", seed + 1);
    }
    println!("{} seeds: {seen:?}", upto - from);
    (seen, upto - from >= 400)
}

#[test]
fn no_damage_breaks_the_rules_of_figure_3() {
    let (seen, many) = run_all(true);
    let dull =
        seen.states_lost < 50 || seen.lost < 1_000 || seen.lost_undecided < 100 || seen.led_to_repair < 10;
    assert!(!(many && dull), "the schedules became dull: {seen:?}");
    assert!(seen.waiting * 100 <= seen.lost, "too many groups wait: {seen:?}");
}

#[test]
fn no_schedule_breaks_the_rules_of_figure_3() {
    let (seen, many) = run_all(false);
    if many {
        let dull = seen.committed < 10_000 || seen.terms < 1_000 || seen.reads < 1_000;
        let dull = dull || seen.changes < 300;
        assert!(!dull && seen.crashes > 1_000 && seen.installs > 100, "the schedules became dull: {seen:?}");
    }
}
