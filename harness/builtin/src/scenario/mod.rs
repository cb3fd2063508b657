//! Scripted tests of the built-in store: the MapReduce, Raft, KVRaft and ShardKV tests of MIT 6.5840 ("the
//! suite"), with real processes and limits measured on the wire.
//!
//! Every scenario also checks linearizability, one leader per term, equal replicas, unexpected exits, and
//! that each requested fault happened. Comments that start with `suite:` explain where a script differs from
//! the original.

/// Declares a family's `SCENARIOS`. The doc comment of each is its description. A field that neither it nor `defaults`
/// sets is that of [`THREE_NODES`].
macro_rules! scenarios {
    (
        defaults { $($shared:ident: $default:expr),* }
        $($(#[doc = $what:literal])+ $name:literal { $($field:ident: $value:expr),* $(,)? })*
    ) => {
        const FAMILY: $crate::scenario::Scenario =
            $crate::scenario::Scenario { $($shared: $default,)* ..$crate::scenario::THREE_NODES };
        pub(crate) const SCENARIOS: &[$crate::scenario::Scenario] = &[$($crate::scenario::Scenario {
            name: $name,
            what: concat!($($what),+).trim_ascii_start(),
            $($field: $value,)*
            ..FAMILY
        }),*];
    };
}

mod context;
mod kv;
mod mapreduce;
mod perform;
mod raft;
mod shard;

use ordeal_output::exit::Cause;

pub use self::context::Testbed;
pub use self::perform::{ScenarioContext, perform};

/// A scenario.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// The name, in kebab-case.
    pub name: &'static str,
    /// A one-sentence description.
    pub what: &'static str,
    /// The corresponding tests of the 6.5840 suite.
    pub source: &'static str,
    /// The approximate duration, in seconds.
    pub seconds: u32,
    /// The number of nodes.
    pub nodes: u32,
    /// Arguments for every node.
    pub node_args: &'static [&'static str],
    /// The groups and shards.
    pub layout: Layout,
    /// The script.
    pub script: fn(&mut Testbed<'_>) -> Step,
}

/// One group on three nodes with default arguments.
const THREE_NODES: Scenario = Scenario {
    name: "",
    what: "",
    source: "",
    seconds: 0,
    nodes: 3,
    node_args: &[],
    layout: Layout::ONE,
    script: |_| Err(Halt::World(anyhow::anyhow!("the scenario has no script"))),
};

/// How keys are spread over a scenario's cluster.
#[derive(Clone, Copy)]
pub struct Layout {
    /// The number of data groups.
    pub groups: u32,
    /// Replicas per group; `None` means all nodes.
    pub replicas: Option<u32>,
    /// The number of shards.
    pub shards: u32,
}

impl Layout {
    /// One group on all nodes. With a single shard a client opens one session, which keeps message counts
    /// simple.
    pub(crate) const ONE: Layout = Layout { groups: 1, replicas: None, shards: 1 };

    /// Whether shards can migrate.
    pub(super) const fn is_sharded(self) -> bool {
        self.groups > 1
    }
}

/// Like the suite's `maxraftstate` of 1000 bytes: a snapshot every few dozen entries, with minimal watch
/// history.
const SHORT_LOGS: &[&str] = &["--snapshot-entries", "50", "--snapshot-bytes", "1000", "--kept-changes", "1"];
/// The limit for a log with [`SHORT_LOGS`]: 8 × 1000 bytes, as in the suite.
const LOG_BYTES_MAX: f64 = 8_000.0;
/// Like a `maxraftstate` of 1: nearly all state is in the snapshot. Four of every eight entries are kept.
const SHORTEST: &[&str] = &["--snapshot-entries", "8", "--snapshot-bytes", "1", "--kept-changes", "1"];

/// The result of a script's step.
pub type Step<T = ()> = Result<T, Halt>;

/// Why a script ends early.
#[derive(Debug)]
pub enum Halt {
    /// The system under test failed a check.
    Fails(Cause, String),
    /// The harness itself failed.
    World(anyhow::Error),
    /// The user interrupted, or the reason has already been reported.
    Stopped,
}

impl<E: Into<anyhow::Error>> From<E> for Halt {
    fn from(error: E) -> Self {
        Halt::World(error.into())
    }
}

impl Halt {
    /// Ends the script with a safety violation.
    fn violation<T>(what: impl Into<String>) -> Step<T> {
        Err(Halt::Fails(Cause::NotLinearizable, what.into()))
    }

    /// Ends the script because a limit was missed and later steps would be meaningless.
    fn limit_missed<T>(what: impl Into<String>) -> Step<T> {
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

/// Looks up a scenario by name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    catalog().find(|scenario| scenario.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_kebab_case() {
        let names: BTreeSet<&str> = catalog().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), catalog().count());
        for scenario in catalog() {
            let is_allowed = |character: char| {
                character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-'
            };
            assert!(scenario.name.chars().all(is_allowed), "{}", scenario.name);
            let origins = ["Test", "test-mr.sh ", "not in the suite"];
            assert!(origins.iter().any(|origin| scenario.source.starts_with(origin)), "{}", scenario.name);
            assert!(scenario.nodes >= 1 && scenario.seconds >= 1, "{}", scenario.name);
        }
    }

    /// The suite's tests of MapReduce, Raft, KVRaft, the shard controller and ShardKV.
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
