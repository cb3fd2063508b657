//! Orders operations so that each client keeps its order and each observation finds its version.
//!
//! A *version* is the state that one update leaves. An update that is known to have replaced or extended a
//! version is its *successor*, and versions that are linked in this way form a *chain*. The dependencies fix
//! everything but the order of the chains of each key. Choosing that order is NP-complete (Gibbons and Korach,
//! "Testing Shared Memories"), but real time is a good guide.
//!
//! The scheduler takes the operations by real time, and first schedules whatever each one waits for. A chain
//! holds its key until its last version has been observed. A cycle of waits shows that the choices on it
//! ("chain A before chain B") cannot all hold. That *conflict* is remembered and the latest choice is undone. A
//! cycle without choices refutes the history.
//!
//! If a value has several writers, the observation takes the first version that fits after the client's
//! previous operation. That is a guess, so a cycle that involves one refutes nothing.

use std::time::Instant;

use rustc_hash::FxHashMap;

use super::key::NEVER;

/// An operation by its index in the history, or, beyond those, the end of a version or a moment in time.
pub(super) type Node = usize;
/// An index into [`Problem::versions`].
pub(super) type VersionId = usize;

/// The most versions that are offered for an observation whose guess failed, in each direction of time.
const ALTERNATIVES_MAX: usize = 3;

/// The operations and versions of a history.
#[derive(Clone, Default)]
pub(super) struct Problem {
    pub(super) steps: Vec<Step>,
    pub(super) versions: Vec<Version>,
    /// The versions of each key. The first is its initial state.
    pub(super) keys: Vec<std::ops::Range<VersionId>>,
    /// The operations that must be scheduled, by real time.
    pub(super) required: Vec<Node>,
}

/// The constraints on one operation.
#[derive(Clone, Copy, Default)]
pub(super) struct Step {
    /// The last earlier operation of its client that completed.
    pub(super) previous: Option<Node>,
    pub(super) key: usize,
    pub(super) requirement: Requirement,
    pub(super) creates: Option<VersionId>,
    pub(super) invoked_ns: u64,
    /// The time by which it had taken effect.
    pub(super) effective_ns: u64,
}

/// The state in which an operation must find its key.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Requirement {
    #[default]
    Nothing,
    Version(VersionId),
    /// Any version with this value.
    Value(usize),
    /// Any version with another value.
    OtherThan(usize),
}

#[derive(Clone)]
pub(super) struct Version {
    /// `None` for an initial state.
    pub(super) writer: Option<Node>,
    /// Identifies the value within its key. `None` if no operation mentions it.
    pub(super) value: Option<usize>,
}

/// The reason why there is no schedule.
pub(super) enum Failure {
    /// Cycles of operations, each operation after the one before it. The first cycle relies on the others.
    Cycles {
        cycles: Vec<Vec<Node>>,
        is_proof: bool,
    },
    /// Two updates succeed the same version.
    Fork(Node, Node),
    /// Guesses led to a cycle. Holds their operations, each with the versions that it could take instead.
    Guesses(Vec<(Node, Vec<VersionId>)>),
    Timeout,
}

/// What the scheduler assumes besides the dependencies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Nothing. Needs that name no version are ignored.
    Refute,
    Guess,
    /// Updates also keep their order in real time, as they do in most systems. A wrong guess then fails soon.
    GuessInRealTime,
}

/// Returns the order of the operations, or the failure and the number of operations that were in order.
pub(super) fn schedule(
    problem: &Problem,
    mode: Mode,
    deadline: Instant,
) -> Result<Vec<Node>, (Failure, usize)> {
    let mut scheduler = Scheduler::new(problem, mode).map_err(|failure| (failure, 0))?;
    scheduler.run(deadline).map_err(|failure| (failure, scheduler.cursor))?;
    let mut order: Vec<Node> = scheduler.log.iter().map(|(node, _)| *node).collect();
    order.retain(|&node| node < problem.steps.len());
    order.sort_by_key(|&node| scheduler.positions[node]);
    Ok(order)
}

/// The chain that the first operation begins precedes the one that the second begins.
type Choice = (Node, Node);

/// Choices that cannot all hold.
struct Conflict {
    choices: Vec<Choice>,
    cycle: Vec<Node>,
    /// The earlier conflicts that the cycle relies on.
    premises: Vec<usize>,
}

/// The reason why one node waits for another.
#[derive(Clone, Copy)]
enum Wait {
    Dependency,
    /// The chain that this operation began holds the key.
    Chain(Node),
    Conflict(usize),
    Guess,
}

