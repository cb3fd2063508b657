//! The costs of `ordeal maelstrom test`: routed messages per second, the time around a test, and threads.
//!
//! This program is also the harness and the nodes, so that no interpreter's start-up is measured.

use std::io::{BufRead, BufReader, BufWriter, Write};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Parser;
use ordeal_harness::HarnessCommand;
use ordeal_lab::sandbox::exec;
use serde_json::{Value, json};

/// The messages that each node of the throughput test keeps in flight to its neighbour.
const WINDOW: usize = 256;
const PAYLOAD: &str = r#"{"type":"gossip","msg_id":123456,"messages":[101,102,103,104,105,106,107,108]}"#;

#[derive(Parser)]
struct Harness {
    #[command(subcommand)]
    command: HarnessCommand,
}

/// The observations of one test.
struct Measured {
    verdict: Value,
    /// The wall time beyond the time limit.
    overhead: Duration,
    threads_max: usize,
    router_cpu: Duration,
}

fn main() -> anyhow::Result<ExitCode> {
    match std::env::args().nth(1).as_deref() {
        Some("lab-exec") => return Ok(exec::execute(std::env::args_os().skip(2)).into()),
        Some("maelstrom") => return Ok(Harness::parse().command.execute()),
        Some(role @ ("echo" | "relay")) => node(role == "relay")?,
        _ => report()?,
    }
    Ok(ExitCode::SUCCESS)
}

fn report() -> anyhow::Result<()> {
    let busy = measure("relay", 4, 5)?;
    let messages = busy.verdict["maelstrom"]["net"]["all"]["recv_count"].as_f64().context("no counts")?;
    let (per_second, per_cpu_second) = (messages / 5.0, messages / busy.router_cpu.as_secs_f64());
    println!("4 nodes: {per_second:.0} messages/s, {per_cpu_second:.0} per second of the router's CPU time");
    for nodes in [5, 200] {
        let Measured { overhead, threads_max, .. } = measure("echo", nodes, 3)?;
        println!("{nodes} nodes: {overhead:.2?} of overhead, at most {threads_max} threads");
    }
    Ok(())
}

fn measure(role: &str, nodes: u32, seconds: u64) -> anyhow::Result<Measured> {
    let (program, store, start) = (std::env::current_exe()?, tempfile::tempdir()?, Instant::now());
    let flags =
        format!("maelstrom test -w echo --rate 100 --node-count {nodes} --time-limit {seconds} --json");
    let mut command = Command::new(&program);
    command.args(flags.split(' ')).arg("--store").arg(store.path()).arg("--bin").arg(&program).arg(role);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (mut threads_max, mut router_cpu) = (0, Duration::ZERO);
    while child.try_wait()?.is_none() {
        let threads = Vec::from_iter(std::fs::read_dir(format!("/proc/{}/task", child.id()))?.flatten());
        threads_max = threads_max.max(threads.len());
        for thread in threads {
            let read = |name| std::fs::read_to_string(thread.path().join(name)).unwrap_or_default();
            let ns = read("schedstat").split(' ').next().and_then(|ns| ns.parse().ok());
            router_cpu = ns.filter(|_| read("comm") == "router\n").map_or(router_cpu, Duration::from_nanos);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let overhead = start.elapsed().saturating_sub(Duration::from_secs(seconds));
    let verdict: Value = serde_json::from_slice(&child.wait_with_output()?.stdout)?;
    ensure!(verdict["exit"] == 0, "{}", verdict["sentence"]);
    Ok(Measured { verdict, overhead, threads_max, router_cpu })
}

/// An echo node. If it `relays`, it also sends a message to its neighbour for each that it gets from a node.
fn node(relays: bool) -> anyhow::Result<()> {
    let mut input = BufReader::with_capacity(1 << 16, std::io::stdin());
    let mut output = BufWriter::with_capacity(1 << 16, std::io::stdout());
    let (mut line, mut gossip) = (String::new(), String::new());
    while input.read_line(&mut line)? > 0 {
        if line.contains(r#""src":"n"#) {
            output.write_all(gossip.as_bytes())?;
        } else {
            let request: Value = serde_json::from_str(&line)?;
            let mut body = json!({"type": "echo_ok", "in_reply_to": request["body"]["msg_id"]});
            match request["body"]["node_ids"].as_array() {
                Some(nodes) => {
                    let at =
                        nodes.iter().position(|node| *node == request["dest"]).context("not a member")?;
                    let (src, dest) = (&nodes[at], &nodes[(at + 1) % nodes.len()]);
                    gossip = format!("{{\"src\":{src},\"dest\":{dest},\"body\":{PAYLOAD}}}\n");
                    output.write_all(gossip.repeat(if relays { WINDOW } else { 0 }).as_bytes())?;
                    body["type"] = "init_ok".into();
                }
                None => body["echo"] = request["body"]["echo"].clone(),
            }
            writeln!(output, "{}", json!({"src": request["dest"], "dest": request["src"], "body": body}))?;
        }
        if input.buffer().is_empty() {
            output.flush()?;
        }
        line.clear();
    }
    Ok(())
}
