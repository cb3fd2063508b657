//! Records a history from many threads, with one write(2) per event, so that a killed process leaves a
//! readable prefix.

pub(crate) mod tap;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use crate::formats::edn::stream::ENTRY_BYTES_MAX;
use crate::formats::jsonl::{Header, LINE_BYTES_MAX, line_of};
use crate::operation::{Call, ClientId, Event, OpId, Outcome};
use crate::recorder::tap::Tap;

/// Appends events to a file. All methods take `&self`, so threads can share it.
///
/// * Ids ascend in the order of the file.
/// * After the first error nothing more is written and every call returns that error, so only the last line
///   can be torn.
/// * A line that is too long for the readers is refused. That error concerns only its own call.
#[derive(Debug)]
pub struct Recorder {
    path: PathBuf,
    origin: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    file: File,
    next_op: u64,
    failed: Option<String>,
    tap: Option<Arc<Tap>>,
}

/// An event could not be written. The earlier events were.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: cannot record the history: {detail}\nhint: {hint}")]
pub struct RecordError {
    path: PathBuf,
    detail: String,
    hint: &'static str,
}

const DISK_HINT: &str = "check the free space and the health of the disk";

impl Recorder {
    /// Creates the file, which must not exist, and writes the header. Times are measured from now.
    ///
    /// # Errors
    /// [`RecordError`] when the file exists, or cannot be created or written.
    pub fn create(path: &Path, header: &Header) -> Result<Self, RecordError> {
        Self::create_at(path, header, Instant::now())
    }

    /// Like [`Recorder::create`], with times measured from `origin`, such as the start of a run.
    ///
    /// # Errors
    /// [`RecordError`] when the file exists, or cannot be created or written.
    pub fn create_at(path: &Path, header: &Header, origin: Instant) -> Result<Self, RecordError> {
        let recorder = Self::create_empty(path, origin)?;
        recorder.append(serde_json::to_string(header).expect("a header has a JSON form"))?;
        Ok(recorder)
    }

    /// Creates an empty file for a history in another format, whose lines are written with [`Recorder::append`].
    ///
    /// # Errors
    /// [`RecordError`] when the file exists or cannot be created.
    pub fn create_empty(path: &Path, origin: Instant) -> Result<Self, RecordError> {
        let file = OpenOptions::new().append(true).create_new(true).open(path);
        let file = file.map_err(|error| RecordError {
            path: path.to_owned(),
            detail: error.to_string(),
            hint: DISK_HINT,
        })?;
        let state = State { file, next_op: 0, failed: None, tap: None };
        Ok(Recorder { path: path.to_owned(), origin, state: Mutex::new(state) })
    }

