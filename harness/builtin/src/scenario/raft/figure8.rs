//! Leaders that fail right after accepting a write: TestFigure8, TestUnreliableAgree, TestFigure8Unreliable.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use ordeal_base::threads::alongside;
use ordeal_client::wire::NodeId;

use crate::scenario::context::Testbed;
use crate::scenario::context::client::RecordingClient;
use crate::scenario::{Halt, Step};

scenarios! {
    defaults { nodes: 5 }

    /// In up to 1000 rounds every node gets a write and the leader is killed soon after; restarts keep a
    /// majority up.
    "figure8" { source: "TestFigure8 2C/3C", seconds: 35, script: figure8 }
    /// 49 rounds of five concurrent operations, with messages between nodes dropped and delayed.
    "unreliable-agree" { source: "TestUnreliableAgree 2C/3C", seconds: 15, script: unreliable_agree }
    /// Like figure8, with partitions instead of kills, an unreliable network, and replies delayed by seconds.
    "figure8-unreliable" { source: "TestFigure8Unreliable 2C/3C", seconds: 60, script: figure8_unreliable }
}

const TURNS: u32 = 1_000;
/// Ends the fault loop early on a busy machine, where restarts are slow.
const FAULT_TIME_MAX: Duration = Duration::from_secs(60);
/// The target number of leader failures.
const LEADERS_WANTED: u32 = 20;
/// How long a writer waits for an acknowledgement: longer than a commit, shorter than an election.
const TIMEOUT: Duration = Duration::from_millis(150);

/// A thread that writes to one node on request, without blocking the script.
struct Writer {
    node: NodeId,
    keys: SyncSender<String>,
}

/// Runs `inject` with a writer for every node.
fn with_writers(testbed: &mut Testbed<'_>, inject: impl FnOnce(&mut Testbed<'_>, &[Writer]) -> Step) -> Step {
    let (mut writers, mut clients) = (Vec::new(), Vec::new());
    for node in testbed.nodes() {
        // One request may queue while another is pending.
        let (keys, queue) = sync_channel(1);
        writers.push(Writer { node, keys });
        clients.push((testbed.factory.client_at(&[node], TIMEOUT)?, queue));
    }
    // Dropping the writers ends the threads.
    alongside(clients, |(client, queue), _| write(client, &queue), move || inject(testbed, &writers))
        .map(drop)
}

fn write(mut client: RecordingClient, keys: &Receiver<String>) -> Step {
    keys.iter().try_for_each(|key| client.put(&key, &key).map(|_| ()))
}

/// Submits a write with a unique key to each of these nodes.
fn submit(writers: &[Writer], at: &[NodeId], turn: u32) {
    for writer in writers.iter().filter(|writer| at.contains(&writer.node)) {
        // A busy writer already has a pending write, which is enough.
        let _ = writer.keys.try_send(format!("f{turn}-{}", writer.node));
    }
}

/// Sleeps: usually too briefly for a commit, and sometimes long enough for an election.
fn random_pause(testbed: &mut Testbed<'_>) -> Step {
    if testbed.random_percent(10) { testbed.pause_up_to(500) } else { testbed.pause_up_to(13) }
}

fn figure8(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(1)?;
    with_writers(testbed, |testbed, writers| {
        let (since, mut killed, mut turns) = (Instant::now(), 0u32, 0u32);
        while turns < TURNS && since.elapsed() < FAULT_TIME_MAX {
            let up = testbed.up();
            submit(writers, &up, turns);
            random_pause(testbed)?;
            if let Some(leader) = testbed.leader_now().filter(|leader| testbed.up().contains(leader)) {
                testbed.crash(leader)?;
                killed += 1;
            }
            let down = testbed.down();
            if testbed.up().len() < testbed.majority() {
                let node = testbed.random_node(&down);
                testbed.restart(node)?;
            }
            turns += 1;
            testbed.progress(|| format!("{turns} turns, {killed} leaders killed"));
        }
        testbed.note("turns", f64::from(turns), "");
        testbed.at_least("leaders killed", f64::from(killed), f64::from(LEADERS_WANTED), "");
        Ok(())
    })?;
    let down = testbed.down();
    testbed.restart_all(&down)?;
    let all = testbed.nodes().len();
    testbed.agree(all)?;
    Ok(())
}

fn figure8_unreliable(testbed: &mut Testbed<'_>) -> Step {
    testbed.unreliable(true)?;
    testbed.agree(1)?;
    with_writers(testbed, |testbed, writers| {
        let (since, mut cut, mut turns) = (Instant::now(), 0u32, 0u32);
        let mut isolated = BTreeSet::new();
        // Elections are slow while replies are delayed, so continue until enough leaders have been isolated.
        while (turns < TURNS || cut < LEADERS_WANTED) && since.elapsed() < FAULT_TIME_MAX {
            if turns == 200 {
                testbed.long_reordering(true)?;
            }
            let all = testbed.nodes();
            submit(writers, &all, turns);
            random_pause(testbed)?;
            if let Some(leader) = testbed.leader_now()
                && testbed.random_percent(50)
            {
                isolated.insert(leader);
                testbed.isolate_quickly(isolated.clone())?;
                cut += 1;
            }
            if all.len() - isolated.len() < testbed.majority() {
                let candidates: Vec<NodeId> = isolated.iter().copied().collect();
                isolated.remove(&testbed.random_node(&candidates));
                testbed.isolate_quickly(isolated.clone())?;
            }
            turns += 1;
            testbed.progress(|| format!("{turns} turns, {cut} leaders cut off"));
        }
        testbed.note("turns", f64::from(turns), "");
        testbed.at_least("leaders cut off", f64::from(cut), 5.0, "");
        Ok(())
    })?;
    // The network stays unreliable, so old replies keep arriving.
    testbed.connect_all_quickly()?;
    let all = testbed.nodes().len();
    testbed.agree(all)?;
    Ok(())
}

fn unreliable_agree(testbed: &mut Testbed<'_>) -> Step {
    const ROUNDS: u32 = 49;
    testbed.unreliable(true)?;
    let timeout = crate::scenario::context::expect::AGREE_TIME_MAX;
    let mut clients = testbed.factory.clients(4, timeout)?;
    for round in 0..ROUNDS {
        let append = |(number, client): (usize, &mut RecordingClient), _: &_| {
            client.append(&format!("u{number}"), &format!("h{number}-{round},"))
        };
        let (acknowledged, _) = alongside(clients.iter_mut().enumerate(), append, || testbed.agree(1))?;
        if acknowledged.contains(&false) {
            return Halt::limit_missed(format!(
                "round {round}: not all of five operations completed within 10 s"
            ));
        }
        testbed.progress(|| format!("round {round} of {ROUNDS}"));
    }
    testbed.unreliable(false)?;
    testbed.agree(5)?;
    Ok(())
}
