//! The steps of the episode `walk`, as a schedule stores them.
//!
//! ```text
//! episode walk steps pause leader n3 writes 20 then action "compact" n1 after rename "db": kill it then return n3 wait 150%
//! ```

use std::fmt;

use ordeal_client::wire::NodeId;

use super::{EventTrigger, Fault, FaultKind, Strike, SyntaxError, Victims, Words};

/// Several times as many as a walk draws.
pub const STEPS_MAX: usize = 200;
pub const WAIT_PERCENT_MAX: u32 = 10_000;
/// The simulated disk releases a held call after four seconds.
pub const HOLD_MS_MAX: u64 = 3_000;
/// More writes would take the time of a whole run.
pub const FILL_WRITES_MAX: u32 = 20_000;
/// The kinds of fault under which a node can go on working.
pub const DEGRADING_KINDS: [FaultKind; 4] =
    [FaultKind::Disk, FaultKind::Packets, FaultKind::Clocks, FaultKind::Resources];

/// One change to the cluster, and the wait that follows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalkStep {
    pub verb: Verb,
    pub node: NodeId,
    /// Whether the node led. A replay then takes the node that leads, and gives it this name for the rest of the walk.
    pub is_leader: bool,
    /// Whether a replay must take a node that does not lead. Any `leader` in the walk implies that for new names.
    pub is_follower: bool,
    /// The fault of a `degrade` step.
    pub degradation: Option<Fault>,
    /// A fault at an event on the node during this step. It lasts until the node's next `return` or, on the other end
    /// of a turn, until the next step.
    pub strike: Option<Strike>,
    /// The time between that event and its fault. A file-system call hangs meanwhile.
    pub hold_ms: u64,
    /// The shortest length of the wait, in percent of the failover time.
    pub wait_percent: u32,
    /// The writes that it waits for.
    pub writes: u32,
    /// The writes that then fill the log, so that the nodes that are away need a snapshot.
    pub fill: Option<Fill>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fill {
    /// As many writes as the system declares.
    Declared,
    Writes(u32),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verb {
    /// Takes the node away until its next `return`.
    Leave(Absence),
    Return,
    /// Crashes the node, and starts it again at once.
    Restart,
    /// Tries to make the node the leader. The old one may be away until the next step.
    Lead,
    /// Runs one of the system's actions on the node.
    Action(String),
    /// Gives the node a fault under which it can go on working, until the end of the next step.
    Degrade,
    /// Sends requests to the node, and checks it like one that has returned.
    Serve,
    /// Changes nothing, but may strike.
    Watch,
}

/// A way to take a node away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    Kill,
    /// A graceful shutdown.
    Stop,
    Power,
    Pause,
    Cut,
    /// Like `Cut`, and its connections are reset. Its peers notice at once, and TCP delivers nothing late.
    Disconnect,
    /// It cannot send.
    Mute,
    /// It cannot receive.
    Deaf,
    /// It is removed from the members.
    Remove,
}

impl Absence {
    pub const ALL: [Absence; 9] = [
        Absence::Kill,
        Absence::Stop,
        Absence::Power,
        Absence::Pause,
        Absence::Cut,
        Absence::Disconnect,
        Absence::Mute,
        Absence::Deaf,
        Absence::Remove,
    ];
}

impl Verb {
    const NAMED: [(&str, Verb); 15] = [
        ("kill", Verb::Leave(Absence::Kill)),
        ("stop", Verb::Leave(Absence::Stop)),
        ("power", Verb::Leave(Absence::Power)),
        ("pause", Verb::Leave(Absence::Pause)),
        ("cut", Verb::Leave(Absence::Cut)),
        ("disconnect", Verb::Leave(Absence::Disconnect)),
        ("mute", Verb::Leave(Absence::Mute)),
        ("deaf", Verb::Leave(Absence::Deaf)),
        ("remove", Verb::Leave(Absence::Remove)),
        ("return", Verb::Return),
        ("restart", Verb::Restart),
        ("lead", Verb::Lead),
        ("degrade", Verb::Degrade),
        ("serve", Verb::Serve),
        ("watch", Verb::Watch),
    ];

