//! Times each model of docs/checking.md on a simulated history, next to `md5sum` of the same file.
//!
//! `cargo bench -p ordeal-history --bench rules -- [OPERATIONS]`

#[path = "../tests/rules/simulation.rs"]
mod simulation;

use std::error::Error;
use std::process::Command;
use std::time::Instant;

use ordeal_history::check::report::Verdict;
use ordeal_history::check::{Consistency, Pipeline};
use ordeal_history::formats::Input;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The operations on one object, which bound the size of a read.
const OBJECT_OPERATIONS: usize = 200;

fn main() -> Result<(), Box<dyn Error>> {
    let count = std::env::args().skip(1).find(|arg| arg != "--bench");
    let operations: usize = count.map_or(Ok(1_000_000), |count| count.parse())?;
    // The sequential promise has the most rules.
    let promise = Consistency::Sequential;
    println!("| Model | File | `md5sum` | Check | Ratio |\n| --- | --- | --- | --- | --- |");
    for model in simulation::MODELS {
        let file = tempfile::NamedTempFile::new()?;
        let objects = operations.div_ceil(OBJECT_OPERATIONS);
        std::fs::write(&file, simulation::history(model, promise, 1, objects, OBJECT_OPERATIONS))?;

        let started = Instant::now();
        Command::new("md5sum").arg(file.path()).output()?;
        let md5sum_s = started.elapsed().as_secs_f64();

        let started = Instant::now();
        let mut pipeline = Pipeline::new(Input::new(file.path(), None), Some(model.parse()?))?;
        pipeline.consistency_models = vec![promise.to_string().parse()?];
        let checked = pipeline.run(&|_| {})?;
        let check_s = started.elapsed().as_secs_f64();
        assert_eq!(checked.analysis.verdict, Verdict::Valid, "{checked:?}");

        let (mib, ratio) = (file.as_file().metadata()?.len() >> 20, check_s / md5sum_s);
        println!("| `{model}` | {mib} MiB | {md5sum_s:.2} s | {check_s:.2} s | {ratio:.1} |");
    }
    Ok(())
}
