//! The `ordeal mr` commands.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand, value_parser};
use ordeal_client::tls::ClientTlsArgs;
use ordeal_client::wire::NodeId;
use ordeal_client::{ClientConfig, duration, size};

use crate::error::{Error, Result};
use crate::input::Input;
use crate::job::{Job, Output, Spec};
use crate::merge::{DESCRIPTORS_RESERVED, descriptor_limit};
use crate::properties::{self, Properties};
use crate::state::{Outcome, State};
use crate::store::{Embedded, Store};
use crate::worker::{Worker, await_job};
use crate::{coordinator, log, printable};

/// The least memory for one worker.
const MEMORY_MIN: u64 = 64 << 10;
/// The embedded node inherits the limit on open files, and admits clients only beyond about this many.
const NODE_DESCRIPTORS: usize = 64;
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);
const REDUCERS_MAX: u32 = 1024;
const ATTEMPTS_MAX: u32 = 100;
/// Version of the JSON output.
const JSON_VERSION: u32 = 1;

/// Arguments of `ordeal mr`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal mr run --input books --output counts \\
    --mapper ./map.sh --reducer ./reduce.sh
  ordeal mr status --output /shared/counts

Exit codes: 0 done, 1 the job failed, 2 usage or existing output, 3 unreadable input or no such job, 5 the store is
unavailable, 13 set-up failed.")]
pub struct MrArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a whole job on this machine, on an embedded store unless --endpoints is given
    #[command(after_help = "Examples:
  ordeal mr run --input a.txt b.txt --output counts \\
    --mapper 'cut -f 1' --reducer 'uniq -c'
  ordeal mr run --input books --output counts --reducers 4 --memory 1G \\
    --mapper ./map.sh --combiner ./reduce.sh --reducer ./reduce.sh

To resume an interrupted job, repeat its command. That is refused if its inputs or programs have changed.
The programs always get the environment variables with which the job was submitted.

Properties with an effect, also under their deprecated names:
  mapreduce.job.reduces, mapreduce.task.timeout
  mapreduce.{map,reduce}.maxattempts
  mapreduce.input.fileinputformat.split.{minsize,maxsize}
  mapreduce.input.fileinputformat.input.dir.recursive
  stream.{map.output,reduce.input,reduce.output}.field.separator
  stream.num.{map,reduce}.output.key.fields
  stream.non.zero.exit.is.failure
  mapreduce.map.output.key.field.separator
  mapreduce.partition.{keycomparator,keypartitioner}.options
  mapreduce.job.output.key.comparator.class
  mapreduce.output.textoutputformat.separator
  mapreduce.output.fileoutputformat.{compress,compress.codec}")]
    Run {
        #[command(flatten)]
        job: JobArgs,
        /// Tasks to run at once [default: the number of CPUs]
        #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=256))]
        workers: Option<u16>,
        /// Memory for sorting, divided among the workers
        #[arg(long, value_name = "SIZE", default_value = "256M", value_parser = parse_memory)]
        memory: u64,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Submit or resume a job, and supervise it until workers have finished it
    #[command(after_help = "Examples:
  ordeal mr coordinator --input /shared/books --output /shared/counts \\
    --mapper ./map.sh --reducer ./reduce.sh --endpoints 127.0.0.1:7101
  ordeal mr coordinator --input /shared/books --output /shared/counts \\
    --mapper ./map.sh --reducer ./reduce.sh --reducers 8 --lease 30s

Workers need the inputs, the output and the current directory under the same paths.")]
    Coordinator {
        #[command(flatten)]
        job: JobArgs,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Run a job's tasks, one at a time, until the job ends
    #[command(after_help = "Examples:
  ordeal mr worker --output /shared/counts --endpoints 127.0.0.1:7101
  ordeal mr worker --output /shared/counts --memory 1G --timeout 10m")]
    Worker {
        /// The job's output directory
        #[arg(long, value_name = "DIR")]
        output: PathBuf,
        /// Memory for sorting
        #[arg(long, value_name = "SIZE", default_value = "256M", value_parser = parse_memory)]
        memory: u64,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Show a job's progress; exit code 1 if it has failed
    #[command(after_help = "Examples:
  ordeal mr status --output /shared/counts --endpoints 127.0.0.1:7101
  ordeal mr status --output /shared/counts --json")]
    Status {
        /// The job's output directory
        #[arg(long, value_name = "DIR")]
        output: PathBuf,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        store: StoreArgs,
    },
}

#[derive(Debug, Args)]
struct JobArgs {
    /// Input files, directories or patterns; .gz, .bz2 and .deflate files are decompressed
    #[arg(long, value_name = "FILE", required = true, num_args = 1..)]
    input: Vec<PathBuf>,
    /// Directory for part-NNNNN and _SUCCESS; must be new or empty
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Shell command that reads input lines and writes lines of a key, a tab and a value
    #[arg(long, value_name = "CMD", value_parser = command_parser())]
    mapper: OsString,
    /// Shell command that reads one partition's sorted lines and writes its output; NONE for a map-only job
    #[arg(long, value_name = "CMD", default_value = "cat", value_parser = command_parser())]
    reducer: OsString,
    /// Shell command that condenses each map task's sorted lines before the shuffle
    #[arg(long, value_name = "CMD", value_parser = command_parser())]
    combiner: Option<OsString>,
    /// Number of partitions and output files; 0 for a map-only job [default: 1]
    #[arg(long, value_name = "R", value_parser = value_parser!(u32).range(0..=REDUCERS_MAX.into()))]
    reducers: Option<u32>,
    /// Set a Hadoop property; programs see it as a variable, with _ for each dot
    #[arg(short = 'D', long = "property", value_name = "NAME=VALUE", value_parser = parse_assignment)]
    properties: Vec<(String, String)>,
    /// Hadoop's HashPartitioner, which is the default, or its KeyFieldBasedPartitioner
    #[arg(long, value_name = "CLASS")]
    partitioner: Option<String>,
    /// Set an environment variable of the programs
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_assignment)]
    cmdenv: Vec<(String, String)>,
    /// A file that the programs use without naming it; the job does not resume if it has changed
    #[arg(long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Input per map task, rounded to whole lines [default: 16M]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    split_size: Option<u64>,
    /// Failures of one task that end the job [default: 4]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=ATTEMPTS_MAX.into()))]
    attempts: Option<u32>,
    /// Reassign a task whose worker is silent for this long
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_time)]
    lease: Duration,
    /// Start a backup of a task that has run this long, and twice as long as the average task
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_time)]
    backup_after: Duration,
    /// Fail an attempt whose program neither reads nor writes for this long [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    task_timeout: Option<Duration>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Store")]
