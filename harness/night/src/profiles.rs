//! The profiles and the canary of a night without a configuration file.
//!
//! Most runs belong to the profile `default`, which draws its conditions. The others are different kinds of test.

use std::time::Duration;

use ordeal_crash::Fault;
use ordeal_lab::clocks::Speed;
use ordeal_plan::FaultKind::{Damage, Disk, Kill, Members, Packets, Partition, Pause, Power, Transfer};
use ordeal_plan::{FaultKind, FaultSelection, KindSet, Options, ReadLevel, Start, Variation};
use ordeal_run::request::RunRequest;
use ordeal_system::file::SystemSummary;
use ordeal_workload::registry;

use super::config::{Config, Profile};
use ordeal_reproduce::crash_request::CrashRequest;

/// The profile that runs before all others.
pub(super) const DEFAULT: &str = "default";
/// The profile of long outages at a higher speed.
pub const FAST_OUTAGES: &str = "fast-outages";
/// The default profile takes over the weights of the profiles that it replaces. In a replicated system, where the order of
/// faults matters most, it gets this weight instead.
const REPLICATED_WEIGHT: f64 = 60.0;
/// The second episode measures the failover time, which sets the length of the stalls.
const SNAPSHOT_EPISODES: [&str; 2] = ["lagging-follower", "depose-leader"];
const NETWORK_FAULTS: [FaultKind; 3] = [Partition, Packets, Pause];

/// The defaults for the built-in store.
pub fn for_store(node_args: &[String]) -> Config {
    let groups = |count| Options { groups: Some(count), ..Options::default() };
    let bank = Options { nodes: Some(5), replicas: Some(3), workload: Some("bank".into()), ..groups(2) };
    let follower_reads = Options { read_level: Some(ReadLevel::Follower), ..Options::default() };
    let mut profiles = vec![
        required(DEFAULT, 4.0, Vec::new()),
        optional("five-nodes", 2.0, &nodes(5)),
        optional("four-nodes", 1.0, &nodes(4)),
        optional("one-node", 0.5, &nodes(1)),
        optional("migration", 3.0, &RunRequest::of(groups(3))),
        optional("migration-bank", 1.0, &RunRequest::of(bank)),
        optional("follower-reads", 1.0, &RunRequest::of(follower_reads)),
        optional("network", 1.0, &faults(NETWORK_FAULTS)),
        optional("storage", 1.0, &faults([Kill, Power, Disk, Damage, Partition])),
        optional("membership", 1.0, &faults([Members, Transfer, Kill, Partition])),
        optional("swarm", 1.0, &swarm()),
        optional("stalls", 2.0, &with_stalls()),
    ];
    // A node refuses a repeated flag.
    if node_args.iter().all(|arg| arg.split('=').next() != Some("--reads")) {
        let leases = Options { node_args: vec!["--reads=lease".to_owned()], ..Options::default() };
        profiles.push(optional("lease-reads", 1.0, &RunRequest::of(leases)));
    }
    profiles.extend(registry::general().skip(1).map(|builtin| workload(builtin.name, 0.5)));
    profiles.extend(crash_tests([Power, Disk].into_iter().collect(), 1.0));
    profiles.push(Profile {
        scenarios: vec!["all".to_owned()],
        ..optional("scenarios", 2.0, &RunRequest::default())
    });
    let mut canary = RunRequest { stop_at_violation: true, ..faults([Partition]).over(nodes(3)) };
    canary.options.read_level = Some(ReadLevel::Stale);
    Config { canary: Some(canary.flags()), profiles, ..Config::default() }
}

