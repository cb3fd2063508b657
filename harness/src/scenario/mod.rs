//! Scripted tests of the built-in store: the Raft, KVRaft and ShardKV tests of MIT 6.5840, with real
//! processes and limits measured on the wire.
//!
//! Every scenario also checks linearizability, one leader per term, equal replicas, unexpected exits, and
//! that each requested fault happened. Comments that start with `suite:` explain where a script differs from
//! the original.

mod context;
mod kv;
mod mapreduce;
mod perform;
mod raft;
mod shard;

use crate::exit::Cause;

pub use context::Stage;
pub use perform::{Commission, perform};

/// A scenario.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// Its name, in kebab-case.
    pub name: &'static str,
    /// What it does, in a sentence.
    pub what: &'static str,
    /// The tests of the suite that it stands for.
    pub source: &'static str,
    /// About how long it takes, in seconds.
    pub seconds: u32,
    /// Nodes of its cluster.
    pub nodes: u32,
    /// Arguments for every node.
    pub node_args: &'static [&'static str],
    /// Its groups and shards.
    pub layout: Layout,
    /// What happens.
    pub script: fn(&mut Stage<'_>) -> Step,
}

/// How keys are spread over a scenario's cluster.
#[derive(Clone, Copy)]
pub struct Layout {
    /// Data groups.
    pub groups: u32,
    /// Nodes of each; `None`: all.
    pub replicas: Option<u32>,
    /// Shards.
    pub shards: u32,
}

impl Layout {
    /// One group on all nodes, and one session a client: what is counted on the wire is the operations.
    pub const ONE: Layout = Layout { groups: 1, replicas: None, shards: 1 };

    /// Whether there is anything to move from one group to another.
    pub(super) const fn is_sharded(self) -> bool {
        self.groups > 1
    }
}

/// As with a `maxraftstate` of 1000 bytes: a snapshot every few dozen entries, and hardly anything in it for those who watch keys.
const SHORT: &[&str] = &["--snapshot-entries", "50", "--snapshot-bytes", "1000", "--kept-changes", "1"];

/// What a step of a script comes to.
pub type Step<T = ()> = Result<T, Halt>;

/// Why a script ends early.
#[derive(Debug)]
pub enum Halt {
    /// The cluster did not do what it must.
    Fails(Cause, String),
    /// The harness could not do what it must.
    World(anyhow::Error),
    /// The user interrupted, or somebody else has noted why it ends.
    Stopped,
}

impl<E: Into<anyhow::Error>> From<E> for Halt {
    fn from(error: E) -> Self {
        Halt::World(error.into())
    }
}

impl Halt {
    /// A promise of safety is broken.
    fn is_unsafe<T>(what: impl Into<String>) -> Step<T> {
        Err(Halt::Fails(Cause::NotLinearizable, what.into()))
    }

    /// A limit is missed, and nothing that follows would make sense.
    fn is_late<T>(what: impl Into<String>) -> Step<T> {
        Err(Halt::Fails(Cause::Requirement, what.into()))
    }
}

/// All scenarios, in the order of the suite.
pub fn catalog() -> impl Iterator<Item = &'static Scenario> {
    let families: [&[Scenario]; 19] = [
        raft::election::SCENARIOS,
        raft::agreement::SCENARIOS,
        raft::backup::SCENARIOS,
        raft::persistence::SCENARIOS,
        raft::figure8::SCENARIOS,
        raft::churn::SCENARIOS,
        raft::snapshots::SCENARIOS,
        kv::rsm::SCENARIOS,
        kv::single::SCENARIOS,
        kv::lock::SCENARIOS,
        kv::matrix::SCENARIOS,
        kv::special::SCENARIOS,
        shard::controller::SCENARIOS,
        shard::sharded::SCENARIOS,
        shard::concurrent::SCENARIOS,
        shard::reconfigure::SCENARIOS,
        shard::administrators::SCENARIOS,
        shard::handover::SCENARIOS,
        mapreduce::SCENARIOS,
    ];
    families.into_iter().flatten()
}

