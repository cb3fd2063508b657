//! The profiles and the canary of a night without a configuration file.
//!
//! Most runs belong to the profile `default`, which draws its conditions. The others are different kinds of test.

use ordeal_system::external::SystemSummary;
use ordeal_workload::registry;

use super::config::{Config, Profile, flag_name};

/// The profile that runs before all others.
pub(super) const DEFAULT: &str = "default";
/// The profile of long outages at a higher speed.
pub(crate) const FAST_OUTAGES: &str = "fast-outages";
/// With this argument the default profile draws everything that it can.
pub(super) const VARY_ALL: &str = "--vary=all";
/// It then takes over the weights of the profiles that it replaces. In a replicated system, where the order of faults
/// matters most, it gets this weight instead.
const REPLICATED_WEIGHT: f64 = 60.0;
/// The flags of the conditions that it draws.
const DRAWN_FLAGS: [&str; 7] =
    ["--nodes", "--groups", "--replicas", "--workload", "--read-level", "--node-arg", "--faults"];
/// Name, weight and arguments.
const STORE: &[(&str, f64, &str)] = &[
    ("five-nodes", 2.0, "--nodes=5"),
    ("four-nodes", 1.0, "--nodes=4"),
    ("one-node", 0.5, "--nodes=1"),
    ("migration", 3.0, "--groups=3"),
    ("migration-bank", 1.0, "--groups=2 --nodes=5 --replicas=3 --workload=bank"),
    ("follower-reads", 1.0, "--read-level=follower"),
    ("network", 1.0, "--faults=partition,packets,pause"),
    ("storage", 1.0, "--faults=kill,power,disk,damage,partition"),
    ("membership", 1.0, "--faults=members,transfer,kill,partition"),
    ("swarm", 1.0, "--faults=swarm"),
    ("stalls", 2.0, STALLS),
];
pub(super) const STALLS: &str = "--faults=all,stalls";
const OUTAGES: &str = "--nemesis=long-outage";
/// The second episode measures the failover time, which sets the length of the stalls.
const SNAPSHOTS: &str = "--nemesis=lagging-follower,depose-leader";
const CRASH_STATES: &str = "--faults=kill,power --audit-time=15s";
const NETWORK: &str = "network";
const FAULT_MIXES: [(&str, &[&str]); 2] =
    [(NETWORK, &["partition", "packets", "pause"]), ("storage", &["kill", "power", "disk"])];

/// The defaults for the built-in store.
pub(crate) fn for_store(node_args: &[String]) -> Config {
    let mut profiles = vec![required(DEFAULT, 4.0, Vec::new())];
    profiles.extend(STORE.iter().map(|(name, weight, args)| optional(name, *weight, args)));
    // A node refuses a repeated flag.
    if node_args.iter().all(|arg| flag_name(arg) != "--reads") {
        profiles.push(optional("lease-reads", 1.0, "--node-arg=--reads=lease"));
    }
    profiles.extend(registry::general().skip(1).map(|builtin| workload(builtin.name, 0.5)));
    profiles.extend(crash_tests(&["power", "disk"], 1.0));
    profiles.push(Profile { scenarios: vec!["all".to_owned()], ..optional("scenarios", 2.0, "") });
    let canary = words("--read-level=stale --faults=partition --nodes=3 --stop-at-violation");
    Config { canary: Some(canary), profiles, ..Config::default() }
}

/// The defaults for another system, from what its system file declares.
pub(crate) fn for_system(system: &SystemSummary, fails_over: bool) -> Config {
    let mut profiles = vec![required(DEFAULT, 4.0, Vec::new())];
    // Many workloads are emulated on the same few calls, so together they get no more than the default one.
    let others = system.workloads.iter().skip(1);
    let weight = (4.0 / others.len() as f64).min(1.0);
    profiles.extend(others.map(|name| workload(name, (weight * 100.0).round() / 100.0)));
    if system.roles.is_empty()
        && (system.min_nodes.unwrap_or(1)..=system.drawn_nodes_max.unwrap_or(u32::MAX)).contains(&5)
    {
        profiles.push(optional("five-nodes", 1.0, "--nodes=5"));
    }
    for (name, kinds) in FAULT_MIXES {
        let kinds =
            Vec::from_iter(system.faults.iter().map(String::as_str).filter(|kind| kinds.contains(kind)));
        let has_links = system.drawn_nodes_max != Some(1) || !system.roles.is_empty();
        if !kinds.is_empty() && (has_links || name != NETWORK) {
            profiles.push(optional(name, 1.0, &format!("--faults={}", kinds.join(","))));
        }
    }
    // These runs restart no client of a server, so one that an outage has left stuck is still stuck at the end.
    let has_outages =
        system.faults.iter().any(|kind| ["kill", "pause", "partition"].contains(&kind.as_str()));
    let has_leader = fails_over && system.drawn_nodes_max.is_none_or(|nodes| nodes >= 3);
    if has_outages && (!has_leader || !system.roles.is_empty()) {
        profiles.push(optional("outages", 2.0, OUTAGES));
    }
    // The heartbeats of a replicated system may be too short for this speed.
    if has_outages && !has_leader {
        profiles.push(optional(FAST_OUTAGES, 2.0, &format!("{OUTAGES} --speed=10")));
    }
    profiles.push(optional("swarm", 1.0, "--faults=swarm"));
    if system.faults.iter().any(|kind| kind == "pause") {
        profiles.push(optional("stalls", 2.0, STALLS));
    }
    // In other runs, a node installs a snapshot for a few moments, and few faults or stalls fall into those.
    let has = |wanted: &str| system.faults.iter().any(|kind| kind == wanted);
    if system.installs_snapshots && has_leader && has("kill") {
        let stalls = if has("pause") { STALLS } else { "" };
        profiles.push(optional("snapshots", 4.0, &format!("{SNAPSHOTS} {stalls}")));
    }
    let kinds = Vec::from_iter(system.faults.iter().map(String::as_str));
    if system.min_nodes.unwrap_or(1) < 2 && !system.captures_values {
        // Without a replica to repair it, everything depends on the one disk.
        profiles.extend(crash_tests(&kinds, if system.drawn_nodes_max == Some(1) { 4.0 } else { 2.0 }));
    } else if has("power") {
        // A run restarts all nodes on each of its crash states.
        profiles.push(optional("crash-states", 1.0, CRASH_STATES));
    }
    // Faults keep the rate low, and at a low rate few operations overlap.
    profiles.push(optional("contention", 2.0, "--faults=none --rate=5000"));
    Config { canary: Some(system.canary.clone()), profiles, ..Config::default() }
}

