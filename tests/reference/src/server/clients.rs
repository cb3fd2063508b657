//! The connections of clients. Each has a thread, which passes one request at a time to the node.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use reference::Quirk;
use reference::record::Event;
use serde_json::{Value, json};

use crate::input::{Input, Reply};
use crate::operation::{Command, Operation};
use crate::witness::{Witness, delay};

const PORT: u16 = 4000;
const SLOW_REPLY: Duration = Duration::from_millis(30);
const SPLIT_PAUSE: Duration = Duration::from_millis(2);
const REPLIES_BEFORE_CLOSE: usize = 25;

pub fn listen(address: IpAddr, inputs: Sender<Input>, witness: Arc<Witness>) -> io::Result<()> {
    let listener = TcpListener::bind((address, PORT))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let inputs = inputs.clone();
            let witness = Arc::clone(&witness);
            // An error ends only this connection.
            thread::spawn(move || serve(&stream, &inputs, &witness));
        }
    });
    Ok(())
}

fn serve(stream: &TcpStream, inputs: &Sender<Input>, witness: &Witness) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let replies_max =
        if witness.has_quirk(Quirk::ClosesConnections) { REPLIES_BEFORE_CLOSE } else { usize::MAX };
    let mut previous = None;
    for line in BufReader::new(stream).lines().take(replies_max) {
        let request: Value = serde_json::from_str(&line?)?;
        let (client, replies) = mpsc::channel();
        let input = if request["f"] == "status" {
            Input::Status(client)
        } else if let Some(operation) = Operation::parse(&request) {
            let id = witness.new_request_id();
            witness.record(Event::Arrived { request: id, previous, access: operation.access() });
            previous = Some(id);
            if witness.has_quirk(Quirk::NoisyLogs) {
                eprintln!("DEBUG request {} is a {} of {}", id.2, request["f"], request["key"]);
            }
            Input::Request(Command { id, operation }, client)
        } else {
            send(stream, &request, &Reply::Fail { error: "unsupported request" }, witness)?;
            continue;
        };
        inputs.send(input).map_err(io::Error::other)?;
        send(stream, &request, &replies.recv().map_err(io::Error::other)?, witness)?;
    }
    Ok(())
}

fn send(mut stream: &TcpStream, request: &Value, reply: &Reply, witness: &Witness) -> io::Result<()> {
    let mut reply = serde_json::to_value(reply)?;
    reply["id"] = request["id"].clone();
    if witness.has_quirk(Quirk::ExtraFields) {
        reply["served_by"] = json!({"node": witness.node, "zone": "Zürich", "warnings": []});
    }
    if witness.has_quirk(Quirk::SlowReplies) {
        delay(SLOW_REPLY);
    }
    let line = format!("{reply}\n");
    let mut rest = line.as_bytes();
    if witness.has_quirk(Quirk::SplitsReplies) {
        let (first, second) = rest.split_at(rest.len() / 2);
        stream.write_all(first)?;
        delay(SPLIT_PAUSE);
        rest = second;
    }
    stream.write_all(rest)
}