/// The scenario of this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    catalog().find(|scenario| scenario.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_kebab_case_and_nobody_shares_one() {
        let names: BTreeSet<&str> = catalog().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), catalog().count());
        for scenario in catalog() {
            let fits = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
            assert!(scenario.name.chars().all(fits), "{}", scenario.name);
            let origins = ["Test", "test-mr.sh ", "not in the suite"];
            assert!(origins.iter().any(|origin| scenario.source.starts_with(origin)), "{}", scenario.name);
            assert!(scenario.nodes >= 1 && scenario.seconds >= 1, "{}", scenario.name);
        }
    }

    /// The tests of the suite's Raft lab, of its store on Raft, of its shard controller and of its sharded store.
    const SUITE: [&str; 101] = [
        "wc",
        "indexer",
        "mtiming",
        "rtiming",
        "jobcount",
        "early_exit",
        "crash",
        "TestInitialElection",
        "TestReElection",
        "TestManyElections",
        "TestBasicAgree",
        "TestRPCBytes",
        "TestFollowerFailure",
        "TestLeaderFailure",
        "TestFailAgree",
        "TestFailNoAgree",
        "TestConcurrentStarts",
        "TestRejoin",
        "TestBackup",
        "TestCount",
        "TestPersist1",
        "TestPersist2",
        "TestPersist3",
        "TestFigure8",
        "TestUnreliableAgree",
        "TestFigure8Unreliable",
        "TestReliableChurn",
        "TestUnreliableChurn",
        "TestSnapshotBasic",
        "TestSnapshotInstall",
        "TestSnapshotInstallUnreliable",
        "TestSnapshotInstallCrash",
        "TestSnapshotInstallUnCrash",
        "TestSnapshotAllCrash",
        "TestSnapshotInit",
        "TestBasic",
        "TestSpeed",
        "TestConcurrent",
        "TestUnreliable",
        "TestUnreliableOneKey",
        "TestOnePartition",
        "TestManyPartitionsOneClient",
        "TestManyPartitionsManyClients",
        "TestPersistOneClient",
        "TestPersistConcurrent",
        "TestPersistConcurrentUnreliable",
        "TestPersistPartition",
        "TestPersistPartitionUnreliable",
        "TestPersistPartitionUnreliableLinearizable",
        "TestSnapshotRPC",
        "TestSnapshotSize",
        "TestSnapshotRecover",
        "TestSnapshotRecoverManyClients",
        "TestSnapshotUnreliable",
        "TestSnapshotUnreliableRecover",
        "TestSnapshotUnreliableRecoverConcurrentPartition",
        "TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable",
        "TestLeaderPartition",
        "TestShutdown",
        "TestRestartSubmit",
        "TestSnapshot",
        "TestStaticShards",
        "TestJoinLeave",
        "TestMissChange",
        "TestConcurrent1",
        "TestConcurrent2",
        "TestConcurrent3",
        "TestUnreliable1",
        "TestUnreliable2",
        "TestUnreliable3",
        "TestChallenge1Delete",
        "TestChallenge2Unaffected",
        "TestChallenge2Partial",
        "TestMulti",
        "TestInitQuery",
        "TestStaticOneShardGroup",
        "TestJoinBasic",
        "TestDeleteBasic",
        "TestJoinLeaveBasic",
        "TestManyJoinLeaveReliable",
        "TestManyJoinLeaveUnreliable",
        "TestProgressShutdown",
        "TestProgressJoin",
        "TestOneConcurrentClerkReliable",
        "TestManyConcurrentClerkReliable",
        "TestOneConcurrentClerkUnreliable",
        "TestManyConcurrentClerkUnreliable",
        "TestJoinLeave5B",
        "TestRecoverCtrler",
        "TestConcurrentReliable",
        "TestAcquireLockConcurrentUnreliable",
        "TestPartitionControllerJoin",
        "TestPartitionRecoveryReliableNoClerk",
        "TestPartitionRecoveryUnreliableNoClerk",
        "TestPartitionRecoveryReliableClerks",
        "TestPartitionRecoveryUnreliableClerks",
        "TestLeaseBasicRelease",
        "TestLeaseBasicExpire",
        "TestLeaseBasicRefresh",
        "TestAcquireLockConcurrentReliable",
        "TestPartitionRecovery",
    ];

    #[test]
    fn every_test_of_the_suite_has_its_scenario() {
        let sources: BTreeSet<&str> =
            catalog().flat_map(|scenario| scenario.source.split([',', ' '])).collect();
        let missing: Vec<&str> = SUITE.into_iter().filter(|test| !sources.contains(test)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
