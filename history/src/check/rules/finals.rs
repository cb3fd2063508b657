//! Chooses the reads that decide whether a write is lost and whether replicas diverge.
//!
//! Final reads are repeated while nodes disagree, so only the last successful one of each node is binding.

use std::collections::BTreeMap;

use super::Witness;
use crate::cold_sort::ColdSort;

/// How a history identifies its final reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marking {
    /// By the field `final?`.
    Field,
    /// They are the reads invoked from this time on.
    FromNs(u64),
    /// Not at all. The last read of each object stands in for them, as in Jepsen's `set-full`.
    LastRead,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Finals {
    pub(super) marking: Marking,
    /// Whether each process stays with one node, as in Jepsen and Maelstrom. In a run of Ordeal, a final read that
    /// names no node may repeat any such read that ended before it.
    pub(super) has_sticky_processes: bool,
}

impl Finals {
    /// Returns the binding reads among the successful reads of one object, in the order of their invocations.
    pub(super) fn binding<'a, T>(
        self,
        reads: impl Iterator<Item = (&'a Witness, T)>,
    ) -> Vec<(&'a Witness, T)> {
        let mut latest: BTreeMap<(Option<&str>, u32), (&Witness, T)> = BTreeMap::new();
        for (read, data) in reads {
            let replica = match self.marking {
                Marking::Field if !read.is_final => continue,
                Marking::FromNs(from_ns) if read.invoked_ns < from_ns => continue,
                Marking::LastRead => (None, 0),
                _ => read.node.as_deref().map_or((None, read.client), |node| (Some(node), 0)),
            };
            // Of the reads that began at one time, the freshest may have been the last, whatever the order of the file.
            let lateness = |read: &Witness| (read.invoked_ns, read.extent, read.returned_ns);
            if latest.get(&replica).is_none_or(|(other, _)| lateness(other) < lateness(read)) {
                latest.insert(replica, (read, data));
            }
        }
        let mut binding = Vec::from_iter(latest.into_values());
        binding.cold_sort_by_key(|(read, _)| read.invoked_ns);
        let last_unnamed = binding.iter().map(|(read, _)| *read).rfind(|read| read.node.is_none());
        if let Some(last) = last_unnamed.filter(|_| !self.has_sticky_processes) {
            binding.retain(|(read, _)| read.node.is_some() || !read.precedes(last));
        }
        binding
    }

    /// Returns what a sentence calls a binding read.
    pub(super) fn noun(self) -> &'static str {
        if self.marking == Marking::LastRead { "last read" } else { "final read" }
    }
}
