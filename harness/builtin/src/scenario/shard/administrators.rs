//! Concurrent and partitioned admin clients: TestRecoverCtrler to TestLeaseBasicRefresh.
//!
//! suite: the controller is a client that moves shards itself. Here groups move them, so the scripts check
//! that an interrupted change applies at most once, never overrides a later one, and finishes without its
//! client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::alongside;
use ordeal_client::wire::{
    AdminChange, Cause as ChangeCause, CommandId, Configuration, Decision, GroupId, NodeId,
};
use ordeal_lab::Lab;

use super::reconfigure::{FEW, sixty_keys_in};
use crate::scenario::context::admin::{AdminClient, is_settled, leaving};
use crate::scenario::context::groups::{A, B, C, MOVES_TIME_MAX, NODES};
use crate::scenario::context::load::{Kind, Load};
use crate::scenario::context::{ELECTION, Testbed, ms};
use crate::scenario::{Halt, Step};

scenarios! {
    defaults { nodes: NODES, layout: FEW }

    /// Five times an admin client is cut off while a group that its change needs is down; the change finishes
    /// without it.
    "recover-administrator" {
        source: "TestRecoverCtrler 5B",
        seconds: 40,
        script: |testbed| recovery(testbed, Recovery { rounds: 5, restarts: false, clients: 0, unreliable: false }),
    }
    /// Four admin clients add and remove groups concurrently; no change is lost.
    "concurrent-administrators-reliable" {
        source: "TestConcurrentReliable 5C", seconds: 10, script: |testbed| concurrent(testbed, false)
    }
    /// Four admin clients add and remove groups over a lossy network; each command applies at most once.
    "concurrent-administrators-unreliable" {
        source: "TestAcquireLockConcurrentUnreliable 5C, TestAcquireLockConcurrentReliable N25L",
        seconds: 15,
        script: |testbed| concurrent(testbed, true),
    }
    /// An admin client adds a group that is down and is cut off; the change finishes later, and a retry does
    /// not repeat it.
    "partition-administrator-join" {
        source: "TestPartitionControllerJoin 5C", seconds: 15, script: partition_join
    }
    /// Five times an admin client is cut off during a change, another makes the next change, and the first
    /// reconnects.
    "partition-recovery-reliable-no-clerk" {
        source: "TestPartitionRecoveryReliableNoClerk 5C, TestPartitionRecovery N25L",
        seconds: 40,
        script: |testbed| recovery(testbed, Recovery { rounds: 5, restarts: true, clients: 0, unreliable: false }),
    }
    /// Three rounds of admin client partitions over an unreliable network.
    "partition-recovery-unreliable-no-clerk" {
        source: "TestPartitionRecoveryUnreliableNoClerk 5C",
        seconds: 35,
        script: |testbed| recovery(testbed, Recovery { rounds: 3, restarts: true, clients: 0, unreliable: true }),
    }
    /// Five rounds of admin client partitions while five clients put and get.
    "partition-recovery-reliable-clerks" {
        source: "TestPartitionRecoveryReliableClerks 5C",
        seconds: 40,
        script: |testbed| recovery(testbed, Recovery { rounds: 5, restarts: true, clients: 5, unreliable: false }),
    }
    /// Three rounds of admin client partitions while five clients put and get over an unreliable network.
    "partition-recovery-unreliable-clerks" {
        source: "TestPartitionRecoveryUnreliableClerks 5C",
        seconds: 35,
        script: |testbed| recovery(testbed, Recovery { rounds: 3, restarts: true, clients: 5, unreliable: true }),
    }
    /// An admin client never waits for one that has exited or is cut off, and a change based on an old
    /// configuration is rejected.
    "no-lease" {
        source: "TestLeaseBasicRelease TestLeaseBasicExpire TestLeaseBasicRefresh N25L",
        seconds: 12,
        script: no_lease,
    }
}

/// The timeout of an admin client that will be cut off.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// An admin client and the log of its commands.
struct TrackedAdmin {
    admin: AdminClient,
    commands: Vec<Command>,
}

struct Command {
    id: CommandId,
    base: u64,
    change: AdminChange,
    reply: Option<Decision>,
}

