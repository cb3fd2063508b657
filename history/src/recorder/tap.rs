//! Passes recorded events to the online checker, in file order. The recorder never blocks: a consumer that
//! falls behind gets an overflow error.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::operation::Event;

/// A bounded queue of events from a recorder to a consumer.
#[derive(Debug)]
pub struct Tap {
    queue: Mutex<Queue>,
    events_max: usize,
}

#[derive(Debug, Default)]
struct Queue {
    events: Vec<Event>,
    state: State,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    Overflowed,
    Closed,
}

/// The buffer overflowed. The buffered events and all later ones are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("more than {events_max} events waited")]
pub struct TapOverflow {
    events_max: usize,
}

impl Tap {
    pub(crate) fn new(events_max: usize) -> Tap {
        Tap { queue: Mutex::default(), events_max }
    }

    /// Adds an event, unless the tap is closed or overflows.
    pub(crate) fn offer(&self, event: &Event) {
        let mut queue = self.lock();
        if queue.state != State::Open {
            return;
        }
        if queue.events.len() >= self.events_max {
            *queue = Queue { events: Vec::new(), state: State::Overflowed };
            return;
        }
        queue.events.push(event.clone());
    }

    /// Returns the events recorded since the last call.
    ///
    /// # Errors
    /// [`TapOverflow`] if the buffer has ever overflowed.
    pub fn take(&self) -> Result<Vec<Event>, TapOverflow> {
        let mut queue = self.lock();
        match queue.state {
            State::Overflowed => Err(TapOverflow { events_max: self.events_max }),
            State::Open | State::Closed => Ok(std::mem::take(&mut queue.events)),
        }
    }

    /// Stops accepting events and drops the buffered ones.
    pub fn close(&self) {
        *self.lock() = Queue { events: Vec::new(), state: State::Closed };
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::operation::{Answer, Call, Claim, ClientId, OpId, Outcome};
    use crate::recorder::Recorder;
    use crate::{Event, Header};

    #[test]
    fn events_arrive_in_file_order_until_the_buffer_overflows() {
        let dir = tempfile::tempdir().unwrap();
        let recorder = Recorder::create(&dir.path().join("history.jsonl"), &Header::default()).unwrap();
        recorder.invoke_at(ClientId(1), "before", Call::Read, 1).unwrap();
        let tap = recorder.tap(2);
        let op = recorder.invoke_at(ClientId(1), "k", Call::Read, 2).unwrap();
        let outcome = Outcome::Ok(Answer::Value(None), Claim::default());
        recorder.returned_at(op, outcome.clone(), None, 3).unwrap();
        let expected = [
            Event::Invoke {
                op: OpId(1),
                client: ClientId(1),
                key: Arc::from("k"),
                call: Call::Read,
                time_ns: 2,
            },
            Event::Return { op: OpId(1), time_ns: 3, outcome, node: None },
        ];
        assert_eq!(tap.take().as_deref(), Ok(&expected[..]), "earlier events are not delivered");
        assert_eq!(tap.take(), Ok(vec![]));
        for time_ns in 4..7 {
            recorder.invoke_at(ClientId(1), "k", Call::Read, time_ns).expect("recording continues");
        }
        assert_eq!(tap.take().expect_err("three are too many").to_string(), "more than 2 events waited");
        recorder.invoke_at(ClientId(1), "k", Call::Read, 8).unwrap();
        assert!(tap.take().is_err(), "an overflow is permanent");
        let tap = recorder.tap(2);
        tap.close();
        recorder.invoke_at(ClientId(1), "k", Call::Read, 9).unwrap();
        assert_eq!(tap.take(), Ok(vec![]));
    }
}