struct Frame {
    node: Node,
    /// The number of its dependencies that are scheduled.
    satisfied: usize,
    wait: Wait,
}

struct Scheduler<'a> {
    problem: &'a Problem,
    may_guess: bool,
    /// Pairs of a node and one that precedes it, in ascending order.
    dependencies: Vec<(Node, Node)>,
    /// The index of each node's first dependency.
    starts: Vec<usize>,
    successors: Vec<Option<VersionId>>,
    /// The first and the last version of each version's chain.
    chains: Vec<(VersionId, VersionId)>,
    conflicts: Vec<Conflict>,
    /// The conflicts in which an operation's chain comes first.
    watches: FxHashMap<Node, Vec<usize>>,
    /// Whether no alternative has been left untried.
    is_exhaustive: bool,
    /// The scheduled nodes, each with the cursor at that time.
    log: Vec<(Node, usize)>,
    /// The index of each node in the log.
    indexes: Vec<Option<usize>>,
    /// An update's index in the log, from 1. Other operations share that of the last update that they need.
    positions: Vec<usize>,
    /// The scheduled versions of each key.
    timelines: Vec<Vec<VersionId>>,
    /// The number of required operations that are scheduled.
    cursor: usize,
    stack: Vec<Frame>,
    is_on_stack: Vec<bool>,
}

impl<'a> Scheduler<'a> {
    fn new(problem: &'a Problem, mode: Mode) -> Result<Self, Failure> {
        let Problem { steps, versions, keys, .. } = problem;
        let (mut nodes, end) = (steps.len() + versions.len(), |version| steps.len() + version);
        let (mut dependencies, mut successors) = (Vec::new(), vec![None; versions.len()]);
        for (node, step) in steps.iter().enumerate() {
            dependencies.extend(step.previous.map(|previous| (node, previous)));
            dependencies.extend(step.creates.map(|created| (end(created), node)));
            let Requirement::Version(found) = step.requirement else { continue };
            dependencies.extend(versions[found].writer.map(|writer| (node, writer)));
            dependencies.push(if step.creates.is_some() { (node, end(found)) } else { (end(found), node) });
            if let Some(conflicting) = step.creates.and_then(|created| successors[found].replace(created)) {
                return Err(Failure::Fork(
                    node,
                    versions[conflicting].writer.expect("a successor has a writer"),
                ));
            }
        }
        if mode == Mode::GuessInRealTime {
            // Each update that took effect adds a moment, which follows it and the previous moment.
            let updates: Vec<Node> =
                problem.required.iter().copied().filter(|&it| steps[it].creates.is_some()).collect();
            for (moment, &update) in (nodes..).zip(&updates) {
                dependencies.push((moment, update));
                dependencies.extend((moment > nodes).then_some((moment, moment - 1)));
            }
            for writer in versions.iter().filter_map(|version| version.writer) {
                let earlier =
                    updates.partition_point(|&it| steps[it].effective_ns < steps[writer].invoked_ns);
                dependencies.extend(earlier.checked_sub(1).map(|last| (writer, nodes + last)));
            }
            nodes += updates.len();
        }
        dependencies.sort_unstable();
        let mut starts = vec![0; nodes + 1];
        dependencies.iter().for_each(|(node, _)| starts[node + 1] += 1);
        (0..nodes).for_each(|node| starts[node + 1] += starts[node]);
        let mut chains: Vec<_> = (0..versions.len()).map(|version| (version, version)).collect();
        for (first, version) in versions.iter().enumerate() {
            if version
                .writer
                .is_none_or(|writer| !matches!(steps[writer].requirement, Requirement::Version(_)))
            {
                let links = || std::iter::successors(Some(first), |&link| successors[link]);
                let last = links().last().unwrap_or(first);
                links().for_each(|link| chains[link] = (first, last));
            }
        }
        Ok(Scheduler {
            problem,
            may_guess: mode != Mode::Refute,
            dependencies,
            starts,
            successors,
            chains,
            conflicts: Vec::new(),
            watches: FxHashMap::default(),
            is_exhaustive: true,
            log: Vec::new(),
            indexes: vec![None; nodes],
            positions: vec![0; steps.len()],
            timelines: keys.iter().map(|versions| vec![versions.start]).collect(),
            cursor: 0,
            stack: Vec::new(),
            is_on_stack: vec![false; nodes],
        })
    }

