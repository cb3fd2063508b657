//! Receives the events of a cluster, counts them by class, and fires traps.
//!
//! A trap on a file-system call holds the calling thread until the trap is dropped or the call is released, so a
//! fault hits exactly that point. So does one on a turn of a conversation, for which the network holds the bytes. Other events have already happened when they arrive.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use nix::errno::Errno;
use ordeal_base::mask;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::Link;
use ordeal_lab::disk::call::{CallKind, FileCall, FilePath, Side};
use ordeal_output::secrets;

use super::journal::Journal;
use super::memory::{Class, Memory};
use super::pattern::Seen;
use super::{Kind, Pattern};

/// A call is never held for longer, in case the fault itself waits for the node.
pub(super) const HOLD_TIME_MAX: Duration = Duration::from_secs(4);
/// How often a held call checks whether its caller is being killed.
const HOLD_INTERVAL: Duration = Duration::from_millis(5);
/// How long a node may go on starting after it has opened its port, or after a trap has cut the wait for it short.
const WARM_UP_NS: u64 = 3_000_000_000;
/// While no trap is armed, only this many log lines a second are reduced to templates.
const LINES_PER_SECOND_MAX: u64 = 5_000;

/// The events of one cluster.
pub struct Hub {
    clock: Arc<dyn Fn() -> u64 + Send + Sync>,
    state: Mutex<State>,
    released: Condvar,
    listener: OnceLock<Listener>,
}

/// Sees each call on both sides, before any trap does.
pub(crate) type Listener = Box<dyn Fn(NodeId, Side, &FileCall) + Send + Sync>;

/// An event that fired a trap.
#[derive(Debug, Clone)]
pub struct Hit {
    pub node: NodeId,
    /// The other end of a turn.
    pub peer: Option<NodeId>,
    /// Its kind and masked text.
    pub pattern: Pattern,
    pub is_starting: bool,
    pub leads: Option<bool>,
    pub at_ns: u64,
}

/// How far a node's start has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Ready,
    Starting,
    /// The outcome of this start decides something, so no trap may disturb it.
    Guarded,
}

/// What becomes of a call that was held before it took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    Proceed,
    Fail(Errno),
    /// The caller has been killed.
    Abort,
}

/// Waits for an event. Dropping it releases the calls that it holds.
pub struct Trap {
    hub: Arc<Hub>,
    id: u64,
}