/// Lets the default profile draw its conditions, in place of the profiles that only fix some of them. Those that are
/// `named` stay, as constraints on the draw. Returns the names of the others.
pub(crate) fn draw_conditions(
    profiles: &mut Vec<Profile>,
    named: &[String],
    is_replicated: bool,
) -> Vec<String> {
    let mut replaced = Vec::new();
    let mut replaced_weight = 0.0;
    for profile in profiles.iter_mut() {
        // A machine or a program may not allow stalls, so a draw has none.
        let is_drawn = |arg: &String| DRAWN_FLAGS.contains(&flag_name(arg)) && arg != STALLS;
        // Walks make nodes install snapshots, also in the runs with stalls.
        let is_replaced =
            profile.args.iter().all(is_drawn) || profile.args.iter().any(|arg| arg == SNAPSHOTS);
        if profile.is_crash_test || !profile.scenarios.is_empty() || !is_replaced {
            continue;
        }
        if profile.name == DEFAULT {
            profile.args.push(VARY_ALL.to_owned());
        } else if !named.contains(&profile.name) {
            replaced.push(profile.name.clone());
            replaced_weight += profile.weight;
        }
    }
    profiles.retain(|profile| !replaced.contains(&profile.name));
    if let Some(default) = profiles.iter_mut().find(|profile| profile.name == DEFAULT) {
        default.weight =
            if is_replicated { REPLICATED_WEIGHT } else { (default.weight + replaced_weight).round() };
    }
    replaced
}

/// The defaults for a Maelstrom node, which use no fault that Maelstrom does not have.
pub(crate) fn for_maelstrom() -> Config {
    let profiles = [
        (DEFAULT, 4.0, "--nodes=3 --clients=6 --rate=100 --set=nemesis-interval=3"),
        ("five-nodes", 2.0, "--nodes=5 --clients=10 --rate=100 --set=nemesis-interval=3"),
        ("latency", 2.0, "--nodes=3 --clients=12 --rate=100 --set=latency=20 --set=latency-dist=exponential"),
        ("no-faults", 1.0, "--nodes=3 --clients=12 --rate=300 --faults=none"),
    ];
    let profiles = profiles.map(|(name, weight, args)| required(name, weight, words(args))).into();
    Config { canary: Some(Vec::new()), profiles, ..Config::default() }
}

/// The one profile of a Rust test, which has its own settings.
pub(crate) fn for_test() -> Config {
    Config {
        canary: Some(Vec::new()),
        profiles: vec![required(DEFAULT, 1.0, Vec::new())],
        ..Config::default()
    }
}

/// Rolling upgrades from an older version, and for the built-in store also with shard migration.
pub(crate) fn upgrades(old: &str, is_store: bool) -> Vec<Profile> {
    let from = format!("--upgrade-from={old}");
    let migration =
        is_store.then(|| required("upgrade-migration", 1.0, vec![from.clone(), "--groups=2".to_owned()]));
    [required("upgrade", 2.0, vec![from])].into_iter().chain(migration).collect()
}

/// The crash tests of one node, for a system that takes these kinds of faults.
fn crash_tests(kinds: &[&str], weight: f64) -> Vec<Profile> {
    let tests = [
        ("crash-power", weight, "--faults=power", kinds.contains(&"power")),
        // A failed sync is followed by a power loss.
        (
            "crash-disk-errors",
            weight / 2.0,
            "--faults=full,sync-error",
            kinds.contains(&"power") && kinds.contains(&"disk"),
        ),
    ];
    let allowed = tests.into_iter().filter(|(.., is_allowed)| *is_allowed);
    allowed
        .map(|(name, weight, args, _)| Profile { is_crash_test: true, ..optional(name, weight, args) })
        .collect()
}

pub(super) fn required(name: &str, weight: f64, args: Vec<String>) -> Profile {
    let (name, scenarios) = (name.to_owned(), Vec::new());
    Profile { name, is_crash_test: false, weight, args, scenarios, time: None, optional: false }
}

fn optional(name: &str, weight: f64, args: &str) -> Profile {
    Profile { optional: true, ..required(name, weight, words(args)) }
}

fn workload(name: &str, weight: f64) -> Profile {
    optional(name, weight, &format!("--workload={name}"))
}

fn words(args: &str) -> Vec<String> {
    args.split_whitespace().map(str::to_owned).collect()
}
