//! A local cluster: `ordeal cluster up` runs it, and the other subcommands inject the same
//! verified faults as a run.

#![expect(missing_docs, reason = "private to the workspace")]

mod access;
mod admission;
mod control;
mod detach;
mod exec;
mod forward;
mod forwarded;
pub mod kept;
mod logs;
mod manifest;
mod membership;
mod operator;
mod pids;
mod ports;
mod quarantine;
mod resize;
mod rolling;
mod schedule;
mod send;
mod source;
mod split;
mod starting;
mod status;
mod terminal;
pub mod tested;
mod unsaved;
mod up;
mod wipe;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::{Args, Subcommand};
use ordeal_builtin::restore;
use ordeal_client::local::LocalCluster;
use ordeal_client::wire::NodeId;
use ordeal_lab::Impairment;
use ordeal_output::exit::Cause;
use ordeal_output::progress::say;
use ordeal_plan::Role;
use ordeal_system::file::FILE_NAME;

pub use self::control::down;
use self::control::{Request, Response};
pub use self::up::UpArgs;

/// The directory of the certificates. A cluster that has it always uses TLS.
const TLS: &str = "tls";
const WRITABLE: &str = "hint: name a directory where you may write with --dir";
const READY_INTERVAL: Duration = Duration::from_millis(100);
/// A longer wait for a node is announced.
const QUIET_WAIT: Duration = Duration::from_secs(2);

/// Run a local cluster and inject faults into it.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal cluster up --system etcd --detach
  ordeal cluster send leader write k0 hello
  ordeal cluster fault 'kill leader for 5'")]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Start a cluster, which runs until Ctrl-C or `ordeal cluster down`; data is kept.
    #[command(after_help = "\
Examples:
  ordeal cluster up --system etcd --detach
  ordeal cluster up --set election_ms=200     # the same cluster, changed
  ordeal cluster up --nodes 5 --dir /tmp/five # the built-in store")]
    Up(UpArgs),
    /// Stop the cluster; data is kept.
    #[command(after_help = "\
Examples:
  ordeal cluster down
  ordeal cluster down --dir /tmp/five")]
    Down(ClusterDir),
    /// Create a new cluster's directory from a backup; `ordeal cluster up` then starts it.
    Restore(restore::RestoreArgs),
    /// Add nodes, as a new group that takes a share of the data.
    #[command(after_help = "\
Examples:
  ordeal cluster grow n4 n5 n6
  ordeal cluster grow n7 --group g1

A new group needs --replicas nodes, by default three, unless every existing group is smaller.")]
    Grow(resize::GrowArgs),
    /// Remove nodes; a group that loses all of them first gives its data away.
    #[command(after_help = "\
Examples:
  ordeal cluster shrink n4 n5 n6
  ordeal cluster shrink n5 --dir /tmp/five

Nothing changes if a group would lose its majority or fall below --replicas, or if the data would not fit.")]
    Shrink(resize::ShrinkArgs),
    /// Give the place of a node to a new one.
    #[command(after_help = "\
Examples:
  ordeal cluster replace n1 n4
  ordeal cluster replace n2 n6 --dir /tmp/five")]
    Replace(resize::ReplaceArgs),
    /// Show each node's role, address and state, the leader, and the active faults.
    #[command(after_help = "\
Examples:
  ordeal cluster status
  ordeal cluster status --json")]
    Status(StatusArgs),
    /// Print the cluster's endpoints as shell variables, for: eval "$(ordeal cluster env)"
    #[command(after_help = "\
Examples:
  ordeal cluster env
  ordeal cluster env --dir /tmp/five")]
    Env(ClusterDir),
    /// Print the logs of the nodes and the faults, on one clock.
    #[command(after_help = "\
Examples:
  ordeal cluster logs --tail 20
  ordeal cluster logs n1 --follow")]
    Logs(logs::LogsArgs),
    /// Run a command inside a node: in its network, with its files and its environment.
    #[command(after_help = "\
Examples:
  ordeal cluster exec leader -- ls -l
  ordeal cluster exec db1 -- sh -c 'psql -h $NODE_IP -U postgres'

