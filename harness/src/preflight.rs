//! The steps of `ordeal system check`: starts a cluster without faults and compares the client's answers with
//! known results, so that a mistake in the set-up is not later reported as a bug in the system.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::text::{one_line, quote_tail};
use ordeal_base::units::nanos;
use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_cluster::{Cluster, ClusterConfig};
use ordeal_history::display::counted;
use ordeal_history::models::{OpResult, Txn, TxnOp, TxnRet};
use ordeal_history::{Answer, Call, Outcome};
use ordeal_lab as lab;
use ordeal_lab::LabKind;
use ordeal_lab::disk::Disks;
use ordeal_plan::{Options, Settings};
use ordeal_report::errors::error_excerpt;
use ordeal_run::commands::try_commands;
use ordeal_run::jobs::try_jobs;
use ordeal_run::spec::FileAdapter;
use ordeal_system::op::probe::{PROBE_KEY, probe_write};
use ordeal_system::{ClientSetup, Contact, Diagnostic, System, SystemClient};
use ordeal_workload::load::trial;
use ordeal_workload::registry;

/// How long an operation, or the election of a leader, may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that need not serve gets to answer a write.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// A quoted error gets about two lines of a terminal.
const ERROR_CHARS_MAX: usize = 200;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How often a script starts over after an unknown outcome.
const ATTEMPTS_MAX: u32 = 3;

/// Runs the steps inside the sandbox, and calls `passed` with the name and result of each. Given a `workload`, it tries
/// no other.
pub(crate) fn check(
    file: &FileAdapter,
    workload: Option<&str>,
    passed: &dyn Fn(&str, &str),
) -> anyhow::Result<()> {
    passed("file", "all keys and templates are valid");
    file.system.check_installed()?;
    passed("programs", &file.system.name());
    if !file.summary.roles.is_empty() {
        passed("roles", &file.summary.roles.join("; "));
    }
    let system = &file.system;
    // Commands need a cluster of their own, and are checked only if they are the chosen or the default workload.
    let default = file.defaults.settings().workload;
    let mut options = file.defaults.clone();
    file.fill_command_defaults(workload.unwrap_or(default.as_str()), &mut options);
    options.fill_aimed_defaults();
    let settings = options.settings();
    settings.check()?;
    system.definition().check_size(settings.nodes)?;
    let mut dir = tempfile::tempdir().context("create a temporary directory")?;
    let start = || start_cluster(file, &settings, dir.path(), passed);
    let start_and_act = || start().and_then(|cluster| try_actions(&cluster, passed).map(|()| cluster));
    let result = match system.runs_commands() && system.commands().has_commands() {
        true => try_commands(system, &settings, dir.path(), start_and_act)
            .with_context(|| format!("workload commands\nhint: the logs are in {}", dir.path().display()))
            .map(|done| passed("commands", &done)),
        false => {
            start().and_then(|cluster| check_cluster(file, &cluster, &options, workload, dir.path(), passed))
        }
    };
    // Error messages refer to the logs.
    dir.disable_cleanup(result.is_err());
    result
}

fn start_cluster(
    FileAdapter { system, summary, .. }: &FileAdapter,
    settings: &Settings,
    dir: &Path,
    passed: &dyn Fn(&str, &str),
) -> anyhow::Result<Cluster> {
    let (nodes, since, capabilities) = (settings.node_ids(), Instant::now(), system.capabilities());
    let lab = lab::open(LabKind::Kernel, &nodes)?;
    let config = ClusterConfig {
        nodes,
        spares: Vec::new(),
        dir: dir.to_owned(),
        ready_timeout: capabilities.start_timeout,
        disks: Disks::Plain,
        clocks: false,
    };
    let cluster = Cluster::start(config, lab, system.clone(), Arc::new(move || nanos(since.elapsed())))?;
    let state =
        if summary.workloads.is_empty() || system.runs_commands() { "is ready" } else { "accepts writes" };
    passed("start", &format!("a cluster of {} {state} after {:.1?}", settings.nodes, since.elapsed()));
    if capabilities.reports_leader {
        passed("leader", &find_leaders(&cluster)?);
    }
    for (gauge, table) in system.definition().gauges() {
        let value = cluster.membership().gauge(NodeId(1), gauge).with_context(|| {
            format!("the [{table}] probe of n1 gives no number\nhint: the first group of its pattern must capture one")
        })?;
        passed(table, &value.to_string());
    }
    if let Some(names) = try_diagnostics(&cluster)? {
        passed("diagnostics", &names);
    }
    Ok(cluster)
}

