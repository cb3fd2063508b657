//! Records a life of the server: its first start, the workload with the system's actions, and its shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_base::latch::Latch;
use ordeal_base::threads::{Lock, alongside};
use ordeal_cluster::single::NODE;
use ordeal_history::Recorder;
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{Disk, DiskFault, DiskModel};
use ordeal_output::problem::Problem;
use ordeal_output::progress::Screen;
use ordeal_workload::recovery::Script;

use super::crash::Crash;
use super::failing::FailingCall;
use super::findings::Needs;
use super::journal::{Journal, JournalWriter};
use super::limit;
use super::names::Names;
use super::node::{Life, Node};
use super::recover::Recovery;
use super::runner::Runner;
use crate::restart::Nodes;
use crate::restart::history::{HISTORY, History};
use crate::restart::problem::last_lines;

pub(super) const JOURNAL: &str = "calls.journal";
/// The name of the journal's entry for the request to shut down.
pub(super) const SHUTDOWN: &str = "SIGTERM";

/// A workload that is slower than this many operations a second is cut short.
const RATE_MIN: u64 = 50;
const WORKLOAD_TIME_MIN: Duration = Duration::from_secs(10);
/// Syncs take time on a real disk, and a server does other work meanwhile.
const SYNC_LATENCY_MS: u64 = 2;
/// The pause before the shutdown, for work that a server does when it is idle.
const IDLE_TIME: Duration = Duration::from_millis(100);
/// The shortest pause between two write-backs of the mappings.
const WRITE_BACK_PAUSE: Duration = Duration::from_micros(500);
const OPERATIONS_AFTER_FAILURE: u64 = 50;

/// The calls and the operations of one life, on one clock.
pub(super) struct Recording {
    pub(super) journal: Arc<Journal>,
    pub(super) history: History,
    pub(super) script: Arc<Script>,
    /// The end of the first start, including the system's setup steps.
    pub(super) booted_ns: u64,
    /// The crash that this life recovered from.
    pub(super) earlier: Option<EarlierCrash>,
    pub(super) names: Arc<Names>,
    /// The calls that the disk has refused, although ext4 supports them.
    pub(super) unsupported: BTreeSet<&'static str>,
    pub(super) misses_syncs: bool,
    /// The output of the server, or the stderr and the ending of the command.
    pub(super) log: String,
}

pub(super) struct EarlierCrash {
    pub(super) description: String,
    pub(super) calls: String,
    pub(super) needs: Needs,
    pub(super) journal: Arc<Journal>,
    pub(super) point: usize,
}

/// Records the workload into `dir`. Also returns the server's crash, if it had one.
pub(super) fn record(
    node: &Node<'_>,
    image: &Image,
    dir: &Path,
    failing: Option<FailingCall>,
    screen: &Screen,
) -> anyhow::Result<(Recording, Option<Problem>)> {
    let (origin, is_key_value) = (Instant::now(), node.driver.entry.is_key_value());
    let recorder = History::create(&dir.join(HISTORY), is_key_value, origin)?;
    let journal = JournalWriter::create(&dir.join(JOURNAL), origin)?;
    let mut life = node.mount(image.clone(), Some(journal.clone()), None)?;
    life.disk.inject(DiskFault::Slow { ms: SYNC_LATENCY_MS });
    failing.into_iter().for_each(|failing| failing.arm(&life.disk, &journal));
    screen.progress(|| "starting the server".to_owned());
    let (script, booted_ns, crash) = with_write_back(&life.disk, &journal, || {
        match life.server.boot(&|| node.interrupt.is_requested() || life.disk.failed() > 0) {
            Ok(()) => {}
            Err(_) if life.disk.failed() > 0 => return Ok((Script::default(), u64::MAX, None)),
            Err(error) => return Err(limit::blame(error, life.disk.unsupported())),
        }
        let booted_ns = recorder.now_ns();
        journal.begin_workload();
        let script = run_workload(node, (&life, &journal), recorder, screen)?;
        std::thread::sleep(IDLE_TIME);
        let crash = life.server.crash().map(|crash| crash.with_output(last_lines(&life.server.output())));
        journal.note_write_back(|| life.disk.write_back());
        journal.mark(SHUTDOWN);
        life.server.cluster.stop();
        Ok((script, booted_ns, crash.or_else(|| node.failed_assertion())))
    })?;
    let log = life.server.output();
    let mut journal = life.end()?.expect("this life is recorded");
    journal.advance_syncs(Duration::from_millis(SYNC_LATENCY_MS));
    std::fs::write(dir.join("server.log"), &log).context("save the server's log")?;
    let history = History::read(&dir.join(HISTORY), is_key_value)?;
    let recording = Recording::new(journal, history, &life.disk, log);
    Ok((Recording { script: Arc::new(script), booted_ns, ..recording }, crash))
}

