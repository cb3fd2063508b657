//! NATS JetStream, over the plain NATS protocol and JetStream's JSON API.
//!
//! Each log, set and queue is a subject of one of two replicated streams, which the first probe write
//! creates. A log's offsets are its stream's sequence numbers. Queues are in a work-queue stream, which
//! deletes a message once it is acknowledged, and each has a durable pull consumer.
//!
//! The stream's leader answers a read, unless the client reads replicas. It then uses a *direct get* for each message,
//! which any one replica answers from its own copy. Only that can show that the copies differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ordeal_history::{Answer, Call};
use serde_json::{Value as Json, json};

use super::{Connection, NodeClient, Op, Rejected, Socket, element, integer, reject, unsupported};

/// The stream of logs and sets. The preset's leader probe names it.
const LOGS: Stream = Stream { base_name: "logs", retention: "limits" };
const QUEUES: Stream = Stream { base_name: "queues", retention: "workqueue" };
/// How long a consumer waits for an acknowledgement before it delivers a message again.
const ACK_WAIT: Duration = Duration::from_secs(1);
/// More than a queue ever holds.
const DRAIN_BATCH: usize = 1_000;
const DRAIN_PAUSE: Duration = Duration::from_millis(20);

const CONSUMER_NOT_FOUND: u64 = 10014;
/// The server also gives this code for any error of its store.
const MESSAGE_NOT_FOUND: u64 = 10037;
const STREAM_NOT_FOUND: u64 = 10059;

const UNREADABLE: &str = "the server finds no message, although the stream has one";

pub(super) struct Nats {
    connection: Connection,
    inbox: Inbox,
    replicas: usize,
    reads_replicas: bool,
    /// Keeps its streams apart from those that the cluster had before.
    stream_prefix: String,
    /// The queues that are known to have a consumer.
    consumers: BTreeSet<String>,
    /// The last message that was dequeued, until it is acknowledged.
    delivered: Option<Message>,
}

#[derive(Clone, Copy)]
struct Stream {
    base_name: &'static str,
    retention: &'static str,
}

/// The source of reply subjects. No two requests share one, so a late reply is never taken for another.
struct Inbox {
    prefix: String,
    requests: u64,
}

struct Message {
    subject: String,
    /// Where to acknowledge it, if a consumer delivered it.
    reply_to: Option<String>,
    /// The status in its headers, such as `404 No Messages`.
    status: Option<String>,
    /// Its position in the stream, if a direct get has returned it.
    stored_at: Option<u64>,
    payload: Vec<u8>,
}

/// An error reply of JetStream's API.
#[derive(Debug, thiserror::Error)]
#[error("{description}")]
struct ApiError {
    code: u64,
    description: String,
}

impl NodeClient for Nats {
    /// NATS has only the probe write, which succeeds if both streams take a message.
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        let Call::Write(value) = call else { return unsupported() };
        for stream in [LOGS, QUEUES] {
            match self.api(&self.subject(stream, key), value, deadline) {
                // Nothing listens on the subject, so the message has been dropped.
                Err(error) if error.is::<Rejected>() => {
                    self.create_stream(stream, deadline)?;
                    self.api(&self.subject(stream, key), value, deadline)?
                }
                result => result?,
            };
        }
        Ok(Answer::Done)
    }

    fn invoke(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Json> {
        let key = op.key_str();
        let values = |messages: Vec<(u64, Json)>| messages.into_iter().map(|(_, value)| value).collect();
        match (op.workload(), op.f.as_str()) {
            ("log", "append") => self.publish(LOGS, op, deadline).map(Json::from),
            ("log", "read") => Ok(json!(self.read(key, integer(&op.value)?.try_into()?, deadline)?)),
            ("set", "add") => self.publish(LOGS, op, deadline).map(|_| Json::Null),
            ("set", "read") => self.read(key, 0, deadline).map(values),
            ("queue", "enqueue") => self.publish(QUEUES, op, deadline).map(|_| Json::Null),
            ("queue", "dequeue") => self.dequeue(key, deadline),
            ("queue", "ack") => self.acknowledge(op, deadline).map(|()| Json::Null),
            ("queue", "drain") => self.drain(key, deadline).or_else(|error| reject(format!("{error:#}"))),
            _ => unsupported(),
        }
    }

    fn remove_keys(&mut self, prefix: &str, deadline: Instant) -> anyhow::Result<bool> {
        for stream in [LOGS, QUEUES] {
            self.exists(
                &format!("$JS.API.STREAM.DELETE.{prefix}{}", stream.base_name),
                STREAM_NOT_FOUND,
                deadline,
            )?;
        }
        Ok(true)
    }
}

