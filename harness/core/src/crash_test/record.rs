//! Records a life of the server: its first start, the workload with the system's actions, and its shutdown.

use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_history::Recorder;

use super::findings::Needs;
use super::history::{HISTORY, History};
use super::journal::{Event, Journal};
use super::node::{Life, Node};
use super::problem::Problem;
use crate::cluster::single::NODE;
use crate::lab::disk::call::CallKind;
use crate::lab::disk::image::Image;
use crate::lab::disk::write_back::WriteBack;
use crate::lab::disk::{DiskFault, DiskModel};
use crate::run::progress::Screen;
use crate::workload::recovery::Script;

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
const OPERATIONS_AFTER_FAILURE: u64 = 50;

/// The calls and the operations of one life, on one clock.
pub(super) struct Recording {
    pub(super) journal: Rc<Journal>,
    pub(super) history: History,
    pub(super) script: Rc<Script>,
    /// The end of the first start, including the system's setup steps.
    pub(super) booted_ns: u64,
    /// The crash that this life recovered from.
    pub(super) earlier: Option<EarlierCrash>,
}

pub(super) struct EarlierCrash {
    pub(super) description: String,
    pub(super) calls: String,
    pub(super) needs: Needs,
    pub(super) journal: Rc<Journal>,
    pub(super) point: usize,
}

/// The sync that fails: the one of this class after `skipped` others.
pub(super) struct FailingSync {
    pub(super) class: String,
    pub(super) skipped: usize,
}

/// Records `operations` operations into `dir`. Also returns the server's crash, if it had one.
pub(super) fn record(
    node: &Node,
    image: &Image,
    (dir, operations): (&Path, u64),
    failing: Option<FailingSync>,
    screen: &Screen,
) -> anyhow::Result<(Recording, Option<Problem>)> {
    let (origin, is_key_value) = (Instant::now(), node.driver.entry.is_key_value());
    let recorder = History::create(&dir.join(HISTORY), is_key_value, origin)?;
    let mut life = node.mount(image.clone(), (&dir.join(JOURNAL), origin), None)?;
    life.write_back = Some(WriteBack::start(&life.server.cluster.data_dir(NODE))?);
    life.disk.inject(DiskFault::Slow { ms: SYNC_LATENCY_MS });
    failing.into_iter().for_each(|failing| failing.arm(&life));
    let (mut script, mut booted_ns, mut crash) = (Script::default(), u64::MAX, None);
    screen.progress(|| "starting the server".to_owned());
    match life.server.boot(&|| node.interrupt.is_requested() || life.disk.failed() > 0) {
        Ok(()) => {
            booted_ns = recorder.now_ns();
            script = run_workload(node, &life, recorder, operations, screen)?;
            std::thread::sleep(IDLE_TIME);
            crash = life.server.crash().map(|cause| Problem::crash(&cause, life.last_output()));
            life.journal.mark(SHUTDOWN);
            life.server.cluster.stop();
        }
        Err(_) if life.disk.failed() > 0 => {}
        Err(error) => return Err(error),
    }
    let log = life.server.output();
    let mut journal = life.end()?;
    journal.advance_syncs(Duration::from_millis(SYNC_LATENCY_MS));
    std::fs::write(dir.join("server.log"), log).context("save the server's log")?;
    let history = History::read(&dir.join(HISTORY), is_key_value)?;
    Ok((
        Recording { journal: Rc::new(journal), history, script: Rc::new(script), booted_ns, earlier: None },
        crash,
    ))
}

fn run_workload(
    node: &Node,
    life: &Life,
    recorder: Recorder,
    mut operations: u64,
    screen: &Screen,
) -> anyhow::Result<Script> {
    let (system, disk, since) = (node.system(), &life.disk, Instant::now());
    let time_max = WORKLOAD_TIME_MIN.max(Duration::from_secs(operations / RATE_MIN));
    let (actions, interrupt) = (system.capabilities().actions, &node.interrupt);
    let mut due = (1..).zip(&actions).peekable();
    let step = operations / (actions.len() as u64 + 1);
    let script = std::thread::scope(|scope| {
        node.driver.run(recorder, |done| {
            screen.progress(|| format!("recording: {done} of {operations} operations"));
            if let Some((_, name)) = due.next_if(|(number, _)| done >= number * step) {
                scope.spawn(move || match system.action(name, NODE) {
                    Err(error) if disk.failed() == 0 && !interrupt.is_requested() => {
                        screen.say(&format!("warning: the action {name} failed: {error:#}"));
                    }
                    _ => {}
                });
            }
            if disk.failed() > 0 {
                operations = operations.min(done + OPERATIONS_AFTER_FAILURE);
            }
            done >= operations
                || since.elapsed() >= time_max
                || node.interrupt.is_requested()
                || life.journal.is_half_full()
                || life.server.crash().is_some()
                || system.check_protocol().is_err()
        })
    })?;
    system.check_protocol()?;
    Ok(script)
}

impl Recording {
    /// Rebuilds the disk at a point as if it had always had another model. That is not possible after a power loss.
    pub(super) fn image_under(
        &self,
        model: DiskModel,
        point: usize,
        node: &Node,
    ) -> anyhow::Result<Option<Image>> {
        let initial = match &self.earlier {
            None => self.journal.image(0)?.with_model(model),
            Some(EarlierCrash { needs: Needs::Kill, journal, point, .. }) => {
                node.without_lock_files(journal.replay(journal.image(0)?.with_model(model), 0, *point)?)
            }
            Some(_) => return Ok(None),
        };
        self.journal.replay(initial, 0, point).map(Some)
    }
}

impl FailingSync {
    fn arm(mut self, life: &Life) {
        let journal = life.journal.clone();
        life.disk.fail_one_sync(Box::new(move |change, call| {
            if call.kind != CallKind::Sync || Event::Call(call.clone(), None).class() != self.class {
                return false;
            }
            let Some(skipped) = self.skipped.checked_sub(1) else {
                journal.append(change, call, true);
                return true;
            };
            self.skipped = skipped;
            false
        }));
    }
}
