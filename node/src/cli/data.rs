//! The commands for stopped nodes' data directories: `ordeal node backup`, `restore` and `adopt`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use ordeal_client::wire::backup::{self, Header, ReadError, Reader, Record};
use ordeal_client::wire::{ClusterId, KeyValue, NodeId};

use super::{EXIT_SET_UP, EXIT_USAGE, fail, peers, unique};
use crate::config::NodeConfig;
use crate::engine::Seed;
use crate::inspect::salvage::{Salvage, data_dir};
use crate::storage::{self, InitialState, Origin, StorageError};

/// Flags of `ordeal node backup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal node backup rescue.backup data/1
  ordeal node backup rescue.backup ordeal-cluster/n1 ordeal-cluster/n4

Give the directory of every member that survives. The backup lacks writes that reached none of them, and may hold
writes that were never acknowledged. The directories are not modified.

Exit codes: 0 done, 2 usage, 13 failed.")]
pub(super) struct BackupArgs {
    /// The file to write, or `-` for standard output.
    file: PathBuf,
    /// Data directories of stopped nodes of one cluster.
    #[arg(value_name = "DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// Save shards that none of the directories holds as empty, instead of failing.
    #[arg(long)]
    allow_missing: bool,
    /// Accept the directories of removed nodes, which lack all writes since their removal.
    #[arg(long)]
    allow_removed: bool,
}

/// Flags of `ordeal node restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal node restore today.backup --id n1 --cluster 00c0ffee00c0ff02 \\
    --dir new/1 --member n1=127.0.0.1:7101
  ordeal node restore today.backup --id n2 --cluster 00c0ffee00c0ff03 \\
    --dir new/2 --member n1=127.0.0.1:7101 --member n2=127.0.0.1:7102

Restore every node from the same file and with the same flags except --id and --dir. Then give `ordeal node
start` those flags too. `ordeal cluster restore` does this for a cluster on one machine.

Exit codes: 0 done, 2 usage, 13 failed.")]
pub(super) struct RestoreArgs {
    /// The backup, or `-` for standard input.
    file: PathBuf,
    /// This node, such as n1.
    #[arg(long, value_name = "NODE")]
    id: NodeId,
    /// The new cluster's id, which must never have been used: 16 random hexadecimal digits.
    #[arg(long, value_name = "HEX")]
    cluster: ClusterId,
    /// Data directory, which must be missing or empty.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// A member of the new cluster. Repeat for every member, including this node.
    #[arg(long = "member", value_name = "NODE=HOST:PORT", value_parser = peers::parse, required = true)]
    members: Vec<(NodeId, String)>,
    /// Data groups of the new cluster.
    #[arg(long, default_value_t = 1)]
    groups: u32,
    /// Replicas per data group [default: all nodes]
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Shards of the new cluster [default: as in the backup]
    #[arg(long)]
    shards: Option<u32>,
    /// Changes retained per shard, as for `ordeal node start`.
    #[arg(long, value_name = "N")]
    kept_changes: Option<u32>,
}

/// Flags of `ordeal node adopt`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal node adopt new-disk/1
  ordeal node adopt new-disk/1 --generation 1

Peers refuse a node whose directory was copied without theirs. Adopt a copy only if it was taken after the node
last ran, and never start the original again: either mistake can lose acknowledged writes, unless a running peer
remembers the later state.")]
pub(super) struct AdoptArgs {
    /// The data directory of a stopped node.
    dir: PathBuf,
    /// How often the whole cluster has been copied, as in the peers' `origin` files.
    #[arg(long, value_name = "N", default_value_t = 0)]
    generation: u8,
}