impl Nats {
    pub(super) fn new(connection: Connection, replicas: usize) -> Nats {
        static CLIENTS: AtomicU64 = AtomicU64::new(0);
        let prefix = format!("_INBOX.{}-{}", std::process::id(), CLIENTS.fetch_add(1, Ordering::Relaxed));
        let inbox = Inbox { prefix, requests: 0 };
        Nats {
            connection,
            inbox,
            replicas,
            reads_replicas: false,
            stream_prefix: String::new(),
            consumers: BTreeSet::new(),
            delivered: None,
        }
    }

    pub(super) fn reading_replicas(self, reads_replicas: bool) -> Nats {
        Nats { reads_replicas, ..self }
    }

    pub(super) fn with_stream_prefix(self, prefix: &str) -> Nats {
        Nats { stream_prefix: prefix.to_owned(), ..self }
    }

    fn name(&self, stream: Stream) -> String {
        format!("{}{}", self.stream_prefix, stream.base_name)
    }

    fn subject(&self, stream: Stream, key: &str) -> String {
        format!("{}.{key}", self.name(stream))
    }

    /// Returns the messages of a log or a set, from the sequence number `from` on.
    fn read(&mut self, key: &str, from: u64, deadline: Instant) -> anyhow::Result<Vec<(u64, Json)>> {
        if !self.reads_replicas {
            return self.scan(LOGS, key, from, deadline);
        }
        match self.scan_replicas(key, from, deadline) {
            // No replica listens if none is up to date, or if a stored stream does not allow direct gets.
            Err(error) if error.is::<Rejected>() => self.scan(LOGS, key, from, deadline),
            result => result.or_else(|error| reject(format!("{error:#}"))),
        }
    }

    fn scan_replicas(&mut self, key: &str, from: u64, deadline: Instant) -> anyhow::Result<Vec<(u64, Json)>> {
        let get = format!("$JS.API.DIRECT.GET.{}", self.name(LOGS));
        let mut messages = Vec::new();
        let mut next = from.max(1);
        loop {
            let request = json!({"seq": next, "next_by_subj": self.subject(LOGS, key)});
            let message = self.request(&get, &request.to_string(), None, deadline)?;
            match (message.stored_at, message.status) {
                (Some(sequence), None) => {
                    messages.push((sequence, element(&message.payload)));
                    next = sequence.max(next).saturating_add(1);
                }
                (_, Some(status)) if status.starts_with("404") => return Ok(messages),
                (_, status) => bail!("unexpected reply: {}", status.as_deref().unwrap_or("no status")),
            }
        }
    }

    /// Publishes the operation's value, and returns its sequence number.
    fn publish(&mut self, stream: Stream, op: &Op, deadline: Instant) -> anyhow::Result<u64> {
        let ack = self.api(&self.subject(stream, op.key_str()), &op.value.to_string(), deadline)?;
        ack["seq"].as_u64().context("the acknowledgement lacks a sequence number")
    }

    /// Asks the stream's leader for each message of a key, from the sequence number `from` on.
    fn scan(
        &mut self,
        stream: Stream,
        key: &str,
        from: u64,
        deadline: Instant,
    ) -> anyhow::Result<Vec<(u64, Json)>> {
        let get = format!("$JS.API.STREAM.MSG.GET.{}", self.name(stream));
        let last = self.last_sequence(stream, key, deadline).or_else(|error| reject(format!("{error:#}")))?;
        let (mut messages, mut next) = (Vec::new(), from.max(1));
        loop {
            let request = json!({"seq": next, "next_by_subj": self.subject(stream, key)});
            let reply = match self.api(&get, &request.to_string(), deadline) {
                Err(error) if has_code(&error, MESSAGE_NOT_FOUND) && next > last => return Ok(messages),
                Err(error) if has_code(&error, MESSAGE_NOT_FOUND) => return reject(UNREADABLE),
                reply => reply.or_else(|error| reject(format!("{error:#}")))?,
            };
            let sequence = reply["message"]["seq"].as_u64().context("the reply lacks a message")?;
            let data = STANDARD.decode(reply["message"]["data"].as_str().unwrap_or_default())?;
            messages.push((sequence, element(&data)));
            next = sequence.max(next).saturating_add(1);
        }
    }

