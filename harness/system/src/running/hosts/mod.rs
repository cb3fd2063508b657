//! The deployment of a system file that lists its nodes: faults are the user's commands, and partitions are iptables rules.
//!
//! `shell` reaches a host, and `script` writes what runs there. An exit code of 0 is not enough for a fault to count. A node
//! must stop answering, and a `partition` must drop packets.

mod log;
mod partition;
mod script;
mod shell;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::latch::Latch;
use ordeal_base::rng::fresh_cluster_id;
use ordeal_base::text::printable;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use ordeal_history::display::counted;
use ordeal_lab::Link;
use ordeal_output::progress::say;
use ordeal_output::secrets::{self, Foreign};

use self::log::LogCommand;
use self::partition::Partition;
use self::script::Scripts;
pub(crate) use self::script::{Commands, quote};
use self::shell::Connections;
use super::{Addresses, Deployment, NoEffect, NodeAction, Observer, Ping, Sighting};
use crate::clients::socket::Socket;
use crate::faults::{FaultKind, KindSet};

/// The time for a script of our own, and for a command that kills, pauses or resumes.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(20);
/// The time in which a fault must show its effect.
const EFFECT_TIME_MAX: Duration = Duration::from_secs(5);
/// The same for a link, of which many are idle.
const DROP_TIME_MAX: Duration = Duration::from_secs(2);
/// A node is silent if it takes longer than this, and so many times as long as before the fault.
const SILENCE_MIN: Duration = Duration::from_millis(150);
const SILENCE_FACTOR: u32 = 4;
const PING_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RENEWALS_PER_LIMIT: u32 = 4;

/// The description of one node.
pub(crate) struct HostSpec {
    pub(crate) address: SocketAddr,
    /// The address at which the other nodes know it.
    pub(crate) peer: IpAddr,
    pub(crate) ports: BTreeSet<u16>,
    /// The command that runs its arguments on the node.
    pub(crate) exec: Option<Command>,
    pub(crate) commands: Commands,
    pub(crate) log: Option<LogSource>,
    pub(crate) time_limit: Duration,
    pub(crate) start_timeout: Duration,
    /// Whether its role takes any fault.
    pub(crate) takes_faults: bool,
}

/// A quoted command that prints a node's log.
pub(crate) enum LogSource {
    OnNode(String),
    Local(String),
}

/// Nodes on any machines.
pub struct RemoteHosts {
    addresses: Addresses,
    hosts: BTreeMap<NodeId, Host>,
    partition: Mutex<Partition>,
    claimed: Mutex<Vec<NodeId>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    stop: Arc<Latch>,
    failure: OnceLock<String>,
}

struct Host {
    spec: HostSpec,
    scripts: Scripts,
    connections: Option<Arc<Connections>>,
    /// Its `exec` command, for the user to see.
    way: Option<String>,
}

impl RemoteHosts {
    pub(crate) fn new(specs: BTreeMap<NodeId, HostSpec>) -> RemoteHosts {
        let run = fresh_cluster_id();
        RemoteHosts {
            addresses: specs.iter().map(|(node, spec)| (*node, spec.address)).collect(),
            hosts: specs.into_iter().map(|(node, spec)| (node, Host::new(spec, run))).collect(),
            partition: Mutex::default(),
            claimed: Mutex::default(),
            threads: Mutex::default(),
            stop: Arc::default(),
            failure: OnceLock::new(),
        }
    }

