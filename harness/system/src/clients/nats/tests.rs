//! Drains of a real server's consumers, and replies that hide an error.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use test_support::{Need, require};

use super::super::tests::{assert_needs_whole_reply, soon};
use super::*;

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Starts a server in a directory, and returns its client.
fn start(dir: &tempfile::TempDir) -> (Server, Nats) {
    let mut command = Command::new("sh");
    command.args(["-c", "PATH=$PATH:/usr/sbin; exec nats-server -js -sd . -a 127.0.0.1 -p -1"]);
    let mut server = Server(command.current_dir(dir).stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(server.0.stderr.as_mut().unwrap()).lines();
    let address = log.find_map(|line| line.unwrap().split_once("client connections on ")?.1.parse().ok());
    (server, Nats::new(Connection::to(address.unwrap()), 1))
}

#[test]
fn a_replica_returns_the_messages_that_the_leader_does() {
    if !require(&[Need::Program("nats-server")]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (_server, nats) = start(&dir);
    let mut nats = nats.reading_replicas(true);
    nats.create_stream(LOGS, soon()).unwrap();
    for (key, value) in [("a", 7), ("b", 8), ("a", 9)] {
        nats.publish(LOGS, &Op::write("append", value).on(key), soon()).unwrap();
    }
    for (key, from, count) in [("a", 0, 2), ("a", 2, 1), ("none", 0, 0)] {
        let messages = nats.read(key, from, soon()).unwrap();
        assert_eq!(messages.len(), count);
        assert_eq!(messages, nats.scan(LOGS, key, from, soon()).unwrap());
    }
}

#[test]
fn a_drain_returns_only_what_the_consumer_delivers() {
    if !require(&[Need::Program("nats-server")]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (_server, mut nats) = start(&dir);
    nats.create_stream(QUEUES, soon()).unwrap();
    let config = json!({
        "durable_name": "stuck",
        "filter_subject": "queues.stuck",
        "ack_policy": "explicit",
        "max_ack_pending": 1,
    });
    let request = json!({"stream_name": "queues", "config": config}).to_string();
    nats.api("$JS.API.CONSUMER.DURABLE.CREATE.queues.stuck", &request, soon()).unwrap();
    for key in ["working", "stuck"] {
        (1..=3).for_each(|message| {
            nats.publish(QUEUES, &Op::write("enqueue", message).on(key), soon()).unwrap();
        });
        // It is never acknowledged.
        nats.dequeue(key, soon()).unwrap();
    }
    for _again in 0..2 {
        assert_eq!(nats.drain("working", soon()).unwrap(), json!([1, 2, 3]));
    }
    assert_eq!(nats.drain("empty", soon()).unwrap(), json!([]));
    assert_eq!(nats.scan(QUEUES, "stuck", 0, soon()).unwrap().len(), 3);
    assert!(nats.drain("stuck", Instant::now() + ACK_WAIT).is_err());
}

/// Answers like a cluster whose stream holds a message at sequence number 5, while the consumer has none pending.
fn serve_idle_consumer(listener: &TcpListener, delivered: u64) {
    let mut stream = &listener.accept().unwrap().0;
    stream.write_all(b"INFO {}\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    while let Some(request) = lines.find(|line| line.starts_with("PUB")) {
        let (inbox, payload) = (request.split(' ').nth(2).unwrap(), lines.next().unwrap());
        let body = if request.contains("CONSUMER.INFO") {
            json!({"num_pending": 0, "num_ack_pending": 0, "delivered": {"stream_seq": delivered}})
        } else if payload.contains(r#""seq":6"#) {
            json!({"error": {"err_code": MESSAGE_NOT_FOUND}})
        } else {
            json!({"message": {"seq": 5, "data": "Nw=="}})
        };
        let reply = if request.contains("MSG.NEXT") {
            let header = "NATS/1.0 404 No Messages\r\n\r\n";
            format!("HMSG {inbox} 1 {0} {0}\r\n{header}\r\n", header.len())
        } else {
            format!("MSG {inbox} 1 {}\r\n{body}\r\n", body.to_string().len())
        };
        if stream.write_all(reply.as_bytes()).is_err() {
            return;
        }
    }
}

#[test]
fn a_consumer_that_is_behind_its_stream_fails_the_drain() {
    let drain = |delivered, deadline| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| serve_idle_consumer(&listener, delivered));
            let connection = Connection::to(listener.local_addr().unwrap());
            Nats { consumers: ["q".to_owned()].into(), ..Nats::new(connection, 1) }.drain("q", deadline)
        })
    };
    let error = drain(4, Instant::now() + Duration::from_secs(5)).unwrap_err();
    assert_eq!(error.to_string(), "the consumer does not deliver its pending messages");
    // A consumer that has passed the message will never deliver it, and the checker decides whether it is lost.
    assert_eq!(drain(5, soon()).unwrap(), json!([]));
}

