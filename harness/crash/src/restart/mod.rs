//! Restarts servers on the disks that a crash has left, and checks what they have kept. A crash test does that with
//! one server, and the audit of a run with its whole cluster.
//!
//! ```text
//!   disk ─▶ survivors ─▶ images ─▶ Nodes ─▶ Restart: start, probe, read ─▶ oracle ─▶ Recovered
//!                                             ▲
//!                               history, cut at the crash
//! ```
//!
//! The caller mounts the images: `site` for a cluster, and `crash_test` for a server whose calls it records.

pub mod history;
pub mod oracle;
pub mod problem;
pub mod site;
pub mod survivors;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_history::Recorder;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_system::op::{Completion, Op};
use ordeal_workload::recovery::{Driver, RecoveryClient, Script};

use self::history::History;
use crate::restart::problem::{not_restarted, unreadable};

/// A request is repeated after a tenth of the time that it has waited, within these limits.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(200);
/// After a start has failed, the exit that explains it is seen within this time.
const EXIT_TIME: Duration = Duration::from_secs(2);
/// Replicas may lag, so a wrong answer of a cluster counts only if it stays wrong for this many rounds of reads.
const READ_ROUNDS: u32 = 4;
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Each unknown outcome takes a client name, so the names of two clients start this far apart.
const CLIENT_NAMES: u64 = 1 << 20;

/// Servers on the images of a crash.
pub trait Nodes {
    /// Starts some of them, and waits until they are ready.
    fn start(&self, nodes: &[NodeId]) -> anyhow::Result<()>;

    /// Returns the first crash, if there was one.
    fn crash(&self) -> Option<Problem>;

    /// Starts those again that were allowed to exit, as their service manager would.
    fn restart_exited(&self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The demands on a restart.
#[derive(Clone, Copy)]
pub struct Restart<'a> {
    pub history: &'a History,
    pub script: &'a Script,
    /// The time of the crash.
    pub time_ns: u64,
    /// How long the servers may take to answer.
    pub timeout: Duration,
    /// Whether the first start had finished by the time of the crash.
    pub is_booted: bool,
    /// Whether a server may decline to serve, because its disk has misbehaved.
    pub may_refuse: bool,
    /// If the server may refuse but serves, it must return every value within this time. That is `None` after damage,
    /// which can destroy a value.
    pub serving_timeout: Option<Duration>,
    /// Whether it is recorded for a second crash. A server then gets new writes after a successful check.
    pub continues: bool,
    /// `None` for a single server.
    pub replicas: Option<&'a Replicas>,
}

/// How the nodes of a cluster are started and read. Only a failed write shows that a cluster does not serve.
pub struct Replicas {
    pub early: Vec<NodeId>,
    /// These start only once the early ones have had `quorum_timeout` to take a write.
    pub late: Vec<NodeId>,
    pub quorum_timeout: Duration,
    /// The node at which to read first. Not every node answers reads, so it gets only `reader_timeout`.
    pub reader: Option<NodeId>,
    pub reader_timeout: Duration,
}

/// One restart in progress.
pub struct Attempt<'a> {
    pub restart: Restart<'a>,
    pub nodes: &'a dyn Nodes,
    pub driver: &'a Driver,
    /// Receives the history up to the crash and the operations after it, whose clock has this origin.
    pub history_path: &'a Path,
    pub origin: Instant,
    pub give_up: &'a dyn Fn() -> bool,
}

/// The result of a restart, or of the check of a state.
pub enum Recovered {
    Valid,
    /// The server declined to serve, where it may.
    Refused,
    /// Nothing follows from it, for this reason.
    Unknown(String),
    Invalid(Box<Problem>),
}

impl Recovered {
    pub(crate) fn is_anomaly(&self) -> bool {
        matches!(self, Recovered::Invalid(problem) if problem.kind == ProblemKind::Anomaly)
    }
}

impl<'a> Restart<'a> {
    /// Returns the restart of a single server that must serve.
    pub fn new(history: &'a History, script: &'a Script, time_ns: u64, timeout: Duration) -> Self {
        Restart {
            history,
            script,
            time_ns,
            timeout,
            is_booted: true,
            may_refuse: false,
            serving_timeout: None,
            continues: false,
            replicas: None,
        }
    }

    /// Returns the result of a restart after which the servers do not serve.
    pub fn failed(&self, problem: Problem) -> Recovered {
        if self.may_refuse { Recovered::Refused } else { Recovered::Invalid(problem.into()) }
    }
}

