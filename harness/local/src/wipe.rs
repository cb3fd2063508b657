//! `ordeal cluster wipe`: gives nodes, or the whole cluster, empty data directories.
//!
//! The whole cluster must go through its first start again, with the steps and the jobs that run only then. So a running one
//! is stopped, and its process then executes its own command line anew. A file in the directory asks for that:
//!
//! ```text
//!   wipe     writes the file, and sends `down`
//!   up       stops the nodes, sees the file, and executes itself
//!   up       sees the file, deletes the data, publishes the endpoints, and removes the file
//! ```

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::rng::fresh_cluster_id;
use ordeal_client::local::LocalCluster;
use ordeal_client::wire::{ClusterId, NodeId};
use ordeal_system::file::FILE_NAME;

use super::control::{self, Control, Request, Response};
use super::manifest::ClusterManifest;
use super::{NodeArgs, detach, dir_flag, kept, print, show, source, unsaved};

const REQUEST: &str = "wipe-requested";
/// The entries of a cluster's directory, besides those of the nodes, that its first start and its programs have written.
const SHARED_DATA: [&str; 5] = ["initialized", "captured.json", "jobs", "shared", "effects"];
/// The time for a cluster to stop, and to begin its next start.
const RESTART_TIME_MAX: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn run(args: &NodeArgs) -> anyhow::Result<u8> {
    let dir = &args.cluster.dir;
    let words = args.nodes.join(" ");
    if words != "all" {
        let nodes = match control::send(dir, &Request::Nodes(words))? {
            Response::Nodes(nodes) => nodes,
            refusal => return show(dir, refusal, false),
        };
        if control::send(dir, &Request::Nodes("all".to_owned()))? != Response::Nodes(nodes.clone()) {
            return wipe_nodes(dir, nodes);
        }
    }
    kept::refuse(dir)?;
    let Some(mut manifest) = ClusterManifest::read(dir)? else { return Err(control::not_running(dir)) };
    if LocalCluster::find(dir)?.is_none() {
        // No cluster can start meanwhile.
        let _control = Control::listen(dir)?;
        delete_data(dir, &mut manifest)?;
        return print("wiped; the next `ordeal cluster up` starts a new cluster\n").map(|()| 0);
    }
    source::check(dir)?;
    fs::write(dir.join(REQUEST), "").with_context(|| format!("write in {}", dir.display()))?;
    control::send(dir, &Request::Down).inspect_err(|_| forget_request(dir))?;
    await_restart(dir)?;
    print("wiped; the cluster has started anew\n").map(|()| 0)
}

fn wipe_nodes(dir: &Path, nodes: Vec<NodeId>) -> anyhow::Result<u8> {
    ensure!(
        dir.join(FILE_NAME).exists(),
        "a node of the built-in store cannot start empty under its old name, since it has voted\n\
         hint: give its place to a new one with: ordeal cluster replace {} NEW{}",
        nodes[0],
        dir_flag(dir)
    );
    show(dir, control::send(dir, &Request::Wipe(nodes))?, false)
}

fn await_restart(dir: &Path) -> anyhow::Result<()> {
    let hint = format!("hint: see: ordeal cluster logs{}", dir_flag(dir));
    let since = Instant::now();
    while is_requested(dir) {
        ensure!(
            since.elapsed() < RESTART_TIME_MAX,
            "the cluster has not started again; its next start wipes it\n{hint}"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    // This request waits for the end of the start.
    if control::send(dir, &Request::StartProblem).is_err() {
        bail!("the cluster was wiped, but did not start again\n{hint}");
    }
    while !detach::serves(dir, &super::access::find(dir)?) {
        ensure!(since.elapsed() < RESTART_TIME_MAX, "the cluster was wiped, but does not serve\n{hint}");
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

pub(super) fn is_requested(dir: &Path) -> bool {
    dir.join(REQUEST).exists()
}

pub(super) fn forget_request(dir: &Path) {
    let _absent = fs::remove_file(dir.join(REQUEST));
}

/// Replaces this process with its own command line. It returns only if that fails.
pub(super) fn start_again() -> anyhow::Error {
    let mut words = std::env::args_os();
    let mut command = Command::new(ordeal_lab::exec::SELF);
    command.arg0(words.next().unwrap_or_default()).args(words);
    anyhow::Error::new(command.exec()).context("start the cluster again")
}

/// Deletes all that the nodes of a stopped cluster have stored. Its settings, its ports and its logs stay.
pub(super) fn delete_data(dir: &Path, manifest: &mut ClusterManifest) -> anyhow::Result<()> {
    let mut paths = Vec::from(SHARED_DATA.map(|name| dir.join(name)));
    for node in [manifest.node_ids(), manifest.removed.clone()].concat() {
        for entry in dir.join(node.to_string()).read_dir().into_iter().flatten() {
            let entry = entry?;
            if !entry.file_name().as_encoded_bytes().starts_with(b"log") {
                paths.push(entry.path());
            }
        }
    }
    for path in paths {
        remove(&path).with_context(|| format!("delete {}", path.display()))?;
    }
    unsaved::forget(dir);
    // Clients of the old cluster must not take the new one for it.
    manifest.cluster = ClusterId(fresh_cluster_id()).to_string();
    manifest.added.clear();
    manifest.removed.clear();
    manifest.write(dir)
}

/// Removes a file or a tree, also one whose directories a server has closed to its own user.
fn remove(path: &Path) -> std::io::Result<()> {
    let Ok(metadata) = path.symlink_metadata() else { return Ok(()) };
    if !metadata.is_dir() {
        return fs::remove_file(path);
    }
    fs::set_permissions(path, Permissions::from_mode(0o700))?;
    for entry in path.read_dir()? {
        remove(&entry?.path())?;
    }
    fs::remove_dir(path)
}