    /// Returns whether a run with these kinds of faults can take such a step.
    pub fn is_allowed(&self, faults: &[FaultKind]) -> bool {
        let alternatives: &[FaultKind] = match self {
            Verb::Leave(Absence::Kill | Absence::Stop) => &[FaultKind::Kill],
            Verb::Leave(Absence::Power) => &[FaultKind::Power],
            Verb::Leave(Absence::Pause) => &[FaultKind::Pause],
            Verb::Leave(Absence::Cut | Absence::Mute | Absence::Deaf) => {
                &[FaultKind::Partition, FaultKind::Packets]
            }
            Verb::Leave(Absence::Disconnect) => &[FaultKind::Packets],
            Verb::Leave(Absence::Remove) => &[FaultKind::Members],
            Verb::Restart => &[FaultKind::Kill, FaultKind::Power],
            Verb::Degrade => &DEGRADING_KINDS,
            Verb::Return | Verb::Lead | Verb::Action(_) | Verb::Serve | Verb::Watch => return true,
        };
        alternatives.iter().any(|kind| faults.contains(kind))
    }

    fn read(words: &mut Words<'_>) -> Result<Verb, SyntaxError> {
        if words.take("action") {
            let name = words.string().ok_or_else(|| words.error("the action's name in double quotes"))?;
            return Ok(Verb::Action(name));
        }
        for (name, verb) in Verb::NAMED {
            if words.take(name) {
                return Ok(verb);
            }
        }
        Err(words.error(&format!("one of {}, action", Verb::NAMED.map(|(name, _)| name).join(", "))))
    }
}

impl WalkStep {
    pub fn new(verb: Verb, node: NodeId) -> WalkStep {
        WalkStep {
            verb,
            node,
            is_leader: false,
            is_follower: false,
            degradation: None,
            strike: None,
            hold_ms: 0,
            wait_percent: 0,
            writes: 0,
            fill: None,
        }
    }

    /// Returns whether it does more than wait, or end an earlier step's fault.
    pub fn is_fault(&self) -> bool {
        self.strike.is_some() || !matches!(self.verb, Verb::Return | Verb::Serve | Verb::Watch)
    }

    /// Parses steps that `then` separates.
    pub(super) fn read_all(words: &mut Words<'_>) -> Result<Vec<WalkStep>, SyntaxError> {
        let mut steps = vec![WalkStep::read(words)?];
        while words.take("then") {
            if steps.len() == STEPS_MAX {
                return Err(words.error(&format!("at most {STEPS_MAX} steps")));
            }
            steps.push(WalkStep::read(words)?);
        }
        Ok(steps)
    }