/// Checks that each diagnostic succeeds on some node, as one may suit only the leader. Says on how many it does.
fn try_diagnostics(cluster: &Cluster) -> anyhow::Result<Option<String>> {
    let mut by_name: BTreeMap<String, Vec<Diagnostic>> = BTreeMap::new();
    for answer in cluster.diagnostics() {
        by_name.entry(answer.name.clone()).or_default().push(answer);
    }
    let mut counts = Vec::new();
    for (name, answers) in &by_name {
        let succeeded = answers.iter().filter(|answer| answer.error.is_none()).count();
        if succeeded == 0 {
            let Diagnostic { node, error, output, .. } = &answers[0];
            bail!(
                "[diagnostics.{name}] on {node}: {}{}\nhint: it failed on every node; correct its steps in the system file",
                error.as_deref().unwrap_or_default(),
                quote_tail(output)
            );
        }
        counts.push(format!("{name} on {succeeded} of {}", counted(answers.len(), "node")));
    }
    Ok((!counts.is_empty()).then(|| counts.join(", ")))
}

fn check_cluster(
    FileAdapter { system, summary, .. }: &FileAdapter,
    cluster: &Cluster,
    options: &Options,
    only: Option<&str>,
    dir: &Path,
    passed: &dyn Fn(&str, &str),
) -> anyhow::Result<()> {
    let (settings, options, capabilities) = (options.settings(), &options, system.capabilities());
    let setup = ClientSetup {
        members: cluster.members(),
        dial: cluster.members(),
        read_level: ReadLevel::Linearizable,
        prefer: cluster.membership().leader(1).unwrap_or(NodeId(1)),
        seed: 0,
        deadline: TIMEOUT,
    };
    let mut names = only.map_or_else(|| summary.workloads.clone(), |name| vec![name.to_owned()]);
    names.retain(|name| !system.definition().is_commands(name) && !system.runs_commands());
    let mix = registry::find("mixed", &capabilities)?.companions(&capabilities.features);
    let mixed_workloads = mix.iter().map(|entry| entry.workload().name().to_owned());
    if only.is_none_or(|name| name == "mixed") {
        names.extend(Vec::from_iter(mixed_workloads.filter(|name| !names.contains(name))));
    }
    for name in names {
        let entry = registry::find(&name, &capabilities)?;
        let run = || {
            if entry.is_jobs() {
                return try_jobs(system, cluster, &settings, dir);
            }
            let mut count = 0;
            if entry.is_key_value() {
                let (mut client, schedule) = (system.client(setup.clone())?, schedule(&name));
                perform(&mut *client, &name, &schedule)?;
                count = schedule.len() as u64;
            }
            // The keys of two key-value workloads have the same names, so only one of them can have a trial.
            if !entry.is_key_value() || (name == "mixed" && !capabilities.features.is_empty()) {
                let system: Arc<dyn System> = system.clone();
                let setup = (&settings, &options.consistency_models[..]);
                count += trial(&entry, setup, &system, cluster.members(), dir)?;
            }
            anyhow::Ok(count)
        };
        let result = run();
        system.check_protocol()?;
        match result {
            Ok(count) => passed(&name, &format!("{count} operations gave the expected results")),
            Err(error) => bail!(
                "workload {name}: {error:#}{}\n\
                 hint: fix the client or remove the workload from `workloads`; the logs are in {}",
                system.client_log_tail(),
                dir.display()
            ),
        }
    }
    if capabilities.takes_probe_writes && setup.members.len() > 1 {
        passed("writes", &write_to_each_node(&**system, &setup)?);
    }
    try_actions(cluster, passed)?;
    let followers = Vec::from_iter(
        cluster.members().into_keys().filter(|&node| Some(node) != cluster.membership().leader(1)),
    );
    if let Some(&to) = followers.first().filter(|_| summary.faults.iter().any(|kind| kind == "transfer")) {
        let (admin, contact) =
            (system.admin().context("[admin]")?, Contact { members: cluster.members(), deadline: TIMEOUT });
        admin.transfer(&contact, 1, to).map_err(|error| anyhow::anyhow!("[admin] `transfer`: {error}"))?;
        passed("transfer", &format!("{to} leads"));
    }
    if let Some((node, reason)) = cluster.processes().crashed().first() {
        bail!("{node} crashed: {reason}\nhint: see {}", cluster.log_file(*node).display());
    }
    Ok(())
}

