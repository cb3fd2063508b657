//! What the records prove about each request: when it was sent at the earliest, and whether its reply was received.
//!
//! The server cannot see its clients, and a request or a reply may be delayed for long. But a client sends a request only
//! after it has received the previous reply on that connection, which bounds both moments.

use std::collections::BTreeMap;

use crate::record::{Access, Answer, Event, Record, RequestId, Write};

/// The index of a record in the truth file.
pub(super) type Position = usize;

pub(super) struct Request<'a> {
    pub(super) id: RequestId,
    pub(super) access: &'a Access,
    /// The client sent it after this record.
    pub(super) sent_after: Position,
    pub(super) arrived: Position,
    pub(super) arrived_ms: u64,
    pub(super) answer: Option<Answer>,
    answered: Position,
    /// The client had the reply before this record.
    pub(super) received: Option<Position>,
}

impl Request<'_> {
    /// Whether its client knew before `position` that it had changed the state.
    pub(super) fn is_acknowledged_before(&self, position: Position) -> bool {
        self.answer == Some(Answer::Changed) && self.received.is_some_and(|received| received < position)
    }
}

#[derive(Default)]
pub(super) struct Requests<'a> {
    by_id: BTreeMap<RequestId, Request<'a>>,
    writes_by_key: BTreeMap<&'a str, Vec<(RequestId, Write)>>,
    /// The arrivals of the workload's first and last write.
    pub(super) first_write: Option<Position>,
    pub(super) last_write: Position,
}

impl<'a> Requests<'a> {
    pub(super) fn new(records: &'a [Record]) -> Requests<'a> {
        let mut requests = Requests::default();
        for (position, record) in records.iter().enumerate() {
            match &record.event {
                Event::Arrived { request: id, previous, access } => {
                    let mut request = Request {
                        id: *id,
                        access,
                        sent_after: 0,
                        arrived: position,
                        arrived_ms: record.time_ms,
                        answer: None,
                        answered: 0,
                        received: None,
                    };
                    if let Some(previous) = previous {
                        let previous = requests.get_mut(*previous);
                        previous.received = Some(position);
                        request.sent_after = previous.answered;
                    }
                    for (key, write) in &access.writes {
                        requests.writes_by_key.entry(key).or_default().push((*id, *write));
                        requests.first_write.get_or_insert(position);
                        requests.last_write = position;
                    }
                    requests.by_id.insert(*id, request);
                }
                Event::Answered(id, answer) => {
                    let request = requests.get_mut(*id);
                    request.answer = Some(*answer);
                    request.answered = position;
                }
                _ => {}
            }
        }
        requests
    }

    pub(super) fn get(&self, id: RequestId) -> &Request<'a> {
        &self.by_id[&id]
    }

    /// Returns the keys that any request tried to change.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'a str> {
        self.writes_by_key.keys().copied()
    }

    /// Returns all attempts to change a key.
    pub(super) fn writes(&self, key: &str) -> impl Iterator<Item = (&Request<'a>, Write)> {
        self.writes_by_key.get(key).into_iter().flatten().map(|(id, write)| (self.get(*id), *write))
    }

    pub(super) fn acknowledged_writes(&self) -> usize {
        let writes = self.by_id.values().filter(|request| !request.access.writes.is_empty());
        writes.filter(|request| request.is_acknowledged_before(Position::MAX)).count()
    }

    fn get_mut(&mut self, id: RequestId) -> &mut Request<'a> {
        self.by_id.get_mut(&id).expect("a request arrives before anything else happens to it")
    }
}
