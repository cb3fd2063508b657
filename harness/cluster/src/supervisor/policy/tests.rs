//! Scripts of events for one node, with the decisions that must follow.

use ordeal_system::ToleratedExits::{Always, AtStart, Never};

use self::Line::{Is, Progress, Step};
use super::Command::{AllowExit, AllowExitBriefly, ForbidExit};
use super::Event::{ClusterReady, Listening, Restarting, Settled, Spawning};
use super::Repair::{GiveUp, Restart};
use super::*;
use crate::liveness::Liveness::{
    Abandoned, CrashLoop, Crashed, Exited, Faulted, Hung, Lost, Running, Stopped,
};

/// With this, a crash is early within 4 s.
const START_TIME: Duration = Duration::from_secs(1);
const SERVER: Rules = Rules {
    exits: Never,
    has_ports: true,
    start_timeout: Duration::from_secs(60),
    repairs_damage: false,
    is_spare: false,
};
/// It exits until its database is up, and has no port.
const WORKER: Rules = Rules { exits: AtStart, has_ports: false, ..SERVER };

/// One line of a script.
#[derive(Debug)]
enum Line {
    /// The node's processes are now in this state.
    Is(Observation),
    /// An event at this second, and the command that must follow.
    Step(u64, Event, Option<Command>),
    Progress(StartProgress),
}

#[test]
fn an_exit_is_allowed_until_a_start_succeeds_or_times_out() {
    run(SERVER, &[Step(0, Spawning, None), Step(1, Restarting, None), Step(2, Listening, Some(ForbidExit))]);
    run(
        Rules { exits: AtStart, ..SERVER },
        &[
            Step(0, Spawning, Some(AllowExit)),
            Is(node(Exited)),
            Step(59, Spawning, Some(AllowExit)),
            Step(60, Spawning, None),
            // With ports, only a success renews the time.
            Is(node(Stopped)),
            Step(61, Spawning, None),
            Step(62, Listening, Some(ForbidExit)),
            Is(crashed_after(&[9])),
            Step(200, Spawning, Some(AllowExit)),
            Step(200, Restarting, None),
        ],
    );
    run(
        Rules { exits: Always, ..SERVER },
        &[
            Step(0, Spawning, Some(AllowExit)),
            Step(1, ClusterReady { has_ready_probe: false }, None),
            Step(100, Spawning, Some(AllowExit)),
            Step(160, Spawning, None),
            Step(161, Listening, None),
        ],
    );
}

#[test]
fn a_node_without_ports_retries_after_a_kill_but_not_after_a_crash() {
    run(
        WORKER,
        &[
            Step(0, Spawning, Some(AllowExit)),
            Is(node(Exited)),
            Step(60, Spawning, None),
            Is(node(Stopped)),
            Step(100, Spawning, Some(AllowExit)),
            Step(100, Restarting, Some(AllowExitBriefly)),
            Is(crashed_after(&[20])),
            Step(120, Spawning, None),
        ],
    );
}

#[test]
fn a_node_without_ports_or_a_probe_must_settle() {
    run(
        WORKER,
        &[
            Step(0, Spawning, Some(AllowExit)),
            Is(running(1)),
            Progress(StartProgress::Starting),
            Step(1, ClusterReady { has_ready_probe: false }, None),
            Progress(StartProgress::Started),
            Step(3, Settled, Some(ForbidExit)),
            Progress(StartProgress::AskPorts),
            Is(node(Stopped)),
            Step(10, Spawning, Some(AllowExit)),
            Is(running(2)),
            Progress(StartProgress::Starting),
            Is(running(3)),
            Progress(StartProgress::AskPorts),
        ],
    );
    run(WORKER, &[Step(0, ClusterReady { has_ready_probe: true }, Some(ForbidExit))]);
    run(SERVER, &[Step(0, ClusterReady { has_ready_probe: false }, Some(ForbidExit))]);
}

#[test]
fn a_node_stays_up_once_it_has_clearly_outlived_its_last_start() {
    for (rules, exited_after, needed) in [(WORKER, 0, 3), (WORKER, 2, 4), (WORKER, 20, 23), (SERVER, 0, 10)] {
        let exited_after = Duration::from_secs(exited_after);
        let policy = Policy::new(rules);
        assert!(policy.has_stayed_up(&Observation { exited_after, ..running(needed) }), "{needed}");
        assert!(!policy.has_stayed_up(&Observation { exited_after, ..running(needed - 1) }), "{needed}");
    }
    assert!(!Policy::new(WORKER).has_stayed_up(&node(Exited)));
}

