//! A fake system under test: nodes that only listen, and one in-process store that all clients share. It is
//! linearizable unless it is given a bug.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, ExitCode};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_client::wire::NodeId;
use ordeal_history::models::{SequentialSpec, Store, Txn, TxnOp};
use ordeal_history::{Answer, Call, Claim, KeyTxn, Outcome, Value, Version};
use ordeal_system::{ClientSetup, GroupView, NodeView, Place, System, SystemClient};

/// The request that a node answers with its id.
const IDENTITY_KEY: &[u8] = b"who";

/// The bug to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    None,
    /// Reads return the first value that a key ever had.
    StaleReads,
    /// A node exits five seconds after it starts, when clients are running even on a busy machine.
    CrashesEarly,
    /// A node panics on SIGTERM.
    CrashesAtTheEnd,
    /// A node does not start.
    NeverStarts,
    /// Two nodes claim to lead in the same term.
    TwoLeaders,
    /// The nodes' digests differ.
    Diverges,
    /// All operations fail for two seconds after a node restarts.
    SlowRecovery,
    /// The first few final reads fail, as during an election.
    RefusesLastReads,
    /// All operations fail from the first compare-and-set that empties a key, which is how a lock is
    /// released.
    StopsReplying,
    /// The second write of a key is acknowledged and lost.
    LosesWrites,
    /// Some transactions are acknowledged although only their first write is applied.
    HalfTransactions,
    /// Some transactions ignore their comparisons.
    IgnoresCompares,
    /// Some transactions are not applied and get the client's previous reply, if that has the same shape.
    RepeatsPreviousReply,
}

/// A transaction bug affects one in this many transactions.
const BUG_PERIOD: u64 = 10;

/// The number of final reads that fail: more than three for each of two keys.
const REFUSED_READS: u32 = 10;

/// How long the store is unavailable after a restart.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// The program: `node ID LISTEN FAULT`.
pub fn main(args: &[&str]) -> ExitCode {
    let [id, listen, bug] = args else { return ExitCode::from(2) };
    if (*id, *bug) == ("n2", "NeverStarts") {
        eprintln!("n2: I will not start");
        return ExitCode::from(3);
    }
    let listener = TcpListener::bind(listen).expect("the address is free");
    if (*id, *bug) == ("n2", "CrashesEarly") {
        std::thread::spawn(|| {
            Latch::new().wait(Duration::from_secs(5));
            eprintln!("n2: exiting unexpectedly");
            std::process::exit(101);
        });
    }
    if (*id, *bug) == ("n2", "CrashesAtTheEnd") {
        let mut signals = signal_hook::iterator::Signals::new([signal_hook::consts::SIGTERM]).unwrap();
        std::thread::spawn(move || {
            signals.forever().next();
            std::process::exit(101);
        });
    }
    // The harness may send SIGTERM as soon as it reads this line.
    println!("listening on {}", listener.local_addr().expect("a bound socket has an address"));
    for mut stream in listener.incoming().flatten() {
        let id = (*id).to_owned();
        std::thread::spawn(move || {
            let mut bytes = [0; 512];
            while let Ok(count @ 1..) = stream.read(&mut bytes) {
                if &bytes[..count] == IDENTITY_KEY && stream.write_all(id.as_bytes()).is_err() {
                    return;
                }
            }
        });
    }
    ExitCode::SUCCESS
}

/// The fake store as a system under test.
#[derive(Clone)]
pub struct FakeStore {
    pub bug: Bug,
    keys: Arc<Mutex<BTreeMap<String, Key>>>,
    banks: Arc<Mutex<Banks>>,
    availability: Arc<Mutex<Availability>>,
}

/// The state that decides whether operations fail.
#[derive(Default)]
struct Availability {
    silent: bool,
    started: BTreeSet<NodeId>,
    restarted_at: Option<Instant>,
    /// The number of final reads that have failed.
    refused: u32,
}

/// The transactional stores, by tag.
#[derive(Default)]
struct Banks {
    stores: BTreeMap<String, Store<Value, Value>>,
    /// The number of transactions so far.
    count: u64,
}

#[derive(Clone)]
struct Key {
    first: Value,
    last: Value,
    writes: u64,
    version: Version,
}

impl FakeStore {
    pub fn new(bug: Bug) -> Self {
        FakeStore { bug, keys: Arc::default(), banks: Arc::default(), availability: Arc::default() }
    }
}

impl System for FakeStore {
    fn name(&self) -> String {
        format!("fake store ({:?})", self.bug)
    }

    fn command(&self, place: &Place) -> Command {
        let mut availability = self.availability.lock().unwrap();
        if !availability.started.insert(place.node) {
            availability.restarted_at = Some(Instant::now());
        }
        let mut command = Command::new("/proc/self/exe");
        command.args(["node", &place.node.to_string(), &place.listen, &format!("{:?}", self.bug)]);
        command
    }

    fn ready(&self, line: &str) -> Option<SocketAddr> {
        line.strip_prefix("listening on ")?.parse().ok()
    }

