//! `ordeal cluster up`: runs a cluster and serves its control socket until Ctrl-C, SIGTERM
//! or `ordeal cluster down`. The next `up` in the same directory reuses the data.

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use nix::sys::signal::Signal;
use ordeal_base::units::nanos;
use ordeal_builtin::adapter::certificates::Certificates;
use ordeal_builtin::adapter::{OrdealOptions, OrdealSystem};
use ordeal_builtin::resize::NODES_MAX;
use ordeal_client::audience::Audience;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, ClusterConfig, LocalStart, NodeState};
use ordeal_lab::disk::Disks;
use ordeal_lab::procfs::has_signal;
use ordeal_lab::{Lab, LabKind, NetChoice, ProxyLab, choose, disk, is_inside, reexec_inside};
use ordeal_output::progress::say;
use ordeal_output::waits::Waits;
use ordeal_plan::headings::{FAULTS, STORE, SYSTEM};
use ordeal_plan::node_names::NodeNames;
use ordeal_results::artifacts::logs::LogFollower;
use ordeal_system::System;
use signal_hook::iterator::Signals;

use super::access::{self, HttpArgs};
use super::control::{Control, Response};
use super::forwarded::{FORWARDED, Forwarded};
use super::manifest::ClusterManifest;
use super::membership::{Membership, SharedCluster};
use super::operator::{Message, Resize, Running};
use super::schedule::ScheduleFile;
use super::source::Chosen;
use super::starting::{self, Starting};
use super::{
    TLS, WRITABLE, detach, dir_flag, exec, forward, kept, ports, quarantine, send, unsaved, usage, wipe,
};