impl TrackedAdmin {
    fn new(admin: AdminClient) -> TrackedAdmin {
        TrackedAdmin { admin, commands: Vec::new() }
    }

    /// Submits a change once, and returns the reply.
    fn submit(&mut self, base: u64, change: AdminChange) -> Option<Decision> {
        let id = CommandId::new();
        let reply = self.admin.try_change(id, base, &change);
        self.commands.push(Command { id, base, change, reply: reply.clone() });
        reply
    }

    /// Retries every command that has had no reply.
    fn retry_unanswered(&mut self) {
        for command in self.commands.iter_mut().filter(|command| command.reply.is_none()) {
            command.reply = self.admin.try_change(command.id, command.base, &command.change);
        }
    }

    /// Alternately adds and removes a group, until `stop` is set or a request times out.
    fn toggle(&mut self, group: u32, stop: &Latch) {
        while !stop.is_set() {
            let Ok(now) = self.admin.newest() else { return };
            let is_present = now.groups.get(&GroupId(group)).is_some_and(|info| !info.leaving);
            let change = if is_present { leaving(&[group]) } else { self.admin.joining(&[group]) };
            match self.submit(now.number, change) {
                Some(Decision::Done { .. }) => {
                    let until = |now: &Configuration| is_settled(now) || stop.is_set();
                    if self.admin.wait(MOVES_TIME_MAX, until).is_err() {
                        return;
                    }
                }
                Some(Decision::Conflict { .. } | Decision::Refused(_)) => {}
                None => return,
            }
        }
    }
}

/// Checks replies against the configuration history: an accepted command applies exactly once, and a rejected
/// one never. Returns how many applied.
fn check_replies<'a>(
    history: &[Configuration],
    commands: impl IntoIterator<Item = &'a Command>,
) -> Step<u32> {
    let mut changes_by_command: BTreeMap<CommandId, Vec<(u64, &AdminChange)>> = BTreeMap::new();
    for configuration in history {
        if let ChangeCause::Requested { command, change } = &configuration.cause {
            changes_by_command.entry(*command).or_default().push((configuration.number, change));
        }
    }
    let mut applied_count = 0;
    for command in commands {
        let applied = changes_by_command.get(&command.id).map_or(&[][..], Vec::as_slice);
        let is_consistent = match (&command.reply, applied) {
            (Some(Decision::Done { number }), [(at, change)]) => number == at && **change == command.change,
            (Some(Decision::Conflict { .. } | Decision::Refused(_)), []) | (None, []) => true,
            (None, [(_, change)]) => **change == command.change,
            (Some(_) | None, _) => false,
        };
        if !is_consistent {
            return Halt::violation(format!(
                "{:?} based on configuration {} got the reply {:?}, but the history has {applied:?}",
                command.change, command.base, command.reply
            ));
        }
        applied_count += u32::from(!applied.is_empty());
    }
    Ok(applied_count)
}

impl Testbed<'_> {
    /// Creates an admin client that uses the last node's links, and so is cut off with that node.
    fn admin_via_last_node(&self) -> Step<TrackedAdmin> {
        Ok(TrackedAdmin::new(self.factory.admin_at(&self.lab.dial(self.last_node()), SHORT_TIMEOUT)?))
    }

    fn last_node(&self) -> NodeId {
        *self.nodes().last().expect("twelve nodes")
    }

    fn isolate_last_node(&mut self) -> Step {
        self.isolate_quickly(BTreeSet::from([self.last_node()]))
    }
}

#[derive(Clone, Copy)]
struct Recovery {
    rounds: u32,
    restarts: bool,
    clients: usize,
    unreliable: bool,
}

