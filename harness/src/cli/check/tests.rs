//! A history that is checked in parts gets exactly the result that it gets in memory.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Parser;
use ordeal_history::formats::{Format, Record, Writer};
use ordeal_history::{Answer, Call, Claim, ClientId, Event, Header, OpId, Outcome, Value, Version};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::{CheckArgs, check};

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    args: CheckArgs,
}

/// Returns the result of `ordeal check`, without its duration.
fn check_json(argv: &[&str]) -> serde_json::Value {
    let flags = Flags::try_parse_from([&["check"], argv].concat()).expect("valid flags");
    match flags.args.history.open(argv[0]).and_then(|subject| check(&flags.args, argv[0], &subject)) {
        Ok(check_json) => {
            let mut check_json = serde_json::to_value(&check_json).expect("the result serializes");
            check_json["check_ms"].take();
            check_json
        }
        Err(failure) => serde_json::Value::String(format!("{:#}", failure.error)),
    }
}

/// The parameters of a generated history.
struct HistorySpec {
    keys: u64,
    operations: u64,
    stale_percent: u32,
    has_claims: bool,
}

#[derive(Default)]
struct Key {
    values: Vec<(Option<Value>, Option<Version>)>,
}

struct Open {
    op: OpId,
    key: String,
    call: Call,
}

/// Simulates clients that take turns invoking operations on random keys.
struct Simulation<'a> {
    spec: &'a HistorySpec,
    rng: Pcg64,
    keys: BTreeMap<String, Key>,
    open: BTreeMap<u32, Open>,
    next_client: u32,
    now: u64,
}

impl Simulation<'_> {
    fn invoke(&mut self, client: u32, op: OpId) -> Event {
        let key = format!("k{}", self.rng.random_range(0..self.spec.keys));
        let new = Value::from(op.0.to_string());
        let call = match self.rng.random_range(0..10) {
            0..5 => Call::Read,
            5..9 => Call::Write(new),
            _ => {
                Call::Cas { expected: self.keys.get(&key).and_then(|key| key.values.last()?.0.clone()), new }
            }
        };
        self.open.insert(client, Open { op, key: key.clone(), call: call.clone() });
        Event::Invoke { op, client: ClientId(client), key: key.into(), call, time_ns: self.now }
    }

    fn answer(&mut self, client: u32) -> Event {
        let Open { op, key, call } = self.open.remove(&client).expect("the client has a pending operation");
        let is_old = self.rng.random_range(0..100) < self.spec.stale_percent;
        let states = &mut self.keys.entry(key).or_default().values;
        if states.is_empty() {
            states.push((None, None));
        }
        let (value, version) = states[states.len() - 1].clone();
        let made = Version { epoch: 1, index: op.0 + 1 };
        let (answer, claim) = match call {
            Call::Read => {
                let old = states.len().saturating_sub(if is_old { 3 } else { 1 });
                let (value, version) = states[old].clone();
                (Answer::Value(value), Claim::seen(version))
            }
            Call::Cas { expected, .. } if expected != value => match value {
                Some(value) => (Answer::CasFailed(Some(value)), Claim::seen(version)),
                None => (Answer::CasFailedAbsent, Claim::default()),
            },
            Call::Write(new) => {
                states.push((Some(new), Some(made)));
                (Answer::Done, Claim::created(Some(made), version))
            }
            Call::Cas { new, .. } => {
                states.push((Some(new), Some(made)));
                (Answer::CasDone, Claim::created(Some(made), version))
            }
            Call::Append(_) | Call::Delete | Call::Txn(_) => unreachable!("never generated"),
        };
        let claim = if self.spec.has_claims { claim } else { Claim::default() };
        let outcome = match self.rng.random_range(0..50) {
            0 => Outcome::Unknown("timeout".to_owned()),
            _ => Outcome::Ok(answer, claim),
        };
        Event::Return { op, time_ns: self.now, outcome, node: Some("n1".into()) }
    }
}

