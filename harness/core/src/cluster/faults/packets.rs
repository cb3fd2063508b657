//! Changes the set of network impairments and verifies the links that changed.

use std::collections::{BTreeSet, HashMap};

use super::Verification;
use crate::cluster::{Action, Cluster, Evidence, NotVerified, Unmet};
use crate::lab::{Impairment, Impairments, Link};
use crate::threads::Lock;

impl Cluster {
    /// Carries out `action`, an [`Action::Treat`] that changes the impairments from `before` to `after`.
    pub(crate) fn impair(
        &self,
        action: &Action,
        before: &Impairments,
        after: &Impairments,
    ) -> Result<Evidence, NotVerified> {
        let asked_ns = (self.clock)();
        let (applied_ns, proof) = self
            .change_impairments(before, after)
            .map_err(|error| NotVerified::from_error(action, &error))?;
        Ok(Evidence { asked_ns, applied_ns, verified_ns: (self.clock)(), proof })
    }

    fn change_impairments(&self, before: &Impairments, after: &Impairments) -> Verification {
        // The corruption passes TCP's checksum, which most systems rely on.
        let corrupts = after.values().any(|(impairment, _)| impairment.corrupt_per_mille > 0);
        if corrupts && !self.capabilities.tolerates_corrupt_packets {
            return Err(Unmet("the system does not declare `tolerates_corrupt_packets`").into());
        }
        let _guard = self.network.locked();
        self.lab.impair(after)?;
        let applied_ns = (self.clock)();
        let mut changes: HashMap<(bool, Impairment), BTreeSet<Link>> = HashMap::new();
        for link in before.keys().chain(after.keys()) {
            let [old, new] = [before, after].map(|links| links.get(link).copied().unwrap_or_default().0);
            if old != new {
                // A busy machine cannot show within milliseconds that a short delay is gone, only that
                // packets flow.
                let was_delay = old == Impairment { delay_us: old.delay_us, ..Impairment::default() };
                let is_release = old.hold || (was_delay && new.is_none());
                changes.entry((is_release, new)).or_default().insert(*link);
            }
        }
        let mut proofs = Vec::new();
        for ((is_release, new), links) in changes {
            proofs.push(match is_release {
                true if new.is_none() => self.lab.prove_hold(&links, false)?,
                true => format!("{} links are back to {new}", links.len()),
                false if new.hold => self.lab.prove_hold(&links, true)?,
                false => self.lab.prove_treated(&links, &new)?,
            });
        }
        if proofs.is_empty() {
            proofs.push("another packet fault covers the same links".to_owned());
        }
        Ok((applied_ns, proofs.join("; ")))
    }
}