    /// Appends a line, to which it adds the line ending.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn append(&self, mut line: String) -> Result<(), RecordError> {
        line.push('\n');
        self.check_length(line.as_bytes(), ENTRY_BYTES_MAX)?;
        let mut state = self.lock();
        self.check_healthy(&state)?;
        let result = state.file.write_all(line.as_bytes());
        self.record_error(&mut state, result)
    }

    /// Returns the nanoseconds since the origin.
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("u64 nanoseconds cover 584 years")
    }

    /// Records an invocation at the current time. Call it before sending the first byte of the request.
    ///
    /// # Errors
    /// [`RecordError`], in which case the request must not be sent.
    pub fn invoke(&self, client: ClientId, key: &str, call: Call) -> Result<OpId, RecordError> {
        let state = self.lock();
        // Read the clock under the lock, so that ids ascend with time.
        let time_ns = self.now_ns();
        self.write_invoke(state, client, key, call, time_ns)
    }

    /// Like [`Recorder::invoke`], with a time from the caller's clock, which may be simulated.
    ///
    /// # Errors
    /// [`RecordError`], in which case the request must not be sent.
    pub fn invoke_at(
        &self,
        client: ClientId,
        key: &str,
        call: Call,
        time_ns: u64,
    ) -> Result<OpId, RecordError> {
        self.write_invoke(self.lock(), client, key, call, time_ns)
    }

    /// Records a completion at the current time. Call it after the last byte of the reply has arrived.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn returned(&self, op: OpId, outcome: Outcome, node: Option<&str>) -> Result<(), RecordError> {
        // Read the clock before locking: waiting would widen the interval, which admits more linearizations.
        let time_ns = self.now_ns();
        self.returned_at(op, outcome, node, time_ns)
    }

    /// Like [`Recorder::returned`], with a time from the caller's clock.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn returned_at(
        &self,
        op: OpId,
        outcome: Outcome,
        node: Option<&str>,
        time_ns: u64,
    ) -> Result<(), RecordError> {
        let event = Event::Return { op, time_ns, outcome, node: node.map(Arc::from) };
        self.write(&mut self.lock(), &event)
    }

    /// Returns a tap that receives all later events in file order, through a bounded buffer. It replaces any
    /// earlier tap.
    #[must_use]
    pub fn tap(&self, events_max: usize) -> Arc<Tap> {
        let tap = Arc::new(Tap::new(events_max));
        self.lock().tap = Some(Arc::clone(&tap));
        tap
    }

    /// Syncs all recorded events to disk.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn sync(&self) -> Result<(), RecordError> {
        let mut state = self.lock();
        self.check_healthy(&state)?;
        let result = state.file.sync_all();
        self.record_error(&mut state, result)
    }

    fn write_invoke(
        &self,
        mut state: MutexGuard<'_, State>,
        client: ClientId,
        key: &str,
        call: Call,
        time_ns: u64,
    ) -> Result<OpId, RecordError> {
        let op = OpId(state.next_op);
        let event = Event::Invoke { op, client, key: Arc::from(key), call, time_ns };
        self.write(&mut state, &event)?;
        state.next_op += 1;
        Ok(op)
    }

    fn write(&self, state: &mut State, event: &Event) -> Result<(), RecordError> {
        self.check_healthy(state)?;
        let line = line_of(event);
        self.check_length(&line, LINE_BYTES_MAX)?;
        let result = state.file.write_all(&line);
        self.record_error(state, result)?;
        if let Some(tap) = &state.tap {
            tap.offer(event);
        }
        Ok(())
    }

    fn check_length(&self, line: &[u8], bytes_max: usize) -> Result<(), RecordError> {
        if line.len() <= bytes_max {
            return Ok(());
        }
        Err(RecordError {
            path: self.path.clone(),
            detail: format!("an operation takes {} bytes, and a line may have {bytes_max}", line.len()),
            hint: "use smaller values",
        })
    }

    fn check_healthy(&self, state: &State) -> Result<(), RecordError> {
        match &state.failed {
            None => Ok(()),
            Some(detail) => {
                Err(RecordError { path: self.path.clone(), detail: detail.clone(), hint: DISK_HINT })
            }
        }
    }

    fn record_error(&self, state: &mut State, result: io::Result<()>) -> Result<(), RecordError> {
        if let Err(error) = result {
            state.failed = Some(error.to_string());
        }
        self.check_healthy(state)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A thread that panicked under the lock may have left a torn line without setting `failed`, so stop
        // writing.
        self.state.lock().unwrap_or_else(|poisoned| {
            let mut state = poisoned.into_inner();
            state.failed.get_or_insert_with(|| "a thread panicked while recording".to_owned());
            state
        })
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_fails_that_event_and_all_later_ones() {
        let path = PathBuf::from("/dev/full");
        let file = OpenOptions::new().write(true).open(&path).expect("Linux has /dev/full");
        let state = Mutex::new(State { file, next_op: 0, failed: None, tap: None });
        let recorder = Recorder { path, origin: Instant::now(), state };
        let error = recorder.invoke(ClientId(1), "k", Call::Read).expect_err("no space").to_string();
        assert!(
            error.starts_with("/dev/full: cannot record the history: No space left on device"),
            "{error}"
        );
        recorder.lock().file = tempfile::tempfile().expect("a temporary file");
        assert!(
            recorder.invoke(ClientId(1), "k", Call::Read).is_err(),
            "space came back, but a line may be torn"
        );
        assert!(recorder.returned(OpId(0), Outcome::Failed(String::new()), None).is_err());
        assert!(recorder.sync().is_err());
    }

    #[test]
    fn a_line_that_no_reader_takes_is_refused_and_the_history_goes_on() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        let recorder = Recorder::create(&path, &Header::default()).unwrap();
        let huge = "\u{1}".repeat(LINE_BYTES_MAX / 5);
        assert!(recorder.invoke(ClientId(1), "k", Call::Write(huge.as_str().into())).is_err());
        let op = recorder.invoke(ClientId(1), "k", Call::Read).unwrap();
        assert!(recorder.returned(op, Outcome::Failed(huge), None).is_err());
        assert!(recorder.append(" ".repeat(ENTRY_BYTES_MAX)).is_err());
        recorder.returned(op, Outcome::Failed("no".to_owned()), None).unwrap();
        assert_eq!(crate::read_file(&path).unwrap().history.operations.len(), 1);
    }
}
