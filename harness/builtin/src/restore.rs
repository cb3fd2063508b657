//! `ordeal cluster restore`: creates the directory of a new cluster from a backup, by running `ordeal node
//! restore` for each node.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use clap::{Args, value_parser};
use ordeal_base::rng::fresh_cluster_id;
use ordeal_client::wire::backup::{Reader, Source};
use ordeal_client::wire::{ClusterId, NodeId};
use ordeal_history::display::{counted, shell_word};

use crate::resize::NODES_MAX;

/// Arguments of `ordeal cluster restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal cluster restore today.backup --dir restored
  ordeal cluster restore today.backup --dir six --nodes 6 --groups 2

The cluster gets a new id, and every key a new version. Sessions and watch positions are not restored.")]
pub struct RestoreArgs {
    /// A file from `ordeal kv backup` or `ordeal node backup`, or `-` for standard input.
    file: PathBuf,
    /// Directory of the new cluster, which must be missing or empty.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    nodes: u32,
    /// Number of data groups.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=64))]
    groups: u32,
    /// Nodes per data group, assigned round-robin [default: all]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    replicas: Option<u32>,
    /// Number of shards [default: as in the backup]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=4096))]
    shards: Option<u32>,
}

/// Restores all nodes, or leaves nothing behind. Returns the line to print.
pub fn restore(args: &RestoreArgs) -> anyhow::Result<String> {
    let RestoreArgs { file, dir, nodes, .. } = args;
    let (shards, source) =
        match Source::open(file).and_then(|source| Ok((Reader::open(source.path())?, source))) {
            Ok((reader, source)) => (args.shards.unwrap_or(reader.header().shards), source),
            Err(error) => bail!("{file:?}: {error}\nhint: give a complete file from `ordeal kv backup`"),
        };
    let existed = match fs::read_dir(dir).map(|mut names| names.next().is_none()) {
        Ok(true) => true,
        Ok(false) => bail!("{dir:?} is not empty\nhint: a restore never overwrites data; name a new --dir"),
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        Err(error) => bail!("{dir:?}: {error}\nhint: name a new --dir"),
    };
    let mut created = Vec::new();
    if let Err(error) = fill(args, source.path(), shards, &mut created) {
        // The error that matters is the first one.
        for node in &created {
            let _removed = fs::remove_dir_all(node);
        }
        if !existed {
            let _removed = fs::remove_dir(dir);
        }
        return Err(error);
    }
    let nodes = counted(*nodes as usize, "node");
    let dir = shell_word(&dir.to_string_lossy());
    Ok(format!("restored {nodes}; start the cluster with: ordeal cluster up --dir={dir}\n"))
}

/// Restores each node and then writes the manifest, noting in `created` the directories that it makes.
fn fill(args: &RestoreArgs, file: &Path, shards: u32, created: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let RestoreArgs { dir, nodes, groups, replicas, .. } = args;
    let cluster = ClusterId(fresh_cluster_id()).to_string();
    let ids = || (1..=*nodes).map(NodeId);
    let mut flags =
        vec![format!("--cluster={cluster}"), format!("--groups={groups}"), format!("--shards={shards}")];
    flags.extend(replicas.map(|replicas| format!("--replicas={replicas}")));
    // `cluster up` supplies the real addresses.
    flags.extend(ids().map(|node| format!("--member={node}=0.0.0.0:0")));
    let exe = std::env::current_exe().context("find this program's own file")?;
    for node in ids() {
        let node_dir = std::path::absolute(dir.join(node.to_string()))?;
        let created_dir = fs::create_dir_all(dir).and_then(|()| fs::create_dir(&node_dir));
        created_dir.with_context(|| format!("create {node_dir:?}\nhint: name a writable --dir"))?;
        created.push(node_dir.clone());
        let mut command = Command::new(&exe);
        command.args(["node", "restore", &format!("--id={node}")]).args(&flags);
        let output = command.arg("--dir").arg(node_dir.join("data")).arg("--").arg(file).output();
        let output = output.context("run `ordeal node restore`")?;
        let stderr = String::from_utf8_lossy(&output.stderr)
            .replace(&format!("{file:?}"), &format!("{:?}", args.file));
        let reason =
            stderr.trim().strip_prefix("error: ").map_or_else(|| output.status.to_string(), str::to_owned);
        ensure!(output.status.success(), "restore {node}: {reason}");
    }
    let manifest = serde_json::json!({
        "cluster": cluster, "nodes": nodes, "groups": groups, "replicas": replicas, "shards": shards,
    });
    let path = dir.join("cluster.json");
    let written =
        fs::write(&path, format!("{manifest:#}\n")).and_then(|()| fs::File::open(&path)?.sync_all());
    written.and_then(|()| fs::File::open(dir)?.sync_all()).with_context(|| format!("write {path:?}"))
}
