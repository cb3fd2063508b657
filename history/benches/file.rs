//! Times a check from the file to the counterexample, next to `md5sum` of the same file.
//!
//! `cargo bench -p ordeal-history --bench file -- FILE [MODEL]`

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use ordeal_history::check::Pipeline;
use ordeal_history::formats::Input;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1).filter(|arg| arg != "--bench");
    let Some(path) = args.next() else {
        eprintln!("skipped: name a history file, and optionally its model");
        return Ok(());
    };
    let started = Instant::now();
    Command::new("md5sum").arg(&path).output()?;
    report("md5sum", started, UsageWho::RUSAGE_CHILDREN)?;

    let started = Instant::now();
    let model = args.next().map(|name| name.parse()).transpose()?;
    let checked = Pipeline::new(Input::new(Path::new(&path), None), model)?.run(&|_| {})?;
    println!("{}", checked.analysis.sentence);
    if let Some(report) = &checked.report {
        let (checked_ms, search_ms) = (started.elapsed().as_millis(), u128::from(report.elapsed_ms));
        // `ordeal check` also reports the weaker guarantees.
        std::hint::black_box(ordeal_history::check_guarantees(&checked.history, report));
        let guarantees_ms = started.elapsed().as_millis() - checked_ms;
        println!(
            "reading {} ms, verdict {search_ms} ms, guarantees {guarantees_ms} ms",
            checked_ms - search_ms
        );
    }
    report("check", started, UsageWho::RUSAGE_SELF)
}

fn report(name: &str, started: Instant, scope: UsageWho) -> Result<(), Box<dyn Error>> {
    let usage = getrusage(scope)?;
    let [user_ms, system_ms] = [usage.user_time(), usage.system_time()].map(|time| time.num_milliseconds());
    let (wall_ms, peak_mib) = (started.elapsed().as_millis(), usage.max_rss() / 1024);
    println!("{name}: {wall_ms} ms wall, {user_ms} ms user, {system_ms} ms system, peak {peak_mib} MiB");
    Ok(())
}
