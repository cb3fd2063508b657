//! The life of a session, against servers that follow a script.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use super::super::tests::{assert_needs_whole_reply, soon};
use super::super::{Connection, Rejected};
use super::*;

/// The server's end of a connection.
struct Peer(TcpStream);

impl Peer {
    /// Accepts a connection, whose handshake must name this session and zxid.
    fn accept(listener: &TcpListener, session: u8, zxid: i64) -> Peer {
        let mut peer = Peer(listener.accept().unwrap().0);
        let hello = peer.receive().unwrap();
        assert_eq!(hello[4..12], zxid.to_be_bytes());
        assert_eq!(hello[16..24], [session; 8]);
        assert_eq!(hello[28..44], [session; 16]);
        peer
    }

    fn receive(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).ok()?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut request).unwrap();
        Some(request)
    }

    fn grant(mut self, session: u8) -> Peer {
        self.0.write_all(&granted(session)).unwrap();
        self
    }

    /// Receives a request, which must have this id and opcode.
    fn expect(&mut self, xid: i32, opcode: i32) {
        assert_eq!(self.receive().unwrap()[..8], Record::default().int(xid).int(opcode).0);
    }

    fn answer_read(&mut self, xid: i32, zxid: i64) {
        self.expect(xid, GET_DATA);
        self.0.write_all(&data(xid, zxid)).unwrap();
    }
}

/// The reply to a handshake. Session 0 means that it has expired.
fn granted(session: u8) -> Vec<u8> {
    let reply = Record::default().int(0).int(session.into()).raw(&[session; 8]).buffer(&[session; 16]);
    Record::default().buffer(&reply.0).0
}

fn data(xid: i32, zxid: i64) -> Vec<u8> {
    let reply = Record::default().int(xid).raw(&zxid.to_be_bytes()).int(0).buffer(b"123").raw(&[0; 68]);
    Record::default().buffer(&reply.0).0
}

/// Sends each call of one client to its server, and returns the outcomes.
fn outcomes(calls: &[(usize, Call)], servers: impl FnOnce(&[TcpListener; 2]) + Send) -> Vec<&'static str> {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
    let session = SharedSession::default();
    std::thread::scope(|scope| {
        scope.spawn(move || servers(&listeners));
        let mut outcomes = Vec::new();
        for (server, call) in calls {
            let mut client = ZooKeeper {
                server: addresses[*server],
                sync: false,
                root: ROOT.to_owned(),
                session: session.clone(),
            };
            outcomes.push(match client.call("k", call, soon()) {
                Ok(_) => "ok",
                Err(error) if error.is::<Rejected>() => "fail",
                Err(_) => "unknown",
            });
        }
        outcomes
    })
}

#[test]
fn a_truncated_reply_is_never_an_answer() {
    let read = |connection: Connection| {
        let session = SharedSession::default();
        ZooKeeper { server: connection.address, sync: false, root: ROOT.to_owned(), session }.call(
            "k",
            &Call::Read,
            soon(),
        )
    };
    assert_needs_whole_reply(&[granted(1), data(1, 1)].concat(), &Answer::Value(Some("123".into())), read);
}

#[test]
fn a_session_is_resumed_at_any_server_and_a_lost_write_is_not_sent_again() {
    let calls =
        [(0, Call::Read), (0, Call::Write("v".into())), (0, Call::Read), (1, Call::Read), (0, Call::Read)];
    let outcomes = outcomes(&calls, |[first, second]| {
        let mut peer = Peer::accept(first, 0, 0).grant(5);
        peer.answer_read(1, 7);
        peer.expect(2, SET_DATA);
        drop(peer);
        let mut peer = Peer::accept(first, 5, 7).grant(5);
        peer.answer_read(3, -1);
        // A deposed leader would go on answering this connection.
        assert_eq!(peer.receive(), None);
        Peer::accept(second, 5, 7).grant(5).answer_read(4, 9);
        Peer::accept(first, 5, 9);
    });
    assert_eq!(outcomes, ["ok", "unknown", "ok", "ok", "fail"]);
}

#[test]
fn an_expired_session_is_replaced() {
    let outcomes = outcomes(&[(0, Call::Read), (1, Call::Read), (0, Call::Read)], |[first, second]| {
        Peer::accept(first, 0, 0).grant(5).answer_read(1, 7);
        Peer::accept(second, 5, 7).grant(0);
        let mut peer = Peer::accept(second, 0, 0).grant(6);
        peer.answer_read(2, 8);
        peer.answer_read(3, 8);
        Peer::accept(first, 6, 8).grant(6).answer_read(4, 8);
    });
    assert_eq!(outcomes, ["ok", "ok", "ok"]);
}

#[test]
fn a_server_that_is_behind_is_read_at_last_but_as_by_a_new_client() {
    let mut calls = vec![(1, Call::Read); 8];
    calls[0].0 = 0;
    let outcomes = outcomes(&calls, |[first, behind]| {
        Peer::accept(first, 0, 0).grant(5).answer_read(1, 7);
        for _ in 0..5 {
            Peer::accept(behind, 5, 7);
        }
        let mut peer = Peer::accept(behind, 0, 0).grant(6);
        peer.answer_read(2, 3);
        peer.answer_read(3, 3);
    });
    assert_eq!(outcomes, ["ok", "fail", "fail", "fail", "fail", "fail", "unknown", "ok"]);
}