    fn client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        Ok(Box::new(FakeClient { fake: self.clone(), node: setup.prefer, previous: None }))
    }

    /// Reports one group that n1 always leads. The applied index is the number of writes.
    fn view(&self, address: SocketAddr, timeout: Duration) -> Option<NodeView> {
        let mut stream = TcpStream::connect_timeout(&address, timeout).ok()?;
        stream.set_read_timeout(Some(timeout)).ok()?;
        stream.write_all(IDENTITY_KEY).ok()?;
        let mut id = [0; 8];
        let count = stream.read(&mut id).ok()?;
        let node: NodeId = std::str::from_utf8(&id[..count]).ok()?.parse().ok()?;
        let applied = self.keys.lock().unwrap().values().map(|key| key.writes).sum();
        let leads = node == NodeId(1) || (node == NodeId(2) && self.bug == Bug::TwoLeaders);
        let digest = if self.bug == Bug::Diverges { u64::from(node.0) } else { applied };
        let voters = [node].into();
        let group = GroupView { group: 1, term: 1, leads, voters, applied, digest, ..GroupView::default() };
        Some(NodeView { node, groups: vec![group] })
    }
}

struct FakeClient {
    fake: FakeStore,
    node: NodeId,
    /// The reply to the client's last transaction.
    previous: Option<Answer>,
}

impl FakeClient {
    fn transact(&mut self, tag: &str, call: &Call, txn: &KeyTxn) -> Answer {
        let mut banks = self.fake.banks.lock().unwrap();
        banks.count += 1;
        let is_buggy = banks.count.is_multiple_of(BUG_PERIOD);
        let store = banks.stores.entry(tag.to_owned()).or_default();
        let answer = match self.fake.bug {
            Bug::HalfTransactions if is_buggy => {
                let ret = store.clone().invoke(txn);
                let first = txn.then.iter().position(|op| !matches!(op, TxnOp::Get(_)));
                let half =
                    Txn { then: first.map(|at| txn.then[at].clone()).into_iter().collect(), ..txn.clone() };
                store.invoke(&half);
                ret
            }
            Bug::IgnoresCompares if is_buggy => store.invoke(&Txn { compares: vec![], ..txn.clone() }),
            Bug::RepeatsPreviousReply
                if is_buggy && self.previous.as_ref().is_some_and(|old| old.fits(call)) =>
            {
                return self.previous.clone().expect("checked by the guard");
            }
            _ => store.invoke(txn),
        };
        let answer = Answer::Txn(Box::new(answer));
        self.previous = Some(answer.clone());
        answer
    }
}

impl FakeStore {
    fn is_unavailable(&self) -> bool {
        let availability = self.availability.lock().unwrap();
        let has_just_started =
            availability.restarted_at.is_some_and(|restarted_at| restarted_at.elapsed() < RECOVERY_TIME);
        availability.silent || (self.bug == Bug::SlowRecovery && has_just_started)
    }

    /// The harness probes the cluster before the clients start, before they stop, and before the final reads.
    fn refuses(&self, key: &str, call: &Call) -> bool {
        let is_read = matches!(call, Call::Read) && !key.starts_with("probe-");
        if self.bug != Bug::RefusesLastReads || !is_read {
            return false;
        }
        let probes = self.keys.lock().unwrap().get("probe-0").map_or(0, |key| key.writes);
        let mut availability = self.availability.lock().unwrap();
        let refuses = probes == 3 && availability.refused < REFUSED_READS;
        availability.refused += u32::from(refuses);
        refuses
    }
}

impl SystemClient for FakeClient {
    fn call(&mut self, key: &str, call: &Call) -> (Outcome, Option<NodeId>) {
        let empties = matches!(call, Call::Cas { new, .. } if new.as_str().is_empty());
        if empties && self.fake.bug == Bug::StopsReplying {
            self.fake.availability.lock().unwrap().silent = true;
        }
        if self.fake.is_unavailable() || self.fake.refuses(key, call) {
            return (Outcome::Failed("away".to_owned()), Some(self.node));
        }
        if let Call::Txn(txn) = call {
            let answer = self.transact(key, call, txn);
            return (Outcome::Ok(answer, Claim::default()), Some(self.node));
        }
        let mut keys = self.fake.keys.lock().unwrap();
        let found = keys.get(key);
        let (answer, new) = match call {
            Call::Read => {
                let stale = self.fake.bug == Bug::StaleReads;
                let value = found.map(|key| if stale { key.first.clone() } else { key.last.clone() });
                (Answer::Value(value), None)
            }
            Call::Write(value) => (Answer::Done, Some(value.clone())),
            Call::Append(text) => {
                let previous = found.map_or("", |key| key.last.as_str());
                (Answer::Done, Some(Value::from(format!("{previous}{}", text.as_str()))))
            }
            Call::Cas { expected, new } if *expected == found.map(|key| key.last.clone()) => {
                (Answer::CasDone, Some(new.clone()))
            }
            Call::Cas { expected, .. } => match found {
                Some(key) => (Answer::CasFailed(Some(key.last.clone())), None),
                None if expected.is_some() => (Answer::CasFailedAbsent, None),
                None => unreachable!("a CAS that expects absence succeeds above"),
            },
            Call::Delete => unreachable!("no workload deletes"),
            Call::Txn(_) => unreachable!("these are answered above"),
        };
        let mut claim = Claim::default();
        if let Some(new) = new {
            let index = 1 + keys.values().map(|key| key.writes).sum::<u64>();
            claim = Claim::created(Some(Version { epoch: 1, index }), found.map(|key| key.version));
            let first = found.map_or_else(|| new.clone(), |key| key.first.clone());
            let writes = found.map_or(1, |key| key.writes + 1);
            let is_lost = self.fake.bug == Bug::LosesWrites && writes == 2;
            let last = found.filter(|_| is_lost).map_or(new, |key| key.last.clone());
            keys.insert(key.to_owned(), Key { first, last, writes, version: Version { epoch: 1, index } });
        }
        (Outcome::Ok(answer, claim), Some(self.node))
    }
}