/// Runs `work` while the kernel is made to write mappings back again and again.
pub(super) fn with_write_back<T>(
    disk: &Disk,
    journal: &JournalWriter,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let repeat = |(), ended: &Latch| {
        while !ended.is_set() {
            let since = Instant::now();
            journal.note_write_back(|| disk.write_back());
            std::thread::sleep(since.elapsed().clamp(WRITE_BACK_PAUSE, IDLE_TIME));
        }
        Ok(())
    };
    alongside([()], repeat, work).map(|(_, result)| result)
}

fn run_workload(
    node: &Node<'_>,
    (life, journal): (&Life, &JournalWriter),
    recorder: Recorder,
    screen: &Screen,
) -> anyhow::Result<Script> {
    let (system, disk, since) = (node.system(), &life.disk, Instant::now());
    let mut operations = node.server.operations;
    let time_max = WORKLOAD_TIME_MIN.max(Duration::from_secs(operations / RATE_MIN));
    let (actions, interrupt) = (system.capabilities().actions, &node.interrupt);
    let mut due =
        super::actions::draw(&actions, operations, node.server.settings.seed).into_iter().peekable();
    // The outcome of each action's best turn. A server may refuse one while another is running.
    let errors = &Mutex::new(BTreeMap::new());
    let script = std::thread::scope(|scope| {
        node.driver.run(recorder, |done| {
            screen.progress(|| format!("recording: {done} of {operations} operations"));
            while let Some((_, name)) = due.next_if(|(after, _)| done >= *after) {
                scope.spawn(move || match system.action(name, NODE) {
                    Ok(_) => _ = errors.locked().insert(name, None),
                    Err(error) => _ = errors.locked().entry(name).or_insert(Some(error)),
                });
            }
            if disk.failed() > 0 {
                operations = operations.min(done + OPERATIONS_AFTER_FAILURE);
            }
            done >= operations
                || since.elapsed() >= time_max
                || node.interrupt.is_requested()
                || journal.is_half_full()
                || life.server.crash().is_some()
                || system.check_protocol().is_err()
        })
    })?;
    for (name, error) in errors.locked().iter().filter(|_| disk.failed() == 0 && !interrupt.is_requested()) {
        if let Some(error) = error {
            screen.say(&format!("warning: the action {name} failed: {error:#}"));
        }
    }
    system.check_protocol()?;
    Ok(script)
}

impl Recording {
    /// Creates the recording of a program without a first start, and learns the names of its files.
    pub(super) fn new(mut journal: Journal, history: History, disk: &Disk, log: String) -> Recording {
        let names = journal.learn_names();
        journal.mask_with(&names);
        Recording {
            journal: Arc::new(journal),
            history,
            script: Arc::default(),
            booted_ns: 0,
            earlier: None,
            names: Arc::new(names),
            unsupported: disk.unsupported(),
            misses_syncs: disk.misses_syncs(),
            log,
        }
    }

    /// Returns the recording of the recovery from one of its crashes, if that has one.
    pub(super) fn of_recovery(&self, crash: &Crash, recovery: Recovery) -> anyhow::Result<Option<Recording>> {
        let Some(mut journal) = recovery.journal.filter(|journal| journal.calls() > 0) else {
            return Ok(None);
        };
        journal.mask_with(&self.names);
        let earlier = EarlierCrash {
            description: crash.description.clone(),
            calls: crash.calls(self),
            needs: crash.needs,
            journal: Arc::clone(&self.journal),
            point: crash.point,
        };
        Ok(Some(Recording {
            journal: Arc::new(journal),
            history: self.history.read_like(&recovery.history)?,
            booted_ns: 0,
            earlier: Some(earlier),
            script: Arc::clone(&self.script),
            names: Arc::clone(&self.names),
            unsupported: recovery.unsupported,
            misses_syncs: self.misses_syncs,
            log: recovery.log,
        }))
    }

    /// Returns the disk and the time at the end, or at the start if the program did not get there.
    pub(super) fn without_crash(&self) -> anyhow::Result<(Image, u64)> {
        match self.journal.is_cut_short() {
            true => Ok((self.journal.image(0)?, 0)),
            false => Ok((self.journal.image(self.journal.entries().len())?, u64::MAX)),
        }
    }

    /// Rebuilds the disk at a point as if it had always had another model. That is not possible after a power loss.
    pub(super) fn image_under(
        &self,
        model: DiskModel,
        point: usize,
        runner: &Runner<'_>,
    ) -> anyhow::Result<Option<Image>> {
        let initial = match &self.earlier {
            None => self.journal.image(0)?.with_model(model),
            Some(EarlierCrash { needs: Needs::Kill, journal, point, .. }) => {
                runner.without_lock_files(journal.replay(journal.image(0)?.with_model(model), 0, *point)?)
            }
            Some(_) => return Ok(None),
        };
        self.journal.replay(initial, 0, point).map(Some)
    }
}
