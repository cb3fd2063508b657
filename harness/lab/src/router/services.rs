//! The services that nodes can address: `lin-kv`, `seq-kv`, `lww-kv` and `lin-tso`.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde_json::{Value, json};

use super::Fields;

/// The names of the services. A position in this list identifies one.
pub const SERVICES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

/// The states of `seq-kv` that a request may see.
const STATES_KEPT: u64 = 32;
/// How long a write to `lww-kv` takes to reach the other replica.
const PROPAGATION_MS: std::ops::Range<u64> = 50..500;
/// An estimate of the memory that a stored value needs besides its text.
const OVERHEAD_BYTES: usize = 128;

/// A value as raw JSON.
type Json = Arc<str>;

pub(super) struct Services {
    linearizable: Versions,
    sequential: Versions,
    eventual: Replicas,
    next_timestamp: u64,
    rng: Pcg64Mcg,
}

/// A request to a key-value service.
enum Operation<'a> {
    Read,
    Write(&'a str),
    Cas { from: &'a str, to: &'a str, creates: bool },
}

/// A key-value store that keeps its last few states.
#[derive(Default)]
struct Versions {
    /// The values of each key, each with the state in which it was written.
    keys: HashMap<String, VecDeque<(u64, Json)>>,
    newest: u64,
    /// The state that each caller saw last.
    seen: HashMap<usize, u64>,
    bytes: usize,
}

/// Two replicas that exchange their writes after a delay. The write with the higher Lamport timestamp wins.
#[derive(Default)]
struct Replicas {
    replicas: [HashMap<String, Stamped>; 2],
    clocks: [u64; 2],
    /// By arrival time and sequence number: the recipient, the key and the write.
    in_flight: BTreeMap<(Instant, u64), (usize, String, Stamped)>,
    writes: u64,
    bytes: usize,
}

/// A timestamp, the replica that assigned it, and a value.
type Stamped = (u64, usize, Json);

impl Services {
    pub(super) fn new(rng: Pcg64Mcg) -> Services {
        let (linearizable, sequential, eventual) = Default::default();
        Services { linearizable, sequential, eventual, next_timestamp: 0, rng }
    }

    /// Returns the approximate size of all stored data.
    pub(super) fn bytes(&self) -> usize {
        self.linearizable.bytes + self.sequential.bytes + self.eventual.bytes
    }

