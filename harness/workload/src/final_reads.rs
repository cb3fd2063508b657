//! The reads after healing.
//!
//! Every node that serves reads is asked for every object, because a replica that has diverged shows only to
//! those who read it. A replica may also just be catching up, so a read is repeated while the nodes disagree.
//! The retries and the checker both compare each node's last answer, even if it came by a redirection.
//!
//! The workload's own clients make the reads. A new one may be a process whose start takes longer than a read may.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use ordeal_system::op::{Completion, Op, Value};

use super::Stopped;
use super::workers::Worker;

/// The pause after a failed read. An election takes a few such pauses.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A node that answers no read for this long serves none, like the standby of many systems.
const NODE_SILENCE_MAX: Duration = Duration::from_secs(3);
/// The pause between two rounds of reads, while replicas disagree.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// A node gets one reader for so many reads, up to the limit below. A read through a replicated log can take 100 ms.
const READS_PER_READER: usize = 50;
const READERS_PER_NODE_MAX: usize = 9;

type GiveUp<'a> = &'a (dyn Fn() -> bool + Sync);
/// The answers by the position of their read, in a form that is equal if they agree.
type Answers = BTreeMap<usize, String>;

/// Reads every key once, sharing the work among the workers and retrying until `should_give_up` returns true. Returns
/// the number of keys that could not be read.
///
/// # Errors
/// If the history could not be recorded.
pub fn final_reads(
    mut workers: Vec<Worker>,
    should_give_up: &(dyn Fn() -> bool + Sync),
) -> anyhow::Result<usize> {
    let Some(first) = workers.first() else { return Ok(0) };
    let reads = first.part.final_reads()?;
    workers.retain(Worker::is_roaming);
    let all = Vec::from_iter(0..reads.len());
    Ok(reads.len() - read(&mut workers, &reads, &all, Duration::MAX, should_give_up)?.len())
}

impl Stopped for Vec<Worker> {
    fn finish(
        mut self: Box<Self>,
        down: &[NodeId],
        limit: Duration,
        give_up: GiveUp<'_>,
    ) -> anyhow::Result<usize> {
        let Some(first) = self.first() else { return Ok(0) };
        let reads = first.part.final_reads()?;
        let mut replicas = take_readers(&mut self, reads.len(), down)?;
        let (mut pending, mut unread, mut since) = (Vec::from_iter(0..reads.len()), Vec::new(), None);
        let mut answers: BTreeMap<NodeId, Answers> = BTreeMap::new();
        while !pending.is_empty() && !give_up() {
            let is_silent = |node: &NodeId| answers.get(node).is_some_and(Answers::is_empty);
            let asked = replicas.iter_mut().filter(|(node, _)| !is_silent(node));
            let round = concurrently(asked, |(node, workers)| {
                anyhow::Ok((*node, read(workers, &reads, &pending, NODE_SILENCE_MAX, give_up)?))
            })?;
            for (node, latest) in round {
                answers.entry(node).or_default().extend(latest);
            }
            let of = |at: usize| answers.values().filter_map(move |answers| answers.get(&at));
            if since.is_none() {
                unread.extend(pending.iter().filter(|at| of(**at).next().is_none()));
            }
            pending.retain(|&at| of(at).min() != of(at).max());
            if pending.is_empty() || since.get_or_insert_with(Instant::now).elapsed() >= limit {
                break;
            }
            std::thread::sleep(ROUND_PAUSE);
        }
        self.extend(replicas.into_values().flatten());
        self.retain(Worker::is_roaming);
        for worker in self.iter_mut() {
            worker.begin_final_reads(false);
        }
        let answered = read(&mut self, &reads, &unread, limit, give_up)?;
        let since = Instant::now();
        concurrently(self.iter_mut(), |worker| {
            while let Some((op, pause)) = worker.part.final_op(worker.number)?
                && since.elapsed() < limit
                && !give_up()
            {
                std::thread::sleep(pause);
                if !worker.perform(op)? {
                    std::thread::sleep(RETRY_PAUSE);
                }
            }
            anyhow::Ok(())
        })?;
        Ok(unread.len() - answered.len())
    }
}

/// Returns the readers of each node that is not `down`. They are taken from `workers`, and are new only where too few fit.
fn take_readers(
    workers: &mut Vec<Worker>,
    reads: usize,
    down: &[NodeId],
) -> anyhow::Result<BTreeMap<NodeId, Vec<Worker>>> {
    let count = reads.div_ceil(READS_PER_READER).min(READERS_PER_NODE_MAX);
    let mut nodes = Vec::from_iter(workers[0].part.members.keys().copied());
    nodes.retain(|node| !down.contains(node));
    let mut wanted = Vec::new();
    for &node in &nodes {
        let running = workers.iter().filter(|worker| worker.own_node() == Some(node)).count();
        wanted.extend(std::iter::repeat_n(node, count.saturating_sub(running)));
    }
    let new = Worker::new_readers(workers, &wanted)?;
    let running =
        workers.extract_if(.., |worker| worker.own_node().is_some_and(|node| nodes.contains(&node)));
    let mut readers: BTreeMap<NodeId, Vec<Worker>> = BTreeMap::new();
    for mut reader in running.chain(new) {
        reader.begin_final_reads(true);
        readers.entry(reader.first_node).or_default().push(reader);
    }
    Ok(readers)
}

/// Shares the `pending` reads among workers, until all are answered or none has been for `silence_max`.
fn read(
    workers: &mut [Worker],
    reads: &[Op],
    pending: &[usize],
    silence_max: Duration,
    give_up: GiveUp<'_>,
) -> anyhow::Result<Answers> {
    let queue = Mutex::new(VecDeque::from_iter(pending.iter().copied()));
    let (answers, progress) = (Mutex::new(Answers::new()), Mutex::new(Instant::now()));
    concurrently(workers.iter_mut(), |worker| {
        let mut failures = 0;
        while !give_up() && progress.locked().elapsed() < silence_max {
            let Some(at) = queue.locked().pop_front() else { break };
            if let Some(answer) = comparable(&worker.invoke_once(&reads[at])?) {
                answers.locked().insert(at, answer);
                (*progress.locked(), failures) = (Instant::now(), 0);
                continue;
            }
            // Retried last, so that an unreadable key does not block the others. A node with only some of the
            // shards refuses many reads, so the pause grows.
            queue.locked().push_back(at);
            failures += 1;
            std::thread::sleep((RETRY_PAUSE * failures * failures / 16).min(4 * RETRY_PAUSE));
        }
        anyhow::Ok(())
    })?;
    Ok(std::mem::take(&mut answers.locked()))
}

/// Ignores versions, and the order of a list, which may be a set.
fn comparable(completion: &Completion) -> Option<String> {
    match completion {
        Completion::Answered(answer, _) => Some(format!("{answer:?}")),
        Completion::Ok(Value::Array(elements)) => {
            let mut elements = Vec::from_iter(elements.iter().map(Value::to_string));
            elements.sort_unstable();
            Some(elements.join(","))
        }
        Completion::Ok(value) => Some(value.to_string()),
        Completion::Failed(_) | Completion::Unknown(_) => None,
    }
}