/// Checks that some node accepts each action, as one may suit only the leader, or only a follower. The error has each
/// action that none accepts, with the reason of n1.
fn try_actions(cluster: &Cluster, passed: &dyn Fn(&str, &str)) -> anyhow::Result<()> {
    let system = cluster.system();
    let mut failures = Vec::new();
    for name in &system.capabilities().actions {
        let mut answer = system.action(name, NodeId(1));
        for node in cluster.members().into_keys().filter(|node| *node != NodeId(1)) {
            answer = answer.or_else(|first| system.action(name, node).map_err(|_| first));
        }
        match answer {
            Ok(answer) => passed("action", &format!("{name}: {answer}")),
            Err(error) => failures.push(format!("[actions.{name}]: {error:#}")),
        }
    }
    ensure!(
        failures.is_empty(),
        "{}\nhint: no node accepted it; correct its steps in the system file",
        failures.join("\n")
    );
    Ok(())
}

/// Says how each node answers a write. A run sends requests to all nodes, and not only to the one that serves.
fn write_to_each_node(system: &dyn System, setup: &ClientSetup) -> anyhow::Result<String> {
    let mut accepting = Vec::new();
    let mut refusing = Vec::new();
    let mut unknown = Vec::new();
    let mut unknown_error = None;
    for &node in setup.members.keys() {
        let mut alone = ClientSetup { prefer: node, deadline: NODE_TIMEOUT, ..setup.clone() };
        alone.members.retain(|member, _| *member == node);
        match system.client(alone)?.call(PROBE_KEY, &probe_write()).0 {
            Outcome::Ok(..) => accepting.push(node.to_string()),
            Outcome::Failed(_) => refusing.push(node.to_string()),
            Outcome::Unknown(error) => {
                unknown.push(node.to_string());
                unknown_error.get_or_insert(error);
            }
        }
    }
    let mut parts = Vec::new();
    for (answer, nodes) in [("accepted by", accepting), ("refused by", refusing), ("unknown at", unknown)] {
        if !nodes.is_empty() {
            parts.push(format!("{answer} {}", nodes.join(", ")));
        }
    }
    let mut text = parts.join("; ");
    if let Some(error) = unknown_error {
        text += &format!(
            "\n  | {}\nhint: if this error means that nothing was done, let the client answer `fail`, or runs will be weak",
            error_excerpt(&one_line(&error), ERROR_CHARS_MAX)
        );
    }
    Ok(text)
}

/// Returns the names of the leaders. A sharded system has several.
fn find_leaders(cluster: &Cluster) -> anyhow::Result<String> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let views = cluster.membership().views();
        let leaders = views.values().filter(|view| view.data().any(|group| group.leads));
        let names = Vec::from_iter(leaders.map(|view| view.node.to_string()));
        let roles = cluster.system().capabilities().roles;
        let leads = |node: &NodeId| names.contains(&node.to_string());
        if !names.is_empty()
            && roles.iter().all(|it| !it.reports_leader || it.name.is_empty() || it.nodes.iter().any(leads))
        {
            return Ok(names.join(", "));
        }
        ensure!(
            Instant::now() < deadline,
            "no node matches the [leader] probe, with answers from {}\n\
             hint: it must match on a leader, and finish within its `timeout`, by default 200 ms. \
             A slow probe slows runs down, so in place of a command that starts a runtime, use `client`, which asks your client",
            counted(views.len(), "node"),
        );
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// After an unknown outcome the state of the key is unknown too, so the script starts over on a new one.
fn perform(client: &mut dyn SystemClient, name: &str, schedule: &[(Call, Answer)]) -> anyhow::Result<()> {
    let mut unknown = String::new();
    // A transaction names its own keys.
    for attempt in 0..if name == "list-append" { 1 } else { ATTEMPTS_MAX } {
        let key = format!("check-{name}-{attempt}");
        let mut steps = schedule.iter().map(|(call, answer)| expect(client, &key, call, answer));
        match steps.find_map(Result::transpose).transpose()? {
            Some(reason) => unknown = reason,
            None => return Ok(()),
        }
    }
    bail!(unknown)
}

