//! Random sequences of `grow`, `shrink` and `replace`, valid or not, on local clusters of 1 to 16 nodes.
//!
//! A round kills or restarts some nodes, and runs one command while a client writes. It may kill the command and repeat
//! it. Then the whole cluster is stopped or killed, and must start with every acknowledged write. A command that has
//! failed must have changed nothing, and one that has succeeded must have done all its work.
//!
//! The seed decides the commands, but not their timing. `ORDEAL_RESIZING_SEEDS=7..8` runs seed 7 alone.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use ordeal_client::{Client, ClientConfig};
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::resizing_safety::{Shape, Store};
use super::{Contents, SetOnDrop, config};
use crate::{ChildGuard, ordeal};

const SEEDS_DEFAULT: Range<u64> = 0..2;
const ROUNDS: u32 = 6;
const NODES_MAX: usize = 16;
/// The first sizes of the clusters, in turn. The first few seeds have both extremes.
const SIZES: [u32; 20] = [1, 16, 3, 6, 2, 15, 4, 5, 3, 9, 7, 1, 12, 3, 8, 14, 10, 4, 11, 13];

type Nodes = BTreeSet<u32>;

#[derive(Debug)]
enum Resize {
    Grow { nodes: Nodes, group: Option<u32> },
    Shrink(Nodes),
    Replace { old: u32, new: u32 },
}

struct Sequence {
    rng: Pcg64,
    store: Store,
    replicas: Option<usize>,
    /// The cluster as the last round has left it.
    shape: Shape,
    /// The highest id that a node has had.
    newest: u32,
}

#[test]
#[ignore = "long"]
fn every_command_does_all_its_work_or_nothing_and_the_cluster_restarts() {
    test_support::cluster_slots(3);
    let seeds = std::env::var("ORDEAL_RESIZING_SEEDS").map_or(SEEDS_DEFAULT, |text| {
        let (first, end) = text.split_once("..").expect("a range like 0..100");
        first.parse().unwrap()..end.parse().unwrap()
    });
    assert!(!seeds.is_empty());
    for seed in seeds {
        let mut sequence = Sequence::new(seed);
        for round in 0..ROUNDS {
            sequence.round(round);
        }
    }
}

impl Sequence {
    fn new(seed: u64) -> Sequence {
        let mut rng = Pcg64::seed_from_u64(seed);
        let size = SIZES[usize::try_from(seed).unwrap() % SIZES.len()];
        let mut flags = format!("--nodes {size} --groups {} --shards 8", rng.random_range(1..=3));
        let replicas = rng.random_bool(0.6).then(|| *[1, 2, 3, 3, 3, 5].choose(&mut rng).unwrap().min(&size));
        if let Some(replicas) = replicas {
            flags += &format!(" --replicas {replicas}");
        }
        let net = if rng.random_bool(0.3) { "proxy" } else { "auto" };
        println!("seed {seed}: up --net {net} {flags}");
        let store = Store::up(net, &flags);
        Sequence {
            rng,
            shape: store.shape(),
            store,
            replicas: replicas.map(|count| count as usize),
            newest: size,
        }
    }

    fn round(&mut self, round: u32) {
        let resize = self.draw();
        let killed = self.disturb();
        let (endpoints, is_done) = (self.store.endpoints(), AtomicBool::new(false));
        let (output, written) = thread::scope(|scope| {
            let done = SetOnDrop(&is_done);
            let writer = scope.spawn(|| write_until(&endpoints, round, &is_done));
            if self.rng.random_bool(0.4) {
                self.interrupt(&resize);
            }
            let output = self.store.run(&resize.line());
            drop(done);
            (output, writer.join().unwrap())
        });
        println!("  {} exits with {:?}\n{}", resize.line(), output.code, output.stderr);
        self.store.written.extend(written);
        self.restart();

        let after = self.store.shape();
        match output.code {
            Some(0) => self.check_done(&resize, &killed, &after),
            Some(2 | 13) => {
                assert_eq!(after, self.shape, "a refused command has changed the cluster");
                assert!(!(killed.is_empty() && self.is_plainly_valid(&resize)), "it must not be refused");
                output.reports_error("");
            }
            code => panic!("exit code {code:?}"),
        }
        self.newest = self.newest.max(*after.nodes.last().unwrap());
        self.shape = after;
    }

    /// Draws a command that mostly names the right kind of nodes, and sometimes any.
    fn draw(&mut self) -> Resize {
        let count = *[1, 1, 2, 3, 3, 3, 5].choose(&mut self.rng).unwrap();
        let mut new: Nodes = (self.newest + 1..).take(count).collect();
        let mut old: Nodes = self.some_nodes(count.min(3));
        if self.rng.random_bool(0.25) {
            let nodes = if self.rng.random_bool(0.5) { &mut new } else { &mut old };
            nodes.pop_first();
            nodes.insert(self.rng.random_range(1..=self.newest + 1));
        }
        let (&group, voters) = self.shape.voters.iter().choose(&mut self.rng).unwrap();
        match self.rng.random_range(0..8) {
            0 | 1 => Resize::Grow { nodes: new, group: None },
            2 => Resize::Grow { nodes: new, group: Some(group + u32::from(self.rng.random_bool(0.1))) },
            3 | 4 => Resize::Shrink(old),
            5 => Resize::Shrink(voters.clone()),
            _ => Resize::Replace { old: *old.first().unwrap(), new: *new.first().unwrap() },
        }
    }

    fn some_nodes(&mut self, count: usize) -> Nodes {
        self.shape.nodes.iter().copied().sample(&mut self.rng, count).into_iter().collect()
    }

