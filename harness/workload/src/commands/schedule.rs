//! Decides when the commands of a template run.
//!
//! ```text
//!   first_ ─▶ drivers and anytime_, under faults ─▶ healing ─▶ the rest end or are killed ─▶ finally_ ─▶ eventually_
//! ```
//!
//! Each of the run's clients is a lane. The last ones run `anytime_` commands, and the others run drivers, if there are
//! any.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::{Lock, all_joined};
use ordeal_client::wire::NodeId;
use ordeal_system::file::commands::{Kind, TestCommand};
use ordeal_system::op::Completion;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::Template;
use super::runner::{Lane, Runner, Surroundings};
use crate::observers::Role;
use crate::{Clients, Observers, Part, Stopped};

const TICK: Duration = Duration::from_millis(20);
/// A parallel driver has this many turns for each turn of a serial one.
const PARALLEL_TURNS: usize = 4;
/// The longest pause between two `anytime_` commands of a lane.
const ANYTIME_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long a serial driver first waits for the other drivers. Some never end, so it then gives up its turn, and waits
/// twice as long in the next.
const SERIAL_WAIT: Duration = Duration::from_secs(3);
/// The time that commands get to end, if nothing depends on that.
const GRACE: Duration = Duration::from_secs(2);
/// A container can be entered within milliseconds of its start. After this time, the attempt reports the error.
const CONTAINER_START_MAX: Duration = Duration::from_secs(10);
const PACER: Role = Role::Alone(0);

/// The running commands. Dropping this kills them.
pub struct CommandClients {
    shared: Arc<Shared>,
    /// Empty if the `first_` command did not succeed.
    threads: Vec<JoinHandle<anyhow::Result<Lane>>>,
}

struct Shared {
    runner: Runner,
    template: Template,
    /// Set when no more commands may start, and when those that run must be killed.
    stop: Latch,
    kill: Latch,
    /// The drivers that are still to have their turn in this round.
    deck: Mutex<Vec<TestCommand>>,
    drivers: Mutex<Drivers>,
    changed: Condvar,
}

#[derive(Default)]
struct Drivers {
    running: usize,
    /// Whether a serial driver runs or waits.
    is_reserved: bool,
    missed_turns: u32,
}

impl CommandClients {
    /// Runs the `first_` command, and then starts the others.
    pub fn start(
        part: Part,
        template: Template,
        surroundings: Surroundings,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<CommandClients> {
        let (count, seed) = (part.setup.settings.clients as usize, part.setup.settings.seed);
        let observers = Observers::new(&part, &vec![PACER; count])?;
        let (stop, kill, deck, drivers, changed) = Default::default();
        let runner = Runner::new(part, observers, surroundings, template.has_driver());
        let shared = Arc::new(Shared { runner, template, stop, kill, deck, drivers, changed });
        let mut clients = CommandClients { shared: Arc::clone(&shared), threads: Vec::new() };
        for command in shared.template.of_kind(Kind::First) {
            if !shared.run_without_faults(&mut Lane::new(0), command, give_up)?.is_ok() {
                return Ok(clients);
            }
        }
        let anytime = Vec::from_iter(shared.template.of_kind(Kind::Anytime).cloned());
        let has_driver = shared.template.has_driver();
        let anytime_lanes = anytime.len().min(if has_driver { count / 2 } else { count });
        let has_singleton = shared.template.of_kind(Kind::Singleton).next().is_some();
        let driver_lanes =
            if has_singleton || !has_driver { has_driver.into() } else { count - anytime_lanes };
        for number in 0..driver_lanes + anytime_lanes {
            let own = number.checked_sub(driver_lanes).map(|at| anytime[at..].iter().step_by(anytime_lanes));
            let (own, shared) = (own.map(|it| Vec::from_iter(it.cloned())), Arc::clone(&shared));
            let rng = generator(seed, Stream::Lane(number.try_into()?));
            let thread = std::thread::Builder::new().name(format!("client-{number}"));
            clients.threads.push(thread.spawn(move || match own {
                Some(commands) => shared.check_repeatedly(Lane::new(number), &commands, rng),
                None => shared.drive(Lane::new(number), rng),
            })?);
        }
        Ok(clients)
    }

    /// Kills the commands that still run, and returns the lanes.
    fn end(&mut self) -> anyhow::Result<Vec<Lane>> {
        self.shared.runner.observers.stop();
        self.shared.stop.set();
        self.shared.kill.set();
        all_joined(std::mem::take(&mut self.threads).into_iter().map(JoinHandle::join))
    }
}

impl Clients for CommandClients {
    fn observers(&self) -> &Observers {
        &self.shared.runner.observers
    }

    /// The end of a singleton driver is the end of the run.
    fn failed(&self) -> bool {
        self.threads.is_empty() || self.shared.stop.is_set()
    }

    fn stop(mut self: Box<Self>, _: &(dyn Fn() -> bool + Sync)) -> anyhow::Result<Box<dyn Stopped>> {
        self.observers().stop();
        self.shared.stop.set();
        // Only an error has set it.
        if self.shared.kill.is_set() {
            self.end()?;
        }
        Ok(self)
    }
}

impl Stopped for CommandClients {
    fn has_final_reads(&self) -> bool {
        !self.threads.is_empty()
    }