#[test]
fn a_failed_node_is_restarted_unless_its_starts_keep_failing() {
    let corrupted = Observation { is_corrupted: true, ..node(Stopped) };
    // The state, and the repairs during faults and after them.
    for (rules, node, liveness, during, after) in [
        (SERVER, running(1), Running, None, None),
        (SERVER, node(Stopped), Stopped, None, Some(Restart)),
        (SERVER, node(Faulted), Faulted, None, Some(Restart)),
        (SERVER, node(Exited), Exited, Some(Restart), Some(Restart)),
        (SERVER, node(Hung), Hung, Some(GiveUp), Some(GiveUp)),
        (SERVER, crashed_after(&[1, 1]), Crashed, Some(Restart), Some(Restart)),
        (SERVER, crashed_after(&[90, 3, 3]), CrashLoop, Some(GiveUp), Some(GiveUp)),
        (SERVER, crashed_after(&[1, 1, 4]), Crashed, Some(Restart), Some(Restart)),
        (SERVER, crashed_after(&[1, 1, 4, 1]), Crashed, Some(Restart), Some(Restart)),
        (SERVER, Observation { liveness: Running, ..crashed_after(&[1, 1, 1]) }, Running, None, None),
        (SERVER, Observation { is_discarded: true, ..crashed_after(&[1]) }, Crashed, None, None),
        (SERVER, corrupted.clone(), Stopped, None, None),
        (Rules { repairs_damage: true, ..SERVER }, corrupted, Stopped, None, Some(Restart)),
        (Rules { is_spare: true, ..SERVER }, node(Stopped), Stopped, None, None),
        (Rules { is_spare: true, ..SERVER }, crashed_after(&[1]), Crashed, Some(Restart), Some(Restart)),
    ] {
        let policy = Policy::new(rules);
        assert_eq!(policy.liveness(&node, START_TIME), liveness, "{node:?}");
        assert_eq!(policy.repair(&node, START_TIME, false), during, "{node:?}");
        assert_eq!(policy.repair(&node, START_TIME, true), after, "{node:?}");
    }
}

#[test]
fn a_node_stays_given_up_until_it_is_replaced() {
    let now = Instant::now();
    let node = node(Hung);
    let mut policy = Policy::new(SERVER);
    for (event, liveness) in [
        (Event::Failed, Lost),
        (Listening, Lost),
        (Event::Abandoned, Abandoned),
        (Event::Failed, Abandoned),
        (Event::Replaced, Hung),
    ] {
        policy.step(event, &node, now);
        assert_eq!(policy.liveness(&node, START_TIME), liveness, "{event:?}");
        assert_eq!(policy.repair(&node, START_TIME, true).is_some(), liveness == Hung, "{event:?}");
        assert_eq!(policy.is_expected(&node), liveness == Hung, "{event:?}");
        assert_eq!(policy.is_to_blame(&node, now), liveness == Lost, "{event:?}");
    }
}

#[test]
fn a_crash_explains_only_the_errors_of_work_that_began_before_it() {
    let at = Instant::now();
    let node = Observation { last_crash: Some(at), ..running(1) };
    assert!(Policy::new(SERVER).is_to_blame(&node, at));
    assert!(!Policy::new(SERVER).is_to_blame(&node, at + Duration::from_millis(1)));
}

#[test]
fn an_exit_during_a_start_is_repeated_only_if_it_was_allowed() {
    for (exits, liveness, has_finished, may_start_partly, expected) in [
        (AtStart, Exited, false, false, BootExit::Respawn),
        (AtStart, Exited, true, true, BootExit::FailBoot),
        (Always, Exited, true, false, BootExit::Respawn),
        (Always, Crashed, false, false, BootExit::FailBoot),
        (Never, Crashed, false, true, BootExit::LeaveOut),
        (Never, Stopped, false, true, BootExit::FailBoot),
    ] {
        let decided =
            Policy::new(Rules { exits, ..SERVER }).boot_exit(&node(liveness), has_finished, may_start_partly);
        assert_eq!(decided, expected, "{exits:?}, {liveness:?}");
    }
    for (exits, liveness, expected) in
        [(AtStart, Exited, true), (Always, Exited, true), (Never, Exited, false), (Always, Faulted, false)]
    {
        let decided = Policy::new(Rules { exits, ..SERVER }).repeats_restart(&node(liveness));
        assert_eq!(decided, expected, "{exits:?}, {liveness:?}");
    }
}

#[track_caller]
fn run(rules: Rules, script: &[Line]) {
    let origin = Instant::now();
    let mut policy = Policy::new(rules);
    let mut node = Observation::default();
    for (number, line) in (1..).zip(script) {
        match line {
            Is(observation) => node = observation.clone(),
            Step(second, event, expected) => {
                let command = policy.step(*event, &node, origin + Duration::from_secs(*second));
                assert_eq!(command, *expected, "line {number}: {line:?}");
            }
            Progress(expected) => assert_eq!(policy.start_progress(&node), *expected, "line {number}"),
        }
    }
}

fn node(liveness: Liveness) -> Observation {
    Observation { liveness, ..Observation::default() }
}

fn running(seconds: u64) -> Observation {
    Observation { uptime: Some(Duration::from_secs(seconds)), ..node(Running) }
}

/// Returns a node whose latest starts have crashed after so many seconds each.
fn crashed_after(seconds: &[u64]) -> Observation {
    Observation { crashed_after: seconds.iter().copied().map(Duration::from_secs).collect(), ..node(Crashed) }
}
