//! `ordeal cluster logs`: prints and follows the logs of a running or stopped cluster.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use ordeal_client::local::LocalCluster;
use ordeal_client::wire::NodeId;
use ordeal_history::display::printable;
use ordeal_plan::node_names::NodeNames;
use ordeal_system::file::FILE_NAME;
use ordeal_system::{ExternalSystem, System};

use super::{ClusterDir, control, detach, split};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct LogsArgs {
    /// Nodes like n1, host names or roles [default: all, and the supervisor of a detached cluster]
    nodes: Vec<String>,
    /// Print only the last N lines of each log.
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<usize>,
    /// Keep printing new lines until the cluster stops.
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    cluster: ClusterDir,
}

pub(super) fn logs(args: &LogsArgs) -> anyhow::Result<()> {
    let dir = &args.cluster.dir;
    let entries = std::fs::read_dir(dir).map_err(|error| control::unreachable(dir, &error))?;
    let mut all: Vec<NodeId> =
        entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect();
    all.sort();
    let mut paths = Vec::new();
    if args.nodes.is_empty() && dir.join(detach::LOG).exists() {
        paths.push(("cluster".to_owned(), dir.join(detach::LOG)));
    }
    ensure!(!all.is_empty() || !paths.is_empty(), control::not_running(dir));
    let file = dir.join(FILE_NAME);
    let system =
        file.exists().then(|| ExternalSystem::load(&file.to_string_lossy(), &[])).and_then(Result::ok);
    let names = system.map(|system| NodeNames::of(&system.capabilities())).unwrap_or_default();
    let named = args.nodes.iter().map(|name| split::named(name, &all, &names));
    let named = named.collect::<anyhow::Result<Vec<_>>>()?.concat();
    for &node in if args.nodes.is_empty() { &all } else { &named } {
        paths.push((names.label(node), dir.join(node.to_string()).join("log")));
    }
    let open = |(name, path): &(String, PathBuf)| {
        let prefix = if paths.len() > 1 { format!("{name} | ") } else { String::new() };
        let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
        Ok(Log { prefix, path: path.clone(), reader: BufReader::new(file), partial: Vec::new() })
    };
    let mut logs = paths.iter().map(open).collect::<anyhow::Result<Vec<Log>>>()?;
    match print(&mut logs, args, dir) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed.context("print the logs"),
    }
}

fn print(logs: &mut [Log], args: &LogsArgs, dir: &Path) -> io::Result<()> {
    let mut tail = args.tail;
    loop {
        // Checked first, so that the last lines of a stopping cluster are still printed.
        let continues = args.follow && LocalCluster::find(dir)?.is_some();
        for log in logs.iter_mut() {
            let lines = log.new_lines(tail.unwrap_or(usize::MAX))?;
            io::stdout().write_all(String::from_iter(lines).as_bytes())?;
        }
        if !continues {
            return Ok(());
        }
        tail = None;
        std::thread::sleep(POLL_INTERVAL);
    }
}

struct Log {
    prefix: String,
    path: PathBuf,
    reader: BufReader<File>,
    /// The start of a line that is still being written.
    partial: Vec<u8>,
}

impl Log {
    /// Returns the last `count` complete lines since the previous call.
    fn new_lines(&mut self, count: usize) -> io::Result<VecDeque<String>> {
        let inode = self.reader.get_ref().metadata()?.ino();
        let is_rotated = std::fs::metadata(&self.path).is_ok_and(|current| current.ino() != inode);
        let mut lines = VecDeque::new();
        while self.reader.read_until(b'\n', &mut self.partial)? > 0 && self.partial.ends_with(b"\n") {
            let line = String::from_utf8_lossy(&self.partial).trim_end().replace('\t', "    ");
            lines.push_back(format!("{}{}\n", self.prefix, printable(&line)));
            self.partial.clear();
            if lines.len() > count {
                lines.pop_front();
            }
        }
        if is_rotated {
            self.reader = BufReader::new(File::open(&self.path)?);
        }
        Ok(lines)
    }
}
