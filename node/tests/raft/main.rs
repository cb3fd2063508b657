//! Raft tests: one per rule of the paper, golden scripts and random schedules. E1 to E20 are the known
//! pitfalls listed in README.md.

mod disk;
mod member;
mod messages;
mod net;
mod oracle;

mod disk_stall;
mod failover;
mod flow;
mod golden;
mod leader_hint;
mod lease_drift;
mod lost_state;
mod malformed;
mod paper_acceptance;
mod paper_commit;
mod paper_election;
mod paper_lease;
mod paper_membership;
mod paper_read_index;
mod paper_reads;
mod paper_replication;
mod paper_snapshot;
mod paper_transfer;
mod quiesce;
mod random;
mod repair;
mod stable_leader;
