//! The models of docs/checking.md: one small history for each rule, and random histories of correct systems.

mod agreement;
mod cases;
mod oracle;
mod orders;
mod queue_oracle;
mod quorum;
mod simulation;
mod watch_oracle;

use std::io::Write;

use ordeal_history::check::{Analysis, CheckError, Pipeline};
use ordeal_history::formats::Input;

/// Checks JSON lines. `model` is a name, optionally followed by a promise.
fn try_check(
    model: &str,
    lines: &str,
    configure: impl FnOnce(&mut Pipeline),
) -> Result<Analysis, CheckError> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(lines.as_bytes()).unwrap();
    let mut words = model.split_whitespace();
    let model = words.next().map(|name| name.parse().unwrap());
    let mut pipeline = Pipeline::new(Input::new(file.path(), None), model)?;
    pipeline.consistency_models = words.map(|name| name.parse().unwrap()).collect();
    configure(&mut pipeline);
    let checked = pipeline.run(&|_| {})?;
    assert!(checked.report.is_none(), "the model is one of keys");
    Ok(checked.analysis)
}

fn check(model: &str, lines: &str) -> Analysis {
    try_check(model, lines, |_| {}).unwrap_or_else(|error| panic!("{error}\n{lines}"))
}
