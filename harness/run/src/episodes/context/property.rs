//! The properties in which built-in episodes differ. The catalogue says which episode has which.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Property {
    /// Its goal includes a failover.
    NeedsFailover,
    /// It replaces those episodes in a system that has no failover.
    ReplacesFailover,
    /// A plan can open with it to measure the failover time.
    MeasuresFailover,
    /// A run with `--vary episodes` draws it only if `--nemesis` names it. Runs without it catch its mutants too.
    Redundant,
    /// A search can wait for its events during it, so a trap may interrupt it at any wait. One that changes members or
    /// files has to finish what it began.
    Phase,
    /// It strikes at file-system calls.
    StrikesCalls,
    /// It looks for stale reads, so it often draws an idle load.
    SeeksStaleReads,
    /// It attacks only links, which even a node that is alone in its role has.
    OfLinks,
    /// It injects one fault of the kind that it is named after.
    OfKind,
    /// A schedule can give it `during`, and steps that wait for events.
    TakesSteps,
    /// A schedule can give it the steps of a walk.
    TakesWalk,
    /// A schedule can name its file.
    TakesFile,
}