fn recovery(testbed: &mut Testbed<'_>, options: Recovery) -> Step {
    let expected = sixty_keys_in(testbed, &[A, C])?;
    if options.unreliable {
        testbed.unreliable_for_all(true)?;
    }
    // Separate keys, so that the expected values stay valid.
    let keys: Vec<String> = testbed.key_of_each_shard().iter().map(|key| format!("{{{key}}}busy")).collect();
    let pause = Duration::from_millis(10);
    let load = Load { clients: options.clients, pause, keys, kind: Kind::PutAndGet };
    let script = |testbed: &mut Testbed<'_>| -> Step {
        for round in 0..options.rounds {
            testbed.progress(|| format!("round {} of {}", round + 1, options.rounds));
            run_recovery(testbed, options)?;
        }
        Ok(())
    };
    if options.clients > 0 {
        testbed.with_load(&load, script)?;
    } else {
        script(testbed)?;
    }
    testbed.unreliable_for_all(false)?;
    testbed.check_all(&expected)
}

/// An admin client toggles B. Then A, a party to the migrations, is killed and the client is cut off.
fn run_recovery(testbed: &mut Testbed<'_>, options: Recovery) -> Step {
    let mut first = testbed.admin_via_last_node()?;
    let toggle = |first: &mut TrackedAdmin, stop: &Latch| {
        first.toggle(B, stop);
        Ok(())
    };
    alongside([&mut first], toggle, || cut_off_in_the_middle(testbed))?;
    testbed.restart_groups(&[A])?;
    // The change must finish without the client that requested it.
    let now = testbed.settle(MOVES_TIME_MAX)?;
    if options.restarts {
        // suite: the old client must not undo the new one's change. This command gets no reply, and arrives
        // late or never.
        first.submit(now.number, leaving(&[C]));
        let is_present = now.groups.contains_key(&GroupId(B));
        let number = if is_present { testbed.leave(&[B])? } else { testbed.join(&[B])? };
        testbed.connect_all_quickly()?;
        let since = Instant::now();
        first.retry_unanswered();
        let waited_ms = ms(since.elapsed());
        testbed.at_most("the reconnected admin client gets its replies", waited_ms, REPLY_MS_MAX, "ms");
        for command in &first.commands {
            if let Some(Decision::Done { number: made }) = command.reply
                && made > number
            {
                return Halt::violation(format!(
                    "{:?} was applied after configuration {number}",
                    command.change
                ));
            }
        }
        testbed.settle(MOVES_TIME_MAX)?;
    } else {
        testbed.connect_all_quickly()?;
    }
    let history = testbed.admin()?.history()?;
    let applied_count = check_replies(&history, &first.commands)?;
    testbed.at_least("applied changes of the cut-off admin client", f64::from(applied_count), 1.0, "");
    Ok(())
}

/// suite: 100 ms. Here a client first waits 500 ms on the cut connection, and then reconnects.
const REPLY_MS_MAX: f64 = 1_000.0;

fn cut_off_in_the_middle(testbed: &mut Testbed<'_>) -> Step {
    testbed.pause(ELECTION)?;
    testbed.pause_up_to(400)?;
    testbed.kill_groups(&[A])?;
    testbed.pause(ELECTION)?;
    testbed.isolate_last_node()
}

fn concurrent(testbed: &mut Testbed<'_>, unreliable: bool) -> Step {
    let expected = sixty_keys_in(testbed, &[A])?;
    testbed.unreliable_for_all(unreliable)?;
    let mut admins = Vec::new();
    // Two clients compete for group C.
    for group in [1, B, C, C] {
        admins.push((group, TrackedAdmin::new(testbed.factory.admin()?)));
    }
    let toggle = |(group, mut tracked): (u32, TrackedAdmin), stop: &Latch| {
        tracked.toggle(group, stop);
        tracked.retry_unanswered();
        Ok(tracked.commands)
    };
    let (commands, ()) = alongside(admins, toggle, || testbed.pause(4 * ELECTION))?;
    let commands = Vec::from_iter(commands.into_iter().flatten());
    testbed.unreliable_for_all(false)?;
    let conflicts =
        commands.iter().filter(|command| matches!(command.reply, Some(Decision::Conflict { .. }))).count();
    testbed.settle(MOVES_TIME_MAX)?;
    let history = testbed.admin()?.history()?;
    let applied_count = check_replies(&history, &commands)?;
    testbed.at_least("changes applied", f64::from(applied_count), 4.0, "");
    testbed.note("conflicting changes", conflicts as f64, "");
    testbed.check_all(&expected)
}