/// The defaults for another system, from what its system file declares.
pub fn for_system(system: &SystemSummary, fails_over: bool) -> Config {
    let kinds: KindSet = system.faults.iter().filter_map(|name| FaultKind::find(name)).collect();
    let mut profiles = vec![required(DEFAULT, 4.0, Vec::new())];
    // Many workloads are emulated on the same few calls, so together they get no more than the default one.
    let others = system.workloads.iter().skip(1);
    let weight = (4.0 / others.len() as f64).min(1.0);
    profiles.extend(others.map(|name| workload(name, (weight * 100.0).round() / 100.0)));
    if system.roles.is_empty()
        && (system.min_nodes.unwrap_or(1)..=system.drawn_nodes_max.unwrap_or(u32::MAX)).contains(&5)
    {
        profiles.push(optional("five-nodes", 1.0, &nodes(5)));
    }
    let has_links = system.drawn_nodes_max != Some(1) || !system.roles.is_empty();
    for (name, mix, is_possible) in
        [("network", NETWORK_FAULTS, has_links), ("storage", [Kill, Power, Disk], true)]
    {
        let mix = kinds.filter(|kind| mix.contains(&kind));
        if is_possible && !mix.is_empty() {
            profiles.push(optional(name, 1.0, &faults(mix.iter())));
        }
    }
    // These runs restart no client of a server, so one that an outage has left stuck is still stuck at the end.
    let has_outages = [Kill, Pause, Partition].into_iter().any(|kind| kinds.contains(kind));
    let has_leader = fails_over && system.drawn_nodes_max.is_none_or(|nodes| nodes >= 3);
    let mut outages = episodes(&["long-outage"]);
    if has_outages && (!has_leader || !system.roles.is_empty()) {
        profiles.push(optional("outages", 2.0, &outages));
    }
    // The heartbeats of a replicated system may be too short for this speed.
    if has_outages && !has_leader {
        outages.options.speed = Speed::new(10);
        profiles.push(optional(FAST_OUTAGES, 2.0, &outages));
    }
    profiles.push(optional("swarm", 1.0, &swarm()));
    if kinds.contains(Pause) {
        profiles.push(optional("stalls", 2.0, &with_stalls()));
    }
    // In other runs, a node installs a snapshot for a few moments, and few faults or stalls fall into those.
    if system.installs_snapshots && has_leader && kinds.contains(Kill) {
        let stalls = if kinds.contains(Pause) { with_stalls() } else { RunRequest::default() };
        profiles.push(optional("snapshots", 4.0, &stalls.over(episodes(&SNAPSHOT_EPISODES))));
    }
    if system.min_nodes.unwrap_or(1) < 2 && !system.captures_values {
        // Without a replica to repair it, everything depends on the one disk.
        profiles.extend(crash_tests(kinds, if system.drawn_nodes_max == Some(1) { 4.0 } else { 2.0 }));
    } else if kinds.contains(Power) {
        // A run restarts all nodes on each of its crash states.
        let mut crash_states = faults([Kill, Power]);
        crash_states.options.audit_time = Some(Duration::from_secs(15));
        profiles.push(optional("crash-states", 1.0, &crash_states));
    }
    // Faults keep the rate low, and at a low rate few operations overlap.
    let mut contention = faults([]);
    contention.options.rate = Some(5_000);
    profiles.push(optional("contention", 2.0, &contention));
    Config { canary: Some(system.canary.clone()), profiles, ..Config::default() }
}