    /// Kills or restarts some nodes, and returns those that stay down.
    fn disturb(&mut self) -> Nodes {
        let count = *[0, 0, 0, 1, 1, 1, 2].choose(&mut self.rng).unwrap();
        let nodes = self.some_nodes(count);
        let stay_down = self.rng.random_bool(0.7);
        if !nodes.is_empty() {
            let line = format!("cluster {} {}", if stay_down { "kill" } else { "restart" }, names(&nodes));
            println!("  {line}");
            self.store.run(&line).exits(0);
        }
        if stay_down { nodes } else { Nodes::new() }
    }

    /// Kills the command soon after one of its steps, and sometimes restarts the cluster.
    fn interrupt(&mut self, resize: &Resize) {
        let steps = self.rng.random_range(0..10);
        let mut command = ordeal(resize.line().split(' '));
        command.env("ORDEAL_CLUSTER", self.store.cluster.dir()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = ChildGuard(command.process_group(0).spawn().unwrap());
        let done = BufReader::new(child.0.stdout.as_mut().unwrap()).lines().take(steps).count();
        killpg(Pid::from_raw(child.0.id().try_into().unwrap()), Signal::SIGKILL).unwrap();
        println!("  {} is killed after step {done}", resize.line());
        if self.rng.random_bool(0.4) {
            self.restart();
        }
    }

    fn restart(&mut self) {
        if self.rng.random_bool(0.5) {
            println!("  down and up");
            return self.store.restart();
        }
        println!("  kill -9 and up");
        self.store.kill();
        self.store.start();
    }

    /// Whether no rule can stand against the command while all nodes are up.
    fn is_plainly_valid(&self, resize: &Resize) -> bool {
        let Shape { nodes: existing, voters, .. } = &self.shape;
        let needed = self.replicas.unwrap_or(3);
        match resize {
            Resize::Grow { nodes, group } => {
                let is_placed = group.map_or(nodes.len() >= needed, |group| voters.contains_key(&group));
                is_placed
                    && nodes.iter().all(|&node| node > self.newest)
                    && existing.len() + nodes.len() <= NODES_MAX
            }
            Resize::Shrink(nodes) => {
                let groups = voters.iter().filter(|(id, _)| **id != 0);
                let mut remaining =
                    groups.map(|(_, voters)| voters.difference(nodes).count()).filter(|&count| count > 0);
                let is_enough = |count| count >= self.replicas.unwrap_or(1);
                nodes.is_subset(existing) && remaining.clone().next().is_some() && remaining.all(is_enough)
            }
            Resize::Replace { old, new } => existing.contains(old) && *new > self.newest,
        }
    }

    fn check_done(&self, resize: &Resize, killed: &Nodes, after: &Shape) {
        let before = &self.shape;
        let mut voters = before.voters.clone();
        voters.remove(&0);
        let mut nodes = before.nodes.clone();
        match resize {
            Resize::Grow { nodes: new, group } => {
                nodes.extend(new);
                let formed = after.voters.iter().find(|(id, voters)| **id != 0 && *voters == new);
                let group = group.or(formed.map(|(id, _)| *id)).expect("the nodes have formed a group");
                voters.entry(group).or_default().extend(new);
                assert!(after.voters[&group].is_superset(new));
            }
            Resize::Shrink(old) => {
                nodes = &nodes - old;
                voters.retain(|_, voters| {
                    *voters = &*voters - old;
                    !voters.is_empty()
                });
            }
            Resize::Replace { old, new } => {
                nodes.remove(old);
                nodes.insert(*new);
                for voters in voters.values_mut() {
                    assert!(!voters.remove(old) || voters.insert(*new), "a group has lost a replica");
                }
            }
        }
        voters.insert(0, after.voters[&0].clone());
        assert_eq!((&after.nodes, &after.voters, after.migrations), (&nodes, &voters, 0));

        // The shard map is on all nodes, and has five voters unless too few nodes were up.
        assert_eq!(&after.voters[&0] | &after.learners[&0], nodes);
        assert!(after.voters[&0].len() >= nodes.difference(killed).count().min(5), "{after:?}");
        let data_groups = voters.len() - 1;
        for (id, voters) in voters.iter().filter(|(id, _)| **id != 0) {
            assert!(voters.len() >= self.replicas.unwrap_or(1), "g{id} is below --replicas");
            let shards = after.owners.iter().filter(|&owner| owner == id).count();
            assert!(shards >= after.owners.len() / data_groups, "g{id} lacks its share: {after:?}");
        }
    }
}

impl Resize {
    fn line(&self) -> String {
        match self {
            Resize::Grow { nodes, group: None } => format!("cluster grow {}", names(nodes)),
            Resize::Grow { nodes, group: Some(group) } => {
                format!("cluster grow {} --group g{group}", names(nodes))
            }
            Resize::Shrink(nodes) => format!("cluster shrink {}", names(nodes)),
            Resize::Replace { old, new } => format!("cluster replace n{old} n{new}"),
        }
    }
}

fn names(nodes: &Nodes) -> String {
    Vec::from_iter(nodes.iter().map(|node| format!("n{node}"))).join(" ")
}

/// Returns the writes that were acknowledged. Others fail while nodes are down.
fn write_until(endpoints: &str, round: u32, is_done: &AtomicBool) -> Contents {
    let mut client =
        Client::new(ClientConfig { deadline: Duration::from_millis(500), ..config(endpoints) }).unwrap();
    let mut written = Contents::new();
    for number in (0_u64..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let key = format!("{round}/{number}").into_bytes();
        if client.put(&key, &key).is_ok() {
            written.insert(key.clone(), key);
        }
    }
    written
}