/// Includes the replay of a node's log.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// A declared port may never open.
const PORT_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `ordeal cluster up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Directory of the cluster: data, logs, control socket.
    #[arg(long, value_name = "DIR", default_value = "ordeal-cluster", env = "ORDEAL_CLUSTER")]
    pub(super) dir: PathBuf,
    /// Run in the background, and return when the cluster serves.
    #[arg(long, short)]
    detach: bool,
    /// Answer every user of this machine. By default, the ports of a cluster without TLS answer only you and root.
    #[arg(long)]
    share: bool,
    /// A preset, a system file or a compose file [default: the directory's, as it is today, or the built-in store]
    #[arg(long, visible_alias = "compose", value_name = "NAME|FILE", help_heading = SYSTEM)]
    #[arg(conflicts_with_all = ["groups", "replicas", "shards", "node_bin", "node_arg"])]
    pub(super) system: Option<String>,
    /// Set a parameter of the system; can be repeated. Without --system, the others keep their values.
    #[arg(long, value_name = "KEY=VALUE", help_heading = SYSTEM)]
    pub(super) set: Vec<String>,
    /// Number of nodes of a new cluster.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    #[arg(help_heading = SYSTEM)]
    pub(super) nodes: Option<u32>,
    /// Give a new cluster simulated disks, for power and disk faults. They are in memory until the cluster stops.
    #[arg(long, help_heading = FAULTS)]
    pub(super) simulated_disk: bool,
    /// The network between the nodes.
    #[arg(long, value_enum, default_value_t, help_heading = FAULTS)]
    pub(super) net: NetChoice,
    /// Initial number of data groups; add more with: ordeal kv groups join g2=n4,n5,n6
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64), help_heading = STORE)]
    pub(super) groups: Option<u32>,
    /// Nodes per data group, assigned round-robin; `grow` and `shrink` keep that many [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    #[arg(help_heading = STORE)]
    pub(super) replicas: Option<u32>,
    /// Number of shards.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096), help_heading = STORE)]
    pub(super) shards: Option<u32>,
    /// Require mutual TLS, with certificates generated in DIR/tls; the directory remembers it.
    #[arg(long, conflicts_with = "system", help_heading = STORE)]
    tls: bool,
    /// Start nodes from another build.
    #[arg(long, value_name = "PATH", help_heading = STORE)]
    node_bin: Option<PathBuf>,
    /// Pass an argument to every node; may be repeated. The directory remembers them until others are given;
    /// `--node-arg=` forgets them.
    #[arg(long, value_name = "ARG", allow_hyphen_values = true, help_heading = STORE)]
    node_arg: Vec<String>,
    #[command(flatten, next_help_heading = STORE)]
    http: HttpArgs,
}

/// Runs the cluster until it is stopped, and again after each wipe.
pub(super) fn up(args: UpArgs) -> anyhow::Result<u8> {
    let dir = args.dir.clone();
    let code = run(args)?;
    if code == 0 && !is_inside() && wipe::is_requested(&dir) {
        return Err(wipe::start_again());
    }
    Ok(code)
}

fn run(mut args: UpArgs) -> anyhow::Result<u8> {
    kept::refuse(&args.dir)?;
    let chosen = Chosen::of(&mut args)?;
    let external = chosen.as_ref().map(|chosen| &chosen.system);
    if external.is_none() && !args.set.is_empty() {
        return Ok(usage(&format!(
            "--set needs a system, and {} remembers none\nhint: name one with --system; the built-in store takes --node-arg",
            args.dir.display()
        )));
    }
    ensure!(
        !(args.tls && external.is_some()),
        "--tls applies only to the built-in store\nhint: name another --dir"
    );
    args.http.no_http |= external.is_some();
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&args.dir);
    created.with_context(|| format!("create {}\n{WRITABLE}", args.dir.display()))?;
    if args.detach && !detach::enter()? {
        return detach::start(&args.dir);
    }
    let choice = choose(args.net)?;
    if let Some(path) = args.node_bin.as_ref().filter(|path| !path.is_file()) {
        bail!("--node-bin {}: no such file\nhint: name an executable file", path.display());
    }
    // Before the manifest is written, which would tie the directory to such disks.
    let check_disks = |is_wanted: bool| match (is_wanted && !is_inside()).then(|| disk::refused(choice.kind))
    {
        Some(Some(reason)) => bail!("there is no simulated disk: {reason}\nhint: see `ordeal doctor`"),
        _ => Ok(()),
    };
    let is_new = !args.dir.join(ClusterManifest::FILE).exists();
    check_disks(is_new && args.simulated_disk)?;
    let mut manifest = ClusterManifest::open(&args)?;
    check_disks(!is_new && manifest.simulated_disk)?;
    // Fails if a cluster is running here, before its files are changed.
    let control = Control::listen(&args.dir)?;
    if !is_inside() {
        access::forget_addresses_of_original(&args.dir, FORWARDED)?;
        if wipe::is_requested(&args.dir) {
            wipe::delete_data(&args.dir, &mut manifest)?;
        }
        unsaved::recover(&args.dir, &mut manifest)?;
    }
    let name = external.map(|system| system.summary().name);
    let tls = args.dir.join(TLS);
    let certificates = (args.tls || tls.exists()).then(|| Certificates::open(&tls, &manifest.node_ids()));
    let certificates = certificates.transpose()?;
    let audience = if args.share || certificates.is_some() { Audience::Anyone } else { Audience::Owner };
    let reserved = if external.is_some() { Vec::new() } else { manifest.reserved_ids() };
    let networked = [manifest.node_ids(), reserved.clone()].concat();
    let publish = |addresses: BTreeMap<NodeId, String>| {
        let (later, members) = addresses.into_iter().partition(|(node, _)| reserved.contains(node));
        let published =
            access::publish(&args.dir, &members, later, (&args.http, name), certificates.as_ref(), audience);
        wipe::forget_request(&args.dir);
        published
    };
    if choice.kind == LabKind::Kernel && !is_inside() {
        drop(control);
        if let Some(chosen) = &chosen {
            chosen.save(&args, &mut manifest)?;
        }
        let path = args.dir.join(FORWARDED);
        let previous: Option<BTreeMap<NodeId, String>> =
            std::fs::read(&path).ok().and_then(|list| serde_json::from_slice(&list).ok());
        let forwarded = forward::listen(&args.dir, &networked, &previous.unwrap_or_default(), audience)?;
        std::fs::write(&path, serde_json::to_string(&forwarded)?)
            .with_context(|| format!("write {}", path.display()))?;
        external
            .iter()
            .try_for_each(|system| ports::listen(&args.dir, system, &manifest.node_ids(), audience))?;
        let _published = publish(forwarded)?;
        return reexec_inside(&choice);
    }
    say(&format!("network backend: {}: {}", choice.kind, choice.why));
    let lab: Arc<dyn Lab> = match choice.kind {
        LabKind::Kernel => {
            let inner = ordeal_lab::open(choice.kind, &networked)?;
            Arc::new(Forwarded::new(inner, &args.dir, external)?)
        }
        LabKind::Proxy => Arc::new(ProxyLab::for_clients(&networked, audience)?),
        LabKind::Existing => bail!("a local cluster cannot start inside the run of another"),
    };
    let _published = if is_inside() { None } else { Some(publish(lab.members())?) };
    let current = manifest.with_node_args(&args.node_arg);
    let run_options = current.options(args.node_bin.as_deref(), external.is_none());
    let mut schedule = ScheduleFile::new(&args.dir, run_options, external)?;
    let has_run = match external {
        Some(_) => ordeal_cluster::is_set_up(&args.dir),
        None => manifest.node_ids().iter().any(|node| args.dir.join(node.to_string()).join("data").exists()),
    };
    let store = OrdealSystem::new(options(args.node_bin, &current)?);
    let system: Arc<dyn System> = match (chosen, certificates) {
        (Some(chosen), _) => Arc::new(chosen.system),
        (None, Some(certificates)) => Arc::new(certificates.secure(store)?),
        (None, None) => Arc::new(store),
    };
    let disks = if manifest.simulated_disk { Disks::Forgetting } else { Disks::Plain };
    let config = ClusterConfig {
        nodes: manifest.node_ids(),
        spares: vec![],
        dir: args.dir.clone(),
        ready_timeout: READY_TIMEOUT,
        disks,
        clocks: ordeal_lab::clocks::follows_exec(),
    };
    let origin = Instant::now();
    // The clock of the logs goes on where the last start has left it.
    let earlier_ns = LogFollower::of_cluster(&args.dir, NodeNames::default()).last_ns().unwrap_or(0);
    let now_ns = move || earlier_ns + nanos(origin.elapsed());
    let (shutdown, ended) = mpsc::channel();
    stop_on_signals(shutdown.clone())?;
    let mut messages = receive_messages(&control, shutdown, ended)?;
    let mut addresses = lab.members();
    addresses.retain(|node, _| config.nodes.contains(node));
    let starting = Starting { dir: &args.dir, addresses, waits: Waits::shown(None) };
    let started = starting.during(&mut messages, |give_up| {
        let start = LocalStart { has_run, added: &manifest.added, waits: starting.waits.clone(), give_up };
        let cluster = Cluster::start_local(config, lab, system, Arc::new(now_ns), start)?;
        if has_run {
            await_nodes(&cluster, &|| give_up() || origin.elapsed() >= PORT_TIMEOUT, &args.dir);
        }
        Ok(cluster)
    })?;
    let Some(cluster) = started else {
        say(&starting::stopped_message(&args.dir));
        return Ok(0);
    };
    let cluster = Arc::new(SharedCluster::new(cluster));
    if manifest.simulated_disk {
        unsaved::begin(&args.dir, &manifest)?;
    }
    // Only now, so that arguments with which no node starts are not remembered.
    if current != manifest {
        current.write(&args.dir)?;
    }
    exec::serve(&args.dir, &cluster)?;
    send::serve(&args.dir, &cluster)?;
    quarantine::warn_at_start(&cluster.read(), &args.dir);
    if let Some(problem) = cluster.read().supervisor().start_problem().filter(|_| !args.detach) {
        say(&format!("warning: the cluster does not serve: {problem}\n{}", detach::repair_hint(&args.dir)));
    }
    access::announce(&args.dir, &access::find(&args.dir)?)?;
    if !args.detach {
        say("hint: Ctrl-C stops the cluster and keeps its data");
    }
    watch_crashes(&cluster, dir_flag(&args.dir));
    let mut membership = Membership::new(&args.dir, current, reserved);
    let ended = loop {
        let served = Running {
            cluster: &cluster.read(),
            dir: &args.dir,
            disks,
            has_endpoints: true,
            now_ns: &now_ns,
            schedule: &schedule,
        }
        .serve(&messages);
        match served {
            Ok(Some(Resize { change, reply })) => {
                // The caller may have disconnected.
                let _sent = reply.send(membership.apply(&change, &cluster));
                schedule.set_nodes(cluster.read().nodes());
            }
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    let cluster = cluster.read();
    cluster.stop();
    if manifest.simulated_disk {
        cluster.disks().close()?;
        unsaved::end(&args.dir)?;
    }
    ended?;
    if !wipe::is_requested(&args.dir) {
        say(&format!("down; the data is kept in {}", args.dir.display()));
    }
    Ok(0)
}

/// Waits for the ports that no probe covers, as a first start has done, and warns of the nodes that are not back.
fn await_nodes(cluster: &Cluster, give_up: &dyn Fn() -> bool, dir: &Path) {
    let names = NodeNames::of(&cluster.system().capabilities());
    for &node in cluster.nodes() {
        let problem = loop {
            match (cluster.supervisor().unready_reason(node), cluster.processes().state(node)) {
                (_, NodeState::Crashed { how, .. }) => break Some(format!("did not start: {how}")),
                (_, NodeState::Down) => break Some("did not start".to_owned()),
                (None, _) => break None,
                (Some(reason), _) if give_up() => {
                    break Some(format!("is not ready: {reason}"));
                }
                (Some(_), _) => thread::sleep(Duration::from_millis(50)),
            }
        };
        if let Some(problem) = problem {
            let node = names.label(node);
            say(&format!("warning: {node} {problem}; see: ordeal cluster logs {node}{}", dir_flag(dir)));
        }
    }
}

/// Returns the requests of the control socket, and then the first reason to stop.
pub(super) fn receive_messages(
    control: &Control,
    shutdown: mpsc::Sender<anyhow::Result<()>>,
    ended: mpsc::Receiver<anyhow::Result<()>>,
) -> anyhow::Result<mpsc::Receiver<Message>> {
    let (requests, messages) = mpsc::channel();
    let stops = requests.clone();
    let stop = move || ended.recv().map(|result| drop(stops.send(Message::Stop(result))));
    thread::Builder::new().name("stop".to_owned()).spawn(stop)?;
    let pass_on = move |request| {
        let (reply, response) = mpsc::channel();
        let response =
            requests.send(Message::Request(request, reply)).ok().and_then(|()| response.recv().ok());
        response.unwrap_or_else(|| Response::Refused("the cluster is stopping".to_owned()))
    };
    control.serve(pass_on, shutdown)?;
    Ok(messages)
}

fn options(node_bin: Option<PathBuf>, manifest: &ClusterManifest) -> anyhow::Result<OrdealOptions> {
    let exe = match node_bin {
        Some(path) => path,
        None => std::env::current_exe().context("find this program's own file")?,
    };
    let cluster = manifest.cluster.parse().context("the cluster id in cluster.json")?;
    let ClusterManifest { groups, replicas, shards, .. } = *manifest;
    Ok(OrdealOptions { exe, cluster, node_args: manifest.node_args.clone(), groups, replicas, shards })
}

/// Catches the signals that stop a cluster.
pub(super) fn stop_signals() -> std::io::Result<Signals> {
    use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
    // A SIGHUP handler would undo `nohup`.
    let hangup = (!has_signal("self", "SigIgn", Signal::SIGHUP)).then_some(SIGHUP);
    Signals::new([SIGINT, SIGTERM].into_iter().chain(hangup))
}

/// Signals work even if the directory and its socket were deleted.
pub(super) fn stop_on_signals(shutdown: mpsc::Sender<anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut signals = stop_signals()?;
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        if signals.forever().next().is_some() {
            // The cluster may already be stopping.
            let _stopping = shutdown.send(Ok(()));
        }
    })?;
    Ok(())
}

/// Reports unexpected exits as they happen.
fn watch_crashes(cluster: &Arc<SharedCluster>, dir_flag: String) {
    let names = NodeNames::of(&cluster.read().system().capabilities());
    let cluster = Arc::downgrade(cluster);
    let watch = move || {
        let mut reported = BTreeMap::new();
        while let Some(cluster) = cluster.upgrade() {
            for (node, reason) in unreported(cluster.read().processes().crashed(), &mut reported) {
                let node = names.label(node);
                say(&format!(
                    "{node} exited unexpectedly: {reason}\nhint: ordeal cluster start {node}{dir_flag}"
                ));
            }
            drop(cluster);
            thread::sleep(Duration::from_millis(200));
        }
    };
    // This is optional: `status` also shows crashes.
    let _unwatched = thread::Builder::new().name("watch".to_owned()).spawn(watch);
}

/// Returns the crashes that have not been reported yet. A restarted node may crash again.
fn unreported(
    crashed: Vec<(NodeId, String)>,
    reported: &mut BTreeMap<NodeId, usize>,
) -> Vec<(NodeId, String)> {
    let mut seen = BTreeMap::new();
    let mut is_new = |node: NodeId| {
        let count = seen.entry(node).or_insert(0);
        *count += 1;
        *count > reported.get(&node).copied().unwrap_or(0)
    };
    let new = crashed.into_iter().filter(|(node, _)| is_new(*node)).collect();
    *reported = seen;
    new
}

#[cfg(test)]
mod tests;
