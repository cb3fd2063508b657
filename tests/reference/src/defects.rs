//! The table of defects. To see what one does, search the server for its name.

use serde::{Deserialize, Serialize};

/// The workloads that the server serves.
pub const WORKLOADS: &[&str] =
    &["register", "cas", "append", "mixed", "set", "counter", "bank", "list-append", "queue"];
/// The workloads in which a stale read can be told from a current one.
const READS: &[&str] = &["register", "cas", "append", "mixed", "set", "counter", "list-append"];
/// The workloads in which a read shows each write, and not only the last one or their sum.
const COLLECTIONS: &[&str] = &["append", "set", "list-append"];

/// What a system promises its users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// A read shows every write that was acknowledged before it began. A run may waive this promise, but no other.
    Linearizability,
    /// No replica loses an acknowledged write.
    Durability,
    /// A read shows only writes that were sent and not refused, and each of them once.
    Integrity,
    /// No node crashes, and each works as before once the faults have ended.
    Recovery,
    /// The system's own assertions hold.
    Assertions,
}

/// A fault, as a node experiences it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The node starts again, after a kill, a stop or a power loss.
    Restart,
    /// The node starts again, and its disk has lost data.
    PowerLoss,
    /// The node loses contact with its peers, as in a partition.
    LostContact,
    /// The node's process was frozen.
    Pause,
    /// A write or a sync fails.
    DiskError,
}

/// Declares `Defect` from rows of the form `Variant "name": promise, fault, workloads, "log line";`.
macro_rules! defects {
    ($($(#[$doc:meta])+ $variant:ident $name:literal: $promise:ident, $fault:ident, $workloads:expr, $line:literal;)+) => {
        /// A bug that the server can be given.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Defect {
            $($(#[$doc])+ #[serde(rename = $name)] $variant,)+
        }

        impl Defect {
            /// Every defect.
            pub const ALL: &[Defect] = &[$(Defect::$variant),+];

            /// Returns its name in the parameter `defects`.
            pub fn name(self) -> &'static str {
                match self { $(Defect::$variant => $name,)+ }
            }

            /// Returns the promise that it breaks. One that loses writes also causes stale reads.
            pub fn breaks(self) -> Promise {
                match self { $(Defect::$variant => Promise::$promise,)+ }
            }

            /// Returns the fault through which it takes effect.
            pub fn fault(self) -> Fault {
                match self { $(Defect::$variant => Fault::$fault,)+ }
            }

            /// Returns the workloads whose clients it can harm.
            pub fn workloads(self) -> &'static [&'static str] {
                match self { $(Defect::$variant => $workloads,)+ }
            }

            /// Returns the line that a node logs when the defect takes effect.
            pub fn log_line(self) -> &'static str {
                match self { $(Defect::$variant => $line,)+ }
            }
        }
    };
}

