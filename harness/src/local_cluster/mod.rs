//! A local cluster: `ordeal cluster up` runs it, and the other subcommands inject the same
//! verified faults as a run.

mod access;
mod control;
mod detach;
mod forward;
mod logs;
mod pids;
mod quarantine;
mod restore;
mod split;
mod up;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::{Args, Subcommand};
use ordeal_client::local::LocalCluster;
use ordeal_client::wire::NodeId;

use crate::lab::Impairment;
use control::{NodeStatus, Request, Response};
pub use up::UpArgs;

/// Run a local cluster and inject faults into it.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal cluster up --nodes 3
  ordeal cluster partition \"n1 | n2 n3\"")]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Start a cluster, which runs until Ctrl-C or `ordeal cluster down`; data is kept.
    #[command(after_help = "\
Examples:
  ordeal cluster up --detach
  ordeal cluster up --nodes 5 --dir /tmp/five --net proxy")]
    Up(UpArgs),
    /// Stop the cluster; data is kept.
    #[command(after_help = "\
Examples:
  ordeal cluster down
  ordeal cluster down --dir /tmp/five")]
    Down(ClusterDir),
    /// Create a new cluster's directory from a backup; `ordeal cluster up` then starts it.
    Restore(restore::RestoreArgs),
    /// Show the state and address of each node.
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
    /// Print the nodes' logs.
    #[command(after_help = "\
Examples:
  ordeal cluster logs --tail 20
  ordeal cluster logs n1 --follow")]
    Logs(logs::LogsArgs),
    /// Kill a node with SIGKILL.
    #[command(after_help = "\
Examples:
  ordeal cluster kill n1
  ordeal cluster kill n2 --dir /tmp/five")]
    Kill(NodeArgs),
    /// Start a node that is down.
    #[command(after_help = "\
Examples:
  ordeal cluster start n1
  ordeal cluster start n2 --dir /tmp/five")]
    Start(NodeArgs),
    /// Pause a node with SIGSTOP.
    #[command(after_help = "\
Examples:
  ordeal cluster pause n1
  ordeal cluster pause n2 --dir /tmp/five")]
    Pause(NodeArgs),
    /// Resume a paused node.
    #[command(after_help = "\
Examples:
  ordeal cluster resume n1
  ordeal cluster resume n2 --dir /tmp/five")]
    Resume(NodeArgs),
    /// Cut links between nodes; replaces an earlier partition.
    #[command(after_help = "\
Examples:
  ordeal cluster partition \"n1 | n2 n3\"   # n1 alone
  ordeal cluster partition \"n1>n2\"        # drop packets from n1 to n2")]
    Partition(PartitionArgs),
    /// Delay, drop, duplicate, reorder, corrupt, throttle or hold packets; replaces an earlier impairment.
    ///
    /// Impairments: delay=20ms jitter=5ms rate=2mbit hold, or none. The kernel backend adds loss=10% burst=8
    /// duplicate=5% reorder=10% corrupt=1%, and the proxy adds reset and half-open.
    #[command(after_help = "\
Examples:
  ordeal cluster packets all \"delay=20ms jitter=5ms loss=1%\"
  ordeal cluster packets \"n1>n2\" hold     # waits until the next command
  ordeal cluster packets all none         # leaves them alone")]
    Packets(PacketsArgs),
    /// Remove all partitions and impairments.
    #[command(after_help = "\
Examples:
  ordeal cluster heal
  ordeal cluster heal --dir /tmp/five")]
    Heal(ClusterDir),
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
    /// The node, like n1.
    node: NodeId,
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
            control::down(&cluster.dir)?;
            print("down; the data is kept\n")?;
            return Ok(0);
        }
        ClusterCommand::Env(cluster) => {
            return print(&access::exports(&cluster.dir, &access::find(&cluster.dir)?)).map(|()| 0);
        }
        ClusterCommand::Logs(args) => return logs::logs(&args).map(|()| 0),
        ClusterCommand::Restore(args) => return restore::restore(&args),
        ClusterCommand::Status(args) => (args.cluster, Request::Status, args.json),
        ClusterCommand::Kill(args) => (args.cluster, Request::Kill(args.node), false),
        ClusterCommand::Start(args) => (args.cluster, Request::Start(args.node), false),
        ClusterCommand::Pause(args) => (args.cluster, Request::Pause(args.node), false),
        ClusterCommand::Resume(args) => (args.cluster, Request::Resume(args.node), false),
        ClusterCommand::Partition(args) => (args.cluster, Request::Partition(args.split), false),
        ClusterCommand::Packets(args) => (args.cluster, Request::Packets(args.links, args.impairment), false),
        ClusterCommand::Heal(cluster) => (cluster, Request::Heal, false),
    };
    match control::send(&cluster.dir, &request)? {
        Response::Done(message) => print(&format!("{message}\n"))?,
        Response::Status(nodes) if json => print(&as_json(&nodes)?)?,
        Response::Status(nodes) => {
            print(&as_table(&nodes))?;
            quarantine::among(&nodes).for_each(|node| quarantine::warn(node, &cluster.dir));
        }
        Response::Refused(reason) => bail!("{reason}"),
    }
    Ok(0)
}

fn as_json(nodes: &[NodeStatus]) -> anyhow::Result<String> {
    let mut text = String::new();
    for node in nodes {
        text += &serde_json::to_string(node)?;
        text.push('\n');
    }
    Ok(text)
}

fn as_table(nodes: &[NodeStatus]) -> String {
    let mut text = format!("{:<5} {:<8} {:<22} {:<10} {}\n", "NODE", "PID", "ADDRESS", "LEADS", "STATE");
    for line in nodes {
        let pid = line.pid.map_or("-".to_owned(), |pid| pid.to_string());
        let leads = line.leads.iter().map(|group| format!("g{group}")).collect::<Vec<_>>().join(" ");
        let leads = if leads.is_empty() { "-" } else { &leads };
        text += &format!(
            "{:<5} {pid:<8} {:<22} {leads:<10} {}\n",
            line.node.to_string(),
            line.address,
            line.state
        );
    }
    // Every node reports the same faults.
    text.extend(
        nodes.first().iter().flat_map(|line| &line.in_force).map(|message| format!("in force: {message}\n")),
    );
    text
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