fn record(spec: &HistorySpec, seed: u64, path: &Path) {
    let mut simulation = Simulation {
        spec,
        rng: Pcg64::seed_from_u64(seed),
        keys: BTreeMap::new(),
        open: BTreeMap::new(),
        next_client: 8,
        now: 0,
    };
    let format = Format::of_name(path).expect("a known extension");
    let mut writer = Writer::create(path, format, &Header::default()).expect("a fresh file");
    let mut clients: Vec<u32> = (0..8).collect();
    let mut next_op = 0;
    while next_op < spec.operations || !simulation.open.is_empty() {
        simulation.now += simulation.rng.random_range(1..1000);
        let slot = simulation.rng.random_range(0..clients.len());
        let client = clients[slot];
        let event = if simulation.open.contains_key(&client) {
            if simulation.rng.random_range(0..40) == 0 {
                // The client crashes, so the outcome is never recorded.
                simulation.open.remove(&client);
                clients[slot] = simulation.next_client;
                simulation.next_client += 1;
                continue;
            }
            simulation.answer(client)
        } else if next_op < spec.operations {
            next_op += 1;
            simulation.invoke(client, OpId(next_op - 1))
        } else {
            continue;
        };
        writer.push(Record::Event(event)).expect("write the file");
    }
    writer.finish().expect("write the file");
}

#[test]
fn checking_in_parts_matches_checking_in_memory() {
    test_support::check_on_this_thread();
    let dir = tempfile::tempdir().expect("a directory");
    let mut verdicts = BTreeMap::new();
    for seed in 0..24 {
        let name = if seed % 2 == 0 { "history.jsonl" } else { "history.ohb" };
        let spec = HistorySpec {
            keys: [3, 40, 200][usize::try_from(seed % 3).expect("small")],
            operations: 4_000,
            stale_percent: [0, 1, 8][usize::try_from(seed / 3 % 3).expect("small")],
            has_claims: seed % 4 < 2,
        };
        let path = dir.path().join(format!("{seed}-{name}"));
        record(&spec, seed, &path);
        let file = path.to_str().expect("a UTF-8 path");
        let (in_memory, in_parts) = (check_json(&[file]), check_json(&[file, "--memory", "1"]));
        assert_eq!(in_memory, in_parts, "seed {seed}");
        *verdicts.entry(in_memory["verdict"].to_string()).or_insert(0) += 1;
        for key in [&["--key", "k1"][..], &["--key", "k1", "--key", "k2"], &["--key", "nowhere"]] {
            let (all, few) = ([&[file], key].concat(), [&[file, "--memory", "1"], key].concat());
            assert_eq!(check_json(&all), check_json(&few), "seed {seed} {key:?}");
        }
        let model = ["--model", "append"];
        let (all, few) = ([&[file], &model[..]].concat(), [&[file, "--memory", "1"], &model[..]].concat());
        assert_eq!(check_json(&all), check_json(&few), "seed {seed}: mismatched model");
    }
    assert!(verdicts.len() >= 2 && verdicts.values().all(|&count| count >= 4), "{verdicts:?}");
}

/// Both ways of checking report a damaged file with the same message.
#[test]
fn a_damaged_file_is_refused_as_in_memory() {
    let dir = tempfile::tempdir().expect("a directory");
    let good = dir.path().join("good.jsonl");
    record(&HistorySpec { keys: 20, operations: 3_000, stale_percent: 0, has_claims: true }, 7, &good);
    let text = std::fs::read_to_string(&good).expect("read the file");
    let lines: Vec<&str> = text.lines().collect();
    let nth = |what: &str, from: usize| {
        (from..lines.len()).find(|&at| lines[at].starts_with(what)).expect("such a line")
    };
    let (call, answer) = (nth("{\"invoke\"", 900), nth("{\"return\"", 900));
    let with = |at: usize, line: String| {
        let mut changed: Vec<String> = lines.iter().map(|&line| line.to_owned()).collect();
        changed[at] = line;
        changed.join("\n") + "\n"
    };
    let without_checksum = |line: &str| line.split_once(",\"crc\"").expect("a checksum").0.to_owned() + "}";
    let cases = [
        ("a line twice", with(answer, format!("{0}\n{0}", lines[answer]))),
        ("a call twice", with(call, format!("{0}\n{0}", lines[call]))),
        (
            "no such call",
            with(answer, "{\"return\":{\"op\":999999,\"time_ns\":1,\"ok\":\"done\"}}".to_owned()),
        ),
        (
            "wrong kind",
            with(answer, without_checksum(lines[answer]).replace("\"ok\":", "\"ok\":\"cas_done\",\"x\":")),
        ),
        ("torn", text[..text.len() - 20].to_owned()),
        ("cut line", with(call, lines[call][..30].to_owned())),
    ];
    for (name, content) in cases {
        let path = dir.path().join("damaged.jsonl");
        std::fs::write(&path, content).expect("write the file");
        let file = path.to_str().expect("a UTF-8 path");
        assert_eq!(check_json(&[file]), check_json(&[file, "--memory", "1"]), "{name}");
    }
}
