//! A transaction manager, which makes faults meet transactions that are open or prepared.
//!
//! Some of the workload's transactions commit in two phases. Such an operation succeeds only when `COMMIT PREPARED` is
//! acknowledged. Once it may have been prepared, any error leaves its outcome unknown.
//!
//! An operation is over too soon for most faults, so a client also runs *long* transactions now and then. Each stays
//! open for seconds, and then prepared for seconds. It writes a row of its own and is not serializable, so it neither
//! blocks nor aborts the workload.
//!
//! A prepared transaction outlives its client and its server, and may turn up on a promoted standby. Its name therefore
//! holds all that a manager would log: when its owner gives it up, and whether it is then committed or rolled back.
//! Every client regularly resolves those that are overdue. That includes the clients of the final reads and of crash
//! tests, so no lock outlasts a recovery for long.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};

use ordeal_base::units::millis;

use super::super::{Rejected, Socket};
use super::wire::{literal, log_in, query, query_expecting};

/// One writing transaction in this many commits in two phases.
const TWO_PHASE_EVERY: u64 = 4;
/// How long such a transaction is left to its owner.
const OWNER_TIME: Duration = Duration::from_secs(1);
const RECOVERY_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time for which a long transaction is open, and also for which it is prepared.
const PHASE_TIME_MAX: Duration = Duration::from_secs(3);
/// The longest pause between two of them. Ten clients then have one in each phase for about two thirds of the time.
const PAUSE_MAX: Duration = Duration::from_secs(24);
/// The server ends a long transaction whose client has turned to another node, since it holds back vacuum.
const BEGIN_LONG: &str =
    "begin isolation level repeatable read; set local idle_in_transaction_session_timeout = '20s'";

/// The SQLSTATEs with which `PREPARE TRANSACTION` rolls back: a serialization failure, no free slot, and no slots at all.
const NOT_PREPARED: [&str; 3] = ["40001", "53200", "55000"];
/// Those of a prepared transaction that another client has resolved, or is resolving.
const TAKEN: [&str; 2] = ["42704", "55000"];

pub(super) struct Manager {
    server: SocketAddr,
    /// Whether `max_prepared_transactions` was positive at the last recovery.
    can_prepare: bool,
    commits: u64,
    recovery_due: Instant,
    /// The connection of the long transaction, while that is open.
    open: Option<Socket>,
    /// When the long transaction begins, or stops being open.
    step_due: Instant,
}

/// The name of a prepared transaction: `ordeal-DUE-NONCE`.
struct Name {
    /// When any client may resolve it, on the harness's clock, which no fault changes.
    due_unix_ms: u64,
    /// Makes it unique, and decides how it is resolved.
    nonce: u64,
}

impl Manager {
    pub(super) fn new(server: SocketAddr) -> Manager {
        let now = Instant::now();
        Manager {
            server,
            can_prepare: false,
            commits: 0,
            recovery_due: now,
            open: None,
            step_due: now + up_to(PAUSE_MAX / 2),
        }
    }

    pub(super) fn is_recovery_due(&self, now: Instant) -> bool {
        now >= self.recovery_due
    }

    /// Resolves the prepared transactions that are overdue, if the server is a primary.
    pub(super) fn recover(&mut self, socket: &mut Socket) -> anyhow::Result<()> {
        let slots = query(socket, "show max_prepared_transactions")?;
        self.can_prepare = slots.as_deref() != Some("0");
        let sql = "select coalesce(string_agg(gid, ' '), '') from pg_prepared_xacts \
                   where database = current_database() and not pg_is_in_recovery()";
        let names = query(socket, sql)?;
        for name in names.as_deref().unwrap_or_default().split(' ').filter_map(Name::parse) {
            if name.due_unix_ms > unix_ms() {
                continue;
            }
            let decision = if name.nonce.is_multiple_of(2) { "commit" } else { "rollback" };
            let resolution = query_expecting(socket, &format!("{decision} prepared '{name}'"), &TAKEN);
            if let Err(error) = resolution
                && !error.is::<Rejected>()
            {
                return Err(error);
            }
        }
        self.recovery_due = Instant::now() + RECOVERY_INTERVAL;
        Ok(())
    }

    /// Commits a writing transaction of the workload, in one phase or in two.
    pub(super) fn commit(&mut self, socket: &mut Socket) -> anyhow::Result<()> {
        self.commits += 1;
        if !self.can_prepare || !self.commits.is_multiple_of(TWO_PHASE_EVERY) {
            return query(socket, "commit").map(drop);
        }
        let name = prepare(socket, OWNER_TIME)?;
        // No error shows that it was rolled back, because another client may have committed it.
        query_expecting(socket, &format!("commit prepared '{name}'"), &[]).map(drop)
    }

    /// Takes the next step of the long transaction, if one is due. It follows a write, which only a primary takes.
    pub(super) fn advance_long_transaction(&mut self, now: Instant, deadline: Instant) {
        if now < self.step_due {
            return;
        }
        // An error only ends the long transaction early. It is no part of any operation.
        match self.open.take() {
            None => self.open = self.begin_long(deadline).ok(),
            Some(socket) => _ = self.leave_long(socket, deadline),
        }
        self.step_due = now + up_to(if self.open.is_some() { PHASE_TIME_MAX } else { PAUSE_MAX });
    }

    fn begin_long(&self, deadline: Instant) -> anyhow::Result<Socket> {
        let mut socket = Socket::connect(self.server, deadline)?;
        log_in(&mut socket)?;
        let key = literal(&format!("long-{}", random()));
        query(&mut socket, &format!("{BEGIN_LONG}; insert into ordeal values ({key}, '0')"))?;
        Ok(socket)
    }

    /// Leaves the long transaction prepared, for whichever client finds it overdue.
    fn leave_long(&self, mut socket: Socket, deadline: Instant) -> anyhow::Result<()> {
        socket.set_deadline(deadline);
        if self.can_prepare {
            prepare(&mut socket, up_to(PHASE_TIME_MAX)).map(drop)
        } else {
            query(&mut socket, "commit").map(drop)
        }
    }
}

impl Name {
    /// Returns `None` for the transaction of another program.
    fn parse(text: &str) -> Option<Name> {
        let (due, nonce) = text.strip_prefix("ordeal-")?.split_once('-')?;
        Some(Name { due_unix_ms: due.parse().ok()?, nonce: nonce.parse().ok()? })
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ordeal-{}-{}", self.due_unix_ms, self.nonce)
    }
}

/// Prepares the current transaction, which other clients leave alone for `time`.
fn prepare(socket: &mut Socket, time: Duration) -> anyhow::Result<Name> {
    let name = Name { due_unix_ms: unix_ms() + millis(time), nonce: random() };
    query_expecting(socket, &format!("prepare transaction '{name}'"), &NOT_PREPARED)?;
    Ok(name)
}

fn unix_ms() -> u64 {
    millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Names must differ between all clients of a server, so this does not come from the run's seed.
fn random() -> u64 {
    RandomState::new().hash_one(())
}

fn up_to(limit: Duration) -> Duration {
    Duration::from_millis(random() % millis(limit))
}