    /// Takes a node, after a wait for the guard of a run that has died, and keeps renewing that claim.
    fn claim(self: &Arc<Self>, node: NodeId, has_partitions: bool) -> anyhow::Result<()> {
        let host = &self.hosts[&node];
        let limit = host.spec.time_limit;
        let script = host.scripts.claim(has_partitions);
        let since = Instant::now();
        let mut result = host.connections()?.run(&script, SCRIPT_TIMEOUT)?;
        if result.0 == script::BUSY {
            say(&format!("another run has claimed {node}; waiting up to {limit:?} for that to end"));
        }
        while result.0 == script::BUSY && since.elapsed() < limit + EFFECT_TIME_MAX {
            thread::sleep(SILENCE_MIN);
            result = host.connections()?.run(&script, SCRIPT_TIMEOUT)?;
        }
        ensure!(
            result.0 != script::BUSY,
            "another run injects faults there\nhint: wait for it; if none does, remove {} from that host's temporary directory",
            host.scripts.lock_name()
        );
        self.claimed.locked().push(node);
        ensure!(
            result.0 == 0,
            "its preparation failed{}\nhint: faults need a writable $TMPDIR or /tmp there, and partitions need \
             iptables as root; add `sudo` to the end of `exec` if you log in as another user",
            result.1.quoted_tail()
        );
        let this = Arc::clone(self);
        let renew = move || {
            while !this.stop.wait(limit / RENEWALS_PER_LIMIT) {
                // A connection that is lost may be back in time. If it is not, a later renewal shows that.
                let _ = this.run(node, &this.hosts[&node].scripts.renew(), limit / RENEWALS_PER_LIMIT * 2);
            }
        };
        self.threads.locked().push(thread::Builder::new().name(format!("renew {node}")).spawn(renew)?);
        Ok(())
    }

    fn follow_log(&self, node: NodeId, observer: Observer) -> anyhow::Result<()> {
        let host = &self.hosts[&node];
        let (connections, command) = match &host.spec.log {
            None => return Ok(()),
            Some(LogSource::OnNode(command)) => (Arc::clone(host.connections()?), command.clone()),
            Some(LogSource::Local(command)) => {
                (Arc::new(Connections::new(Command::new("env"))), command.clone())
            }
        };
        let take = move |line: &[u8]| observer(node, Sighting::Line(line));
        let thread = LogCommand { connections, command }.follow(Arc::clone(&self.stop), take)?;
        self.threads.locked().push(thread);
        Ok(())
    }

    /// Runs a script that needs the claim, and must succeed. Returns its output.
    fn run(&self, node: NodeId, script: &str, timeout: Duration) -> anyhow::Result<Foreign> {
        let host = &self.hosts[&node];
        let (code, output) = host.connections()?.run(script, timeout)?;
        if code == script::EXPIRED {
            let limit = host.spec.time_limit;
            let failure = format!(
                "the host of {node} has ended the faults by itself: it was not reached for {limit:?}, or has restarted"
            );
            bail!("{}", self.failure.get_or_init(|| failure));
        }
        ensure!(code == 0, "the command failed with exit code {code}{}", output.quoted_tail());
        Ok(output)
    }

    fn run_action(&self, node: NodeId, action: NodeAction) -> anyhow::Result<()> {
        let host = &self.hosts[&node];
        let script = host.scripts.act(action).context("[hosts] has no command for that")?;
        let timeout = if action == NodeAction::Start { host.spec.start_timeout } else { SCRIPT_TIMEOUT };
        self.run(node, &script, timeout).map(drop)
    }

