//! Runs each test case in its own process, because cases handle signals, enter namespaces and own child
//! processes.
//!
//! Supports libtest's filters, `--list`, `--ignored` and `--nocapture`. Each case has a timeout, so a hang fails the test
//! instead of stalling the build.

use std::process::{Command, ExitCode, Output, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use clap::Parser;
use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_harness::HarnessCommand;

/// Exit code of a case that this machine cannot run.
pub const SKIPPED: i32 = 77;

/// The longest case takes 15 s on an idle machine; a busy one is ten times slower.
const CASE_TIME_MAX: Duration = Duration::from_secs(150);

/// The cases spend four fifths of their time waiting.
const CASES_PER_CORE: usize = 3;

/// The harness's command line.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: HarnessCommand,
}

/// Executes a command of the harness in this process. The first word is `ordeal`.
pub fn execute(words: &[&str]) -> ExitCode {
    Cli::try_parse_from(words).expect("valid flags").command.execute()
}

/// Like [`execute`], in a process of its own, whose `main` must pass the words on.
pub fn output_of(words: &[&str]) -> Output {
    let program = std::env::current_exe().expect("this program has a path");
    Command::new(program).args(words).output().expect("this program starts")
}

/// Runs the cases that `args` select, each as `<this program> case <name>`.
pub fn run(names: &[&str], args: &[&str]) -> ExitCode {
    let filters: Vec<&str> = args.iter().copied().filter(|word| !word.starts_with('-')).collect();
    let chosen = |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter));
    let wanted =
        Vec::from_iter(names.iter().copied().filter(|name| chosen(name) && !args.contains(&"--ignored")));
    if args.contains(&"--list") {
        wanted.iter().for_each(|name| println!("{name}: test"));
        return ExitCode::SUCCESS;
    }
    let show = args.contains(&"--nocapture");
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let at_once = if show { 1 } else { CASES_PER_CORE * cores };
    let queue = Mutex::new(wanted.into_iter());
    let next = || queue.lock().expect("taking a name does not panic").next();
    let work = || Vec::from_iter(std::iter::from_fn(next).filter(|name| !passes(name, show)));
    let failed = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..at_once).map(|_| scope.spawn(work)));
        Vec::from_iter(
            threads.into_iter().flat_map(|thread| thread.join().expect("the runner does not panic")),
        )
    });
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("failed: {}", failed.join(" "));
    ExitCode::from(101)
}

/// Makes the calling process die with its parent, so that nothing remains when the runner exits or kills a
/// case.
pub fn die_with_parent() {
    prctl::set_pdeathsig(Signal::SIGKILL).expect("the kernel knows parent death signals");
}

fn passes(name: &str, show: bool) -> bool {
    let start = Instant::now();
    let (in_time, output) = run_case(name, show);
    let took = start.elapsed().as_millis();
    // Keeps the lines of one case together.
    let _stdout = std::io::stdout().lock();
    let stdout = String::from_utf8_lossy(&output.stdout);
    match output.status.code() {
        Some(0) => {
            println!("test {name} ... ok ({took} ms)");
            stdout
                .lines()
                .filter(|line| line.starts_with("measured"))
                .for_each(|line| println!("    {line}"));
            return true;
        }
        Some(SKIPPED) if !test_support::is_strict() => {
            test_support::record(name, &stdout);
            return true;
        }
        _ if in_time => println!("test {name} ... FAILED ({}, {took} ms)", output.status),
        _ => println!("test {name} ... FAILED (not done within {} s, killed)", CASE_TIME_MAX.as_secs()),
    }
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    false
}

/// Runs a case and returns whether it finished in time. Its children die with it, which closes its output
/// pipes.
fn run_case(name: &str, show: bool) -> (bool, Output) {
    let mut command = Command::new("/proc/self/exe");
    command.args(["case", name]).stdin(Stdio::null());
    if show {
        command.stdout(Stdio::inherit()).stderr(Stdio::inherit());
    } else {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
    }
    let child = command.spawn().expect("this program can run itself");
    let pid = Pid::from_raw(i32::try_from(child.id()).expect("a pid"));
    let (sender, ended) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(move || sender.send(child.wait_with_output()));
        let (in_time, output) = match ended.recv_timeout(CASE_TIME_MAX) {
            Ok(output) => (true, output),
            Err(_) => {
                let _ = kill(pid, Signal::SIGKILL);
                (false, ended.recv().expect("a killed case ends"))
            }
        };
        (in_time, output.expect("the case can be waited for"))
    })
}