fn partition_join(testbed: &mut Testbed<'_>) -> Step {
    let expected = sixty_keys_in(testbed, &[A, C])?;
    testbed.kill_groups(&[B])?;
    let mut first = testbed.admin_via_last_node()?;
    let now = first.admin.newest()?;
    let change = first.admin.joining(&[B]);
    let reply = first.submit(now.number, change);
    let Some(Decision::Done { number }) = reply else {
        return Halt::limit_missed(format!("adding a group that is down got the reply {reply:?}"));
    };
    testbed.stays_unsettled(ELECTION)?;
    testbed.isolate_last_node()?;
    testbed.stays_unsettled(ELECTION)?;
    testbed.restart_groups(&[B])?;
    testbed.settle(MOVES_TIME_MAX)?;
    let after = testbed.leave(&[C])?;
    testbed.settle(MOVES_TIME_MAX)?;
    testbed.connect_all_quickly()?;
    // Retry as if the reply had been lost, and then submit a change with an outdated base.
    first.commands.iter_mut().for_each(|command| command.reply = None);
    first.retry_unanswered();
    let late = first.submit(number, leaving(&[B]));
    if !matches!(late, Some(Decision::Conflict { current }) if current >= after) {
        return Halt::violation(format!(
            "a change based on configuration {number} got the reply {late:?}, although {after} exists"
        ));
    }
    let history = testbed.admin()?.history()?;
    check_replies(&history, &first.commands)?;
    if first.commands[0].reply != reply {
        return Halt::violation(format!(
            "the reply was {reply:?}, but the retry got {:?}",
            first.commands[0].reply
        ));
    }
    testbed.check_all(&expected)
}

/// suite: changes need a lease, available within 1 s of its release or expiry and not before. Here there is
/// no lease, and a change with an outdated base is rejected.
fn no_lease(testbed: &mut Testbed<'_>) -> Step {
    const AT_ONCE: Duration = Duration::from_secs(1);
    testbed.keep_only(&[A, C])?;
    let mut second = TrackedAdmin::new(testbed.factory.admin()?);
    let mut at_once = |testbed: &mut Testbed<'_>, name: &str| -> Step {
        let since = Instant::now();
        let number = second.admin.newest()?.number;
        let is_present = second.admin.newest()?.groups.contains_key(&GroupId(B));
        let change = if is_present { leaving(&[B]) } else { second.admin.joining(&[B]) };
        match second.submit(number, change) {
            Some(Decision::Done { .. }) => {}
            reply => {
                return Halt::limit_missed(format!(
                    "{name}: a change based on the latest configuration got the reply {reply:?}"
                ));
            }
        }
        testbed.at_most(name, ms(since.elapsed()), ms(AT_ONCE), "ms");
        testbed.settle(MOVES_TIME_MAX).map(|_| ())
    };
    // Release: the first client makes a change and exits.
    let mut first = testbed.admin_via_last_node()?;
    let base = first.admin.newest()?.number;
    first.submit(base, leaving(&[C]));
    testbed.settle(MOVES_TIME_MAX)?;
    drop(first);
    at_once(testbed, "change after another client has exited")?;
    // Refresh: the first client stays active, and a change based on an earlier configuration conflicts.
    let mut first = testbed.admin_via_last_node()?;
    let base = first.admin.newest()?.number;
    let change = first.admin.joining(&[C]);
    let early = first.submit(base, change);
    let late = testbed.admin()?.try_change(CommandId::new(), base, &leaving(&[A]));
    if !matches!((&early, &late), (Some(Decision::Done { .. }), Some(Decision::Conflict { .. }))) {
        return Halt::violation(format!(
            "two changes based on configuration {base} got the replies {early:?} and {late:?}"
        ));
    }
    testbed.settle(MOVES_TIME_MAX)?;
    // Expire: the first client is cut off in the middle of a change.
    let base = first.admin.newest()?.number;
    testbed.isolate_last_node()?;
    first.submit(base, leaving(&[A]));
    at_once(testbed, "change after another client is cut off")?;
    testbed.connect_all_quickly()?;
    first.retry_unanswered();
    let history = testbed.admin()?.history()?;
    check_replies(&history, &first.commands).map(|_| ())
}