    /// Kills or pauses a node, and waits until that shows.
    fn silence(&self, node: NodeId, action: NodeAction, ping: Ping<'_>) -> anyhow::Result<String> {
        let asked = Instant::now();
        let has_answered = ping(PING_TIMEOUT) == Some(true);
        let silence = SILENCE_MIN.max(SILENCE_FACTOR * asked.elapsed());
        // A service manager may restart a node before any probe has missed it, but its connections are gone.
        let mut connection = None;
        if action == NodeAction::Kill {
            connection = Socket::connect(self.addresses[&node], Instant::now() + PING_TIMEOUT).ok();
        }
        self.run_action(node, action)?;
        if !has_answered && connection.is_none() {
            return Ok("its command succeeded; no probe got an answer before that either".to_owned());
        }
        let since = Instant::now();
        loop {
            if connection.as_mut().is_some_and(|socket| socket.has_closed(POLL_INTERVAL)) {
                return Ok("its command succeeded, and a connection to it was closed".to_owned());
            }
            if has_answered && ping(silence) == Some(false) {
                return Ok(format!("its command succeeded, and a probe got no answer within {silence:.0?}"));
            }
            ensure!(since.elapsed() < EFFECT_TIME_MAX, "its command succeeded, but the node is still there");
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Starts or resumes a node. It may need its peers in order to answer, so the recovery check has the last word.
    fn revive(&self, node: NodeId, action: NodeAction, ping: Ping<'_>) -> anyhow::Result<String> {
        // A second server must not start on the same data.
        if action == NodeAction::Start && ping(PING_TIMEOUT) == Some(true) {
            self.run(node, &self.hosts[&node].scripts.forget(action), SCRIPT_TIMEOUT)?;
            return Ok("it answers already, so something else has started it".to_owned());
        }
        self.run_action(node, action)?;
        let address = self.addresses[&node];
        let since = Instant::now();
        while address.port() != 0 && since.elapsed() < EFFECT_TIME_MAX {
            if action == NodeAction::Resume && ping(PING_TIMEOUT) == Some(true) {
                return Ok("its command succeeded, and it answers a probe".to_owned());
            }
            let needs_probe = action == NodeAction::Resume && ping(SILENCE_MIN).is_some();
            if !needs_probe && Socket::connect(address, Instant::now() + PING_TIMEOUT).is_ok() {
                return Ok(format!("its command succeeded, and it listens on {address}"));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok("its command succeeded, and it does not answer yet".to_owned())
    }

    /// Installs the rules of a cut, and returns the packets that the earlier rules had dropped.
    fn install(&self, partition: &mut Partition, links: &BTreeSet<Link>) -> anyhow::Result<u64> {
        let ports = self.ports();
        let before = partition.links().clone();
        let scripts = partition.change(links).into_iter().map(|(node, senders)| {
            let senders = senders.iter().map(|sender| self.hosts[sender].spec.peer).collect();
            (node, self.hosts[&node].scripts.cut(&senders, &ports))
        });
        match self.count_drops(Vec::from_iter(scripts)) {
            Ok(drops) => Ok(partition.note_drops(&drops)),
            Err(error) => {
                // Each host has either set of rules, so the next change must reach all of them.
                partition.change(&(&before | links));
                Err(error)
            }
        }
    }

    /// Runs scripts that list the rules of their nodes.
    fn count_drops(&self, scripts: Vec<(NodeId, String)>) -> anyhow::Result<BTreeMap<Link, u64>> {
        let listings = concurrently(scripts, |(node, script)| {
            let listing =
                self.run(node, &script, SCRIPT_TIMEOUT).with_context(|| format!("iptables on {node}"))?;
            anyhow::Ok((node, script::parse_drops(listing.unmasked())))
        })?;
        let mut drops = BTreeMap::new();
        for (to, senders) in listings {
            for (&from, host) in &self.hosts {
                drops.extend(senders.get(&host.spec.peer).map(|packets| (Link { from, to }, *packets)));
            }
        }
        Ok(drops)
    }

    /// Waits until one of these links has dropped a packet, and returns whether one has.
    fn await_drop(&self, partition: &mut Partition, links: &BTreeSet<Link>) -> anyhow::Result<bool> {
        let receivers = BTreeSet::from_iter(links.iter().map(|link| link.to));
        let since = Instant::now();
        while since.elapsed() < DROP_TIME_MAX {
            let scripts = receivers.iter().map(|node| (*node, self.hosts[node].scripts.list_rules()));
            let mut drops = self.count_drops(scripts.collect())?;
            drops.retain(|link, _| links.contains(link));
            if partition.note_drops(&drops) > 0 {
                return Ok(true);
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(false)
    }

    fn ports(&self) -> BTreeSet<u16> {
        self.hosts.values().flat_map(|host| host.spec.ports.iter().copied()).collect()
    }
}

impl Deployment for RemoteHosts {
    fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    fn describe(&self) -> String {
        let describe = |(node, host): (&NodeId, &Host)| match &host.way {
            Some(way) => format!("{node} at {} through `{way}`", host.spec.address),
            None => format!("{node} at {}", host.spec.address),
        };
        Vec::from_iter(self.hosts.iter().map(describe)).join(", ")
    }

    fn obstacle(&self, kind: FaultKind, node: NodeId) -> Option<String> {
        let Host { spec, connections, scripts, .. } = &self.hosts[&node];
        let shares_address = self.hosts.values().filter(|other| other.spec.peer == spec.peer).count() > 1;
        let reason = match kind {
            _ if connections.is_none() => "[hosts] has no `exec`",
            FaultKind::Kill if scripts.commands.kill.is_none() => "[hosts] has no `kill` and `start`",
            FaultKind::Pause if scripts.commands.pause.is_none() => "[hosts] has no `pause` and `resume`",
            FaultKind::Partition if shares_address => {
                "nodes share an IP address, and have no `peer` of their own"
            }
            _ => return None,
        };
        Some(reason.to_owned())
    }

    fn attach(self: Arc<Self>, kinds: KindSet, observer: Observer) -> anyhow::Result<()> {
        let has_partitions = kinds.contains(FaultKind::Partition);
        // In order, so that of two runs one gets all nodes.
        for (&node, host) in &self.hosts {
            if has_partitions || (!kinds.is_empty() && host.spec.takes_faults) {
                self.claim(node, has_partitions).with_context(|| format!("the host of {node}"))?;
            }
        }
        let follow = |&node: &NodeId| {
            self.follow_log(node, Arc::clone(&observer)).with_context(|| format!("follow the log of {node}"))
        };
        concurrently(self.hosts.keys(), follow).map(drop)
    }

    fn act(&self, node: NodeId, action: NodeAction, ping: Ping<'_>) -> anyhow::Result<String> {
        let undo = match action {
            NodeAction::Start | NodeAction::Resume => return self.revive(node, action, ping),
            NodeAction::Kill => NodeAction::Start,
            NodeAction::Pause => NodeAction::Resume,
        };
        // The run will not undo a fault that has failed, although it may have had some effect.
        self.silence(node, action, ping).inspect_err(|_| _ = self.revive(node, undo, ping))
    }

    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<String> {
        let mut partition = self.partition.locked();
        let before = partition.links().clone();
        let added = links - &before;
        let dropped = self.install(&mut partition, links)?;
        let cut = counted(links.len(), "link");
        if added.is_empty() {
            return Ok(format!("{cut} still cut; the earlier rules dropped {dropped} packets"));
        }
        if partition.are_proven(&added) {
            return Ok(format!("{cut} cut, by rules like those that dropped packets before"));
        }
        if self.await_drop(&mut partition, &added)? {
            return Ok(format!("{cut} cut, and the rules have dropped packets"));
        }
        self.install(&mut partition, &before)?;
        let ports = Vec::from_iter(self.ports().iter().map(u16::to_string)).join(", ");
        let reason = format!(
            "its links carried no packet on the ports {ports}; check [ports], and each node's `peer`"
        );
        Err(NoEffect(reason).into())
    }

    fn exec(&self, node: NodeId, words: &[String], timeout: Duration) -> anyhow::Result<(i32, Foreign)> {
        self.hosts[&node].connections()?.run(&quote(words)?, timeout)
    }

    fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    fn detach(&self) -> anyhow::Result<()> {
        self.stop.set();
        for thread in std::mem::take(&mut *self.threads.locked()) {
            thread.join().map_err(|_| anyhow!("a thread of the harness panicked; see its message above"))?;
        }
        let released = concurrently(std::mem::take(&mut *self.claimed.locked()), |node| {
            let HostSpec { start_timeout, time_limit, .. } = self.hosts[&node].spec;
            let released = self.run(node, &self.hosts[&node].scripts.release(), start_timeout);
            released.with_context(|| {
                format!("release {node}, whose host ends any fault by itself within {time_limit:?}")
            })
        });
        for connections in self.hosts.values().filter_map(|host| host.connections.as_ref()) {
            connections.close();
        }
        released.map(drop)
    }
}

impl Host {
    fn new(mut spec: HostSpec, run: u64) -> Host {
        let scripts = Scripts {
            commands: std::mem::take(&mut spec.commands),
            address: spec.address,
            peer: spec.peer,
            run,
            limit_seconds: spec.time_limit.as_secs(),
        };
        let way = spec.exec.as_ref().map(describe_command);
        let connections = spec.exec.take().map(|exec| Arc::new(Connections::new(exec)));
        Host { spec, scripts, connections, way }
    }

    fn connections(&self) -> anyhow::Result<&Arc<Connections>> {
        self.connections.as_ref().context("[hosts] has no `exec`")
    }
}

fn describe_command(command: &Command) -> String {
    let program = std::path::Path::new(command.get_program()).file_name();
    let words =
        Vec::from_iter(program.into_iter().chain(command.get_args()).map(|word| word.to_string_lossy()));
    printable(&secrets::mask(&words.join(" ")))
}