The node may be down. The exit code is that of the command.")]
    Exec(ExecArgs),
    /// Send one operation through the system's client, and print the request and the reply.
    Send(send::SendArgs),
    /// Inject any fault, in the words of a schedule (docs/faults.md).
    ///
    /// With `for SECONDS` the fault ends by itself. Otherwise `start` or `resume` ends it if it has stopped a node, and
    /// `heal` if it has not. Power and disk faults need `cluster up --simulated-disk`.
    #[command(after_help = "\
Examples:
  ordeal cluster fault 'partition isolate leader for 10'
  ordeal cluster fault 'clocks n1 jump=5000ms'
  ordeal cluster fault 'power db1'
  ordeal cluster fault 'disk n2 full for 10'")]
    Fault(FaultArgs),
    /// Kill nodes with SIGKILL.
    #[command(after_help = "\
Examples:
  ordeal cluster kill leader
  ordeal cluster kill n1 n2 --dir /tmp/five")]
    Kill(NodeArgs),
    /// Start nodes that are down, and wait until they are ready.
    #[command(after_help = "\
Examples:
  ordeal cluster start all
  ordeal cluster start n2 --dir /tmp/five")]
    Start(NodeArgs),
    /// Stop nodes gracefully, start them, and wait until they are ready.
    #[command(after_help = "\
Examples:
  ordeal cluster restart leader
  ordeal cluster restart all --rolling")]
    Restart(RestartArgs),
    /// Delete the data of nodes, and start them anew.
    #[command(after_help = "\
Examples:
  ordeal cluster wipe n2     # it joins the others again
  ordeal cluster wipe all    # a new cluster, on the same ports

With [admin] in its system file, a node is first removed from the members. `all` also works on a stopped cluster.")]
    Wipe(NodeArgs),
    /// Pause nodes with SIGSTOP.
    #[command(after_help = "\
Examples:
  ordeal cluster pause n1
  ordeal cluster pause follower --dir /tmp/five")]
    Pause(NodeArgs),
    /// Resume paused nodes.
    #[command(after_help = "\
Examples:
  ordeal cluster resume all
  ordeal cluster resume n2 --dir /tmp/five")]
    Resume(NodeArgs),
    /// Cut links between nodes; replaces an earlier partition.
    #[command(after_help = "\
Examples:
  ordeal cluster partition \"n1 | n2 n3\"   # n1 alone
  ordeal cluster partition \"n1>n2\"        # drop packets from n1 to n2")]
    Partition(PartitionArgs),
    /// Delay, drop, duplicate, reorder, corrupt, throttle or hold packets.
    ///
    /// It replaces an earlier impairment. Impairments: delay=20ms jitter=5ms rate=2mbit hold, or none. The kernel backend adds loss=10% burst=8
    /// duplicate=5% reorder=10% corrupt=1%, and the proxy adds reset and half-open.
    #[command(after_help = "\
Examples:
  ordeal cluster packets all \"delay=20ms jitter=5ms loss=1%\"
  ordeal cluster packets \"n1>n2\" hold     # waits until the next command
  ordeal cluster packets all none         # leaves them alone")]
    Packets(PacketsArgs),
    /// End all faults, except that nodes stay down or paused.
    #[command(after_help = "\
Examples:
  ordeal cluster heal
  ordeal cluster heal --dir /tmp/five")]
    Heal(ClusterDir),
    /// Print the faults that were given by hand, as a schedule for `ordeal run --schedule`.
    #[command(after_help = "\
Examples:
  ordeal cluster schedule
  ordeal cluster schedule --dir /tmp/five")]
    Schedule(ClusterDir),
}

