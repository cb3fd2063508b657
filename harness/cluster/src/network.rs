//! The addresses of the nodes, and the faults of the links between them: cuts, impairments and resets.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use anyhow::{Context, ensure};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::net::impairment::ConnectionFault;
use ordeal_lab::net::kernel::listeners::Listeners;
use ordeal_lab::{Impairment, Impairments, LabKind, Link, PROBE_TIMEOUT, all_links};

use crate::environment::{Environment, Purpose};
use crate::observe::HubWatcher;
use crate::traffic::{Sockets, Traffic};
use crate::{Action, Evidence, NotVerified, Processes, Unmet, Verification, format_links};

/// The network of a cluster.
pub struct Network {
    env: Arc<Environment>,
    processes: Arc<Processes>,
    /// Serializes changes and their verification.
    changing: Mutex<()>,
    traffic: Mutex<Traffic>,
}

impl Network {
    /// Returns the address at which this process reaches a node.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.env.address(node)
    }

    /// Returns the address of each node, including spares. The network of a local cluster has more, for future nodes.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        let mut addresses = self.env.lab.members();
        if self.env.purpose != Purpose::Test {
            addresses.retain(|node, _| self.processes.get(*node).is_ok());
        }
        addresses
    }

    /// Adds the present connections to [`Network::traffic`]. Only a system with several roles needs to know them.
    pub fn observe_traffic(&self) {
        if self.env.capabilities.roles.len() < 2 {
            return;
        }
        let mut sockets = BTreeMap::new();
        for (node, state) in self.processes.states() {
            if let Some(own) = Sockets::of(&state) {
                sockets.insert(node, own);
            }
        }
        self.traffic.locked().add(&sockets);
    }

    pub fn traffic(&self) -> Traffic {
        self.traffic.locked().clone()
    }

    /// Carries out `action`, an [`Action::Impair`] that changes the impairments from `before` to `after`.
    pub fn impair(
        &self,
        action: &Action,
        before: &Impairments,
        after: &Impairments,
    ) -> Result<Evidence, NotVerified> {
        let asked_ns = self.env.now_ns();
        let (applied_ns, proof) = self
            .change_impairments(before, after)
            .map_err(|error| NotVerified::from_error(action, &error))?;
        Ok(Evidence { asked_ns, applied_ns, verified_ns: self.env.now_ns(), proof, unsynced: Vec::new() })
    }

    /// Resets the open connections on these links, and returns the evidence.
    pub fn reset_connections(&self, links: &BTreeSet<Link>) -> anyhow::Result<String> {
        match self.env.lab.reset(links)? {
            0 => Err(Unmet("no connection was open, or the kernel cannot abort one").into()),
            count => Ok(format!("sockets aborted: {count}")),
        }
    }

    /// Returns the ports on which the nodes listen.
    pub fn listeners(&self) -> anyhow::Result<Listeners> {
        Listeners::read(&*self.env.lab)
    }

    /// Makes the turns of the nodes' conversations events, and numbers them from now on. Returns whether the network can.
    pub fn watch_turns(&self) -> bool {
        let _guard = self.changing.locked();
        self.env.lab.watch_turns(Arc::new(HubWatcher(Arc::clone(&self.env.hub)))).is_ok()
    }

    /// As [`Lab::cut_clients`](ordeal_lab::Lab::cut_clients).
    pub fn cut_clients(&self, nodes: &BTreeSet<NodeId>, keeps_requests: bool) -> anyhow::Result<()> {
        let _guard = self.changing.locked();
        self.env.lab.cut_clients(nodes, keeps_requests)
    }

    pub(crate) fn new(env: Arc<Environment>, processes: Arc<Processes>) -> Network {
        Network { env, processes, changing: Mutex::default(), traffic: Mutex::default() }
    }

    pub(crate) fn cut(&self, links: &BTreeSet<Link>) -> Verification {
        let _guard = self.changing.locked();
        self.env.lab.cut(links)?;
        let applied = self.env.now_ns();
        let arrived = self.env.lab.survey(links, PROBE_TIMEOUT)?;
        let all = all_links(&Vec::from_iter(self.processes.all().into_keys()));
        let leaking = links & &arrived;
        ensure!(leaking.is_empty(), "cut, but probes still arrive: {}", format_links(&leaking));
        let others = &all - links;
        let silent = &others - &arrived;
        ensure!(silent.is_empty(), "not cut, but no probe arrives: {}", format_links(&silent));
        let cut = links.len();
        let open = others.len();
        let proof = match (cut, open) {
            (0, 0) => "a single node has no links".to_owned(),
            (0, _) => format!("all {open} links answer"),
            (_, 0) => format!("all {cut} links are cut and silent"),
            _ => format!("{cut} of {cut} cut links are silent, {open} of {open} others answer"),
        };
        let heal = self.env.lab.heal_evidence().map(|heal| format!("; {heal}"));
        Ok((applied, proof + &heal.unwrap_or_default()))
    }

    pub(crate) fn set_impairment(
        &self,
        links: &BTreeSet<Link>,
        impairment: &Impairment,
        seed: u64,
    ) -> Verification {
        let _guard = self.changing.locked();
        let result = self.env.lab.impair_alike(links, impairment, seed);
        let applied = self.env.now_ns();
        let verification = result.and_then(|()| self.env.lab.prove_impairment(links, impairment));
        if let Err(refused) = &verification {
            // Roll back an impairment that could not be verified.
            let undone = self.env.lab.impair_alike(&BTreeSet::new(), &Impairment::default(), seed);
            undone.with_context(|| format!("{refused:#}; and it cannot be undone"))?;
        }
        Ok((applied, verification?))
    }

    /// On the kernel network a reset is an act, and not a state of the link. Returns the impairments without it.
    fn without_resets(&self, impairments: &Impairments) -> Impairments {
        let mut rest = impairments.clone();
        rest.retain(|_, (impairment, _)| {
            impairment
                .broken
                .take_if(|it| *it == ConnectionFault::Reset && self.env.lab.kind() == LabKind::Kernel);
            !impairment.is_none()
        });
        rest
    }

    fn change_impairments(&self, before: &Impairments, after: &Impairments) -> Verification {
        // The corruption passes TCP's checksum, which most systems rely on.
        let corrupts = after.values().any(|(impairment, _)| impairment.corrupt_per_mille > 0);
        // The user of a local cluster may try it anyway.
        if corrupts && !self.env.capabilities.tolerates_corrupt_packets && self.env.purpose == Purpose::Test {
            return Err(Unmet("the system does not declare `tolerates_corrupt_packets`").into());
        }
        let _guard = self.changing.locked();
        let whole = (before, after);
        let before = &self.without_resets(before);
        let after = &self.without_resets(after);
        let is_reset =
            |link: &&Link| whole.1.get(link) != after.get(link) && whole.1.get(link) != whole.0.get(link);
        let reset = BTreeSet::from_iter(whole.1.keys().filter(is_reset).copied());
        let mut proofs = Vec::new();
        if !reset.is_empty() {
            proofs.push(self.reset_connections(&reset)?);
        }
        self.env.lab.impair(after)?;
        let applied_ns = self.env.now_ns();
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
                true if new.is_none() => self.env.lab.prove_hold(&links, false)?,
                true => format!("{} links are back to {new}", links.len()),
                false if new.hold => self.env.lab.prove_hold(&links, true)?,
                false => self.env.lab.prove_impairment(&links, &new)?,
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
