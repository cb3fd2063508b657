//! The kinds of fault, and the table of their properties.
//!
//! Kinds come in *families*, whose members need the same from the machine and the system. The *base* kind has the
//! family's name and includes the others: `--faults disk` also allows `sync-stall`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The fewest voters after a removal. With fewer, a majority is all of them and no failure is tolerated.
pub const VOTERS_MIN: u32 = 3;

/// Declares the enum and the list of its variants.
macro_rules! fault_kinds {
    ($($(#[$doc:meta])* $kind:ident,)*) => {
        /// A kind of fault.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum FaultKind {
            $($(#[$doc])* $kind,)*
        }

        impl FaultKind {
            /// Every kind.
            pub const ALL: &[FaultKind] = &[$(FaultKind::$kind,)*];
        }
    };
}

// The order is part of what a seed means, so a new kind goes last.
fault_kinds! {
    /// kill -9 and restart.
    Kill,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// Links between nodes are cut.
    Partition,
    /// A node joins or leaves the cluster, and the change is later reverted.
    Members,
    /// Leadership is transferred.
    Transfer,
    /// A shard migrates to another group.
    MoveShards,
    /// A group gives up all its shards, and later rejoins.
    JoinLeave,
    /// A leader involved in a shard migration is killed during it, and restarted.
    KillMover,
    /// Packets between nodes are delayed, lost, duplicated, reordered, corrupted, throttled or held.
    Packets,
    /// Power fails, and disks lose unsynced data.
    Power,
    /// A disk fails, is full, or is slow.
    Disk,
    /// Node clocks jump, stop, or run too fast or too slowly.
    Clocks,
    /// A node's CPU time, file descriptors or memory are limited.
    Resources,
    /// A file of a killed node is corrupted.
    Damage,
    /// One of a node's processes is killed.
    KillProcess,
    /// One of a node's processes is paused.
    PauseProcess,
    /// The clients are cut off from some nodes.
    CutClients,
    /// Half of the clients are paused.
    PauseClients,
    /// A node's syncs hang.
    SyncStall,
    /// A node gets its older files back.
    Rollback,
    /// A node is stopped gracefully, and restarted.
    Stop,
    /// Single threads pause at the entries of functions, during the whole run.
    Stalls,
    /// The syncs of several nodes are slow.
    SlowDisks,
}

/// The topology that a family needs.
#[derive(Clone, Copy)]
pub enum Needs {
    Nothing,
    /// A minimum number of nodes, and the reason.
    Nodes(u32, &'static str),
    /// Like `Nodes`, but only in uniform plans, where faults overlap by chance.
    Bystanders(u32, &'static str),
    /// At least two data groups.
    Groups,
}

/// The part of the nemesis that carries a fault out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    Injector,
    /// The cluster's admin API. That needs a quorum, so other faults can prevent the change.
    Admin,
    /// The episode with the kind's name, because the fault needs preparation.
    Script,
    /// A thread that works during the whole run.
    Background,
}

/// The state in which an active fault keeps its victims.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// They run, under worse conditions.
    Degraded,
    /// Their links are cut or impaired, whether they run or not.
    Links,
    /// They run, but their syncs hang.
    HeldSyncs,
    Paused,
    Down,
}

/// Which faults may be active together. Healing one must not end another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// Any, unless one action would undo both. The injector merges faults on the same link.
    Free,
    /// It claims its nodes, and no node can be claimed twice.
    OnOtherNodes,
    /// It claims its nodes, and the cluster can have only one of its kind.
    Never,
}

impl FaultKind {
    /// Returns the base kinds.
    pub fn families() -> impl Iterator<Item = FaultKind> {
        FaultKind::ALL.iter().copied().filter(|kind| kind.is_base())
    }

    /// Returns the kind with this name.
    pub fn find(name: &str) -> Option<FaultKind> {
        FaultKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Returns its name in lists of kinds, and in the JSON field `true_kind`.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the base kind of its family.
    #[must_use]
    pub fn family(self) -> FaultKind {
        self.row().family.unwrap_or(self)
    }

    /// Returns the base kind under which results count it, as the JSON field `kind` does.
    #[must_use]
    pub fn category(self) -> FaultKind {
        // A rollback needs only a kill, but to a reader of results it is a loss of data.
        if self == FaultKind::Rollback { FaultKind::Damage } else { self.family() }
    }

    /// Returns whether it is the base kind of its family.
    pub fn is_base(self) -> bool {
        self.row().family.is_none()
    }

    /// Returns the topology that its family needs.
    pub fn needs(self) -> Needs {
        self.family().row().needs
    }

    /// Returns the part of the nemesis that carries it out.
    pub fn driver(self) -> Driver {
        self.row().driver
    }

    /// Returns the state in which it keeps its victims.
    pub fn effect(self) -> Effect {
        self.row().effect
    }

    /// Returns which of its faults may be active together.
    pub fn overlap(self) -> Overlap {
        self.row().overlap
    }

    /// Returns whether it needs the kernel network, although its family does not.
    pub fn needs_kernel_network(self) -> bool {
        self.row().needs_kernel_network
    }

    /// Returns whether it needs the simulated disk.
    pub fn is_of_disks(self) -> bool {
        matches!(self.family(), FaultKind::Power | FaultKind::Disk)
    }

    /// Returns whether it needs several data groups.
    pub fn is_of_groups(self) -> bool {
        matches!(self.needs(), Needs::Groups)
    }

    /// Returns whether the cluster itself carries it out.
    pub fn is_change(self) -> bool {
        self.driver() == Driver::Admin
    }

    /// Returns whether a run has the kind only if it is named. Neither `all` nor its base kind includes it.
    pub fn is_opt_in(self) -> bool {
        matches!(self.driver(), Driver::Script | Driver::Background)
    }

    /// Returns whether it lasts for a whole run.
    pub fn is_background(self) -> bool {
        self.driver() == Driver::Background
    }

    /// Returns the kind that replaces this one wherever only that kind is allowed.
    pub fn graceful_form(self) -> Option<FaultKind> {
        if self == FaultKind::Kill { Some(FaultKind::Stop) } else { None }
    }

    /// Returns whether it is the graceful form of its base kind.
    pub fn is_graceful(self) -> bool {
        self.family().graceful_form() == Some(self)
    }

    /// Formats a count: `1 kill`, `6 membership changes`.
    pub fn counted(self, count: usize) -> String {
        let Row { singular, plural, .. } = self.row();
        format!("{count} {}", if count == 1 { singular } else { plural })
    }

    fn row(self) -> Row {
        use FaultKind as Kind;
        const NO_LINKS: Needs = Needs::Nodes(2, "one node has no links");
        const ONLY_NODE: Needs = Needs::Bystanders(2, "other faults may have stopped the only node");
        const EVERY_NODE: Needs = Needs::Bystanders(3, "other faults may have stopped every node");
        match self {
            Kind::Kill => Row::base("kill", "kill", "kills").with_effect(Effect::Down),
            Kind::Pause => Row::base("pause", "pause", "pauses").with_effect(Effect::Paused),
            Kind::Partition => {
                Row::base("partition", "partition", "partitions").needing(NO_LINKS).with_effect(Effect::Links)
            }
            Kind::Members => Row::base("members", "membership change", "membership changes")
                .needing(Needs::Nodes(VOTERS_MIN, "three voters always stay"))
                .driven_by(Driver::Admin),
            Kind::Transfer => Row::base("transfer", "transfer", "transfers")
                .needing(Needs::Nodes(2, "one node cannot transfer leadership"))
                .driven_by(Driver::Admin),
            Kind::MoveShards => Row::base("move-shards", "shard migration", "shard migrations")
                .needing(Needs::Groups)
                .driven_by(Driver::Admin),
            Kind::JoinLeave => Row::base("join-leave", "group departure", "group departures")
                .needing(Needs::Groups)
                .driven_by(Driver::Admin),
            Kind::KillMover => Row::base("kill-mover", "kill during a migration", "kills during a migration")
                .needing(Needs::Groups)
                .driven_by(Driver::Admin),
            Kind::Packets => Row::base("packets", "packet fault", "packet faults")
                .needing(NO_LINKS)
                .with_effect(Effect::Links),
            Kind::Power => Row::base("power", "power failure", "power failures")
                .needing(ONLY_NODE)
                .with_effect(Effect::Down),
            Kind::Disk => Row::base("disk", "disk fault", "disk faults").needing(ONLY_NODE),
            Kind::Clocks => Row::base("clocks", "clock fault", "clock faults").needing(EVERY_NODE),
            Kind::Resources => {
                Row::base("resources", "resource limit", "resource limits").needing(EVERY_NODE)
            }
            Kind::Damage => Row::base("damage", "corrupted file", "corrupted files")
                .needing(Needs::Nodes(3, "repair needs two intact replicas"))
                .with_effect(Effect::Down),
            Kind::KillProcess => Row::member(Kind::Kill, "kill-process", "process kill", "process kills"),
            Kind::PauseProcess => {
                Row::member(Kind::Pause, "pause-process", "process pause", "process pauses")
            }
            Kind::CutClients => Row {
                needs_kernel_network: true,
                effect: Effect::Links,
                // The firewall has one set of rules for the clients.
                overlap: Overlap::Never,
                ..Row::member(Kind::Partition, "cut-clients", "client partition", "client partitions")
            },
            Kind::PauseClients => Row {
                overlap: Overlap::Never,
                ..Row::member(Kind::Pause, "pause-clients", "client pause", "client pauses")
            },
            Kind::SyncStall => Row::member(Kind::Disk, "sync-stall", "sync stall", "sync stalls")
                .with_effect(Effect::HeldSyncs),
            Kind::Rollback => {
                Row::member(Kind::Kill, "rollback", "rollback", "rollbacks").driven_by(Driver::Script)
            }
            Kind::Stop => Row::member(Kind::Kill, "stop", "stop", "stops").with_effect(Effect::Down),
            Kind::Stalls => Row::member(Kind::Pause, "stalls", "function stall", "function stalls")
                .driven_by(Driver::Background),
            Kind::SlowDisks => Row::member(Kind::Disk, "slow-disks", "disk slowdown", "disk slowdowns"),
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The properties of one kind.
struct Row {
    name: &'static str,
    /// The nouns for counts.
    singular: &'static str,
    plural: &'static str,
    /// Absent for a base kind.
    family: Option<FaultKind>,
    needs: Needs,
    needs_kernel_network: bool,
    driver: Driver,
    effect: Effect,
    overlap: Overlap,
}

impl Row {
    fn base(name: &'static str, singular: &'static str, plural: &'static str) -> Row {
        Row {
            name,
            singular,
            plural,
            family: None,
            needs: Needs::Nothing,
            needs_kernel_network: false,
            driver: Driver::Injector,
            effect: Effect::Degraded,
            overlap: Overlap::Free,
        }
    }

    fn member(family: FaultKind, name: &'static str, singular: &'static str, plural: &'static str) -> Row {
        Row { family: Some(family), overlap: Overlap::OnOtherNodes, ..Row::base(name, singular, plural) }
    }

    fn needing(self, needs: Needs) -> Row {
        Row { needs, ..self }
    }

    fn driven_by(self, driver: Driver) -> Row {
        Row { driver, ..self }
    }

    fn with_effect(self, effect: Effect) -> Row {
        Row { effect, ..self }
    }
}