/// Which cluster.
#[derive(Debug, Args)]
struct ClusterDir {
    /// Directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = "ordeal-cluster", env = "ORDEAL_CLUSTER")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
struct NodeArgs {
    /// Nodes like n1, host names, roles, or one of leader, follower, minority, majority and all.
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    #[command(flatten)]
    cluster: ClusterDir,
}

#[derive(Debug, Args)]
struct RestartArgs {
    #[command(flatten)]
    nodes: NodeArgs,
    /// Restart one node at a time, leaders last, and wait until each has caught up.
    #[arg(long)]
    rolling: bool,
}

#[derive(Debug, Args)]
struct FaultArgs {
    /// A line of a schedule without its time, like 'kill leader for 5'.
    #[arg(value_name = "FAULT", required = true)]
    words: Vec<String>,
    #[command(flatten)]
    cluster: ClusterDir,
}

#[derive(Debug, Args)]
struct ExecArgs {
    /// A node like n1, a host name, or leader.
    node: String,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<String>,
    #[command(flatten)]
    cluster: ClusterDir,
}

#[derive(Debug, Args)]
struct StatusArgs {
    /// Print one JSON object per node.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterDir,
}

#[derive(Debug, Args)]
struct PartitionArgs {
    /// The parts, like "n1 | n2 n3", or directions, like "n1>n2, n3>n2".
    split: String,
    #[command(flatten)]
    cluster: ClusterDir,
}

#[derive(Debug, Args)]
struct PacketsArgs {
    /// The links: all, those between sides like "n1 | n2 n3", or directions like "n1>n2, n3>n2".
    links: String,
    /// The impairment.
    #[arg(id = "treatment", value_name = "TREATMENT")]
    impairment: Impairment,
    #[command(flatten)]
    cluster: ClusterDir,
}

/// Runs the subcommand and returns its exit code.
///
/// # Errors
/// If no cluster runs in the directory, or it refuses the request.
pub fn run(args: ClusterArgs) -> anyhow::Result<u8> {
    let (cluster, request, json) = match args.command {
        ClusterCommand::Up(args) => return up::up(args),
        ClusterCommand::Down(cluster) => {
            let run = kept::failed_run(&cluster.dir);
            control::down(&cluster.dir)?;
            match run {
                Some(run) => print(&format!("down; the run has the data from the time of its end: {run}\n"))?,
                None => print("down; the data is kept\n")?,
            }
            return Ok(0);
        }
        ClusterCommand::Env(cluster) => {
            kept::refuse(&cluster.dir)?;
            control::await_start(&cluster.dir);
            return print(&access::exports(&cluster.dir, &access::find(&cluster.dir)?)).map(|()| 0);
        }
        ClusterCommand::Logs(args) => return logs::logs(&args).map(|()| 0),
        ClusterCommand::Restore(args) => return print(&restore::restore(&args)?).map(|()| 0),
        ClusterCommand::Grow(args) => return resize::grow(args),
        ClusterCommand::Shrink(args) => return resize::shrink(args),
        ClusterCommand::Replace(args) => return resize::replace(&args),
        ClusterCommand::Schedule(cluster) => return print(&schedule::read(&cluster.dir)?).map(|()| 0),
        ClusterCommand::Exec(args) => return args.run(),
        ClusterCommand::Send(args) => return send::run(args),
        ClusterCommand::Status(args) => (args.cluster, Request::Status, args.json),
        ClusterCommand::Fault(args) => (args.cluster, Request::Fault(args.words.join(" ")), false),
        ClusterCommand::Kill(args) => return args.send(|nodes| Request::Fault(format!("kill {nodes}"))),
        ClusterCommand::Pause(args) => return args.send(|nodes| Request::Fault(format!("pause {nodes}"))),
        ClusterCommand::Start(args) => {
            source::warn_if_edited(&args.cluster.dir);
            return args.send(Request::Start);
        }
        ClusterCommand::Restart(RestartArgs { nodes, rolling }) => {
            source::warn_if_edited(&nodes.cluster.dir);
            if rolling {
                return rolling::restart(&nodes.cluster.dir, nodes.nodes.join(" "));
            }
            return nodes.send(Request::Restart);
        }
        ClusterCommand::Wipe(args) => return wipe::run(&args),
        ClusterCommand::Resume(args) => return args.send(Request::Resume),
        ClusterCommand::Partition(args) => (args.cluster, Request::Partition(args.split), false),
        ClusterCommand::Packets(args) => (args.cluster, Request::Packets(args.links, args.impairment), false),
        ClusterCommand::Heal(cluster) => (cluster, Request::Heal, false),
    };
    show(&cluster.dir, control::send(&cluster.dir, &request)?, json)
}

impl NodeArgs {
    fn send(self, request: impl FnOnce(String) -> Request) -> anyhow::Result<u8> {
        let (dir, nodes) = (&self.cluster.dir, self.nodes.join(" "));
        let is_known =
            |word: &str| word.parse::<NodeId>().is_ok() || Role::ALL.iter().any(|it| it.to_string() == word);
        // Only a system file has names.
        match nodes.split(' ').find(|word| !is_known(word) && !dir.join(FILE_NAME).exists()) {
            Some(word) => Ok(usage(&format!("{word:?} is not a node\nhint: name one like n1, or leader"))),
            None => show(dir, control::send(dir, &request(nodes))?, false),
        }
    }
}

impl ExecArgs {
    fn run(self) -> anyhow::Result<u8> {
        let dir = &self.cluster.dir;
        match control::send(dir, &Request::Nodes(self.node.clone()))? {
            Response::Nodes(nodes) if nodes.len() == 1 => exec::run(dir, nodes[0], &self.command),
            Response::Nodes(nodes) => Ok(usage(&format!(
                "{:?} stands for {} nodes\nhint: name one of those in `ordeal cluster status`",
                self.node,
                nodes.len()
            ))),
            refusal => show(dir, refusal, false),
        }
    }
}

/// Prints a response, and returns the exit code.
fn show(dir: &Path, response: Response, json: bool) -> anyhow::Result<u8> {
    match response {
        Response::Changed { evidence, started } => {
            print(&String::from_iter(evidence.iter().map(|line| format!("{line}\n"))))?;
            return await_ready(dir, started);
        }
        Response::Status(nodes) if json => print(&status::as_json(&nodes)?)?,
        Response::Status(nodes) => {
            print(&status::as_table(&nodes, !dir.join(FILE_NAME).exists()))?;
            quarantine::among(&nodes).for_each(|node| quarantine::warn(node, dir));
        }
        Response::Starting { nodes, .. } if json => print(&status::as_json(&nodes)?)?,
        Response::Starting { nodes, wait } => {
            let wait = wait.map(|line| format!("{line}\n")).unwrap_or_default();
            print(&(status::as_table(&nodes, false) + &wait))?;
        }
        Response::Invalid(reason) => return Ok(usage(&reason)),
        Response::NoEffect(reason) | Response::Refused(reason) => bail!("{reason}"),
        Response::Done(_) | Response::Nodes(_) | Response::NotReady { .. } | Response::Observed(_) => {}
    }
    Ok(0)
}

fn await_ready(dir: &Path, nodes: Vec<NodeId>) -> anyhow::Result<u8> {
    match await_answer(dir, &Request::Ready(nodes))? {
        Waited::Answer(response) => show(dir, response, false),
        Waited::TimedOut { reason } => {
            say(&format!("warning: {reason}\nhint: it keeps running, and may need other nodes"));
            Ok(0)
        }
    }
}

/// The end of a wait for nodes.
enum Waited {
    Answer(Response),
    TimedOut { reason: String },
}

/// Asks again and again while nodes are not ready, so that the cluster stays free for other commands.
fn await_answer(dir: &Path, request: &Request) -> anyhow::Result<Waited> {
    let since = Instant::now();
    let mut is_announced = false;
    loop {
        match control::send(dir, request)? {
            Response::NotReady { reason, timeout_ms }
                if since.elapsed() >= Duration::from_millis(timeout_ms) =>
            {
                return Ok(Waited::TimedOut { reason });
            }
            Response::NotReady { reason, .. } => {
                if since.elapsed() >= QUIET_WAIT && !std::mem::replace(&mut is_announced, true) {
                    say(&format!("waiting: {reason}"));
                }
                std::thread::sleep(READY_INTERVAL);
            }
            other => return Ok(Waited::Answer(other)),
        }
    }
}

fn usage(message: &str) -> u8 {
    say(&format!("error: {message}"));
    Cause::Usage.code()
}

/// The flag that a suggested command needs to find the cluster in `dir`, with a leading space.
fn dir_flag(dir: &Path) -> String {
    if is_default_dir(dir) { String::new() } else { format!(" --dir {}", quote(dir)) }
}

/// Whether a later command finds `dir` by default. `ORDEAL_CLUSTER` may have been set for this command only.
fn is_default_dir(dir: &Path) -> bool {
    std::env::var_os("ORDEAL_CLUSTER").is_none() && dir == LocalCluster::default_dir()
}

/// The path of a socket in an open directory. It fits the limit of 107 bytes, however deep the directory is.
fn socket_path(dir_handle: &File, name: &str) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/{name}", dir_handle.as_raw_fd()))
}

/// Quotes a word for a shell.
fn quote(word: impl AsRef<OsStr>) -> String {
    shlex::try_quote(&word.as_ref().to_string_lossy()).unwrap_or_default().into_owned()
}

/// To stdout; a closed pipe is success.
fn print(text: &str) -> anyhow::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}