/// Lets the default profile draw its conditions, in place of the profiles that only fix some of them. Those that are
/// `named` stay, as constraints on the draw. Returns the names of the others.
pub fn draw_conditions(profiles: &mut Vec<Profile>, named: &[String], is_replicated: bool) -> Vec<String> {
    let mut replaced = Vec::new();
    let mut replaced_weight = 0.0;
    for profile in profiles.iter_mut() {
        let Some(mut request) = profile.run_request() else { continue };
        // Walks make nodes install snapshots, also in the runs with stalls.
        let is_replaced =
            fixes_only_drawn_conditions(&request) || request.options.nemesis == SNAPSHOT_EPISODES;
        if !profile.scenarios.is_empty() || !is_replaced {
            continue;
        }
        if profile.name == DEFAULT {
            request.options.vary = vec![Variation::All];
            profile.args = request.flags();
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
pub fn for_maelstrom() -> Config {
    let load = |nodes, clients, rate, parameters: &[&str]| {
        let set = parameters.iter().map(|assignment| (*assignment).to_owned()).collect();
        RunRequest::of(Options {
            nodes: Some(nodes),
            clients: Some(clients),
            rate: Some(rate),
            set,
            ..Options::default()
        })
    };
    let profiles = [
        (DEFAULT, 4.0, load(3, 6, 100, &["nemesis-interval=3"])),
        ("five-nodes", 2.0, load(5, 10, 100, &["nemesis-interval=3"])),
        ("latency", 2.0, load(3, 12, 100, &["latency=20", "latency-dist=exponential"])),
        ("no-faults", 1.0, faults([]).over(load(3, 12, 300, &[]))),
    ];
    let profiles = profiles.map(|(name, weight, request)| required(name, weight, request.flags())).into();
    Config { canary: Some(Vec::new()), profiles, ..Config::default() }
}

/// The one profile of a Rust test, which has its own settings, or of a cluster that is already running.
pub fn single() -> Config {
    Config {
        canary: Some(Vec::new()),
        profiles: vec![required(DEFAULT, 1.0, Vec::new())],
        ..Config::default()
    }
}

/// Rolling upgrades from an older version, and for the built-in store also with shard migration.
pub fn upgrades(old: &str, is_store: bool) -> Vec<Profile> {
    let mut request = RunRequest::of(Options { upgrade_from: Some(old.into()), ..Options::default() });
    let mut profiles = vec![required("upgrade", 2.0, request.flags())];
    if is_store {
        request.options.groups = Some(2);
        profiles.push(required("upgrade-migration", 1.0, request.flags()));
    }
    profiles
}

/// The request for all usual faults, and stalls.
pub(super) fn with_stalls() -> RunRequest {
    let named = [FaultKind::Stalls].into_iter().collect();
    RunRequest { faults: Some(FaultSelection { named, ..FaultSelection::ALL }), ..RunRequest::default() }
}

/// Whether a request would have the usual faults without its stalls.
pub(super) fn has_only_added_stalls(request: &RunRequest) -> bool {
    request.faults == with_stalls().faults
}

pub(super) fn required(name: &str, weight: f64, args: Vec<String>) -> Profile {
    let (name, scenarios) = (name.to_owned(), Vec::new());
    Profile { name, is_crash_test: false, weight, args, scenarios, time: None, optional: false }
}

/// Whether the default profile draws everything that a request sets. A machine or a program may not allow stalls, so a draw
/// has none.
fn fixes_only_drawn_conditions(request: &RunRequest) -> bool {
    let Options { nodes, groups, replicas, workload, read_level, node_args, .. } = request.options.clone();
    let drawn = Options { nodes, groups, replicas, workload, read_level, node_args, ..Options::default() };
    *request == RunRequest { faults: request.faults, ..RunRequest::of(drawn) }
        && !has_only_added_stalls(request)
}

/// The crash tests of one node, for a system that takes these kinds of faults.
fn crash_tests(kinds: KindSet, weight: f64) -> Vec<Profile> {
    let profile = |name, weight, faults| {
        let request = CrashRequest { faults, ..CrashRequest::default() };
        Profile { is_crash_test: true, optional: true, ..required(name, weight, request.flags()) }
    };
    let mut profiles = Vec::new();
    if kinds.contains(Power) {
        profiles.push(profile("crash-power", weight, vec![Fault::Power]));
    }
    // A failed sync is followed by a power loss.
    if kinds.contains(Power) && kinds.contains(Disk) {
        profiles.push(profile("crash-disk-errors", weight / 2.0, vec![Fault::Full, Fault::SyncError]));
    }
    profiles
}

fn optional(name: &str, weight: f64, request: &RunRequest) -> Profile {
    Profile { optional: true, ..required(name, weight, request.flags()) }
}

fn workload(name: &str, weight: f64) -> Profile {
    optional(name, weight, &RunRequest::of(Options { workload: Some(name.into()), ..Options::default() }))
}

fn nodes(count: u32) -> RunRequest {
    RunRequest::of(Options { nodes: Some(count), ..Options::default() })
}

fn episodes(names: &[&str]) -> RunRequest {
    RunRequest::of(Options {
        nemesis: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Options::default()
    })
}

fn faults(kinds: impl IntoIterator<Item = FaultKind>) -> RunRequest {
    RunRequest { faults: Some(FaultSelection::of(kinds)), ..RunRequest::default() }
}

fn swarm() -> RunRequest {
    RunRequest {
        faults: Some(FaultSelection { start: Start::Swarm, ..FaultSelection::ALL }),
        ..RunRequest::default()
    }
}