pub(super) fn backup(args: &BackupArgs) -> ExitCode {
    let salvage = match Salvage::read(&args.dirs) {
        Ok(salvage) => salvage,
        Err(error) => return fail(&error.to_string(), "give data directories of one cluster", EXIT_SET_UP),
    };
    if !salvage.removals.is_empty() {
        let removals = Vec::from_iter(salvage.removals.iter().map(ToString::to_string)).join(", ");
        let problem = format!("{removals}; the directory of a removed node lacks all later writes");
        if !args.allow_removed {
            let hint =
                "give only directories of current members, or --allow-removed if nothing newer survives";
            return fail(&problem, hint, EXIT_SET_UP);
        }
        let _unread = writeln!(io::stderr(), "warning: {problem}");
    }
    let missing: Vec<String> = salvage.missing().iter().map(ToString::to_string).collect();
    let missing_list =
        (!missing.is_empty()).then(|| format!("none of the directories holds {}", missing.join(" ")));
    for warning in salvage.warnings.iter().chain(missing_list.iter().filter(|_| args.allow_missing)) {
        let _unread = writeln!(io::stderr(), "warning: {warning}");
    }
    if let Some(missing_list) = missing_list.filter(|_| !args.allow_missing) {
        return fail(
            &missing_list,
            "give more directories, or --allow-missing to lose those shards",
            EXIT_SET_UP,
        );
    }
    match backup::create(&args.file, |out| salvage.write(out)) {
        Ok(keys) if backup::is_stdout(&args.file) => {
            let _unread = writeln!(io::stderr(), "saved {keys} keys to standard output");
            ExitCode::SUCCESS
        }
        Ok(keys) => done(&format!("saved {keys} keys to {:?}", args.file)),
        Err(error) => {
            let hint = "name a new file in a writable directory with enough space";
            fail(&format!("{:?}: {error}", args.file), hint, EXIT_SET_UP)
        }
    }
}

pub(super) fn restore(args: &RestoreArgs) -> ExitCode {
    let unreadable = |error: ReadError| {
        let hint = "give a complete file from `ordeal kv backup` or `ordeal node backup`";
        fail(&format!("{:?}: {error}", args.file), hint, EXIT_SET_UP)
    };
    let source = match backup::Source::open(&args.file) {
        Ok(source) => source,
        Err(error) => return unreadable(error),
    };
    let mut newest = 0;
    let header = match read_shards(source.path(), |index, _| newest = index.max(newest)) {
        Ok(header) => header,
        Err(error) => return unreadable(error),
    };
    let config = match args.config(header) {
        Ok(config) => config,
        Err(error) => return fail(&error, "see: ordeal node restore --help", EXIT_USAGE),
    };
    let members = config.first_members();
    let mut seed = Seed::new(&config.engine(members.clone()), newest);
    let insert =
        |_, shard: Vec<KeyValue>| shard.iter().for_each(|entry| seed.insert(&entry.key, &entry.value));
    if let Err(error) = read_shards(source.path(), insert) {
        return unreadable(error);
    }
    let (keys, initial) = (seed.keys(), InitialState::backup(seed.digest()));
    match storage::create_restored(&config.dir, &config.identity(), &members, initial, seed.snapshots()) {
        Ok(()) => done(&format!("restored {keys} keys for {} with {}", config.node, config.layout())),
        Err(error) => storage_failure(&error),
    }
}

pub(super) fn adopt(args: &AdoptArgs) -> ExitCode {
    match Origin::adopt(&data_dir(&args.dir), args.generation) {
        Ok(()) => done(&format!("adopted {:?} in generation {}", args.dir, args.generation)),
        Err(error) => storage_failure(&error),
    }
}

impl RestoreArgs {
    fn config(&self, header: Header) -> Result<NodeConfig, String> {
        if self.cluster == header.cluster {
            return Err(format!("--cluster {} is the id of the backup's cluster", self.cluster));
        }
        let members = peers::resolve_founders(&unique("--member", self.members.clone())?);
        let config = NodeConfig {
            groups: self.groups,
            replicas: self.replicas,
            shards: self.shards.unwrap_or(header.shards),
            kept_changes: self.kept_changes,
            ..NodeConfig::new(self.id, self.cluster, self.dir.clone(), members)
        };
        config.check().map_err(|error| error.to_string())?;
        Ok(config)
    }
}

/// Validates a whole backup, visiting the log index and the entries of each shard's last section.
fn read_shards(file: &Path, mut visit: impl FnMut(u64, Vec<KeyValue>)) -> Result<Header, ReadError> {
    let mut reader = Reader::open(file)?;
    let (mut current, mut index, mut entries) = (None, 0, Vec::new());
    while let Some(record) = reader.record()? {
        if let Record::Shard { shard, at } = record {
            let section = std::mem::take(&mut entries);
            if current.replace(shard) != Some(shard) {
                visit(index, section);
            }
            index = at.index;
        } else if let Record::Entries(page) = record {
            entries.extend(page);
        }
    }
    visit(index, entries);
    Ok(reader.header())
}

fn storage_failure(error: &StorageError) -> ExitCode {
    fail(&error.to_string(), &error.hint(), EXIT_SET_UP)
}

/// Prints the result. A closed stdout is ignored.
fn done(result: &str) -> ExitCode {
    let _unread = writeln!(io::stdout(), "{result}");
    ExitCode::SUCCESS
}
