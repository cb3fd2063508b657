//! Invariants asserted after every call, in release builds too (Figure 3, and those of our own types). A
//! replica that violates one stops before it can spread the damage.

use super::{Config, Raft, Role, State};

/// Asserts that the settings are consistent.
pub(super) fn check_config(config: &Config) {
    let (id, first) = (config.id, &config.bootstrap);
    let is_member = first.addresses().contains_key(&id);
    assert!(first.is_empty() || is_member, "{id} is not among the initial members {first}");
    assert!(first.is_empty() || (first.is_sound() && !first.is_joint()), "unsound: {first}");
    assert!(config.heartbeat_ticks >= 1, "a heartbeat takes at least a tick");
    assert!(
        config.election_ticks >= 3 * config.heartbeat_ticks,
        "the election timeout is at least 3 heartbeats"
    );
    let quiesce_after_ticks = config.quiesce_after_ticks.unwrap_or(u32::MAX);
    assert!(quiesce_after_ticks >= config.heartbeat_ticks, "quiescing takes at least one heartbeat");
    let longest = super::lease_ticks(config.election_ticks);
    assert!(config.lease_ticks <= longest, "a lease of {:?} ticks, at most {longest:?}", config.lease_ticks);
    assert!(config.inflight_max >= 1, "inflight_max must be positive");
    assert!(config.inflight_bytes_max >= 1, "inflight_bytes_max must be positive");
    assert!(config.chunk_bytes >= 1, "chunk_bytes must be positive");
}

impl Raft {
    /// Asserts this replica's invariants. Cheap, because it does not scan the log.
    pub(super) fn check(&self) {
        let (term, last, base) = (self.hard_state.term, self.log.last(), self.log.base());
        assert!(self.applied <= self.commit, "applied {} but committed {}", self.applied, self.commit);
        assert!(self.commit <= last.index, "committed {} but the log ends at {last}", self.commit);
        assert!(
            base.index <= self.commit,
            "the log begins after {base}, but the commit index is {}",
            self.commit
        );
        assert!(last.term <= term, "{last} is in the log in term {term}");
        let lost = self.log.first_lost();
        assert!(lost.is_none_or(|lost| lost > self.applied), "{lost:?} is lost, applied {}", self.applied);
        self.durability.check(last.index);
        if let State::Leader(leader) = &self.state {
            let id = self.config.id;
            assert!(self.leader == Some(id), "{id} leads, but believes that {:?} is the leader", self.leader);
            assert!(self.hard_state.vote == Some(id), "{id} leads, but voted for {:?}", self.hard_state.vote);
            let has_own_term_entry = last.term == term;
            assert!(
                has_own_term_entry || self.is_repairing(),
                "a leader of term {term} without a no-op, its log ends at {last}"
            );
            assert!(
                self.is_repairing() == self.has_lost_entries(),
                "a leader repairs exactly the entries that it has lost"
            );
            let members = self.membership().addresses();
            let others = members.len() - usize::from(members.contains_key(&id));
            assert!(leader.followers.len() == others, "all other members are followers");
            for (to, follower) in &leader.followers {
                assert!(*to != id, "{id} is its own follower");
                assert!(members.contains_key(to), "{to} is a follower but not a member");
                let (matched, next) = (follower.match_index, follower.next_index);
                assert!(matched < next, "{to} matches {matched}, and is sent {next}");
                assert!(next <= last.index + 1, "{to} is sent {next}, but the log ends at {last}");
            }
        }
        let agrees_with_leader =
            self.role() == Role::Leader || (self.role() == Role::Follower && self.leader.is_some());
        assert!(
            !self.is_quiesced() || (agrees_with_leader && self.commit == last.index),
            "quiesced with work to do"
        );
        assert!(
            self.role() == Role::Leader || self.leader != Some(self.config.id),
            "{} follows itself",
            self.config.id
        );
    }
}
