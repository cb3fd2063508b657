//! The `ordeal kv` commands. Values go to stdout and everything else to stderr. The exit code distinguishes a
//! definite failure from an unknown outcome.

mod backup;
mod bar;
mod bench;
mod configuration;
pub mod connect;
pub(crate) mod health;
mod joining;
pub(crate) mod list;
mod member;
pub(crate) mod outcome;
mod planning;
mod shards;
pub(crate) mod status;
mod txn;
mod watch;

use std::ffi::OsString;
use std::io::{self, ErrorKind, IsTerminal, Read, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use crate::affinity::without_foreign;
use crate::client::Client;
use crate::config::{ATTEMPT_TIMEOUT_DEFAULT, ClientConfig, DEADLINE_DEFAULT, Prefer};
use crate::wire::{ReadLevel, VALUE_BYTES_MAX};
use connect::ConnectArgs;
use outcome::Printer;

/// Cap on the attempt timeout, so that a paused node is abandoned quickly even with a long deadline.
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// Default timeout for one node's status.
const STATUS_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  the key is absent (get), its value is not the expected one (cas), or a comparison failed (txn)
  2  usage
  4  outcome unknown: it may have happened or may yet happen, or the result could not be printed
  5  definitely not done: no node could be reached, or the cluster refused";

/// Read and write keys of a cluster.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct KvArgs {
    #[command(subcommand)]
    command: KvCommand,
    /// Timeout for the whole operation, like 500ms or 5s [default: 5s; status: 1s per node; member and
    /// transfer: 60s per group; shards and groups: 60s]
    #[arg(long, global = true, value_parser = parse_timeout)]
    timeout: Option<Duration>,
    /// One line of JSON on stdout for each result
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

const EXAMPLES: &str = "\
Examples:
  ordeal kv put greeting hello --endpoints 127.0.0.1:7101
  ordeal kv get greeting --endpoints 127.0.0.1:7101,127.0.0.1:7102

Exit codes: 0 done, 1 absent or not as expected, 2 usage, 4 outcome unknown, 5 definitely not done.";

#[derive(Debug, Clone, Subcommand)]
enum KvCommand {
    /// Print the value of a key; exit code 1 if it is absent
    #[command(after_help = with_codes("\
Examples:
  ordeal kv get greeting --endpoints 127.0.0.1:7101
  ordeal kv get greeting --raw --read-level stale --endpoints 127.0.0.1:7102"))]
    Get {
        /// The key
        key: OsString,
        /// Consistency level. `follower` and `stale` reads are served by the first endpoint
        #[arg(long, value_enum, default_value = "linearizable")]
        read_level: Level,
        /// Print the exact bytes, without a trailing newline
        #[arg(long, conflicts_with = "json")]
        raw: bool,
    },
    /// Set a key
    #[command(after_help = with_codes("\
Examples:
  ordeal kv put greeting hello --endpoints 127.0.0.1:7101
  ordeal kv put greeting --json hello --endpoints 127.0.0.1:7101"))]
    Put {
        /// The key
        key: OsString,
        /// The value; `-` reads it from standard input
        value: OsString,
    },
    /// Append to a key's value; an absent key counts as empty
    #[command(after_help = with_codes("\
Examples:
  ordeal kv append greeting ', world' --endpoints 127.0.0.1:7101
  ordeal kv append log entry --timeout 10s --endpoints 127.0.0.1:7101"))]
    Append {
        /// The key
        key: OsString,
        /// The bytes to append; `-` reads them from standard input
        value: OsString,
    },
    /// Remove a key, if it exists
    #[command(after_help = with_codes("\
Examples:
  ordeal kv delete greeting --endpoints 127.0.0.1:7101
  ordeal kv delete greeting --json --endpoints 127.0.0.1:7101"))]
    Delete {
        /// The key
        key: OsString,
    },
    /// Compare and set; on a mismatch, print the actual value and exit with code 1
    #[command(group = ArgGroup::new("expectation").required(true))]
    #[command(after_help = with_codes("\
Examples:
  ordeal kv cas greeting hi --expect hello --endpoints 127.0.0.1:7101
  ordeal kv cas lock mine --absent --endpoints 127.0.0.1:7101"))]
    Cas {
        /// The key
        key: OsString,
        /// The value to set; `-` reads it from standard input
        new: OsString,
        /// The expected value
        #[arg(long, group = "expectation", value_name = "VALUE")]
        expect: Option<OsString>,
        /// The key must be absent
        #[arg(long, group = "expectation")]
        absent: bool,
    },
    /// Run a single-shard transaction; exit code 1 if a comparison fails
    #[command(after_help = txn::examples())]
    Txn(txn::TxnArgs),
    /// Print each change of a key, or of all keys with a prefix, as it comes, until interrupted
    #[command(after_help = watch::examples())]
    Watch(watch::WatchArgs),
    /// Print all keys, or those with a prefix, in no particular order
    #[command(after_help = with_codes(list::EXAMPLES))]
    List(list::ListArgs),
    /// Save all keys to a file while the cluster keeps serving
    #[command(after_help = with_codes(backup::EXAMPLES))]
    Backup {
        /// The file, or `-` for standard output; an earlier backup there is replaced once the new one is complete
        file: std::path::PathBuf,
    },
    /// Check that every shard serves reads and writes; exit code 1 if one does not
    #[command(after_help = health::EXAMPLES)]
    Health,
    /// Show the status of each endpoint's groups, and the followers' progress
    #[command(after_help = with_codes("\
Examples:
  ordeal kv status --endpoints 127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103
  ordeal kv status --json --endpoints 127.0.0.1:7101

Exit code 0 means that at least one node answers, not that a majority does; unreachable nodes are listed."))]
    Status(status::StatusArgs),
    /// Measure throughput and latency, using the keys `bench-<n>`
    #[command(after_help = bench::EXAMPLES)]
    Bench(bench::BenchArgs),
    /// Show and change the groups' members
    Member(member::MemberArgs),
    /// Transfer the leadership of groups
    Transfer(member::TransferArgs),
    /// Show and migrate shards
    Shards(shards::ShardsArgs),
    /// List, add and remove data groups, rebalancing their shards
    Groups(shards::GroupsArgs),
}

fn with_codes(examples: &str) -> String {
    format!("{examples}\n\n{EXIT_CODES}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Level {
    /// Sees every write that was acknowledged before the read began
    Linearizable,
    /// Linearizable, but served by the contacted node even if it is a follower
    Follower,
    /// Reads the local state of the contacted node, which may be out of date
    Stale,
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Done.
    Done = 0,
    /// The key is absent, or a comparison failed.
    Not = 1,
    /// Invalid usage. Nothing was sent.
    Usage = 2,
    /// It may have happened.
    Unknown = 4,
    /// The operation had no effect.
    NotDone = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

/// Runs a command on the process's own standard streams.
pub fn run(args: KvArgs) -> ExitCode {
    let terminals = Terminals { stdout: io::stdout().is_terminal(), stderr: io::stderr().is_terminal() };
    execute_with(args, terminals, &mut io::stdin(), &mut io::stdout(), &mut io::stderr()).into()
}

/// Runs a command on the given streams. A closed `out` does not change the exit code.
pub fn execute(args: KvArgs, input: &mut dyn Read, out: &mut dyn Write, err: &mut dyn Write) -> Exit {
    execute_with(args, Terminals::default(), input, out, err)
}

/// Which streams are terminals.
#[derive(Debug, Clone, Copy, Default)]
struct Terminals {
    stdout: bool,
    stderr: bool,
}

/// Runs a command, showing progress on a terminal.
fn execute_with(
    args: KvArgs,
    terminals: Terminals,
    input: &mut dyn Read,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Exit {
    let mut printer = Printer::new(args.json, out, err);
    let exit = perform(args, terminals, input, &mut printer);
    printer.exit(exit)
}

fn perform(args: KvArgs, terminals: Terminals, input: &mut dyn Read, printer: &mut Printer<'_>) -> Exit {
    let endpoints = match args.connect.resolve() {
        Ok(endpoints) => endpoints,
        Err((error, hint)) => return printer.usage(&error, &hint),
    };
    let deadline = args.timeout.unwrap_or(DEADLINE_DEFAULT);
    printer.name_cluster(&endpoints);
    let endpoints = match args.command {
        KvCommand::Member(_) | KvCommand::Transfer(_) | KvCommand::Groups(_) => {
            without_foreign(endpoints, ATTEMPT_TIMEOUT_DEFAULT)
        }
        _ => endpoints,
    };
    match args.command {
        KvCommand::Status(status) => {
            let timeout = args.timeout.unwrap_or(STATUS_TIMEOUT_DEFAULT);
            return status::status(&endpoints, timeout, &status, terminals.stdout, printer);
        }
        KvCommand::Bench(args) => {
            return bench::bench(endpoints, deadline, &args, terminals.stderr, printer);
        }
        KvCommand::Member(command) => return member::member(&endpoints, args.timeout, &command, printer),
        KvCommand::Transfer(command) => {
            return member::transfer(&endpoints, args.timeout, &command, printer);
        }
        KvCommand::Shards(command) => {
            return shards::shards(endpoints, args.timeout, &command, terminals.stderr, printer);
        }
        KvCommand::Groups(command) => {
            return shards::groups(endpoints, args.timeout, &command, terminals.stderr, printer);
        }
        _ => {}
    }
    let config = ClientConfig {
        deadline,
        attempt_timeout: attempt_timeout(deadline),
        seed: u64::from(std::process::id()),
        prefer: Some(Prefer::Endpoint(0)),
        ..ClientConfig::new(endpoints)
    };
    if let KvCommand::Watch(args) = args.command {
        return watch::watch(config, args, printer);
    }
    match Client::new(config) {
        Ok(client) => operate(client, args.command, terminals, input, printer),
        Err(error) => printer.usage(&error.to_string(), "an endpoint is host:port, like 127.0.0.1:7101"),
    }
}

/// The attempt timeout, which grows with the deadline.
fn attempt_timeout(deadline: Duration) -> Duration {
    ATTEMPT_TIMEOUT_DEFAULT.max(deadline / 10).min(ATTEMPT_TIMEOUT_MAX)
}

fn operate(
    mut client: Client,
    command: KvCommand,
    terminals: Terminals,
    input: &mut dyn Read,
    printer: &mut Printer<'_>,
) -> Exit {
    let mut value_of = |text: OsString| value(text, input);
    match command {
        KvCommand::Get { key, read_level, raw } => {
            let key = key.into_encoded_bytes();
            let outcome = client.get(&key, read_level.into());
            printer.got(&key, outcome, raw)
        }
        KvCommand::Put { key, value } => match value_of(value) {
            Ok(value) => {
                let key = key.into_encoded_bytes();
                let outcome = client.put(&key, &value);
                printer.written("put", &key, outcome)
            }
            Err(error) => printer.usage_of_input(&error),
        },
        KvCommand::Append { key, value } => match value_of(value) {
            Ok(value) => {
                let key = key.into_encoded_bytes();
                let outcome = client.append(&key, &value);
                printer.written("append", &key, outcome)
            }
            Err(error) => printer.usage_of_input(&error),
        },
        KvCommand::Delete { key } => {
            let key = key.into_encoded_bytes();
            let outcome = client.delete(&key);
            printer.written("delete", &key, outcome)
        }
        KvCommand::Cas { key, new, expect, absent: _ } => match value_of(new) {
            Ok(new) => {
                let key = key.into_encoded_bytes();
                let expect = expect.map(OsString::into_encoded_bytes);
                let outcome = client.cas(&key, expect.as_deref(), &new);
                printer.compared("cas", &key, outcome)
            }
            Err(error) => printer.usage_of_input(&error),
        },
        KvCommand::Txn(args) => txn::txn(&mut client, args, printer),
        KvCommand::List(args) => list::list(&mut client, args, printer),
        KvCommand::Backup { file } => backup::backup(&mut client, &file, terminals.stdout, printer),
        KvCommand::Health => health::health(&mut client, health::Scope::AllNodes, printer),
        KvCommand::Status(_)
        | KvCommand::Bench(_)
        | KvCommand::Watch(_)
        | KvCommand::Member(_)
        | KvCommand::Transfer(_)
        | KvCommand::Shards(_)
        | KvCommand::Groups(_) => {
            unreachable!("these commands create their own clients")
        }
    }
}

/// A value from the command line, or from standard input. One byte beyond the limit is read, so that it is
/// noticed.
fn value(text: OsString, input: &mut dyn Read) -> io::Result<Vec<u8>> {
    if text != "-" {
        return Ok(text.into_encoded_bytes());
    }
    let limit = u64::try_from(VALUE_BYTES_MAX).map_err(|_| ErrorKind::FileTooLarge)?;
    let mut bytes = Vec::new();
    input.take(limit + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl From<Level> for ReadLevel {
    fn from(level: Level) -> ReadLevel {
        match level {
            Level::Linearizable => ReadLevel::Linearizable,
            Level::Follower => ReadLevel::Follower,
            Level::Stale => ReadLevel::Stale,
        }
    }
}

/// Parses a positive duration of at most an hour.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    match milliseconds(text)? {
        Some(ms) if (1..=3_600_000).contains(&ms) => Ok(Duration::from_millis(ms)),
        _ => Err("expected more than 0 and at most 60m".to_owned()),
    }
}

/// Parses a duration to milliseconds; `None` on overflow.
fn milliseconds(text: &str) -> Result<Option<u64>, String> {
    crate::duration::parse(text).map(|time| u64::try_from(time.as_millis()).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_units() {
        let ms = |text: &str| parse_timeout(text).map(|time| time.as_millis()).ok();
        assert_eq!(ms("500ms"), Some(500));
        assert_eq!(ms("5s"), Some(5_000));
        assert_eq!(ms("2m"), Some(120_000));
        for invalid in ["5", "s", "0s", "-1s", "61m", "99999999999999999999s", "18446744073709551615m"] {
            assert_eq!(ms(invalid), None, "{invalid}");
        }
    }
}