impl Attempt<'_> {
    /// Starts the servers, waits until they take a write, and checks their answers to the script's reads.
    pub fn run(&self) -> anyhow::Result<Recovered> {
        // A client process starts while the servers do.
        let (mut recorder, mut client) = self.connect()?;
        if let Some(problem) = self.start(&mut client)? {
            return Ok(self.restart.failed(problem));
        }
        let mut recovered = self.read_and_check(&recorder, &mut client)?;
        for _ in 1..READ_ROUNDS {
            if self.restart.replicas.is_none() || !recovered.is_anomaly() {
                break;
            }
            std::thread::sleep(ROUND_PAUSE);
            (recorder, client) = self.connect()?;
            recovered = self.read_and_check(&recorder, &mut client)?;
        }
        if self.restart.continues && matches!(recovered, Recovered::Valid) {
            for write in &self.restart.script.writes {
                client.perform(write, false)?;
            }
        }
        Ok(match self.nodes.crash() {
            Some(crash) if !recovered.is_anomaly() && !self.restart.may_refuse => {
                Recovered::Invalid(crash.into())
            }
            _ => recovered,
        })
    }

    /// Looks at a server that seems to refuse, and returns a problem if it only withholds data. It serves if it
    /// `is_ready` by its own probe, takes a write or answers another read.
    pub(crate) fn withheld_read(&self, is_ready: bool) -> anyhow::Result<Option<Problem>> {
        let (_recorder, mut client) = self.connect()?;
        let takes_probes = self.driver.system.capabilities().takes_probe_writes;
        let mut serves = is_ready
            || (takes_probes && !matches!(client.probe(), Completion::Failed(_) | Completion::Unknown(_)));
        let mut problem = None;
        let since = Instant::now();
        for read in &self.restart.script.reads {
            match client.perform(read, true)? {
                Completion::Failed(reason) | Completion::Unknown(reason) => {
                    problem.get_or_insert_with(|| unreadable(read, self.restart.timeout, &reason));
                }
                _ => serves = true,
            }
            if (serves && problem.is_some()) || since.elapsed() >= self.restart.timeout {
                break;
            }
        }
        Ok(problem.filter(|_| serves && self.nodes.crash().is_none()))
    }

    /// Repeats a request until it succeeds. Returns the problem if a server exits first, or the time is up.
    pub fn retry(
        &self,
        timeout: Duration,
        mut request: impl FnMut() -> anyhow::Result<Completion>,
    ) -> anyhow::Result<Option<Problem>> {
        let since = Instant::now();
        while let Completion::Failed(reason) | Completion::Unknown(reason) = request()? {
            if let Some(crash) = self.nodes.crash() {
                return Ok(Some(crash));
            }
            self.driver.system.check_protocol()?;
            if since.elapsed() >= timeout || (self.give_up)() {
                return Ok(Some(not_restarted(self.restart.timeout, &reason)));
            }
            std::thread::sleep((since.elapsed() / 10).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX));
            self.nodes.restart_exited()?;
        }
        Ok(None)
    }

    /// Writes the history up to the crash, and creates a client that continues it.
    fn connect(&self) -> anyhow::Result<(Arc<Recorder>, RecoveryClient)> {
        let Restart { history, time_ns, timeout, .. } = self.restart;
        let recorder = Arc::new(history.cut(time_ns, self.history_path, self.origin)?);
        let client = self.driver.connect(Arc::clone(&recorder), (history.free_process, None), timeout)?;
        Ok((recorder, client))
    }

    fn start(&self, client: &mut RecoveryClient) -> anyhow::Result<Option<Problem>> {
        let Restart { replicas, timeout, may_refuse, .. } = self.restart;
        let mut started = self.nodes.start(replicas.map_or(&[], |replicas| &replicas.early));
        if let Some(replicas) = replicas.filter(|replicas| started.is_ok() && !replicas.late.is_empty()) {
            self.retry(replicas.quorum_timeout, || Ok(client.probe()))?;
            started = self.nodes.start(&replicas.late);
        }
        let takes_probes = replicas.is_some() || self.driver.system.capabilities().takes_probe_writes;
        match started {
            Err(error) => self.retry(timeout.min(EXIT_TIME), || Ok(Completion::Failed(format!("{error:#}")))),
            Ok(()) if takes_probes && !may_refuse => self.retry(timeout, || Ok(client.probe())),
            Ok(()) => Ok(None),
        }
    }

    fn read_and_check(
        &self,
        recorder: &Arc<Recorder>,
        client: &mut RecoveryClient,
    ) -> anyhow::Result<Recovered> {
        let Restart { history, script, time_ns, timeout, replicas, .. } = self.restart;
        let final_from_ns = recorder.now_ns();
        let mut unread = &script.reads[..];
        if let Some(Replicas { reader: reader @ Some(_), reader_timeout, .. }) = replicas {
            let name = history.free_process + CLIENT_NAMES;
            let mut reader = self.driver.connect(Arc::clone(recorder), (name, *reader), timeout)?;
            self.read(&mut reader, &mut unread, *reader_timeout)?;
        }
        let served = match self.read(client, &mut unread, timeout)? {
            None => Recovered::Valid,
            Some(_) if replicas.is_some() => Recovered::Refused,
            Some(problem) => self.restart.failed(problem),
        };
        if unread.len() == script.reads.len() {
            return Ok(served);
        }
        let has_nothing_to_lose = replicas.is_none() && history.acknowledged(time_ns) == 0;
        Ok(match (oracle::check(self.driver, self.history_path, final_from_ns)?, served) {
            // Other checkers take an object that was not read for lost.
            (checked, Recovered::Refused) if self.driver.entry.is_key_value() && checked.is_anomaly() => {
                checked
            }
            (Recovered::Unknown(_), Recovered::Valid) if has_nothing_to_lose => Recovered::Valid,
            (checked, Recovered::Valid) => checked,
            (_, served) => served,
        })
    }

    /// Performs reads until one gets no answer, and leaves the rest in `unread`.
    fn read(
        &self,
        client: &mut RecoveryClient,
        unread: &mut &[Op],
        timeout: Duration,
    ) -> anyhow::Result<Option<Problem>> {
        while let [read, rest @ ..] = *unread {
            if let Some(problem) = self.retry(timeout, || client.perform(read, true))? {
                return Ok(Some(problem));
            }
            *unread = rest;
        }
        Ok(None)
    }
}