#[test]
fn a_blank_reply_about_the_consumer_does_not_end_the_drain() {
    let delivery =
        |sequence: u64| format!("MSG queues.q 1 $JS.ACK.queues.q.1.{sequence}.1.0.0 1\r\n{sequence}\r\n");
    let stored =
        |sequence: u64| json!({"message": {"seq": sequence, "data": STANDARD.encode(sequence.to_string())}});
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let serve = || {
        let mut stream = &listener.accept().unwrap().0;
        stream.write_all(b"INFO {}\r\n").unwrap();
        // The first message waits for its redelivery during the first pull.
        let mut available = [2, 1].into_iter();
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        while let Some(request) = lines.find(|line| line.starts_with("PUB $JS.API")) {
            let (inbox, payload) = (request.split(' ').nth(2).unwrap(), lines.next().unwrap());
            let body = match serde_json::from_str::<Json>(&payload).unwrap_or_default()["seq"].as_u64() {
                _ if request.contains("CONSUMER.INFO") => {
                    json!({"num_pending": 0, "num_ack_pending": 0, "delivered": {"stream_seq": 0}})
                }
                Some(3) => json!({"error": {"err_code": MESSAGE_NOT_FOUND}}),
                sequence => stored(sequence.unwrap_or(2)),
            };
            let reply = if request.contains("MSG.NEXT") {
                let (message, header) = (available.next().map(delivery), "NATS/1.0 404 No Messages\r\n\r\n");
                format!("{}HMSG {inbox} 1 {1} {1}\r\n{header}\r\n", message.unwrap_or_default(), header.len())
            } else {
                format!("MSG {inbox} 1 {}\r\n{body}\r\n", body.to_string().len())
            };
            stream.write_all(reply.as_bytes()).unwrap();
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(serve);
        let connection = Connection::to(listener.local_addr().unwrap());
        let mut nats = Nats { consumers: ["q".to_owned()].into(), ..Nats::new(connection, 1) };
        assert_eq!(nats.drain("q", soon()).unwrap(), json!([1, 2]));
    });
}

#[test]
fn a_store_error_is_not_the_end_of_a_stream() {
    let absent = json!({"error": {"err_code": MESSAGE_NOT_FOUND}});
    let [first, second] = [1, 2].map(|sequence| json!({"message": {"seq": sequence, "data": "Nw=="}}));
    let (empty, filled) = (json!({"state": {}}), json!({"state": {"subjects": {"logs.k": 2}}}));
    for (replies, expected) in [
        (vec![&second, &first, &second, &absent], Ok(2)),
        (vec![&absent, &empty, &absent], Ok(0)),
        (vec![&second, &first, &absent], Err(UNREADABLE)),
        (vec![&absent, &filled, &absent, &filled], Err(UNREADABLE)),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut stream = &listener.accept().unwrap().0;
                stream.write_all(b"INFO {}\r\n").unwrap();
                let requests =
                    BufReader::new(stream).lines().map(Result::unwrap).filter(|it| it.starts_with("PUB"));
                for (request, reply) in requests.zip(replies.iter().map(ToString::to_string)) {
                    let inbox = request.split(' ').nth(2).unwrap();
                    stream
                        .write_all(format!("MSG {inbox} 1 {}\r\n{reply}\r\n", reply.len()).as_bytes())
                        .unwrap();
                }
            });
            let read =
                Nats::new(Connection::to(listener.local_addr().unwrap()), 1).scan(LOGS, "k", 0, soon());
            assert_eq!(read.map(|it| it.len()).map_err(|it| it.to_string()), expected.map_err(str::to_owned));
        });
    }
}

#[test]
fn a_truncated_delivery_is_no_message() {
    assert_needs_whole_reply(b"INFO {}\r\nMSG queues.q 1 ack 3\r\n123\r\n", &json!(123), |connection| {
        Nats { consumers: ["q".to_owned()].into(), ..Nats::new(connection, 1) }.dequeue("q", soon())
    });
}
