//! Saves the logs and status of frozen nodes in the run's `stopped` directory.
//!
//! Errors are written in place of the data, so that they cannot hide the violation.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_output::secrets;
use ordeal_results::artifacts::{RunDir, tail};
use ordeal_system::{Capabilities, NodeView};

/// How much of a node's output is saved: about 500 lines.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;
/// How much of the dump of a node's write-ahead log is saved.
const DUMP_BYTES_MAX: u64 = 1 << 20;
/// The timeout for that dump, which allows for a log of several gigabytes.
const DUMP_TIME_MAX: Duration = Duration::from_secs(5);
/// The interval at which the dump command is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Saves the end of each node's output and of its write-ahead log.
pub fn logs(dir: &RunDir, cluster: &Cluster) {
    for node in cluster.all_nodes() {
        let stderr =
            tail(&cluster.log_file(node), OUTPUT_BYTES_MAX).unwrap_or_else(|error| error_text(&error));
        save(dir, &format!("{node}.stderr"), &stderr);
        if let Some(command) = cluster.system().inspect(&cluster.data_dir(node)) {
            let dump = capture(command).unwrap_or_else(|error| error_text(&error));
            save(dir, &format!("{node}.log"), &secrets::mask_bytes(&dump));
        }
    }
}

/// Saves each node's process state, and the status of those that answer.
pub fn status(
    dir: &RunDir,
    states: &[(NodeId, String)],
    views: &BTreeMap<NodeId, NodeView>,
    system: &Capabilities,
) {
    let mut text = String::from("while frozen:\n");
    for (node, state) in states {
        let _ = writeln!(text, "  {node}: {state}");
    }
    text += "just after resuming:\n";
    for view in views.values() {
        for group in &view.groups {
            let role = if group.leads { ", leads" } else { "" };
            let _ = writeln!(
                text,
                "  {}{}: term {}{role}, last {}, applied {}, digest {:016x}",
                view.node,
                system.group_phrase(" ", group.group),
                group.term,
                group.last,
                group.applied,
                group.digest
            );
        }
    }
    save(dir, "status", text.as_bytes());
}

fn save(dir: &RunDir, name: &str, bytes: &[u8]) {
    let stopped = dir.stopped();
    // A full disk is reported when the history is written.
    let _ = fs::create_dir_all(&stopped).and_then(|()| fs::write(stopped.join(name), bytes));
}

fn error_text(error: &io::Error) -> Vec<u8> {
    format!("unavailable: {error}\n").into_bytes()
}

/// Returns a command's output, limited in time and size.
fn capture(mut command: Command) -> io::Result<Vec<u8>> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let out = child.stdout.take().expect("stdout is piped");
    let reader = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        out.take(DUMP_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
    });
    let deadline = Instant::now() + DUMP_TIME_MAX;
    while child.try_wait()?.is_none() && Instant::now() < deadline && !reader.is_finished() {
        std::thread::sleep(POLL_INTERVAL);
    }
    // Fails harmlessly if the command has already exited.
    let _ = child.kill();
    child.wait()?;
    let output = reader.join().unwrap_or_else(|_| Err(io::Error::other("the reader thread panicked")))?;
    if output.is_empty() { Err(io::Error::other("no output")) } else { Ok(output) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_with_endless_output_is_killed() {
        let mut command = Command::new("cat");
        command.arg("/dev/zero");
        assert_eq!(capture(command).unwrap().len() as u64, DUMP_BYTES_MAX);
        let mut command = Command::new("echo");
        command.arg("last frame");
        assert_eq!(capture(command).unwrap(), b"last frame\n");
        let silent = error_text(&capture(Command::new("true")).unwrap_err());
        assert_eq!(silent, b"unavailable: no output\n");
    }
}
