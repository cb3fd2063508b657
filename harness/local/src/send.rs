//! `ordeal cluster send`: one operation through the system's client.
//!
//! Only the cluster's own process can reach the nodes as a run does, so the client runs there. It has a socket and a
//! thread of its own, because a fault must still end on time while an operation waits for it. Each operation gets a new
//! client, so an edit of the client's program counts at once.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use ordeal_base::text::printable;
use ordeal_base::units::millis;
use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_output::exit::Cause;
use ordeal_output::progress::{explain, say};
use ordeal_output::secrets::mask;
use ordeal_plan::node_names::NodeNames;
use ordeal_system::file::encode_request;
use ordeal_system::op::{Client, Completion, Op};
use ordeal_system::{ClientSetup, Routing, System};
use ordeal_workload::by_hand::{Catalog, general_examples};
use ordeal_workload::masking::masked;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::control::{self, Request, Response, read_line, write_line};
use super::membership::SharedCluster;
use super::{ClusterDir, access, print, show, socket_path, usage};

const SOCKET: &str = "send.sock";
/// Receives the stderr of client processes.
const CLIENT_LOG: &str = "client.log";
const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// The exit code after an operation that has failed.
const FAILED: u8 = 1;

const EXAMPLES: &str = "\
Examples:
  ordeal cluster send leader write k0 hello
  ordeal cluster send all read k0           # ask each node
  ordeal cluster send n2 -w set add s0 7
  ordeal cluster send                       # list this system's operations

Exit codes: 0 ok, 1 the operation failed, 11 its outcome is unknown, 2 usage, 13 it could not be sent.";

/// Arguments of `ordeal cluster send`.
#[derive(Debug, Args)]
#[command(after_help = format!("{EXAMPLES}\n\n`--help` has an example of each operation."))]
#[command(after_long_help = format!("Operations, after the node:\n{}\n\n{EXAMPLES}", general_examples()))]
pub(super) struct SendArgs {
    /// A node like n1, a host name or leader. With all or a role, each of their nodes gets the operation in turn.
    node: Option<String>,
    /// The operation, such as read or write. Without one, those of the system are listed.
    operation: Option<String>,
    /// Its key, if it has one, and its value.
    #[arg(value_name = "ARGUMENT", allow_negative_numbers = true)]
    arguments: Vec<String>,
    /// The workload that the operation belongs to, if several have one of that name.
    #[arg(short, long, value_name = "NAME")]
    workload: Option<String>,
    /// How long it may take before its outcome is unknown.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Print one JSON object per node.
    #[arg(long, requires = "operation")]
    json: bool,
    #[command(flatten)]
    cluster: ClusterDir,
}

/// The command's request to the cluster.
#[derive(Serialize, Deserialize)]
struct Order {
    nodes: Vec<NodeId>,
    workload: Option<String>,
    operation: Option<String>,
    arguments: Vec<String>,
    timeout: Duration,
}

#[derive(Serialize, Deserialize)]
enum Report {
    /// An example of each operation, if the order names none.
    Examples(String),
    Sent(Vec<Exchange>),
    /// The words of the order mean nothing.
    Invalid(String),
    Refused(String),
}

/// One operation at one node. This is also a line of `--json`.
#[derive(Serialize, Deserialize)]
struct Exchange {
    version: u32,
    node: String,
    /// Another node, if the client went there.
    answered_by: Option<String>,
    /// This and the reply are in the protocol of client processes.
    request: Value,
    reply: Value,
    outcome: Outcome,
    time_ms: u64,
    /// The stderr of a client process.
    client_log: String,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Ok,
    Fail,
    Unknown,
}

/// The cluster's side.
struct Sender {
    dir: PathBuf,
    system: Arc<dyn System>,
    names: NodeNames,
    cluster: Weak<SharedCluster>,
    /// The client that has last dequeued at each node. A queue may take an `ack` from no other.
    consumers: BTreeMap<NodeId, Box<dyn Client>>,
}