    fn read(words: &mut Words<'_>) -> Result<WalkStep, SyntaxError> {
        let verb = Verb::read(words)?;
        let is_leader = words.take("leader");
        let is_follower = !is_leader && words.take("follower");
        let not_one_node = words.error("one node, like n1 or `leader n1`");
        let [node] = words.nodes()[..] else { return Err(not_one_node) };
        let mut step = WalkStep { is_leader, is_follower, ..WalkStep::new(verb, node) };
        if step.verb == Verb::Degrade {
            let unsuitable =
                words.error("a disk, packet, clock or resource fault on `it`, like `disk it full`");
            // As after an event, `it` is the step's node.
            words.has_event = true;
            let fault = Fault::read(words)?;
            let is_degrading = DEGRADING_KINDS.contains(&fault.kind);
            if !is_degrading || fault.victims != Some(Victims::IT) {
                return Err(unsuitable);
            }
            step.degradation = Some(fault);
        }
        if let Some(trigger) = EventTrigger::read(words)? {
            let other_victim = words.error("a fault on the step's node, like `kill it`");
            let fault = Fault::read(words)?;
            if ![Some(Victims::IT), Some(Victims::PEER)].contains(&fault.victims) {
                return Err(other_victim);
            }
            step.strike = Some(Strike { trigger, fault });
            if words.take("held") {
                let too_long = words.error(&format!("at most {HOLD_MS_MAX}ms"));
                step.hold_ms = words.milliseconds()?;
                if step.hold_ms > HOLD_MS_MAX {
                    return Err(too_long);
                }
            }
        }
        if words.take("wait") {
            step.wait_percent = words
                .parse(&format!("a share of the failover time, from 0% to {WAIT_PERCENT_MAX}%"), |word| {
                    word.strip_suffix('%')?.parse().ok().filter(|percent| *percent <= WAIT_PERCENT_MAX)
                })?;
        }
        if words.take("writes") {
            step.writes = words.read("a number of writes")?;
        }
        if words.take("fill") {
            step.fill = Some(if words.take("to") {
                let expected = format!("a number of writes, from 1 to {FILL_WRITES_MAX}");
                Fill::Writes(words.parse(&expected, |word| {
                    word.parse().ok().filter(|writes| (1..=FILL_WRITES_MAX).contains(writes))
                })?)
            } else {
                Fill::Declared
            });
        }
        Ok(step)
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Verb::Action(name) = self {
            return write!(f, "action {}", serde_json::Value::from(name.as_str()));
        }
        let (name, _) = Verb::NAMED.into_iter().find(|(_, verb)| verb == self).ok_or(fmt::Error)?;
        f.write_str(name)
    }
}

impl fmt::Display for WalkStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = match (self.is_leader, self.is_follower) {
            (true, _) => " leader",
            (false, true) => " follower",
            (false, false) => "",
        };
        write!(f, "{}{part} {}", self.verb, self.node)?;
        if let Some(fault) = &self.degradation {
            write!(f, " {fault}")?;
        }
        if let Some(Strike { trigger, fault }) = &self.strike {
            write!(f, " {trigger} {fault}")?;
            if self.hold_ms > 0 {
                write!(f, " held {}ms", self.hold_ms)?;
            }
        }
        if self.wait_percent > 0 {
            write!(f, " wait {}%", self.wait_percent)?;
        }
        if self.writes > 0 {
            write!(f, " writes {}", self.writes)?;
        }
        match self.fill {
            Some(Fill::Declared) => write!(f, " fill"),
            Some(Fill::Writes(writes)) => write!(f, " fill to {writes}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Schedule;

    #[test]
    fn a_walk_survives_printing() {
        let text = "episode walk with load=reads steps pause leader n3 wait 150% writes 20 fill \
                    then action \"a: b\" n1 after rename \"db\" on ready: power it held 30ms writes 1 \
                    then degrade leader n2 disk it full writes 3 then degrade n1 packets to it delay=5ms seed 3 \
                    then return n3 on log \"x\": kill it then remove n2 then return n2 on send \"7/2 end\": kill peer then stop follower n3 then disconnect n1 writes 1 fill to 640 then serve n2 then lead n2 seed 7\n";
        for text in [text, "episode walk steps degrade n1 limit it cpu=20% seed 7\n"] {
            assert_eq!(text.parse::<Schedule>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (steps, expected) in [
            ("", "one of kill"),
            ("kill n1 then", "one of kill"),
            ("kill n1 n2", "one node"),
            ("kill leader", "one node"),
            ("action compact n1", "double quotes"),
            ("watch n1 on ack: kill all", "`kill it`"),
            ("watch n1 on ack: kill it held 9s", "at most 3000ms"),
            ("degrade n1 kill it", "`disk it full`"),
            ("degrade n1 disk n2 full", "`disk it full`"),
            ("kill n1 wait 2", "0% to"),
            ("kill n1 fill to 20001", "from 1 to 20000"),
            (&["kill n1"; 201].join(" then "), "at most 200"),
        ] {
            let error = format!("episode walk steps {steps}").parse::<Schedule>().unwrap_err().to_string();
            assert!(error.contains(expected), "{steps}: {error}");
        }
    }
}
