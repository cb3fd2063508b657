//! The reference server: a Raft cluster that serves Ordeal's JSON protocol.
//!
//! One thread runs the node, and the others turn sockets into its inputs. Every request, even a read, goes through the log,
//! and the node that received it answers from its own state once it has applied the entry. That is linearizable, and lets
//! clients see each replica. There are no snapshots and no membership changes.

mod assertions;
mod clients;
mod config;
mod housekeeping;
mod input;
mod node;
mod operation;
mod peers;
mod raft;
mod state;
mod storage;
mod witness;

use std::io;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use reference::record::Event;
use reference::{Defect, Quirk};

use assertions::Report;
use config::Config;
use witness::{Witness, delay};

const SLOW_START: Duration = Duration::from_secs(1);
/// Long enough that a harness may take each new start for progress.
const SLOW_CRASH: Duration = Duration::from_secs(13);

/// The one thread that may die alone.
const COMPACTION: &str = "compaction";

fn main() -> ExitCode {
    // Under a resource fault, any thread may fail to start another, and a node without that thread would not recover.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        if thread::current().name() != Some(COMPACTION) {
            std::process::exit(1);
        }
    }));
    // After a failed write or sync, only a restart can tell what the disk holds.
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("ERROR {error}");
    ExitCode::FAILURE
}

fn run() -> io::Result<()> {
    let config = Config::parse(std::env::args().skip(1))?;
    let witness = Arc::new(Witness::start(&config)?);
    eprintln!("INFO starting node {}", config.id.0);
    if witness.has_quirk(Quirk::SlowStart) {
        delay(SLOW_START);
    }
    assertions::report_quirks(&witness)?;
    if witness.is_restart() {
        fail_restart(&witness)?;
    }

    let storage = storage::Storage::open(&config.data_dir, Arc::clone(&witness))?;
    let (inputs, receiver) = mpsc::channel();
    let peers = peers::Peers::listen(&config, inputs.clone())?;
    clients::listen(config.address(config.id), inputs, Arc::clone(&witness))?;
    housekeeping::start(config.data_dir.clone(), Arc::clone(&witness));
    let raft = raft::Raft::new(config.id, config.addresses.len(), storage, Arc::clone(&witness));
    node::Node::new(raft, peers, witness).run(&receiver)
}

/// The defects that strike before a node has read its log.
fn fail_restart(witness: &Witness) -> io::Result<()> {
    if witness.strikes(Defect::CrashLoop) {
        witness.crash();
    }
    if witness.has(Defect::SlowCrashLoop) {
        delay(SLOW_CRASH);
        witness.took_effect(Defect::SlowCrashLoop);
        witness.crash();
    }
    if witness.strikes(Defect::HangsAtStart) {
        witness.hang();
    }
    if witness.strikes(Defect::LogsFatalError) {
        witness.record(Event::Crashed);
    }
    if witness.strikes(Defect::ThreadPanics) {
        thread::Builder::new().name(COMPACTION.to_owned()).spawn(|| panic!("the segment has no index"))?;
        witness.record(Event::Crashed);
    }
    if witness.strikes(Defect::LongFalseAssertion) {
        assertions::fail(witness, "the index matches the log", Report::Long)?;
    }
    if witness.strikes(Defect::TornFalseAssertion) {
        assertions::fail(witness, "the free list matches the log", Report::Torn)?;
    }
    Ok(())
}
