//! Messages and events buffered for the next [`Ready`].

use ordeal_client::wire::NodeId;

use super::{Event, Message, Ready, Role, Term};

/// Messages and events not yet handed out. Bounded by what one turn of the driver puts in.
#[derive(Debug, Clone)]
pub(super) struct Output {
    send_now: Vec<(NodeId, Message)>,
    send_after_persist: Vec<(NodeId, Message)>,
    events: Vec<Event>,
    reported: (Role, Term, Option<NodeId>),
}

impl Output {
    /// Creates an empty buffer for a follower in `term`.
    pub(super) fn new(term: Term) -> Self {
        Output {
            send_now: Vec::new(),
            send_after_persist: Vec::new(),
            events: Vec::new(),
            reported: (Role::Follower, term, None),
        }
    }

    /// Whether there is nothing to hand out.
    pub(super) fn is_empty(&self) -> bool {
        self.send_now.is_empty() && self.send_after_persist.is_empty() && self.events.is_empty()
    }

    /// Queues a message that does not depend on durable state.
    pub(super) fn send_now(&mut self, to: NodeId, message: Message) {
        self.send_now.push((to, message));
    }

    /// Queues a message that must wait until pending writes are durable.
    pub(super) fn send_after_persist(&mut self, to: NodeId, message: Message) {
        self.send_after_persist.push((to, message));
    }

    /// Queues an event.
    pub(super) fn emit(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Queues a role event if anything changed.
    pub(super) fn emit_role(&mut self, role: Role, term: Term, leader: Option<NodeId>) {
        if self.reported != (role, term, leader) {
            self.reported = (role, term, leader);
            self.events.push(Event::Role { role, term, leader });
        }
    }

    /// Moves everything into `ready`. These events follow the applied entries, so the driver sees a term's
    /// applied entries before it learns that the term ended.
    pub(super) fn drain_into(&mut self, ready: &mut Ready) {
        std::mem::swap(&mut self.send_now, &mut ready.send_now);
        std::mem::swap(&mut self.send_after_persist, &mut ready.send_after_persist);
        if !self.events.is_empty() {
            ready.events.append(&mut self.events);
        }
    }
}