/// Returns the reason if the outcome is unknown.
fn expect(
    client: &mut dyn SystemClient,
    key: &str,
    call: &Call,
    expected: &Answer,
) -> anyhow::Result<Option<String>> {
    let deadline = Instant::now() + TIMEOUT;
    let is_mismatch = matches!(expected, Answer::CasFailed(_));
    let found = loop {
        match client.call(key, call).0 {
            Outcome::Ok(answer, _) if answer == *expected => return Ok(None),
            Outcome::Ok(Answer::CasFailed(None), _) | Outcome::Failed(_) if is_mismatch => return Ok(None),
            // The client moves on to the next node, which may be the one that serves.
            Outcome::Failed(_) if Instant::now() < deadline => std::thread::sleep(RETRY_INTERVAL),
            // Whether a stale read is permitted is for a run to decide.
            Outcome::Ok(..) if *call == Call::Read && Instant::now() < deadline => {
                std::thread::sleep(RETRY_INTERVAL);
            }
            Outcome::Ok(answer, _) => break format!("{answer:?}"),
            Outcome::Failed(reason) => break reason,
            Outcome::Unknown(reason) => return Ok(Some(format!("{call:?} on key {key}: {reason}"))),
        }
    };
    bail!("{call:?} on key {key}: expected {expected:?}, got {found}")
}

/// Returns a sequence of a workload's operations on a new key, with their answers.
fn schedule(workload: &str) -> Vec<(Call, Answer)> {
    let absent = (Call::Read, Answer::Value(None));
    let read = |value: &str| (Call::Read, Answer::Value(Some(value.into())));
    let write = |value: &str| (Call::Write(value.into()), Answer::Done);
    let append = |value: &str| (Call::Append(value.into()), Answer::Done);
    let cas = |old: Option<&str>, new: &str| Call::Cas { expected: old.map(Into::into), new: new.into() };
    let swap = |old, new| (cas(old, new), Answer::CasDone);
    let mismatch = |old, found: &str| (cas(old, "wrong"), Answer::CasFailed(Some(found.into())));
    let update_and_read = |update, value: &str| {
        let then = vec![update, TxnOp::Get("x".into()), TxnOp::Get("y".into())];
        let results =
            vec![OpResult::Created(None), OpResult::Value(Some((value.into(), None))), OpResult::Value(None)];
        let txn = Txn { compares: Vec::new(), then, or_else: Vec::new() };
        (Call::Txn(Box::new(txn)), Answer::Txn(Box::new(TxnRet { succeeded: true, results })))
    };
    match workload {
        "register" => vec![absent, write("a"), read("a"), write("b"), read("b")],
        "append" => vec![absent, append("a,"), append("b,"), read("a,b,")],
        "cas" => vec![swap(None, "a"), swap(Some("a"), "b"), read("b"), mismatch(None, "b"), read("b")],
        "bank" => ["1", "2"].map(|it| update_and_read(TxnOp::Put("x".into(), it.into()), it)).into(),
        "list-append" => [("1 ", "1 "), ("2 ", "1 2 ")]
            .map(|(element, list)| update_and_read(TxnOp::Append("x".into(), element.into()), list))
            .into(),
        _ => {
            vec![absent, write("a"), append("b"), swap(Some("ab"), "c"), read("c"), mismatch(Some("a"), "c")]
        }
    }
}
