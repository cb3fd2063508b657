//! Measures puts and linearizable gets on an etcd cluster in a closed loop, and prints one line of JSON with
//! the field names of `ordeal kv bench --json`. Like that command, it uses one thread and a few connections
//! that all clients share.
//!
//! ```text
//! versus-etcd --endpoints 127.0.0.1:2379,… --clients 64 [--connections 4] --reads 0|1
//!             --value-bytes 256 --keys 10000 --warm-up-ms 500 --time-ms 5000
//! versus-etcd --table FILE       formats the results that ./run recorded as a table
//! versus-etcd --sync FILE        measures 4 KiB pwrite and fdatasync on FILE for one second
//! ```

mod grpc;
mod load;
mod sync;
mod table;

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde_json::{Value, json};

fn main() -> ExitCode {
    match run(std::env::args().skip(1)) {
        Ok(report) => {
            println!("{}", report.trim_end());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: impl Iterator<Item = String>) -> Result<String, Box<dyn std::error::Error>> {
    let flags = flags(args)?;
    if let Some(file) = flags.get("sync") {
        return Ok(line(&json!({ "v": 1, "command": "sync", "all": sync::measure(file.as_ref())?.json() })));
    }
    if let Some(file) = flags.get("table") {
        return table::of(file);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let settings = load::Settings::from(&flags)?;
    let stats = runtime.block_on(tokio::task::LocalSet::new().run_until(load::run(settings)))?;
    Ok(line(&json!({ "v": 1, "command": "bench", "system": "etcd", "both": stats.json() })))
}

fn line(value: &Value) -> String {
    value.to_string()
}

/// Parses `--name value` pairs.
fn flags(mut args: impl Iterator<Item = String>) -> Result<BTreeMap<String, String>, String> {
    let mut flags = BTreeMap::new();
    while let Some(name) = args.next() {
        let name = name.strip_prefix("--").ok_or_else(|| format!("`{name}` is not a flag"))?.to_owned();
        let value = args.next().ok_or_else(|| format!("--{name} has no value"))?;
        flags.insert(name, value);
    }
    Ok(flags)
}
