//! Stalls the threads of one node. One thread finds its programs, which may be slow, and another traces them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::unistd::{Pid, getpid};
use ordeal_base::threads::Lock;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::policy::{Budget, Policy};
use super::program::{Inspection, Program};
use super::session::Session;
use super::threads::{self, Activity};
use super::waits::Waits;
use super::{Held, Tables, python};
use crate::tracer::Tracer;

/// How often a process is inspected again, for a new program or new libraries.
const INSPECTION_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two sessions is at least this long, and this many times as long as it took to end the first.
const REST_MIN: Duration = Duration::from_millis(20);
const REST_FACTOR: u32 = 4;

pub struct Staller<'a> {
    tracer: Arc<Tracer>,
    tables: &'a Tables,
    budget: &'a Budget,
    /// When each process is next inspected, and its program if it has one of interest.
    known: Mutex<BTreeMap<Pid, (Instant, Option<Program>)>>,
    /// The programs to trace.
    programs: Mutex<Vec<Program>>,
    log: Mutex<Vec<Held>>,
    is_stopped: AtomicBool,
}

/// The results of inspecting a node's processes.
#[derive(Default)]
pub struct Findings {
    /// The CPython processes whose switch interval was changed.
    pub python_processes: BTreeSet<i32>,
    /// The programs that cannot be stalled, with the reason.
    pub refusals: BTreeSet<String>,
}

impl<'a> Staller<'a> {
    pub fn new(tracer: Arc<Tracer>, tables: &'a Tables, budget: &'a Budget) -> Self {
        let (known, programs, log, is_stopped) = Default::default();
        Staller { tracer, tables, budget, known, programs, log, is_stopped }
    }

    /// Traces the programs that [`update`](Self::update) finds, until [`stop`](Self::stop) is called.
    pub fn trace(&self, rng: Pcg64Mcg) -> anyhow::Result<()> {
        let mut policy = Policy::new(self.budget, self.tables.is_aimed(), rng);
        let mut waits = Waits::default();
        let is_stopped = || self.is_stopped.load(Ordering::SeqCst);
        // Even breakpoints without stalls slow a node down, so a calm cluster is not traced at all.
        let must_end = || is_stopped() || self.budget.is_calm() || self.tracer.is_wanted();
        while !is_stopped() {
            let mut ending = Duration::ZERO;
            if !self.budget.is_calm() && !self.programs.locked().is_empty() {
                self.tracer.run_in_background(|| {
                    let mut session = Session::new(&mut policy, &mut waits, &self.log);
                    session.run(&self.programs, &must_end);
                    let since = Instant::now();
                    session.end().map(|()| ending = since.elapsed())
                })?;
            }
            let until = Instant::now() + REST_FACTOR * ending;
            std::thread::sleep(REST_MIN);
            while Instant::now() < until && !is_stopped() {
                std::thread::sleep(REST_MIN);
            }
        }
        Ok(())
    }

    /// Inspects the node's processes. A new one is left alone until the next call, by when most launchers are gone.
    pub fn update(&self, pids: &BTreeSet<i32>, rng: &mut Pcg64Mcg, findings: &mut Findings) {
        let now = Instant::now();
        let mut known = self.known.locked();
        known.retain(|pid, _| pids.contains(&pid.as_raw()));
        for (&pid, (due, program)) in known.iter_mut().filter(|(_, (due, _))| *due <= now) {
            if !may_share_memory(pid) {
                *due = now + INSPECTION_INTERVAL;
                let was_python = program.as_ref().is_some_and(python::is_python);
                *program = self.inspect(pid, findings);
                if let Some(program) = program.as_ref().filter(|program| python::is_python(program)) {
                    let interval_us = *python::INTERVALS_US.choose(rng).expect("the list is not empty");
                    if python::set_switch_interval(program, interval_us) {
                        findings.python_processes.insert(pid.as_raw());
                    } else if was_python && program.is_current() {
                        // The first time, the interpreter may still have been starting.
                        findings.refusals.insert(python::NOT_FOUND.to_owned());
                    }
                }
            }
        }
        for &pid in pids {
            known.entry(Pid::from_raw(pid)).or_insert((now, None));
        }
        let mut programs = Vec::from_iter(known.values().filter_map(|(_, program)| program.clone()));
        programs.retain(|program| self.tables.is_aimed() || !python::is_python(program));
        for program in &mut programs {
            program.modules.retain(|module| !module.table.functions.is_empty());
        }
        programs.retain(|program| !program.modules.is_empty());
        *self.programs.locked() = programs;
    }

    /// Returns the stalls that have ended since the last call.
    pub fn take_log(&self) -> Vec<Held> {
        std::mem::take(&mut self.log.locked())
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        for program in self.known.locked().values().filter_map(|(_, program)| program.as_ref()) {
            python::set_switch_interval(program, python::DEFAULT_INTERVAL_US);
        }
    }

    fn inspect(&self, pid: Pid, findings: &mut Findings) -> Option<Program> {
        match Program::inspect(pid, self.tables) {
            Inspection::Program(program) => Some(program),
            Inspection::Ignored => None,
            Inspection::Refused(reason) => {
                // It may have breakpoints from before.
                if self.programs.locked().extract_if(.., |program| program.pid == pid).count() > 0 {
                    self.tracer.interrupt();
                }
                findings.refusals.insert(reason);
                None
            }
        }
    }
}

/// A child of `vfork` runs in its parent's memory, where its breakpoints would hit threads that are not traced.
fn may_share_memory(pid: Pid) -> bool {
    let parent = threads::parent(pid).filter(|parent| *parent != getpid());
    parent.into_iter().flat_map(threads::of).any(|thread| threads::activity(thread) == Activity::Forking)
}
