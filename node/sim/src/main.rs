//! Deterministic simulation of whole clusters, with disks, network, clocks and clients, in virtual time.
//! `ordeal-history` checks the clients' history, and invariants are asserted after every turn. See
//! `cargo sim --help`.
//!
//! * `plan`, `script`, `crashes`: the scenario generated from a seed; `script_file`, `schedule_file`: its
//!   text forms.
//! * `disk`, `snapshots`: storage; `shadow`: its model.
//! * `world`, `queue`: the event loop; `node`, `client`, `admin`, `watcher`, `shards`, `packet`, `faults`:
//!   the actors.
//! * `checks`: invariants; `trace`: the event log.
//! * `run`: one simulation; `sweep`: many; `shrink`: minimization; `cases`: the test cases; `args`: the
//!   command line.

mod admin;
mod args;
mod cases;
mod checks;
mod client;
mod crashes;
mod disk;
mod faults;
mod node;
mod packet;
mod plan;
mod queue;
mod run;
mod schedule_file;
mod script;
mod script_file;
mod shadow;
mod shards;
mod shrink;
mod snapshots;
mod sweep;
mod trace;
mod watcher;
mod world;

use std::process::ExitCode;

use args::Args;
use mimalloc::MiMalloc;
use plan::Plan;
use script::Script;

/// The same allocator as in the binary. A simulation makes many small, short-lived allocations.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Exit code of a test target that failed.
const FAILED: u8 = 101;

fn main() -> ExitCode {
    let args = Args::from_command_line();
    run::catch_panics();
    let passed = match (&args.script, args.seeds()) {
        (Some(path), _) => from_file(&args, path),
        (None, Some(mut seeds)) if args.shrink => seeds.all(|seed| {
            let plan = Plan::new(seed, args.seconds);
            let script = Script::new(&plan);
            run_one(&args, &plan, &script)
        }),
        (None, Some(seeds)) => sweep::sweep(&args, seeds).failed == 0,
        (None, None) => cases::run(&args),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::from(FAILED) }
}

fn from_file(args: &Args, path: &str) -> bool {
    let read = std::fs::read_to_string(path).map_err(|error| error.to_string());
    match read.and_then(|text| script_file::parse(&text)) {
        Ok((plan, script)) => run_one(args, &plan, &script),
        Err(message) => {
            eprintln!("{path}: {message}");
            false
        }
    }
}

/// Runs one simulation, and shrinks it if it fails and `--shrink` is set.
fn run_one(args: &Args, plan: &Plan, script: &Script) -> bool {
    test_support::check_on_this_thread();
    let result = run::simulate(plan, script, args.trace && !args.shrink);
    let Some(failure) = &result.failure else {
        println!("passed after {} events; trace hash {:016x}", result.events, result.hash);
        return true;
    };
    eprintln!("failed at {:.6} s: {}", failure.at_us as f64 / 1e6, failure.message);
    if args.shrink {
        let shrunk = shrink::shrink(plan, script, failure);
        eprintln!("{}", shrunk.summary());
        print!("{}", script_file::print(&shrunk.plan, &shrunk.script));
    }
    false
}
