//! Changes the set of network impairments and verifies the links that changed.

use std::collections::{BTreeSet, HashMap};

use ordeal_base::threads::Lock;
use ordeal_lab::net::impairment::ConnectionFault;
use ordeal_lab::{Impairment, Impairments, LabKind, Link};

use super::Verification;
use crate::{Action, Cluster, Evidence, NotVerified, Unmet};

impl Cluster {
    /// Carries out `action`, an [`Action::Impair`] that changes the impairments from `before` to `after`.
    pub fn impair(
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

    /// Resets the open connections on these links, and returns the evidence.
    pub fn reset_connections(&self, links: &BTreeSet<Link>) -> anyhow::Result<String> {
        match self.lab.reset(links)? {
            0 => Err(Unmet("no connection was open, or the kernel cannot abort one").into()),
            count => Ok(format!("sockets aborted: {count}")),
        }
    }

    /// On the kernel network a reset is an act, and not a state of the link. Returns the impairments without it.
    fn without_resets(&self, impairments: &Impairments) -> Impairments {
        let mut rest = impairments.clone();
        rest.retain(|_, (impairment, _)| {
            impairment
                .broken
                .take_if(|it| *it == ConnectionFault::Reset && self.lab.kind() == LabKind::Kernel);
            !impairment.is_none()
        });
        rest
    }

    fn change_impairments(&self, before: &Impairments, after: &Impairments) -> Verification {
        // The corruption passes TCP's checksum, which most systems rely on.
        let corrupts = after.values().any(|(impairment, _)| impairment.corrupt_per_mille > 0);
        if corrupts && !self.capabilities.tolerates_corrupt_packets {
            return Err(Unmet("the system does not declare `tolerates_corrupt_packets`").into());
        }
        let _guard = self.network.locked();
        let (whole, before, after) =
            ((before, after), &self.without_resets(before), &self.without_resets(after));
        let is_reset =
            |link: &&Link| whole.1.get(link) != after.get(link) && whole.1.get(link) != whole.0.get(link);
        let reset = BTreeSet::from_iter(whole.1.keys().filter(is_reset).copied());
        let mut proofs =
            Vec::from_iter((!reset.is_empty()).then(|| self.reset_connections(&reset)).transpose()?);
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
        for ((is_release, new), links) in changes {
            proofs.push(match is_release {
                true if new.is_none() => self.lab.prove_hold(&links, false)?,
                true => format!("{} links are back to {new}", links.len()),
                false if new.hold => self.lab.prove_hold(&links, true)?,
                false => self.lab.prove_impairment(&links, &new)?,
            });
        }
        if proofs.is_empty() {
            let was_reset = whole.0 != before;
            let proof = if was_reset {
                "a reset leaves nothing to undo"
            } else {
                "another packet fault covers the same links"
            };
            proofs.push(proof.to_owned());
        }
        Ok((applied_ns, proofs.join("; ")))
    }
}