    /// Returns the sequence number of a key's last message, or 0 if it has none.
    fn last_sequence(&mut self, stream: Stream, key: &str, deadline: Instant) -> anyhow::Result<u64> {
        let (get, subject) =
            (format!("$JS.API.STREAM.MSG.GET.{}", self.name(stream)), self.subject(stream, key));
        // The key's first message may arrive between the two requests.
        for _ in 0..2 {
            match self.api(&get, &json!({"last_by_subj": subject}).to_string(), deadline) {
                Err(error) if has_code(&error, MESSAGE_NOT_FOUND) => {}
                reply => return reply?["message"]["seq"].as_u64().context("the reply lacks a message"),
            }
            let filter = json!({"subjects_filter": subject}).to_string();
            let info = self.api(&format!("$JS.API.STREAM.INFO.{}", self.name(stream)), &filter, deadline)?;
            if info["state"]["subjects"][&subject].as_u64().unwrap_or(0) == 0 {
                return Ok(0);
            }
        }
        bail!(UNREADABLE)
    }

    /// Returns the messages that the queue's consumer delivers, once it owes no other that the stream holds. None is
    /// acknowledged, so a drain that fails has no effect.
    fn drain(&mut self, key: &str, deadline: Instant) -> anyhow::Result<Json> {
        let (mut received, mut stored, mut owed) = (BTreeMap::new(), None, 0);
        let mut poll = || loop {
            for message in self.peek(key, deadline)? {
                received.insert(message.sequence()?, element(&message.payload));
            }
            let info =
                self.api(&format!("$JS.API.CONSUMER.INFO.{}.{key}", self.name(QUEUES)), "", deadline)?;
            let delivered = info["delivered"]["stream_seq"].as_u64().context("the reply lacks delivered")?;
            let count =
                |field: &str| info[field].as_u64().with_context(|| format!("the reply lacks {field}"));
            owed = count("num_pending")?
                .saturating_add(count("num_ack_pending")?)
                .saturating_sub(received.len() as u64);
            // A member that has not yet started its replica of the consumer answers at once, with zeros. If nothing has
            // been received, the stream's last message shows that below.
            if received.last_key_value().is_some_and(|(newest, _)| delivered < *newest) {
                owed = owed.max(1);
            }
            // A consumer counts the messages in its own leader's replica, which may be behind the stream's leader.
            if owed == 0 {
                let last = self.last_sequence(QUEUES, key, deadline)?;
                if last > delivered && !received.contains_key(&last) {
                    owed = 1;
                }
            }
            if owed > 0 && stored.is_none() {
                stored = Some(self.scan(QUEUES, key, 0, deadline)?);
            }
            if owed == 0 || stored.iter().flatten().all(|(sequence, _)| received.contains_key(sequence)) {
                return Ok(());
            }
            // The others may be with another client, or wait for their redelivery.
            ensure!(Instant::now() + DRAIN_PAUSE < deadline, "timed out");
            std::thread::sleep(DRAIN_PAUSE);
        };
        match poll() {
            Ok(()) => Ok(received.into_values().collect()),
            Err(error) if owed > 0 => {
                Err(error.context("the consumer does not deliver its pending messages"))
            }
            Err(error) => Err(error),
        }
    }