/// Runs the command, and returns its exit code.
pub(super) fn run(args: SendArgs) -> anyhow::Result<u8> {
    let SendArgs { node, operation, arguments, workload, timeout, json, cluster } = args;
    let dir = &cluster.dir;
    control::await_start(dir);
    let mut nodes = Vec::new();
    if let Some(words) = node {
        nodes = match control::send(dir, &Request::Nodes(words))? {
            Response::Nodes(nodes) => nodes,
            Response::Invalid(reason) => {
                // Its hints are about faults.
                let problem = reason.lines().next().unwrap_or_default();
                let hint =
                    "begin with a node from `ordeal cluster status`, as in: ordeal cluster send n1 read k0";
                return Ok(usage(&format!("{problem}\nhint: {hint}")));
            }
            refusal => return show(dir, refusal, false),
        };
    }
    let connected = File::open(dir).and_then(|dir| UnixStream::connect(socket_path(&dir, SOCKET)));
    let stream = connected.map_err(|error| control::unreachable(dir, &error))?;
    write_line(&stream, &Order { nodes, workload, operation, arguments, timeout })?;
    match serde_json::from_reader(BufReader::new(&stream)).ok().context("the cluster has stopped")? {
        Report::Examples(examples) => {
            print(&format!("After `ordeal cluster send NODE`, write one of these:\n{examples}\n"))?;
            Ok(0)
        }
        Report::Sent(exchanges) => print_exchanges(&exchanges, json),
        Report::Invalid(reason) => Ok(usage(&reason)),
        Report::Refused(reason) => Err(anyhow::Error::msg(reason)),
    }
}

/// Serves such commands in the background, one at a time.
pub(super) fn serve(dir: &Path, cluster: &Arc<SharedCluster>) -> anyhow::Result<()> {
    let _stale = fs::remove_file(dir.join(SOCKET));
    let listener = access::listen_privately(&File::open(dir)?, SOCKET)
        .with_context(|| format!("listen on {}", dir.join(SOCKET).display()))?;
    let system = Arc::clone(cluster.read().system());
    let mut sender = Sender {
        dir: dir.to_owned(),
        names: NodeNames::of(&system.capabilities()),
        system,
        cluster: Arc::downgrade(cluster),
        consumers: BTreeMap::new(),
    };
    thread::Builder::new().name("send".to_owned()).spawn(move || {
        for stream in listener.incoming().flatten() {
            let report = read_line(&stream).and_then(|order| sender.answer(&order));
            let report = report.unwrap_or_else(|error| Report::Refused(sender.for_caller(&explain(&error))));
            // The caller may have disconnected.
            let _sent = write_line(&stream, &report);
        }
    })?;
    Ok(())
}

impl Sender {
    fn answer(&mut self, order: &Order) -> anyhow::Result<Report> {
        let invalid = |error| Ok(Report::Invalid(mask(&explain(&error)).into_owned()));
        let catalog = match Catalog::of(&*self.system, order.workload.as_deref(), &self.dir) {
            Ok(catalog) => catalog,
            Err(error) => return invalid(error),
        };
        let Some(f) = &order.operation else { return Ok(Report::Examples(catalog.examples())) };
        let op = match catalog.parse(f, &order.arguments) {
            Ok(op) => op,
            Err(error) => return invalid(error),
        };
        let members = self.members()?;
        let mut exchanges = Vec::new();
        for &node in order.nodes.iter().filter(|node| members.contains_key(node)) {
            let setup = ClientSetup {
                members: members.clone(),
                dial: members.clone(),
                read_level: ReadLevel::Linearizable,
                prefer: node,
                seed: ordeal_base::rng::fresh_seed(),
                deadline: order.timeout,
            };
            exchanges.push(self.exchange(&op, setup)?);
        }
        let serving = Vec::from_iter(members.keys().map(NodeId::to_string)).join(", ");
        ensure!(!exchanges.is_empty(), "no such node serves clients\nhint: name one of {serving}");
        Ok(Report::Sent(exchanges))
    }