struct StoreArgs {
    /// Comma-separated node addresses of the cluster that holds the job's state
    #[arg(long, env = "ORDEAL_ENDPOINTS", value_delimiter = ',', value_name = "HOST:PORT,…")]
    endpoints: Vec<String>,
    /// Connect to a node at this address instead of its advertised one, such as through a proxy
    #[arg(long, value_name = "NODE=HOST:PORT", value_parser = parse_dial)]
    dial: Vec<(NodeId, String)>,
    /// How long to wait for an unavailable store, or for the job to be submitted [default: 60s; status: 2s]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    timeout: Option<Duration>,
    #[command(flatten)]
    tls: ClientTlsArgs,
}

/// Executes the command.
pub fn run(args: MrArgs) -> ExitCode {
    let result = match args.command {
        Command::Run { job, workers, memory, store } => {
            count_workers(workers, memory, store.endpoints.is_empty())
                .and_then(|workers| supervise(&job, &store, workers, memory))
        }
        Command::Coordinator { job, store } => supervise(&job, &store, 0, 0),
        Command::Worker { output, memory, store } => work(&output, memory, &store),
        Command::Status { output, json, store } => status(&output, json, &store),
    };
    ExitCode::from(result.map_or_else(
        |error| {
            log(&format!("error: {error}"));
            error.exit_code()
        },
        |()| 0,
    ))
}

/// Returns the number of workers, which the memory and the limit on open files must allow.
fn count_workers(requested: Option<u16>, memory: u64, is_embedded: bool) -> Result<usize> {
    let by_memory = usize::try_from(memory / MEMORY_MIN).unwrap_or(usize::MAX);
    let reserved = if is_embedded { NODE_DESCRIPTORS } else { 0 };
    let by_files = descriptor_limit().saturating_sub(reserved) / DESCRIPTORS_RESERVED;
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    let workers = requested.map_or(cpus.min(by_memory).min(by_files).max(1), usize::from);
    if workers > by_memory {
        let each = MEMORY_MIN >> 10;
        Err(Error::Usage(format!("--memory is too small for {workers} workers\nhint: each needs {each}K")))
    } else if workers > by_files {
        let needed = reserved + workers * DESCRIPTORS_RESERVED;
        Err(Error::Usage(format!("the limit on open files is too low\nhint: run `ulimit -n {needed}`")))
    } else {
        Ok(workers)
    }
}