defects! {
    /// No node syncs its log.
    NeverSyncs "never-syncs": Durability, PowerLoss, WORKLOADS,
        "WARN the log is shorter than it was before the restart";
    /// A node syncs its log once a second, after it has acknowledged the entries.
    SyncsLate "syncs-late": Durability, PowerLoss, WORKLOADS,
        "WARN the entries since the last periodic sync are missing";
    /// Only the leader syncs its log.
    FollowersNeverSync "followers-never-sync": Durability, PowerLoss, WORKLOADS,
        "WARN replicated entries are missing from the log";
    /// The log lies outside the run's directory, where it is opened for each write and never synced.
    UnsyncedLogOutside "unsynced-log-outside": Durability, PowerLoss, WORKLOADS,
        "WARN loading a log that was never synced";
    /// A node keeps new entries in a buffer, which it writes once a second.
    BuffersWrites "buffers-writes": Durability, Restart, WORKLOADS,
        "WARN the write buffer was not flushed at shutdown";
    /// A node acknowledges entries that it could not write.
    IgnoresDiskErrors "ignores-disk-errors": Durability, DiskError, WORKLOADS,
        "WARN could not save the log, continuing";
    /// A restart discards the last entries of the log.
    DropsLogTail "drops-log-tail": Durability, Restart, WORKLOADS,
        "WARN discarding the unsealed end of the log";
    /// A restart discards the whole log.
    WipesLog "wipes-log": Durability, Restart, WORKLOADS,
        "WARN no shutdown marker, starting with an empty log";
    /// A restart forgets the vote, so that the node can vote twice in one term.
    ForgetsVote "forgets-vote": Durability, Restart, WORKLOADS,
        "WARN resetting the election state";
    /// The leader commits an entry before any follower has it.
    CommitsAlone "commits-alone": Durability, LostContact, WORKLOADS,
        "WARN rolling back committed entries that the new leader lacks";
    /// A node votes for a candidate that lacks committed entries.
    VotesForStaleLog "votes-for-stale-log": Durability, LostContact, WORKLOADS,
        "WARN voting for a candidate with an older log";
    /// A node that keeps losing elections makes itself the leader of a cluster of one.
    SplitsBrain "splits-brain": Durability, LostContact, WORKLOADS,
        "WARN no peer answers, continuing alone";
    /// A follower that catches up does not apply the first write that it had missed.
    SkipsMissedWrite "skips-missed-write": Durability, LostContact, READS,
        "WARN resuming replication after the next entry";
    /// The second start of a node applies none of the earlier entries. The third repairs that.
    GapBetweenRestarts "gap-between-restarts": Durability, Restart, &["register", "cas", "mixed"],
        "WARN the checkpoint is empty, skipping the replay";
    /// A restart restores the accounts, but no transfer.
    LosesTransfers "loses-transfers": Durability, Restart, &["bank"],
        "WARN skipping a transfer during the replay";
    /// A restart empties the queues.
    LosesMessages "loses-messages": Durability, Restart, &["queue"],
        "WARN skipping a transient message during the replay";
    /// A restart undoes all transactions.
    LosesTransactions "loses-transactions": Durability, Restart, &["list-append"],
        "WARN skipping a transaction without a commit record";

    /// A leader that is cut off never steps down, and answers reads from its own state.
    DeposedLeaderReads "deposed-leader-reads": Linearizability, LostContact, READS,
        "WARN serving a read without a quorum";
    /// A node that has lost its leader answers reads from its own state.
    LeaderlessReads "leaderless-reads": Linearizability, LostContact, READS,
        "WARN no leader, serving a read from the local state";
    /// A node that has restarted answers reads before it has replayed its log.
    ReadsBeforeReplay "reads-before-replay": Linearizability, Restart, READS,
        "WARN serving a read while the log is still loading";
    /// A leader's lease does not run out while its process is frozen.
    LeaseOutlastsPause "lease-outlasts-pause": Linearizability, Pause, READS,
        "WARN the timer is late, keeping the lease";

    /// A write that was sent to the leader again is applied again.
    AppliesRetries "applies-retries": Integrity, LostContact, COLLECTIONS,
        "WARN applying a request whose id is already known";
    /// A restart applies each earlier write twice.
    ReplaysTwice "replays-twice": Integrity, Restart, COLLECTIONS,
        "WARN replaying an entry that the checkpoint covers";
    /// When the leader changes, pending writes are reported as failed although they may still commit.
    FailsPendingWrites "fails-pending-writes": Integrity, LostContact, COLLECTIONS,
        "WARN the leader has changed, aborting a pending write";
    /// A restart replays the debit of each transfer, but not its credit.
    ReplaysHalfTransfers "replays-half-transfers": Integrity, Restart, &["bank"],
        "WARN the credit of a transfer has no record";
    /// After a restart, some reads return data that nobody wrote.
    GarblesReads "garbles-reads": Integrity, Restart, &["register", "append", "set", "counter", "bank"],
        "WARN the checksum of a cached value does not match";

    /// A node that has restarted always reports that it is the leader.
    TwoLeaders "two-leaders": Recovery, Restart, WORKLOADS,
        "WARN restoring the leader flag from the last run";
    /// A node that has restarted answers reads, but never takes a write again.
    NeverWritesAgain "never-writes-again": Recovery, Restart, WORKLOADS,
        "WARN unclean shutdown, switching to read-only mode";
    /// The second start of a node takes no writes. The third repairs that.
    ReadOnlyBetweenRestarts "read-only-between-restarts": Recovery, Restart, WORKLOADS,
        "WARN the last checkpoint is incomplete, switching to read-only mode";
    /// A node that has restarted refuses to read the keys that it had before.
    RefusesOldKeys "refuses-old-keys": Recovery, Restart, &["register", "cas", "append", "mixed", "set", "counter"],
        "WARN the checksum of an old page does not match";
    /// A node that has restarted finds every queue empty, although it could list the messages.
    WithholdsMessages "withholds-messages": Recovery, Restart, &["queue"],
        "WARN the dispatcher is not running";
    /// No compare-and-set ever works.
    RefusesCas "refuses-cas": Recovery, Restart, &["cas"],
        "WARN conditional writes are disabled";
    /// A node that has restarted never applies an entry again.
    NeverCatchesUp "never-catches-up": Recovery, Restart, WORKLOADS,
        "WARN waiting for a snapshot";
    /// Once it has had a leader, a candidate needs the votes of all nodes.
    NeedsAllVotes "needs-all-votes": Recovery, LostContact, WORKLOADS,
        "WARN waiting for the vote of the old leader";
    /// A node that has lost several elections in a row ignores its peers until it restarts.
    NeverRejoins "never-rejoins": Recovery, LostContact, WORKLOADS,
        "WARN too many failed elections, giving up on the peers";
    /// A node that has restarted waits forever before it opens its ports.
    HangsAtStart "hangs-at-start": Recovery, Restart, WORKLOADS,
        "WARN waiting for the lock on the data directory";
    /// A node deadlocks after a pause.
    HangsAfterPause "hangs-after-pause": Recovery, Pause, WORKLOADS,
        "WARN the session has expired, waiting for its renewal";
    /// A node deadlocks after a disk error.
    HangsAfterDiskError "hangs-after-disk-error": Recovery, DiskError, WORKLOADS,
        "WARN waiting for the failed write to complete";
    /// Every start but the first ends at once.
    CrashLoop "crash-loop": Recovery, Restart, WORKLOADS,
        "ERROR the manifest is missing";
    /// Every start but the first ends after 13 s, without having served.
    SlowCrashLoop "slow-crash-loop": Recovery, Restart, WORKLOADS,
        "ERROR timed out while opening the database";
    /// A leader exits when it has to step down.
    CrashesWhenDeposed "crashes-when-deposed": Recovery, LostContact, WORKLOADS,
        "ERROR unexpected transition from leader to follower";
    /// After a restart, a thread panics, and the node keeps running.
    ThreadPanics "thread-panics": Recovery, Restart, WORKLOADS,
        "WARN the compaction has found a segment without an index";
    /// After a restart, a node logs a line that the system file lists as a crash, and keeps running.
    LogsFatalError "logs-fatal-error": Recovery, Restart, WORKLOADS,
        "FATAL the compaction thread has stopped";

    /// An assertion fails when a leader steps down.
    FalseAssertion "false-assertion": Assertions, LostContact, WORKLOADS,
        "WARN a former leader still holds its lease";
    /// An assertion fails after a restart, with 9 MiB of details.
    LongFalseAssertion "long-false-assertion": Assertions, Restart, WORKLOADS,
        "WARN the index does not match the log, dumping it";
    /// An assertion fails after a restart, and only the first half of its report is written.
    TornFalseAssertion "torn-false-assertion": Assertions, Restart, WORKLOADS,
        "WARN the free list does not match the log";
}
