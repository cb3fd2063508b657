//! Recognizes the cycles that break a session guarantee (Terry et al., "Session Guarantees for Weakly
//! Consistent Replicated Data"). A transaction counts as one operation on the whole database.

use super::report::Dependency;

/// A promise about what one process sees, or a combination of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Guarantee {
    ReadYourWrites,
    MonotonicReads,
    MonotonicWrites,
    WritesFollowReads,
    /// The first three together.
    Pram,
    /// All four together.
    Causal,
}

impl Guarantee {
    /// Whether `cycle` is certain to break the guarantee.
    pub fn is_broken_by(self, cycle: &[Dependency]) -> bool {
        // A path of causes, and one edge that shows an effect without its cause.
        let is_conflict = |edge: &Dependency| !matches!(edge.kind, "wr" | "process");
        let Some(at) = cycle.iter().position(is_conflict) else { return self == Guarantee::Causal };
        let conflict = &cycle[at];
        let path: Vec<&Dependency> = cycle[at + 1..].iter().chain(&cycle[..at]).collect();
        if conflict.kind == "realtime" || path.iter().copied().any(is_conflict) {
            return false;
        }
        let kinds: Vec<&str> = path.iter().map(|edge| edge.kind).collect();
        let broken = match (conflict.kind, kinds.as_slice()) {
            ("rw", ["process"]) => Guarantee::ReadYourWrites,
            ("rw", ["wr", "process"]) if path[0].key == conflict.key => Guarantee::MonotonicReads,
            ("ww", ["process"]) => Guarantee::MonotonicWrites,
            ("ww", ["wr", "process"]) => Guarantee::WritesFollowReads,
            _ => Guarantee::Causal,
        };
        match self {
            Guarantee::Causal => true,
            Guarantee::Pram => !matches!(broken, Guarantee::WritesFollowReads | Guarantee::Causal),
            _ => self == broken,
        }
    }
}