    /// Pulls all available messages, and hands them back for immediate redelivery.
    fn peek(&mut self, key: &str, deadline: Instant) -> anyhow::Result<Vec<Message>> {
        let (next, reply_to) = (self.pull_subject(key, deadline)?, self.inbox.next_subject());
        let request = json!({"batch": DRAIN_BATCH, "no_wait": true}).to_string();
        let handshake = |socket: &mut Socket| self.inbox.subscribe(socket);
        let subject = self.subject(QUEUES, key);
        self.connection.with(deadline, handshake, |socket| {
            socket.send(format!("PUB {next} {reply_to} {}\r\n{request}\r\n", request.len()).as_bytes())?;
            let mut messages = Vec::new();
            while messages.len() < DRAIN_BATCH {
                let message = receive(socket)?;
                if message.subject == reply_to {
                    ensure!(message.ends_pull(), "unexpected reply: {}", message.status.unwrap_or_default());
                    break;
                }
                if message.subject == subject {
                    messages.push(message);
                }
            }
            let subjects = messages.iter().flat_map(|message| &message.reply_to);
            socket
                .send(String::from_iter(subjects.map(|it| format!("PUB {it} 4\r\n-NAK\r\n"))).as_bytes())?;
            Ok(messages)
        })
    }

    /// Returns the subject on which a queue's consumer takes requests, and creates the consumer if necessary.
    fn pull_subject(&mut self, key: &str, deadline: Instant) -> anyhow::Result<String> {
        if !self.consumers.contains(key) {
            self.create_consumer(key, deadline).or_else(|error| reject(format!("consumer: {error:#}")))?;
            self.consumers.insert(key.to_owned());
        }
        Ok(format!("$JS.API.CONSUMER.MSG.NEXT.{}.{key}", self.name(QUEUES)))
    }

    fn dequeue(&mut self, key: &str, deadline: Instant) -> anyhow::Result<Json> {
        let next = self.pull_subject(key, deadline)?;
        let message =
            self.request(&next, r#"{"batch":1,"no_wait":true}"#, Some(&self.subject(QUEUES, key)), deadline)?;
        match &message.status {
            Some(_) if message.ends_pull() => Ok(Json::Null),
            None if message.reply_to.is_some() => Ok(element(&self.delivered.insert(message).payload)),
            status => bail!("unexpected reply: {}", status.as_deref().unwrap_or("no status")),
        }
    }

    fn acknowledge(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<()> {
        let subject = self.subject(QUEUES, op.key_str());
        let is_meant = |it: &Message| it.subject == subject && element(&it.payload) == op.value;
        let Some(subject) = self.delivered.take().filter(is_meant).and_then(|it| it.reply_to) else {
            return reject("the message was not delivered to this client");
        };
        self.request(&subject, "+ACK", None, deadline).map(drop)
    }

    fn create_stream(&mut self, stream: Stream, deadline: Instant) -> anyhow::Result<()> {
        let name = self.name(stream);
        if self.exists(&format!("$JS.API.STREAM.INFO.{name}"), STREAM_NOT_FOUND, deadline)? {
            return Ok(());
        }
        let config = json!({
            "name": name,
            "subjects": [self.subject(stream, ">")],
            "retention": stream.retention,
            "storage": "file",
            "num_replicas": self.replicas,
            "allow_direct": self.reads_replicas && stream.base_name == LOGS.base_name,
        });
        self.api(&format!("$JS.API.STREAM.CREATE.{name}"), &config.to_string(), deadline).map(drop)
    }

    fn create_consumer(&mut self, key: &str, deadline: Instant) -> anyhow::Result<()> {
        let name = format!("{}.{key}", self.name(QUEUES));
        if self.exists(&format!("$JS.API.CONSUMER.INFO.{name}"), CONSUMER_NOT_FOUND, deadline)? {
            return Ok(());
        }
        let config = json!({
            "durable_name": key,
            "filter_subject": self.subject(QUEUES, key),
            "deliver_policy": "all",
            "ack_policy": "explicit",
            "ack_wait": u64::try_from(ACK_WAIT.as_nanos())?,
        });
        let request = json!({"stream_name": self.name(QUEUES), "config": config});
        self.api(&format!("$JS.API.CONSUMER.DURABLE.CREATE.{name}"), &request.to_string(), deadline).map(drop)
    }

    fn exists(&mut self, info: &str, not_found: u64, deadline: Instant) -> anyhow::Result<bool> {
        match self.api(info, "", deadline) {
            Err(error) if has_code(&error, not_found) => Ok(false),
            reply => reply.map(|_| true),
        }
    }

    /// Sends a request to JetStream. An error reply does not prove that a message was not stored.
    fn api(&mut self, subject: &str, payload: &str, deadline: Instant) -> anyhow::Result<Json> {
        let message = self.request(subject, payload, None, deadline)?;
        let reply: Json = serde_json::from_slice(&message.payload).context("the reply is not JSON")?;
        let Some(error) = reply.get("error") else { return Ok(reply) };
        let description = error["description"].as_str().unwrap_or("JetStream error").to_owned();
        Err(ApiError { code: error["err_code"].as_u64().unwrap_or(0), description }.into())
    }

    /// Returns the reply to a request, or a delivery with the subject `delivery`.
    fn request(
        &mut self,
        subject: &str,
        payload: &str,
        delivery: Option<&str>,
        deadline: Instant,
    ) -> anyhow::Result<Message> {
        let reply_to = self.inbox.next_subject();
        let handshake = |socket: &mut Socket| self.inbox.subscribe(socket);
        self.connection.with(deadline, handshake, |socket| {
            socket.send(format!("PUB {subject} {reply_to} {}\r\n{payload}\r\n", payload.len()).as_bytes())?;
            loop {
                let message = receive(socket)?;
                if message.subject != reply_to && Some(message.subject.as_str()) != delivery {
                    continue;
                }
                // The server had no subscriber to pass the request to.
                let is_dropped = message.status.as_ref().is_some_and(|status| status.starts_with("503"));
                return if is_dropped { reject("no responders") } else { Ok(message) };
            }
        })
    }
}

impl Message {
    /// Whether it says that no message is available, or that other requests wait for all that are.
    fn ends_pull(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.starts_with("404") || status.starts_with("408"))
    }

    /// Reads a delivery's position from `$JS.ACK.[DOMAIN.ACCOUNT.]STREAM.CONSUMER.DELIVERIES.SEQUENCE...`.
    fn sequence(&self) -> anyhow::Result<u64> {
        let tokens = self.reply_to.iter().flat_map(|subject| subject.split('.'));
        let sequence = tokens.skip_while(|token| !token.ends_with(QUEUES.base_name)).nth(3);
        sequence.and_then(|it| it.parse().ok()).context("the delivery lacks a sequence number")
    }
}

impl Inbox {
    fn next_subject(&mut self) -> String {
        self.requests += 1;
        format!("{}.{}", self.prefix, self.requests)
    }