    fn run(&mut self, deadline: Instant) -> Result<(), Failure> {
        for turn in 0_u64.. {
            if turn % 1024 == 0 && Instant::now() >= deadline {
                return Err(Failure::Timeout);
            }
            if self.stack.is_empty() {
                match self.problem.required.get(self.cursor) {
                    None => break,
                    Some(&node) if self.is_done(node) => self.cursor += 1,
                    Some(&node) => self.push(node),
                }
                continue;
            }
            let top = self.stack.len() - 1;
            match self.next_wait(top)? {
                None => self.commit(),
                Some((awaited, wait)) => {
                    self.stack[top].wait = wait;
                    if self.is_on_stack[awaited] { self.learn(awaited)? } else { self.push(awaited) }
                }
            }
        }
        Ok(())
    }

    fn is_done(&self, node: Node) -> bool {
        self.indexes[node].is_some()
    }

    fn push(&mut self, node: Node) {
        self.is_on_stack[node] = true;
        self.stack.push(Frame { node, satisfied: 0, wait: Wait::Dependency });
    }

    /// Returns an unscheduled node that the one on top of the stack must follow.
    fn next_wait(&mut self, top: usize) -> Result<Option<(Node, Wait)>, Failure> {
        let node = self.stack[top].node;
        let dependencies = &self.dependencies[self.starts[node]..self.starts[node + 1]];
        while let Some(&(_, earlier)) = dependencies.get(self.stack[top].satisfied) {
            if !self.is_done(earlier) {
                return Ok(Some((earlier, Wait::Dependency)));
            }
            self.stack[top].satisfied += 1;
        }
        let Some(step) =
            self.problem.steps.get(node).filter(|step| !matches!(step.requirement, Requirement::Version(_)))
        else {
            return Ok(None);
        };
        if self.may_guess && step.requirement != Requirement::Nothing && self.guess(step).is_none() {
            let writer = self.unscheduled_fits(step).first().and_then(|&it| self.problem.versions[it].writer);
            let writer = writer.ok_or_else(|| Failure::Guesses(vec![(node, self.alternatives(step))]))?;
            return Ok(Some((writer, Wait::Guess)));
        }
        if step.creates.is_none() {
            return Ok(None);
        }
        let (first, last) = self.chains[self.current(step)];
        let end = self.problem.steps.len() + last;
        if !self.is_done(end) {
            return Ok(Some((
                end,
                self.problem.versions[first].writer.map_or(Wait::Dependency, Wait::Chain),
            )));
        }
        // Beginning a chain puts it before all unscheduled ones, which must not complete a conflict.
        let holds = |&(first, second): &Choice| match self.indexes[first] {
            Some(index) => self.indexes[second].is_none_or(|later| index < later),
            None => first == node && !self.is_done(second),
        };
        let mut watched = self.watches.get(&node).into_iter().flatten();
        let Some(&conflict) = watched.find(|&&it| self.conflicts[it].choices.iter().all(holds)) else {
            return Ok(None);
        };
        let mut competing = self.conflicts[conflict].choices.iter().filter(|choice| choice.0 == node);
        let conflicting = competing.next().expect("a conflict is watched by its choices").1;
        self.is_exhaustive &= competing.next().is_none();
        Ok(Some((conflicting, Wait::Conflict(conflict))))
    }

    /// Schedules the node on top of the stack.
    fn commit(&mut self) {
        let node = self.stack.pop().expect("the stack is not empty").node;
        (self.is_on_stack[node], self.indexes[node]) = (false, Some(self.log.len()));
        self.log.push((node, self.cursor));
        let Some(step) = self.problem.steps.get(node) else { return };
        let found = match step.requirement {
            Requirement::Version(version) => Some(version),
            Requirement::Value(_) | Requirement::OtherThan(_) if self.may_guess => self.guess(step),
            _ => None,
        };
        self.positions[node] = match step.creates {
            Some(_) => self.log.len(),
            None => self.earliest_position(step).max(found.map_or(0, |version| self.position_of(version))),
        };
        if let Some(created) = step.creates {
            self.timelines[step.key].push(created);
        }
    }