    /// Returns the body of the reply to a request from the node with the index `caller`.
    pub(super) fn handle(
        &mut self,
        service: usize,
        caller: usize,
        body: &Fields<'_>,
        now: Instant,
    ) -> String {
        let (kind, field) = (body.text("type").unwrap_or_default(), |name| body.get(name).unwrap_or("null"));
        let operation = match &*kind {
            "read" => Some(Operation::Read),
            "write" => Some(Operation::Write(field("value"))),
            "cas" => {
                let creates = !matches!(field("create_if_not_exists"), "false" | "null");
                Some(Operation::Cas { from: field("from"), to: field("to"), creates })
            }
            _ => None,
        };
        let (key, rng) = (canonical(field("key")), &mut self.rng);
        let reply = match (SERVICES[service], operation) {
            ("lin-kv", Some(operation)) => self.linearizable.handle(caller, key, &operation, 1, rng),
            ("seq-kv", Some(operation)) => self.sequential.handle(caller, key, &operation, STATES_KEPT, rng),
            ("lww-kv", Some(operation)) => self.eventual.handle(key, &operation, now, rng),
            ("lin-tso", _) if kind == "ts" => {
                self.next_timestamp += 1;
                format!(r#""type":"ts_ok","ts":{}"#, self.next_timestamp - 1)
            }
            (name, _) => error(10, &format!("{name} does not support this type of request")),
        };
        format!(r#"{{{reply},"in_reply_to":{}}}"#, field("msg_id"))
    }
}

impl<'a> Operation<'a> {
    /// Returns the fields of the reply, and the new value if it differs from `current`.
    fn apply(&self, current: Option<&str>) -> (String, Option<&'a str>) {
        let (reply, value) = match (self, current) {
            (Operation::Read, Some(value)) => return (format!(r#""type":"read_ok","value":{value}"#), None),
            (Operation::Write(value), _) => ("write_ok", *value),
            (Operation::Cas { to, creates: true, .. }, None) => ("cas_ok", *to),
            (Operation::Cas { from, to, .. }, Some(value)) if is_equal(from, value) => ("cas_ok", *to),
            (Operation::Cas { from, .. }, Some(value)) => {
                return (error(22, &format!("current value {value} is not {from}")), None);
            }
            (_, None) => return (error(20, "key does not exist"), None),
        };
        (format!(r#""type":"{reply}""#), Some(value).filter(|value| current != Some(value)))
    }
}

impl Versions {
    /// Tries an operation on a random one of the last `states` states, no older than the caller's last. If it would
    /// change that state, it runs on the newest instead.
    fn handle(
        &mut self,
        caller: usize,
        key: String,
        operation: &Operation<'_>,
        states: u64,
        rng: &mut Pcg64Mcg,
    ) -> String {
        let (oldest, seen) = (self.newest.saturating_sub(states - 1), self.seen.entry(caller).or_default());
        *seen = rng.random_range(oldest.max(*seen)..=self.newest);
        let value_in =
            |state: u64| Some(&*self.keys.get(&key)?.iter().rfind(|(since, _)| *since <= state)?.1);
        let (mut reply, mut change) = operation.apply(value_in(*seen));
        if change.is_some() && *seen < self.newest {
            *seen = self.newest;
            (reply, change) = operation.apply(value_in(*seen));
        }
        if let Some(value) = change {
            self.newest += 1;
            *seen = self.newest;
            let key_bytes = key.len() + OVERHEAD_BYTES;
            let values = self.keys.entry(key).or_default();
            values.push_back((self.newest, value.into()));
            self.bytes += key_bytes + value.len();
            while values.get(1).is_some_and(|(since, _)| *since + states - 1 <= self.newest) {
                self.bytes -= values.pop_front().map_or(0, |(_, old)| key_bytes + old.len());
            }
        }
        reply
    }
}

impl Replicas {
    fn handle(&mut self, key: String, operation: &Operation<'_>, now: Instant, rng: &mut Pcg64Mcg) -> String {
        while let Some(entry) = self.in_flight.first_entry().filter(|entry| entry.key().0 <= now) {
            let (replica, key, write) = entry.remove();
            self.merge(replica, key, write);
        }
        let replica = usize::from(rng.random::<bool>());
        let (reply, change) = operation.apply(self.replicas[replica].get(&key).map(|(.., value)| &**value));
        if let Some(value) = change {
            let write = (self.clocks[replica] + 1, replica, Json::from(value));
            let due = now + Duration::from_millis(rng.random_range(PROPAGATION_MS));
            self.writes += 1;
            self.bytes += 2 * (key.len() + value.len() + OVERHEAD_BYTES);
            self.in_flight.insert((due, self.writes), (1 - replica, key.clone(), write.clone()));
            self.merge(replica, key, write);
        }
        reply
    }

    fn merge(&mut self, replica: usize, key: String, write: Stamped) {
        self.clocks[replica] = self.clocks[replica].max(write.0);
        let key_bytes = key.len() + OVERHEAD_BYTES;
        let loser = match self.replicas[replica].get(&key) {
            Some(newer) if *newer > write => Some(write),
            _ => self.replicas[replica].insert(key, write),
        };
        self.bytes -= loser.map_or(0, |(.., value)| key_bytes + value.len());
    }
}

fn error(code: u32, text: &str) -> String {
    format!(r#""type":"error","code":{code},"text":{}"#, json!(text))
}

fn is_equal(one: &str, other: &str) -> bool {
    one == other || canonical(one) == canonical(other)
}

/// Returns JSON without the differences of spacing, escapes and key order. A lone number keeps all its digits.
fn canonical(json: &str) -> String {
    let value = json.starts_with(['"', '[', '{']).then(|| serde_json::from_str::<Value>(json).ok());
    value.flatten().map_or_else(|| json.to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};

    use super::*;

    struct Fixture(Services, Instant);

    impl Fixture {
        fn new() -> Fixture {
            Fixture(Services::new(generator(1, Stream::Script)), Instant::now())
        }

        fn call_service(&mut self, service: &str, caller: usize, body: &str) -> Value {
            let (service, body) =
                (SERVICES.iter().position(|it| *it == service).unwrap(), body.replace('\'', "\""));
            serde_json::from_str(&self.0.handle(service, caller, &Fields::parse(&body).unwrap(), self.1))
                .unwrap()
        }

        fn write(&mut self, service: &str, caller: usize, key: &str, value: u64) {
            self.call_service(service, caller, &format!("{{'type':'write','key':'{key}','value':{value}}}"));
        }

        fn read(&mut self, service: &str, caller: usize) -> Option<u64> {
            self.call_service(service, caller, "{'type':'read','key':'k'}")["value"].as_u64()
        }
    }

    #[test]
    fn lin_kv_compares_json_values_and_lin_tso_counts() {
        let mut services = Fixture::new();
        for (service, body, field, expected) in [
            ("lin-kv", "{'type':'read','key':[1],'msg_id':7}", "in_reply_to", json!(7)),
            ("lin-kv", "{'type':'cas','key':[1],'from':0,'to':1}", "code", json!(20)),
            (
                "lin-kv",
                "{'type':'cas','key':[1],'to':{'a':1,'b':2},'create_if_not_exists':true}",
                "code",
                json!(null),
            ),
            (
                "lin-kv",
                "{'type':'cas','key':[1],'from':0,'to':1,'create_if_not_exists':true}",
                "code",
                json!(22),
            ),
            ("lin-kv", "{'type':'cas','key':[ 1 ],'from':{'b': 2, 'a': 1},'to':5}", "type", json!("cas_ok")),
            ("lin-kv", "{'type':'read','key':[1]}", "value", json!(5)),
            ("lin-kv", "{'type':'ts'}", "code", json!(10)),
            ("lin-tso", "{'type':'ts'}", "ts", json!(0)),
            ("lin-tso", "{'type':'ts'}", "ts", json!(1)),
        ] {
            assert_eq!(services.call_service(service, 0, body)[field], expected, "{body}");
        }
    }

    #[test]
    fn seq_kv_is_stale_but_monotonic_and_a_write_refreshes_it() {
        let (mut services, mut last, mut stale) = (Fixture::new(), None, 0);
        for value in 1..=500 {
            services.write("seq-kv", 0, "k", value);
            assert_eq!(services.read("seq-kv", 0), Some(value));
            let read = services.read("seq-kv", 1);
            assert!(read >= last && read.unwrap_or(0) + STATES_KEPT > value, "{read:?} after {last:?}");
            (last, stale) = (read, stale + usize::from(read != Some(value)));
        }
        assert!(stale > 200, "{stale}");
        services.write("seq-kv", 2, "barrier", 1);
        assert_eq!(services.read("seq-kv", 2), Some(500));
        assert!(services.0.bytes() < 40 * (OVERHEAD_BYTES + 20), "old states are dropped");
    }

    #[test]
    fn lww_kv_misses_its_own_writes_and_then_converges() {
        let mut services = Fixture::new();
        let reads = |services: &mut Fixture| {
            std::collections::BTreeSet::from_iter((0..50).map(|_| services.read("lww-kv", 0)))
        };
        services.write("lww-kv", 0, "k", 1);
        assert_eq!(reads(&mut services), [None, Some(1)].into());
        (2..20).for_each(|value| services.write("lww-kv", 0, "k", value));
        services.1 += Duration::from_secs(1);
        assert_eq!(reads(&mut services).len(), 1);
    }
}