/// Coordinates a job, with `workers` worker threads.
fn supervise(args: &JobArgs, store_args: &StoreArgs, workers: usize, memory: u64) -> Result<()> {
    let job = Job::new(args.spec()?)?;
    let external = store_args.config()?;
    match &external {
        // Rejects malformed endpoints before anything is created.
        Some(config) => drop(ordeal_client::Client::new(config.clone())?),
        None if workers == 0 => return Err(no_endpoints()),
        None => {}
    }
    let (output, job) = Output::submit(&args.output, job)?;
    let (config, embedded) = match external {
        Some(config) => (config, None),
        None => {
            let embedded = Embedded::start(&output, &job)?;
            (ClientConfig::new([&embedded.endpoint]), Some(embedded))
        }
    };
    let connect = || Store::connect(&config, store_args.timeout.unwrap_or(TIMEOUT), &output);
    let mut store = connect()?;
    if !store.register(&job)? {
        log("resuming the job");
        if embedded.is_some() {
            // The workers died with the previous run, so their leases need not run out.
            store.update(&job, State::release_all)?;
        }
    }
    let stop = AtomicBool::new(false);
    let work = || {
        let memory = usize::try_from(memory).unwrap_or(usize::MAX) / workers;
        Worker { store: connect()?, output: &output, job: &job, memory, siblings: workers, stop: &stop }.run()
    };
    let state = thread::scope(|scope| {
        let work_or_stop = || work().inspect_err(|_| stop.store(true, Ordering::Relaxed));
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(work_or_stop)).collect();
        let state = coordinator::run(&mut store, &output, &job, args.backup_after, &stop);
        stop.store(true, Ordering::Relaxed);
        let worked = threads.into_iter().try_for_each(|thread| thread.join().expect("no panic").map(drop));
        state.and_then(|state| if state.outcome.is_some() { Ok(state) } else { worked.map(|()| state) })
    })?;
    assert!(state.outcome.is_some(), "only a worker's error stops the coordinator early");
    drop(embedded);
    output.clean(&job);
    report(&state, &output, args.json)
}

fn work(output: &Path, memory: u64, store_args: &StoreArgs) -> Result<()> {
    let output = Output::new(output)?;
    let config = store_args.config()?.ok_or_else(no_endpoints)?;
    let timeout = store_args.timeout.unwrap_or(TIMEOUT);
    let mut store = Store::connect(&config, timeout, &output)?;
    let Some(job) = await_job(&mut store, &output, timeout)? else { return Ok(()) };
    let (memory, stop) = (usize::try_from(memory).unwrap_or(usize::MAX), AtomicBool::new(false));
    match (Worker { store, output: &output, job: &job, memory, siblings: 1, stop: &stop }).run()? {
        Some(Outcome::Failed(reason)) => Err(Error::JobFailed(reason)),
        Some(Outcome::Succeeded) | None => Ok(()),
    }
}

fn status(output: &Path, json: bool, store_args: &StoreArgs) -> Result<()> {
    let output = Output::new(output)?;
    let read =
        |config| Store::connect(&config, store_args.timeout.unwrap_or(STATUS_TIMEOUT), &output)?.state();
    let state = if let Some(config) = store_args.config()? {
        read(config)?
    } else if let Some(config) = Embedded::find(&output) {
        read(config).map_err(|error| match error {
            Error::Store(_) => Error::Interrupted(output.0.clone()),
            other => other,
        })?
    } else if output.is_complete() {
        // An embedded store is deleted with the job's other temporary files.
        let line = serde_json::json!({ "version": JSON_VERSION, "phase": "succeeded" }).to_string();
        return print(if json { &line } else { "succeeded" });
    } else {
        None
    };
    report(&state.ok_or_else(|| Error::NoJob(output.0.clone()))?, &output, json)
}

/// Prints a job's state, and turns a failed job into an error.
fn report(state: &State, output: &Output, json: bool) -> Result<()> {
    let error = match &state.outcome {
        Some(Outcome::Failed(reason)) => Some(reason),
        Some(Outcome::Succeeded) | None => None,
    };
    if json {
        let status = serde_json::json!({
            "version": JSON_VERSION,
            "output": output.0.to_string_lossy(),
            "phase": state.phase(),
            "maps": state.maps,
            "maps_done": state.maps_done(),
            "reduces": state.reducers,
            "reduces_done": state.reduces_done(),
            "running": state.running.len(),
            "failed_attempts": state.retry_totals.failed,
            "lost_attempts": state.retry_totals.lost,
            "backup_attempts": state.backups,
            "counters": state.counters,
            "error": error,
        });
        print(&status.to_string())?;
    } else {
        let verb = if state.outcome.is_some() { state.phase() } else { "in progress" };
        print(&printable(&format!("{} {verb}: {state}{}", output.0.display(), state.counters)))?;
    }
    error.map_or(Ok(()), |reason| Err(Error::JobFailed(reason.clone())))
}

/// Prints a line to stdout. A closed pipe is not an error.
fn print(line: &str) -> Result<()> {
    let written = writeln!(io::stdout(), "{line}");
    let error = written.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
    error.map_or(Ok(()), |error| Err(Error::at(Path::new("stdout"))(error)))
}

