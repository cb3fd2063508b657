//! The clients' history of the replicated register, and its linearizability check.

use ordeal_client::wire::NodeId;
use ordeal_node::raft::LogId;
use stateright::semantics::register::{Register as Spec, RegisterOp, RegisterRet};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

use crate::member::Member;

/// The history of one register. Each client performs one operation.
#[derive(Debug, Clone, Default)]
pub struct Register {
    events: Vec<ClientEvent>,
    /// Pending writes: the member, the proposed entry and the command.
    awaited: Vec<(NodeId, LogId, u8)>,
    pub reads: u8,
}

/// An invocation or a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientEvent {
    /// Command `n` writes the value `n`.
    WriteInvoked(u8),
    WriteReturned(u8),
    ReadInvoked(u8),
    /// The read's number and its result, which is 0 if nothing has been written.
    ReadReturned(u8, u8),
}

impl Register {
    /// A register with this initial history.
    pub fn after(events: &[ClientEvent]) -> Register {
        Register { events: events.to_vec(), ..Register::default() }
    }

    /// The number of completed reads.
    pub fn answered(&self) -> usize {
        self.events.iter().filter(|event| matches!(event, ClientEvent::ReadReturned(..))).count()
    }

    pub fn invoke_write(&mut self, node_id: NodeId, id: LogId, command: u8) {
        self.events.push(ClientEvent::WriteInvoked(command));
        self.awaited.push((node_id, id, command));
    }

    /// Returns the read's token.
    pub fn invoke_read(&mut self) -> u64 {
        self.reads += 1;
        self.events.push(ClientEvent::ReadInvoked(self.reads));
        u64::from(self.reads)
    }

    /// Writes that were pending at this member never complete.
    pub fn crashed(&mut self, node_id: NodeId) {
        self.awaited.retain(|(at, _, _)| *at != node_id);
    }

    /// Records the writes and reads that a member completed. Returns whether the history is still
    /// linearizable.
    pub fn record(&mut self, member: &Member) -> bool {
        let before = self.events.len();
        for entry in &member.applied {
            let done = self.awaited.iter().position(|(at, id, _)| (*at, *id) == (member.id, entry.id));
            if let Some(position) = done {
                self.events.push(ClientEvent::WriteReturned(self.awaited.remove(position).2));
            }
        }
        for &(token, seen) in &member.read {
            let number = u8::try_from(token).expect("reads are few");
            self.events.push(ClientEvent::ReadReturned(number, seen));
        }
        self.events.len() == before || self.is_linearizable()
    }

    fn is_linearizable(&self) -> bool {
        let mut tester = LinearizabilityTester::new(Spec(0));
        for event in &self.events {
            let noted = match *event {
                ClientEvent::WriteInvoked(command) => {
                    tester.on_invoke((true, command), RegisterOp::Write(command))
                }
                ClientEvent::WriteReturned(command) => {
                    tester.on_return((true, command), RegisterRet::WriteOk)
                }
                ClientEvent::ReadInvoked(number) => tester.on_invoke((false, number), RegisterOp::Read),
                ClientEvent::ReadReturned(number, seen) => {
                    tester.on_return((false, number), RegisterRet::ReadOk(seen))
                }
            };
            assert!(noted.is_ok(), "a client has one operation");
        }
        tester.is_consistent()
    }
}