    fn subscribe(&self, socket: &mut Socket) -> anyhow::Result<()> {
        ensure!(socket.line()?.starts_with("INFO "), "the server does not speak NATS");
        let options = json!({"verbose": false, "headers": true, "no_responders": true});
        Ok(socket.send(format!("CONNECT {options}\r\nSUB {}.* 1\r\n", self.prefix).as_bytes())?)
    }
}

fn has_code(error: &anyhow::Error, code: u64) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|error| error.code == code)
}

/// Reads up to the next message, and answers the server's pings.
fn receive(socket: &mut Socket) -> anyhow::Result<Message> {
    loop {
        let line = socket.line()?;
        let words: Vec<&str> = line.split_whitespace().collect();
        let (subject, reply_to, header_bytes, total_bytes) = match words[..] {
            ["MSG", subject, _, ref reply_to @ .., total] => (subject, reply_to, "0", total),
            ["HMSG", subject, _, ref reply_to @ .., header, total] => (subject, reply_to, header, total),
            ["PING"] => {
                socket.send(b"PONG\r\n")?;
                continue;
            }
            ["INFO", ..] => continue,
            _ => bail!("{line}"),
        };
        let bytes = socket.exactly(total_bytes.parse()?)?;
        socket.line()?;
        let (headers, payload) = bytes.split_at_checked(header_bytes.parse()?).context("truncated reply")?;
        let headers = String::from_utf8_lossy(headers);
        let status = headers.lines().next().and_then(|line| line.strip_prefix("NATS/1.0 "));
        let stored_at = headers.lines().find_map(|line| line.strip_prefix("Nats-Sequence: ")?.parse().ok());
        return Ok(Message {
            subject: subject.to_owned(),
            reply_to: reply_to.first().map(|&subject| subject.to_owned()),
            status: status.map(str::to_owned),
            stored_at,
            payload: payload.to_vec(),
        });
    }
}

#[cfg(test)]
mod tests;