fn no_endpoints() -> Error {
    Error::Usage(
        "this command needs --endpoints or ORDEAL_ENDPOINTS\n\
         hint: start a store with `ordeal cluster up`, or use `ordeal mr run`, which has its own"
            .to_owned(),
    )
}

impl JobArgs {
    /// A flag takes precedence over the corresponding property.
    fn spec(&self) -> Result<Spec> {
        let partitioner = self.partitioner.clone().map(|class| (properties::PARTITIONER.to_owned(), class));
        let properties = Properties::new(self.properties.iter().cloned().chain(partitioner))?;
        let count = |name, min: u32, max: u32| {
            Ok::<_, Error>(
                properties.number(name, min.into()..=max.into())?.and_then(|it| u32::try_from(it).ok()),
            )
        };
        let reducers = self.reducers.or(count(properties::REDUCES, 0, REDUCERS_MAX)?).unwrap_or(1);
        let attempts = count(properties::MAP_ATTEMPTS, 1, ATTEMPTS_MAX)?.max(count(
            properties::REDUCE_ATTEMPTS,
            1,
            ATTEMPTS_MAX,
        )?);
        let split_bytes = properties.number(properties::SPLIT_MAX, 1..=u64::MAX)?.unwrap_or(16 << 20);
        let split_bytes =
            split_bytes.max(properties.number(properties::SPLIT_MIN, 0..=u64::MAX)?.unwrap_or(0));
        let timeout_ms = properties.number(properties::TASK_TIMEOUT, 0..=u64::MAX)?.unwrap_or(600_000);
        let timeout = if timeout_ms == 0 { Duration::MAX } else { Duration::from_millis(timeout_ms) };
        let is_recursive = properties.flag(properties::RECURSIVE)?.unwrap_or(false);
        let directory = std::env::current_dir().map_err(Error::at(Path::new(".")))?;
        Ok(Spec {
            inputs: Input::list(&self.input, &self.output, is_recursive)?,
            mapper: self.mapper.clone(),
            combiner: self.combiner.clone(),
            reducer: self.reducer.clone(),
            files: self.file.iter().map(|file| directory.join(file).into()).collect(),
            directory: directory.into(),
            reducers: if self.reducer == "NONE" { 0 } else { reducers },
            split_bytes: self.split_size.unwrap_or(split_bytes),
            attempts: self.attempts.or(attempts).unwrap_or(4),
            lease: self.lease,
            task_timeout: self.task_timeout.unwrap_or(timeout),
            properties,
            environment: self.cmdenv.iter().cloned().collect(),
        })
    }
}

impl StoreArgs {
    fn config(&self) -> Result<Option<ClientConfig>> {
        // The embedded store does not use TLS.
        if self.endpoints.is_empty() {
            return Ok(None);
        }
        self.tls.install().map_err(|error| Error::Usage(format!("{error}\nhint: {}", error.hint())))?;
        if std::env::var("ORDEAL_ENDPOINTS").is_ok_and(|saved| saved == self.endpoints.join(",")) {
            ordeal_client::cli::connect::check_against_directory(&self.endpoints)
                .map_err(|(error, hint)| Error::Usage(format!("{error}\nhint: {hint}")))?;
        }
        let dial = self.dial.iter().cloned().collect();
        Ok(Some(ClientConfig { dial, ..ClientConfig::new(&self.endpoints) }))
    }
}

/// Rejects an empty command, typically an unset variable, which the shell would run without complaint.
fn command_parser() -> impl TypedValueParser<Value = OsString> {
    OsStringValueParser::new().try_map(|command| match command.as_encoded_bytes().trim_ascii() {
        [] => Err("the command is empty"),
        _ => Ok(command),
    })
}

fn parse_assignment(text: &str) -> std::result::Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_size(text: &str) -> std::result::Result<u64, String> {
    size::parse(text, 1..=u64::MAX)
}

fn parse_memory(text: &str) -> std::result::Result<u64, String> {
    let bytes = parse_size(text)?;
    if bytes < MEMORY_MIN { Err(format!("the minimum is {}K", MEMORY_MIN >> 10)) } else { Ok(bytes) }
}

fn parse_time(text: &str) -> std::result::Result<Duration, String> {
    let time = duration::parse(text)?;
    if time < Duration::from_millis(100) { Err("the minimum is 100ms".to_owned()) } else { Ok(time) }
}

fn parse_dial(text: &str) -> std::result::Result<(NodeId, String), &'static str> {
    let parsed =
        text.split_once('=').and_then(|(node, address)| Some((node.parse().ok()?, address.to_owned())));
    parsed.ok_or("expected a node and its address, like n1=127.0.0.1:7101")
}