    /// Returns the nodes that serve clients, with the addresses at which this process reaches them.
    fn members(&self) -> anyhow::Result<BTreeMap<NodeId, String>> {
        let cluster = self.cluster.upgrade().context("the cluster has stopped")?;
        let cluster = cluster.read();
        let address = |node| Some((node, cluster.network().address(node)?.to_string()));
        Ok(cluster.members().into_keys().filter_map(address).collect())
    }

    fn exchange(&mut self, op: &Op, setup: ClientSetup) -> anyhow::Result<Exchange> {
        let node = setup.prefer;
        let timeout = setup.deadline;
        let mut request = encode_request(1, op)?;
        if let Some(fields) = request.as_object_mut() {
            fields.remove("id");
        }
        let log_path = self.dir.join(CLIENT_LOG);
        let log_start = log_path.metadata().map_or(0, |log| log.len());
        let consumer = if op.f == "ack" { self.consumers.remove(&node) } else { None };
        let mut client = match consumer {
            Some(client) => client,
            // With any other routing, a new client process first gets a write of its own.
            None => self.system.connect(setup, Routing::Replica)?,
        };

        let start = Instant::now();
        let completion = client.invoke(op, start + timeout);
        let time_ms = millis(start.elapsed());
        let answered_by = client.node().filter(|other| *other != node);
        if op.f == "dequeue" {
            self.consumers.insert(node, client);
        } else {
            drop(client);
        }
        // This moves the rest of the client's output into its log.
        self.system.client_log_tail();

        let (outcome, mut reply) = match &completion {
            Completion::Failed(error) => (Outcome::Fail, json!({"error": self.for_caller(error)})),
            Completion::Unknown(error) => (Outcome::Unknown, json!({"error": self.for_caller(error)})),
            Completion::Ok(result) => (Outcome::Ok, json!({"value": masked(result)})),
            Completion::Answered(answer, _) => (Outcome::Ok, json!({"value": masked(&op.result_of(answer))})),
        };
        reply["type"] = json!(outcome);
        Ok(Exchange {
            version: 1,
            node: self.names.label(node),
            answered_by: answered_by.map(|other| self.names.label(other)),
            request: masked(&request),
            reply,
            outcome,
            time_ms,
            client_log: read_from(&log_path, log_start),
        })
    }

    fn for_caller(&self, text: &str) -> String {
        self.names.in_own_text(text)
    }
}

/// Returns the exit code of the worst outcome.
fn print_exchanges(exchanges: &[Exchange], as_json: bool) -> anyhow::Result<u8> {
    let mut code = 0;
    for (index, exchange) in exchanges.iter().enumerate() {
        let Exchange { node, request, reply, time_ms, .. } = exchange;
        let (own_code, outcome, meaning) = match exchange.outcome {
            Outcome::Ok => (0, "ok", ""),
            Outcome::Fail => (FAILED, "fail", ": it had no effect"),
            Outcome::Unknown => {
                (Cause::Undecided.code(), "unknown", ": it may have taken effect, or may still")
            }
        };
        code = code.max(own_code);
        if as_json {
            print(&format!("{}\n", serde_json::to_string(exchange)?))?;
            continue;
        }
        if index == 0 {
            print(&format!("request  {}\n", printable(&request.to_string())))?;
        }
        for line in exchange.client_log.lines() {
            say(&format!("client   {}", printable(line)));
        }
        let place = match &exchange.answered_by {
            Some(other) => format!("{other}, by way of {node},"),
            None => node.clone(),
        };
        let reply = printable(&reply.to_string());
        print(&format!("reply    {reply}\noutcome  {outcome} at {place} after {time_ms} ms{meaning}\n"))?;
    }
    Ok(code)
}

/// Returns the end of a log. A system without a client process has none.
fn read_from(path: &Path, offset: u64) -> String {
    let mut bytes = Vec::new();
    if let Ok(mut log) = File::open(path) {
        let _unreadable = log.seek(SeekFrom::Start(offset)).and_then(|_| log.read_to_end(&mut bytes));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = ordeal_client::duration::parse(text)?;
    if timeout.is_zero() || timeout > TIMEOUT_MAX {
        return Err("expected more than 0s, and at most 10m".to_owned());
    }
    Ok(timeout)
}
