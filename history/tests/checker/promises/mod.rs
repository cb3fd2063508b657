//! Tests the promises below linearizability: one script per rule, and random histories against brute force.

mod conversion;
pub mod oracle;
pub mod regular;
mod rules;
mod simulation;

use std::path::Path;

use ordeal_history::History;
use ordeal_history::check::{Analysis, Consistency, Pipeline};
use ordeal_history::formats::jsonl::Header;
use ordeal_history::formats::{BinaryWriter, Input, Record};
use ordeal_history::operation::Event;

/// Checks a history the way the command does, from a file.
fn check_promise(history: &History, promise: Consistency, final_from_ns: Option<u64>) -> Analysis {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("history.ohb");
    write(history, &path);
    check_file(&path, promise, final_from_ns)
}

fn write(history: &History, path: &Path) {
    let mut writer = BinaryWriter::create(path, &Header::default()).expect("a file");
    for operation in history.operations.iter().cloned() {
        let (op, client, time_ns) = (operation.id, operation.client, operation.invoked_ns);
        let invoke = Event::Invoke { op, client, key: operation.key, call: operation.call, time_ns };
        let end = operation.returned.map(|(time_ns, outcome)| Event::Return {
            op,
            time_ns,
            outcome,
            node: operation.node,
        });
        for event in [invoke].into_iter().chain(end) {
            writer.push(&Record::Event(event)).expect("a record");
        }
    }
    writer.flush().expect("a flush");
}

fn check_file(path: &Path, promise: Consistency, final_from_ns: Option<u64>) -> Analysis {
    let mut pipeline = Pipeline::new(Input::new(path, None), None).expect("a pipeline");
    (pipeline.consistency_models, pipeline.final_from_ns) = (vec![promise.into()], final_from_ns);
    let checked = pipeline.run(&|_| {}).expect("a verdict");
    if checked.report.is_some() {
        assert_eq!(promise, Consistency::Linearizable);
    }
    checked.analysis
}