type Filter = Box<dyn FnMut(&Seen<'_>) -> bool + Send>;

#[derive(Default)]
struct State {
    /// The memory of earlier runs, and of this one.
    earlier: Memory,
    own: Memory,
    situation: String,
    journal: Journal,
    nodes: BTreeMap<NodeId, Node>,
    /// The nodes that have changed a file, apart from their starts.
    writers: BTreeSet<NodeId>,
    traps: BTreeMap<u64, Armed>,
    holds: BTreeMap<u64, Hold>,
    next_id: u64,
    /// The current second, and its log lines.
    lines: (u64, u64),
}

#[derive(Default)]
struct Node {
    /// Calls on the disk of a node that is not running are the harness's own.
    is_running: bool,
    phase: Phase,
    /// Until when a node that is no longer waited for counts as starting, unless it answers earlier.
    warming_until_ns: u64,
    /// The end of that time for its latest start, on the clock of file times. It outlasts the process.
    warm_since: Option<SystemTime>,
    leads: Option<bool>,
    /// When the latest write was sent that its current start has acknowledged.
    last_write_sent: Option<Instant>,
    exits: u64,
}

struct Armed {
    filter: Filter,
    /// Whether it takes one hit from each node, rather than one in all.
    gathers: bool,
    hits: Vec<Hit>,
    /// A point of a turn that it has accepted, and that the network has yet to reach.
    awaited: Option<Hit>,
}

struct Hold {
    node: NodeId,
    trap: u64,
    kind: Kind,
    path: Arc<FilePath>,
    release: Option<Release>,
}

impl Hub {
    /// The phase of the first start of a cluster, and that of a node's later starts.
    pub const BOOT: &str = "boot";
    pub const START_UP: &str = "start-up";

    pub fn new(clock: Arc<dyn Fn() -> u64 + Send + Sync>) -> Arc<Hub> {
        let state = State { situation: Hub::BOOT.to_owned(), ..State::default() };
        Arc::new(Hub { clock, state: Mutex::new(state), released: Condvar::new(), listener: OnceLock::new() })
    }

    /// Reports an event that is not a call or a log line.
    pub fn event(&self, node: NodeId, kind: Kind, text: &str) {
        let mut state = self.state.locked();
        if kind == Kind::Ack {
            state.nodes.entry(node).or_default().note_answer();
        }
        state.observe((self.clock)(), node, kind, &[text, text]);
    }

    /// Notes that a node has acknowledged a write, which was `sent` at this time.
    pub fn wrote(&self, node: NodeId, sent: Instant) {
        let mut state = self.state.locked();
        let last = &mut state.nodes.entry(node).or_default().last_write_sent;
        *last = Some(sent).max(*last);
    }

    pub(crate) fn last_write_sent(&self, node: NodeId) -> Option<Instant> {
        self.state.locked().nodes.get(&node)?.last_write_sent
    }

    pub fn started(&self, node: NodeId) {
        self.state.locked().nodes.entry(node).or_default().is_running = true;
        self.event(node, Kind::Start, "");
    }

    pub fn exited(&self, node: NodeId) {
        let mut state = self.state.locked();
        state.journal.add_exit((self.clock)(), node);
        let node_state = state.nodes.entry(node).or_default();
        *node_state = Node {
            phase: node_state.phase,
            leads: node_state.leads.map(|_| false),
            exits: node_state.exits + 1,
            warm_since: node_state.warm_since,
            ..Node::default()
        };
    }

    pub(crate) fn set_phase(&self, node: NodeId, phase: Phase) {
        self.state.locked().nodes.entry(node).or_default().phase = phase;
    }

    /// Lets a node count as starting until it answers a probe or a write. Many servers listen before they recover.
    pub(crate) fn await_answer(&self, node: NodeId) {
        let mut state = self.state.locked();
        let node_state = state.nodes.entry(node).or_default();
        node_state.warming_until_ns = (self.clock)() + WARM_UP_NS;
        node_state.warm_since = Some(SystemTime::now() + Duration::from_nanos(WARM_UP_NS));
    }

    /// Returns when a node's latest restart stopped counting as starting, or will stop at the latest.
    pub(crate) fn warm_since(&self, node: NodeId) -> Option<SystemTime> {
        self.state.locked().nodes.get(&node)?.warm_since
    }

    pub fn is_starting(&self, node: NodeId) -> bool {
        self.state.locked().nodes.get(&node).is_some_and(|node| node.is_starting((self.clock)()))
    }

    /// Reports the answer of a leader probe.
    pub fn probed(&self, node: NodeId, leads: bool) {
        let before = {
            let mut state = self.state.locked();
            let node_state = state.nodes.entry(node).or_default();
            node_state.note_answer();
            node_state.leads.replace(leads)
        };
        if leads && before != Some(true) {
            self.event(node, Kind::Leader, "");
        }
    }

    pub fn log(&self, node: NodeId, line: &str) {
        let second = (self.clock)() / 1_000_000_000;
        {
            let mut state = self.state.locked();
            state.lines = (second, if state.lines.0 == second { state.lines.1 + 1 } else { 1 });
            if state.lines.1 > LINES_PER_SECOND_MAX && state.traps.is_empty() {
                return;
            }
        }
        let template = mask::template(&secrets::mask(line));
        if !template.is_empty() {
            self.state.locked().observe((self.clock)(), node, Kind::Log, &[line, &template]);
        }
    }

    pub fn listen(&self, listener: Listener) {
        let _ = self.listener.set(listener);
    }

    /// Reports a call, and blocks while a trap holds it.
    pub fn call(&self, node: NodeId, side: Side, call: &FileCall, is_killed: &dyn Fn() -> bool) -> Release {
        if side != Side::Unsynced
            && let Some(listener) = self.listener.get()
        {
            listener(node, side, call);
        }
        let (kind, from) = (Kind::Call(side, call.kind), call.from.as_ref().unwrap_or(&call.path));
        let mut state = self.state.locked();
        let texts = [&*call.path.raw, &call.path.masked, &from.raw, &from.masked];
        let fired = state.observe((self.clock)(), node, kind, &texts);
        // Another thread's sync of the same file would do the work of the one that is held.
        let is_overtaken = |hold: &&Hold| {
            (hold.node, hold.kind, &hold.path, hold.release) == (node, kind, &call.path, None)
                && kind == Kind::Call(Side::Before, CallKind::Sync)
        };
        let Some(trap) = fired.or_else(|| Some(state.holds.values().find(is_overtaken)?.trap)) else {
            return Release::Proceed;
        };
        let (id, deadline) = (state.new_id(), Instant::now() + HOLD_TIME_MAX);
        state.holds.insert(id, Hold { node, trap, kind, path: Arc::clone(&call.path), release: None });
        let release = loop {
            match state.holds[&id].release {
                Some(release) => break release,
                None if is_killed() => break Release::Abort,
                None if Instant::now() >= deadline => break Release::Proceed,
                None => {}
            }
            state =
                self.released.wait_timeout(state, HOLD_INTERVAL).unwrap_or_else(PoisonError::into_inner).0;
        };
        state.holds.remove(&id);
        release
    }

    /// Offers a point of a turn that has just begun, at both of its ends. Returns the trap that waits for it.
    pub(super) fn offer_turn(&self, link: Link, text: &str) -> Option<u64> {
        let at_ns = (self.clock)();
        let mut state = self.state.locked();
        let ends = [state.nodes.get(&link.from)?, state.nodes.get(&link.to)?];
        if state.traps.is_empty() || ends.iter().any(|end| end.phase == Phase::Guarded) {
            return None;
        }
        // The start of either end would otherwise keep the fault waiting.
        let is_starting = ends.iter().any(|end| end.is_starting(at_ns));
        for (kind, node, peer) in [(Kind::Send, link.from, link.to), (Kind::Receive, link.to, link.from)] {
            if let Some(id) = state.observe(at_ns, node, kind, &[text, text]) {
                let trap = state.traps.get_mut(&id)?;
                trap.awaited = trap.hits.pop().map(|hit| Hit { peer: Some(peer), is_starting, ..hit });
                return Some(id);
            }
        }
        None
    }

    /// Fires a trap whose point of a turn has been reached.
    pub(super) fn reach_turn(&self, trap: u64) {
        let at_ns = (self.clock)();
        if let Some(trap) = self.state.locked().traps.get_mut(&trap)
            && let Some(hit) = trap.awaited.take()
        {
            trap.hits.push(Hit { at_ns, ..hit });
        }
    }

    pub(super) fn is_armed(&self, trap: u64) -> bool {
        self.state.locked().traps.contains_key(&trap)
    }

    /// Returns how often a node has exited.
    pub(super) fn exits(&self, node: NodeId) -> u64 {
        self.state.locked().nodes.get(&node).map_or(0, |node| node.exits)
    }

    /// Arms a trap, which fires on the first event that `filter` accepts.
    pub fn arm(self: &Arc<Self>, filter: impl FnMut(&Seen<'_>) -> bool + Send + 'static) -> Trap {
        let mut state = self.state.locked();
        let id = state.new_id();
        state
            .traps
            .insert(id, Armed { filter: Box::new(filter), gathers: false, hits: Vec::new(), awaited: None });
        Trap { hub: Arc::clone(self), id }
    }

    /// Returns the call at which a node is held.
    pub fn held(&self, node: NodeId) -> Option<(Side, CallKind)> {
        self.state.locked().holds.values().find_map(|hold| match hold.kind {
            Kind::Call(side, call) if hold.node == node && hold.release.is_none() => Some((side, call)),
            _ => None,
        })
    }

    /// Releases the calls of a node, and returns whether any was held.
    pub fn release(&self, node: NodeId, release: Release) -> bool {
        self.release_where(|hold| hold.node == node, release)
    }

    /// Returns whether the start of a node should return at once, because a fault is due during a start.
    pub(crate) fn interrupts_start(&self, node: NodeId) -> bool {
        let is_starting =
            self.state.locked().nodes.get(&node).is_some_and(|node| node.phase == Phase::Starting);
        is_starting && self.is_start_struck()
    }

    /// Returns whether a trap holds a turn that a node sends or receives.
    pub(crate) fn holds_turn(&self, node: NodeId) -> bool {
        let state = self.state.locked();
        let mut hits = state.traps.values().flat_map(|trap| &trap.hits);
        hits.any(|hit| hit.peer.is_some_and(|peer| node == peer || node == hit.node))
    }

    /// Returns whether a trap has fired on a node that is starting.
    pub(crate) fn is_start_struck(&self) -> bool {
        self.state.locked().traps.values().flat_map(|trap| &trap.hits).any(|hit| hit.is_starting)
    }

    /// Names the phase to which later events are attributed.
    pub fn set_situation(&self, situation: &str) {
        situation.clone_into(&mut self.state.locked().situation);
    }

    pub fn remember(&self, earlier: Memory) {
        self.state.locked().earlier = earlier;
    }

    /// Returns the memory of this run together with that of earlier ones.
    pub fn memory(&self) -> Memory {
        let (mut node_state, own) = {
            let state = self.state.locked();
            (state.earlier.clone(), state.own.clone())
        };
        node_state.add(&own);
        node_state
    }

    /// Reads or changes the memory of this run.
    pub fn with_own<T>(&self, work: impl FnOnce(&mut Memory) -> T) -> T {
        work(&mut self.state.locked().own)
    }

    /// Counts a fault that hit a class.
    pub fn struck(&self, class: &str, label: String) {
        self.with_own(|own| own.class_mut(class).map(|class| *class.struck.entry(label).or_default() += 1));
    }

    /// Returns the nodes that have changed a file on their simulated disks while they served.
    pub fn writers(&self) -> BTreeSet<NodeId> {
        self.state.locked().writers.clone()
    }

    /// Forgets the writes of the cluster's first start.
    pub fn forget_writers(&self) {
        self.state.locked().writers.clear();
    }

    pub fn take_journal(&self) -> Vec<u8> {
        std::mem::take(&mut self.state.locked().journal.bytes)
    }

    fn release_where(&self, selected: impl Fn(&Hold) -> bool, release: Release) -> bool {
        let mut state = self.state.locked();
        let holds = state.holds.values_mut().filter(|hold| hold.release.is_none() && selected(hold));
        let count = holds.fold(0, |count, hold| {
            hold.release = Some(release);
            count + 1
        });
        self.released.notify_all();
        count > 0
    }
}

impl Node {
    fn note_answer(&mut self) {
        if std::mem::take(&mut self.warming_until_ns) != 0 {
            self.warm_since = self.warm_since.min(Some(SystemTime::now()));
        }
    }

    fn is_starting(&self, at_ns: u64) -> bool {
        self.phase != Phase::Ready || at_ns < self.warming_until_ns
    }
}

impl State {
    /// Counts an event and offers it to the traps. Returns the one that it sprang.
    fn observe(&mut self, at_ns: u64, node: NodeId, kind: Kind, texts: &[&str]) -> Option<u64> {
        let node_state = self.nodes.get(&node).filter(|node| node.is_running)?;
        let (phase, leads, is_starting) = (node_state.phase, node_state.leads, node_state.is_starting(at_ns));
        let mut class = String::with_capacity(16 + texts[1].len());
        let subject = match kind {
            Kind::Call(..) => secrets::path_class(texts[0]).map_or(texts[1].into(), Cow::Owned),
            _ => Cow::Borrowed(texts[1]),
        };
        write!(class, "{kind} {subject}").expect("a string takes any text");
        let class = class.trim_end();
        let seen = Seen { node, kind, class, texts, is_starting, leads };
        if !matches!(kind, Kind::Call(Side::After | Side::Unsynced, _)) {
            self.count(at_ns, &seen);
        }
        if matches!(kind, Kind::Call(_, CallKind::Write | CallKind::Sync | CallKind::Rename)) && !is_starting
        {
            self.writers.insert(node);
        }
        let is_open = |trap: &Armed| {
            (trap.hits.is_empty() && trap.awaited.is_none())
                || (trap.gathers && trap.hits.iter().all(|hit| hit.node != node))
        };
        let mut fired = None;
        for (&id, trap) in self.traps.iter_mut().filter(|(_, trap)| phase != Phase::Guarded && is_open(trap))
        {
            if (trap.filter)(&seen) {
                let pattern = Pattern { kind, text: texts[1].to_owned() };
                trap.hits.push(Hit {
                    node,
                    peer: None,
                    pattern,
                    is_starting: seen.is_starting,
                    leads,
                    at_ns,
                });
                fired = fired.or(Some(id));
                // The network holds a turn for one trap.
                if kind.is_turn() {
                    break;
                }
            }
        }
        fired
    }

    fn count(&mut self, at_ns: u64, seen: &Seen<'_>) {
        let is_restart = seen.is_starting && self.situation != Hub::BOOT;
        let situation = if is_restart { Hub::START_UP } else { &self.situation };
        let Some(class) = self.own.class_mut(seen.class) else { return };
        match class.seen.get_mut(situation) {
            Some(count) => *count += 1,
            None => _ = class.seen.insert(situation.to_owned(), 1),
        }
        self.journal.add(at_ns, seen, Class::times_seen(class));
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}

impl Hit {
    /// Returns the start of its labels in [`Class::struck`], such as `start-up before`.
    pub fn moment(kind: Kind, is_starting: bool) -> String {
        format!("{}{}", if is_starting { "start-up " } else { "" }, kind.preposition())
    }
}

impl Trap {
    /// Returns the events that fired it, in order.
    pub fn hits(&self) -> Vec<Hit> {
        self.hub.state.locked().traps[&self.id].hits.clone()
    }

    /// Returns whether it has accepted a point of a turn, and will fire once the network gets there.
    pub fn is_about_to_fire(&self) -> bool {
        self.hub.state.locked().traps[&self.id].awaited.is_some()
    }

    /// Lets the other nodes run into the same class of event, and holds their calls too.
    pub fn gather(&self, pattern: Pattern) {
        let mut state = self.hub.state.locked();
        let trap = state.traps.get_mut(&self.id).expect("a trap is armed until it is dropped");
        trap.filter = Box::new(move |seen| seen.kind == pattern.kind && seen.texts[1] == pattern.text);
        trap.gathers = true;
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        self.hub.state.locked().traps.remove(&self.id);
        self.hub.release_where(|hold| hold.trap == self.id, Release::Proceed);
    }
}

impl std::fmt::Debug for Trap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "trap {}", self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn hub() -> Arc<Hub> {
        let hub = Hub::new(Arc::new(|| 0));
        hub.started(NODE);
        hub
    }

    fn sync(hub: &Hub, node: NodeId, path: &str) -> Release {
        let call = FileCall { kind: CallKind::Sync, path: FilePath::new(path.to_owned()), from: None };
        hub.call(node, Side::Before, &call, &|| false)
    }

    #[test]
    fn a_trap_holds_one_call_until_it_is_released() {
        let hub = hub();
        let trap = hub.arm(|seen| seen.class == "sync wal/#.log");
        assert_eq!(sync(&hub, NODE, "meta"), Release::Proceed);
        assert_eq!(sync(&hub, NodeId(2), "wal/1.log"), Release::Proceed, "n2 is not running");
        std::thread::scope(|scope| {
            let held = scope.spawn(|| sync(&hub, NODE, "wal/7.log"));
            while hub.held(NODE).is_none() {
                std::thread::yield_now();
            }
            assert_eq!(sync(&hub, NODE, "wal/8.log"), Release::Proceed, "the trap has sprung");
            assert_eq!(trap.hits()[0].pattern.to_string(), "before sync \"wal/#.log\"");
            assert!(hub.release(NODE, Release::Fail(Errno::EIO)));
            drop(trap);
            assert_eq!(held.join().unwrap(), Release::Fail(Errno::EIO));
        });
        assert_eq!(hub.memory().class("sync wal/#.log").map(Class::times_seen), Some(2));
    }

    #[test]
    fn the_journal_stays_within_its_limit_and_keeps_a_late_rare_event() {
        let clock = std::sync::atomic::AtomicU64::new(0);
        let hub = Hub::new(Arc::new(move || clock.fetch_add(1 << 30, std::sync::atomic::Ordering::Relaxed)));
        hub.started(NODE);
        let text = "x".repeat(400);
        (0..15_000).for_each(|_| hub.event(NODE, Kind::Connect, &text));
        hub.log(NODE, "rare");
        let journal = String::from_utf8(hub.take_journal()).unwrap();
        assert!((8 << 20..9 << 20).contains(&journal.len()), "{}", journal.len());
        assert!(journal.ends_with("\"class\":\"log rare\",\"n\":1,\"text\":\"rare\"}\n"));
    }

    #[test]
    fn a_restart_lasts_until_the_first_answer_and_is_remembered_after_an_exit() {
        let hub = Hub::new(Arc::new(|| 0));
        let node = NodeId(1);
        let listening = SystemTime::now();
        hub.await_answer(node);
        assert!(hub.warm_since(node) >= Some(listening + Duration::from_nanos(WARM_UP_NS)));

        hub.event(node, Kind::Ack, "");
        let answered = hub.warm_since(node);
        assert!(Some(listening) <= answered && answered <= Some(SystemTime::now()));
        hub.probed(node, false);
        hub.exited(node);
        assert_eq!(hub.warm_since(node), answered);
    }
}
