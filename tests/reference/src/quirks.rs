//! The table of quirks: habits of real servers that break no promise.

/// Declares `Quirk` from rows of the form `Variant "name";`.
macro_rules! quirks {
    ($($(#[$doc:meta])+ $variant:ident $name:literal;)+) => {
        /// A harmless habit that the server can be given.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Quirk {
            $($(#[$doc])+ $variant,)+
        }

        impl Quirk {
            /// Every quirk.
            pub const ALL: &[Quirk] = &[$(Quirk::$variant),+];

            /// Returns its name in the parameter `quirks`.
            pub fn name(self) -> &'static str {
                match self { $(Quirk::$variant => $name,)+ }
            }
        }
    };
}

quirks! {
    /// Each start takes a second.
    SlowStart "slow-start";
    /// The election timeout is twice as long.
    SlowElections "slow-elections";
    /// The first time that a process loses its leader, it waits 3 s before it campaigns.
    SlowFailover "slow-failover";
    /// For 2 s after a restart, a node refuses writes and its old keys, and finds every queue empty.
    SlowWarmUp "slow-warm-up";
    /// The second start of a node applies no entry for 11 s.
    SlowCatchUp "slow-catch-up";
    /// Every other compare-and-set is refused.
    RefusesSomeCas "refuses-some-cas";
    /// Every second, a process of the node exits with an error.
    FailingHelper "failing-helper";
    /// Each reply is delayed by 30 ms.
    SlowReplies "slow-replies";
    /// The first time that a process leads, it resigns after a second.
    LeaderResigns "leader-resigns";
    /// Only the leader answers reads.
    FollowersRefuseReads "followers-refuse-reads";
    /// Only the leader takes writes.
    FollowersRefuseWrites "followers-refuse-writes";
    /// One request in ten is refused.
    ShedsLoad "sheds-load";
    /// One successful write in ten is reported as unknown.
    UnknownOutcomes "unknown-outcomes";
    /// A client's connection is closed after 25 replies.
    ClosesConnections "closes-connections";
    /// Each reply arrives in two packets.
    SplitsReplies "splits-replies";
    /// Replies have fields that the protocol does not define.
    ExtraFields "extra-fields";
    /// Each node lists the elements of a set in an order of its own.
    UnorderedSets "unordered-sets";
    /// Each request is logged.
    NoisyLogs "noisy-logs";
    /// Errors that the server has handled are logged, with a stack trace.
    AlarmingLogs "alarming-logs";
    /// The output has long lines, terminal escapes and invalid UTF-8.
    BinaryLogs "binary-logs";
    /// A pid file and a file of statistics lie outside the data directory.
    FilesOutside "files-outside";
    /// A log outside the run's directory gets a line every second, which is synced and never read.
    AuditLogOutside "audit-log-outside";
    /// A file of statistics in the data directory is replaced every second, and never synced.
    ScratchFiles "scratch-files";
    /// The log is stored in hexadecimal, so values do not appear on disk as they were written.
    EncodedData "encoded-data";
    /// The server reports assertions that hold, and one that is never reached.
    TrueAssertions "true-assertions";
    /// The log lies outside the data directory, where no power loss reaches it.
    DataAtFixedPath "data-at-fixed-path";
    /// Only the first half of the report of a true assertion is written.
    TornAssertion "torn-assertion";
}

impl Quirk {
    /// Whether it could hide a failure from Ordeal, so that a run may rightly end as unknown.
    pub fn is_blinding(self) -> bool {
        matches!(self, Quirk::DataAtFixedPath | Quirk::TornAssertion)
    }
}