    /// Turns the cycle from `awaited` to the top of the stack into a conflict, and undoes its latest choice.
    fn learn(&mut self, awaited: Node) -> Result<(), Failure> {
        let start = self.stack.iter().rposition(|frame| frame.node == awaited).expect("it is on the stack");
        let (mut choices, mut premises, mut guesses) = (Vec::new(), Vec::new(), Vec::new());
        for &Frame { node, wait, .. } in &self.stack[start..] {
            match wait {
                Wait::Dependency => {}
                Wait::Chain(holder) => choices.push((holder, node)),
                Wait::Conflict(conflict) => {
                    premises.push(conflict);
                    choices.extend(self.conflicts[conflict].choices.iter().filter(|choice| choice.0 != node));
                }
                Wait::Guess => guesses.push((node, self.alternatives(&self.problem.steps[node]))),
            }
        }
        if !guesses.is_empty() {
            return Err(Failure::Guesses(guesses));
        }
        choices.sort_unstable();
        choices.dedup();
        let cycle = self.stack[start..].iter().rev().map(|frame| frame.node);
        let cycle = cycle.filter(|&node| node < self.problem.steps.len()).collect();
        let latest = choices.iter().filter_map(|choice| self.indexes[choice.0]).max();
        choices
            .iter()
            .for_each(|choice| self.watches.entry(choice.0).or_default().push(self.conflicts.len()));
        self.conflicts.push(Conflict { choices, cycle, premises });
        let latest = latest.ok_or_else(|| self.refutation())?;
        self.stack.drain(..).for_each(|frame| self.is_on_stack[frame.node] = false);
        self.cursor = self.log[latest].1;
        for (node, _) in self.log.drain(latest..) {
            self.indexes[node] = None;
            if let Some(step) = self.problem.steps.get(node).filter(|step| step.creates.is_some()) {
                self.timelines[step.key].pop();
            }
        }
        Ok(())
    }

    /// Returns the cycles of the last conflict and of its premises.
    fn refutation(&self) -> Failure {
        let mut is_needed = vec![false; self.conflicts.len()];
        let mut cycles = Vec::new();
        for (index, conflict) in self.conflicts.iter().enumerate().rev() {
            if is_needed[index] || cycles.is_empty() {
                conflict.premises.iter().for_each(|&premise| is_needed[premise] = true);
                cycles.push(conflict.cycle.clone());
            }
        }
        Failure::Cycles { cycles, is_proof: self.is_exhaustive }
    }

    fn current(&self, step: &Step) -> VersionId {
        *self.timelines[step.key].last().expect("a key has an initial version")
    }

    fn position_of(&self, version: VersionId) -> usize {
        self.problem.versions[version].writer.map_or(0, |writer| self.positions[writer])
    }

    fn earliest_position(&self, step: &Step) -> usize {
        step.previous.map_or(0, |previous| self.positions[previous])
    }

    fn fits(&self, step: &Step, version: VersionId) -> bool {
        let value = self.problem.versions[version].value;
        let is_free =
            step.creates.is_none() || (self.successors[version].is_none() && step.creates != Some(version));
        match step.requirement {
            Requirement::Value(wanted) => is_free && value == Some(wanted),
            Requirement::OtherThan(unwanted) => value != Some(unwanted),
            Requirement::Nothing | Requirement::Version(_) => false,
        }
    }

    /// Returns the version that an operation would find now. One that changes nothing may go back in the order.
    fn guess(&self, step: &Step) -> Option<VersionId> {
        if step.creates.is_some() {
            return Some(self.chains[self.current(step)].1).filter(|&last| self.fits(step, last));
        }
        let (timeline, earliest) = (&self.timelines[step.key], self.earliest_position(step));
        let current = timeline.partition_point(|&version| self.position_of(version) <= earliest) - 1;
        timeline[current..].iter().copied().find(|&version| self.fits(step, version))
    }

    /// Returns the fitting versions that are not scheduled yet and not from the future, by real time.
    fn unscheduled_fits(&self, step: &Step) -> Vec<VersionId> {
        let Problem { steps, versions, keys, .. } = self.problem;
        let mut fits: Vec<(u64, VersionId)> = keys[step.key]
            .clone()
            .filter(|&version| self.fits(step, version))
            .filter_map(|version| Some((versions[version].writer?, version)))
            .filter(|&(writer, _)| !self.is_done(writer) && steps[writer].invoked_ns <= step.effective_ns)
            .filter(|&(writer, _)| self.may_happen(&steps[writer]))
            .map(|(writer, version)| (steps[writer].effective_ns, version))
            .collect();
        fits.sort_unstable();
        fits.into_iter().map(|(_, version)| version).collect()
    }

    /// Whether an update is known to have taken effect, or could do so now.
    fn may_happen(&self, step: &Step) -> bool {
        step.effective_ns != NEVER || step.requirement == Requirement::Nothing || self.guess(step).is_some()
    }

    /// Returns the fitting versions nearest to the end of the schedule, past and future ones in turn.
    fn alternatives(&self, step: &Step) -> Vec<VersionId> {
        let mut past = self.timelines[step.key].iter().rev().copied().filter(|&it| self.fits(step, it));
        let mut future = self.unscheduled_fits(step).into_iter();
        (0..ALTERNATIVES_MAX).flat_map(|_| [past.next(), future.next()]).flatten().collect()
    }
}
