//! Two-phase commit and its recovery, against a server that follows a script.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ordeal_base::threads::Lock;

use super::super::tests::soon;
use super::*;

#[derive(Clone, Copy)]
enum Reply {
    Row(&'static str),
    Error(&'static str),
    Close,
}

/// The replies to the statements that begin with these words. Any other succeeds.
type Script = Vec<(&'static str, Reply)>;
type Statements = Arc<Mutex<Vec<String>>>;

/// Returns a client of a new server, and the statements that the server gets.
fn client_of(script: Script) -> (Postgres, Statements) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connection = Connection::to(listener.local_addr().unwrap());
    let statements = Statements::default();
    let log = Arc::clone(&statements);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let script = script.clone();
            let log = Arc::clone(&log);
            std::thread::spawn(move || serve(&stream?, &script, &log));
        }
    });
    (Postgres::new(connection, "serializable".to_owned(), true), statements)
}

fn serve(mut stream: &TcpStream, script: &Script, log: &Statements) -> std::io::Result<()> {
    let message = |kind: &[u8], body: &[u8]| [kind, &length(body.len() + 4), body].concat();
    loop {
        let mut header = [0; 4];
        stream.read_exact(&mut header)?;
        let mut body = vec![0; u32::from_be_bytes(header) as usize - 4];
        stream.read_exact(&mut body)?;
        let statement = String::from_utf8_lossy(&body).trim_end_matches('\0').to_owned();
        let reply = script.iter().find(|(start, _)| statement.starts_with(start));
        log.locked().push(statement);
        let reply = match reply.map(|(_, reply)| reply) {
            Some(Reply::Row(text)) => {
                message(b"D", &[&[0, 1][..], &length(text.len()), text.as_bytes()].concat())
            }
            Some(Reply::Error(code)) => message(b"E", format!("C{code}\0Mno\0\0").as_bytes()),
            Some(Reply::Close) => return Ok(()),
            None => Vec::new(),
        };
        stream.write_all(&[reply, message(b"Z", b"I")].concat())?;
        // Each message but the first begins with its kind.
        stream.read_exact(&mut [0])?;
    }
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).unwrap().to_be_bytes()
}

fn count(statements: &Statements, start: &str) -> usize {
    statements.locked().iter().filter(|statement| statement.starts_with(start)).count()
}

#[test]
fn a_write_that_may_be_prepared_never_fails_and_is_not_sent_again() {
    for (rule, expected) in [
        (("show", Reply::Row("100")), "ok"),
        (("prepare", Reply::Error("40001")), "fail"),
        (("prepare", Reply::Error("53200")), "fail"),
        (("prepare", Reply::Error("53100")), "unknown"),
        (("prepare", Reply::Close), "unknown"),
        (("commit prepared", Reply::Error("42704")), "unknown"),
        (("commit prepared", Reply::Error("25006")), "unknown"),
        (("commit prepared", Reply::Close), "unknown"),
    ] {
        let (mut client, statements) = client_of(vec![rule]);
        let outcomes = [(); 4].map(|()| match client.call("k", &Call::Write("v".into()), soon()) {
            Ok(_) => "ok",
            Err(error) if error.is::<Rejected>() => "fail",
            Err(_) => "unknown",
        });
        assert_eq!(outcomes, ["ok", "ok", "ok", expected], "{}", rule.0);
        assert_eq!(count(&statements, "insert"), 4);
        assert!(count(&statements, "prepare") > 0);
    }
}

#[test]
fn even_a_reader_resolves_the_overdue_transactions_of_ordeal_and_no_others() {
    let names = Reply::Row("ordeal-1-2 other ordeal-1-3 ordeal-99999999999999-4 ordeal-1-6';");
    let (mut client, statements) =
        client_of(vec![("select coalesce", names), ("commit prepared", Reply::Error("55000"))]);
    client.call("k", &Call::Read, soon()).unwrap();
    statements.locked().retain(|statement| statement.contains(" prepared "));
    assert_eq!(*statements.locked(), ["commit prepared 'ordeal-1-2'", "rollback prepared 'ordeal-1-3'"]);
}

#[test]
fn a_long_transaction_is_left_prepared_only_if_the_server_allows_that() {
    for (slots, prepared) in [("100", 1), ("0", 0)] {
        let (mut client, statements) = client_of(vec![("show", Reply::Row(slots))]);
        client.call("k", &Call::Read, soon()).unwrap();
        let manager = client.manager.as_mut().unwrap();
        let later = |minutes: u64| Instant::now() + Duration::from_secs(60 * minutes);
        manager.advance_long_transaction(later(1), soon());
        assert!(statements.locked().last().unwrap().contains("insert into ordeal values ('long-"));
        manager.advance_long_transaction(later(2), soon());
        assert_eq!(count(&statements, "prepare"), prepared);

        for _ in 0..4 {
            client.call("k", &Call::Write("v".into()), soon()).unwrap();
        }
        assert_eq!(count(&statements, "commit prepared"), prepared);
    }
}