    fn finish(
        mut self: Box<Self>,
        _: &[NodeId],
        _: Duration,
        give_up: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<usize> {
        let (shared, since) = (Arc::clone(&self.shared), Instant::now());
        let has_finally = shared.template.of_kind(Kind::Finally).next().is_some();
        let limit = || match has_finally || shared.runner.observers.writes() == 0 {
            true => shared.runner.system().commands().command_timeout(),
            false => GRACE,
        };
        let wait = shared.runner.waits().begin("the running commands to end");
        while !self.threads.iter().all(JoinHandle::is_finished) && since.elapsed() < limit() && !give_up() {
            wait.set(&format!("the running commands to end, for up to {:?}", limit()));
            std::thread::sleep(TICK);
        }
        let mut lane = self.end()?.swap_remove(0);
        for command in shared.template.of_kind(Kind::Finally).chain(shared.template.of_kind(Kind::Eventually))
        {
            // A `finally_` command may assume that all others have run to their end.
            if command.kind == Kind::Finally && shared.runner.was_killed.load(Ordering::Relaxed) {
                shared.runner.log(&format!("{} is skipped, because a command was killed", command.name));
            } else if !give_up() {
                shared.run_without_faults(&mut lane, command, give_up)?;
            }
        }
        Ok(0)
    }
}

impl Drop for CommandClients {
    fn drop(&mut self) {
        // The run has failed for another reason.
        let _ = self.end();
    }
}

impl Shared {
    fn drive(&self, mut lane: Lane, mut rng: Pcg64Mcg) -> anyhow::Result<Lane> {
        if let Some(command) = self.template.of_kind(Kind::Singleton).next() {
            while !self.stop.is_set() && self.run(&mut lane, command)?.is_none() {}
            self.stop.set();
            return Ok(lane);
        }
        let pacer = &self.runner.observers.pacers[&PACER];
        while pacer.acquire(&mut rng) {
            let (command, mut completion) = (self.draw(&mut rng), None);
            if self.enter(command.kind) {
                let result = self.run(&mut lane, &command);
                self.leave(command.kind);
                completion = result?;
            }
            pacer.release(completion.as_ref());
        }
        Ok(lane)
    }

    fn check_repeatedly(
        &self,
        mut lane: Lane,
        commands: &[TestCommand],
        mut rng: Pcg64Mcg,
    ) -> anyhow::Result<Lane> {
        for command in commands.iter().cycle() {
            if self.stop.wait(ANYTIME_PAUSE_MAX.mul_f64(rng.random())) {
                break;
            }
            self.run(&mut lane, command)?;
        }
        Ok(lane)
    }

    /// Runs a command unless its node is down. An error ends all lanes.
    fn run(&self, lane: &mut Lane, command: &TestCommand) -> anyhow::Result<Option<Completion>> {
        if !self.runner.can_run(command) {
            self.stop.wait(TICK);
            return Ok(None);
        }
        let deadline = || self.kill.is_set().then(|| "was killed at the end of the run".to_owned());
        self.runner.run(lane, command, &deadline).map(Some).inspect_err(|_| {
            self.runner.observers.stop();
            self.kill.set();
            self.stop.set();
        })
    }

    fn run_without_faults(
        &self,
        lane: &mut Lane,
        command: &TestCommand,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<Completion> {
        let (since, limit) = (Instant::now(), self.runner.system().commands().command_timeout());
        let _wait =
            self.runner.waits().begin(&format!("the command {} to end, for up to {limit:?}", command.name));
        while !self.runner.can_run(command) && since.elapsed() < CONTAINER_START_MAX && !give_up() {
            std::thread::sleep(TICK);
        }
        self.runner.run(lane, command, &|| match since.elapsed() >= limit {
            true => Some(format!("did not end within {limit:?} without faults; see `timeout` in [commands]")),
            false => give_up().then(|| "was killed when the run stopped".to_owned()),
        })
    }

    fn draw(&self, rng: &mut Pcg64Mcg) -> TestCommand {
        let mut deck = self.deck.locked();
        if deck.is_empty() {
            let parallel = (0..PARALLEL_TURNS).flat_map(|_| self.template.of_kind(Kind::Parallel));
            // A single lane also has to run the `anytime_` commands.
            let anytime =
                self.template.of_kind(Kind::Anytime).filter(|_| self.runner.part.setup.settings.clients == 1);
            deck.extend(parallel.chain(self.template.of_kind(Kind::Serial)).chain(anytime).cloned());
            deck.shuffle(rng);
        }
        deck.pop().expect("only a template with a driver has lanes that draw")
    }

    /// Waits until a driver may run, and returns whether it may.
    fn enter(&self, kind: Kind) -> bool {
        let wait = |guard| self.changed.wait_timeout(guard, TICK).unwrap_or_else(PoisonError::into_inner).0;
        let mut drivers = self.drivers.locked();
        while drivers.is_reserved && !self.stop.is_set() {
            drivers = wait(drivers);
        }
        if kind == Kind::Serial && !self.stop.is_set() {
            let until = Instant::now() + SERIAL_WAIT * 2_u32.pow(drivers.missed_turns.min(10));
            drivers.is_reserved = true;
            while drivers.running > 0 && Instant::now() < until && !self.stop.is_set() {
                drivers = wait(drivers);
            }
            if drivers.running > 0 {
                (drivers.is_reserved, drivers.missed_turns) = (false, drivers.missed_turns + 1);
                return false;
            }
        }
        let may_run = !self.stop.is_set();
        drivers.running += usize::from(may_run);
        may_run
    }

    fn leave(&self, kind: Kind) {
        let mut drivers = self.drivers.locked();
        drivers.running -= 1;
        drivers.is_reserved &= kind != Kind::Serial;
        self.changed.notify_all();
    }
}
