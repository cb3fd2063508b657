//! The workloads whose operations are key-value calls on the keys of a [`KeyPool`].
//!
//! `mixed` also uses the features that the system declares: it deletes, writes keys once, and gives one key
//! large values. The workloads that overwrite their keys also write `markers`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use ordeal_base::threads::Lock;
use ordeal_history::models::ModelKind;
use ordeal_history::{Call, ClientId};
use ordeal_plan::{KeyKind, Mix};
use ordeal_system::Feature;
use ordeal_system::op::{Completion, Op};
use rand::seq::IndexedRandom;

use super::builtin::{Builtin, ConsistencyOptions};
use super::key_workload::Draw;
use super::keys::Drawn;
use super::markers::Markers;
use super::{Context, Generator, KeyPool, Setup, padding};

pub(super) const MIXED: &str = "mixed";

pub(super) const WORKLOADS: &[Builtin] = &[
    workload(MIXED, "Appends, puts and compare-and-sets, and all features that the system declares"),
    workload("register", "Puts and gets"),
    workload("append", "Appends and gets"),
    workload("cas", "Puts, gets, and compare-and-sets that usually expect a recently seen value"),
    Builtin {
        consistency_options: ConsistencyOptions::Fixed,
        ..workload("bank", "Transfers money between accounts, and reads all balances")
    },
    Builtin {
        consistency_options: ConsistencyOptions::Isolation,
        model: Some(|| ModelKind::ListAppend),
        ..workload("list-append", "Transactions that read and append to lists")
    },
];

/// The most draws that look for a write.
const WRITE_DRAWS_MAX: usize = 8;
/// The most keys that are written once. Each is read from every node at the end.
const WRITE_ONCE_MAX: usize = 5_000;
/// The key with large values is replaced after this many operations, which keeps its search short.
const LARGE_OPERATIONS_MAX: u64 = 64;

const fn workload(name: &'static str, about: &'static str) -> Builtin {
    Builtin {
        consistency_options: ConsistencyOptions::Objects,
        is_key_value: true,
        ..Builtin::new(name, about, || ModelKind::KeyValue, generator)
    }
}

fn generator(setup: &Setup) -> Box<dyn Generator> {
    let (clients, keys) = (setup.settings.clients, setup.settings.keys);
    let kind = setup.settings.workload.key_kind().expect("key-value workloads have a kind");
    let mix = if kind == KeyKind::Mixed {
        setup.options.mix(&setup.settings)
    } else {
        Mix { keys: kind, ..Mix::default() }
    };
    let pool = if setup.options.is_aimed() {
        KeyPool::shared(keys, mix.keys)
    } else {
        KeyPool::new(clients, keys, mix.keys)
    };
    let features = if kind == KeyKind::Mixed { setup.features.clone() } else { Vec::new() };
    let overwrites = matches!(kind, KeyKind::Register | KeyKind::Cas | KeyKind::Mixed);
    let markers = overwrites.then(|| Arc::clone(&setup.markers));
    Box::new(KeyValue { mix, markers, ..KeyValue::new(Arc::new(pool), features) })
}

pub(super) struct KeyValue {
    pool: Arc<KeyPool>,
    features: Vec<Feature>,
    mix: Mix,
    /// The key of each client's open operation, if it is from the pool.
    open: HashMap<usize, Drawn>,
    written_once: Vec<String>,
    large_operations: u64,
    markers: Option<Arc<Mutex<Markers>>>,
}

impl KeyValue {
    pub(super) fn new(pool: Arc<KeyPool>, features: Vec<Feature>) -> KeyValue {
        KeyValue {
            pool,
            features,
            mix: Mix::default(),
            open: HashMap::new(),
            written_once: Vec::new(),
            large_operations: 0,
            markers: None,
        }
    }

    fn draws(&self, feature: Feature, percent: u64, context: &mut Context<'_>) -> bool {
        self.features.contains(&feature) && context.below(100) < percent
    }

    /// Writes a new key, or reads or deletes one from any earlier time.
    fn write_once(&mut self, context: &mut Context<'_>, value: String) -> Op {
        let is_full = self.written_once.len() >= WRITE_ONCE_MAX;
        match self.written_once.choose(context.rng) {
            Some(key) if context.reads(20) || is_full => Op::of_call(key, Call::Read),
            Some(key) if self.draws(Feature::Delete, 20, context) => Op::of_call(key, Call::Delete),
            _ => {
                let key = format!("once{}", self.written_once.len());
                self.written_once.push(key.clone());
                Op::of_call(&key, Call::Write(value.into()))
            }
        }
    }

    fn large(&mut self, context: &mut Context<'_>, value: &str) -> Op {
        let (number, turn) =
            (self.large_operations / LARGE_OPERATIONS_MAX, self.large_operations % LARGE_OPERATIONS_MAX);
        self.large_operations += 1;
        let call = match context.reads(35) {
            // A retired key gets a small value, so that the state does not grow with the run.
            _ if turn + 1 == LARGE_OPERATIONS_MAX => Call::Write(value.into()),
            true => Call::Read,
            false => Call::Write(padding::token(value, self.mix.size_kb, context).into()),
        };
        Op::of_call(&padding::key(number), call)
    }
}

impl Generator for KeyValue {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let (client, number) = (ClientId(u32::try_from(context.process)?), context.count);
        let value = format!("{client}-{number}");
        if !context.read_only
            && let Some(markers) = &self.markers
            && let Some(op) = markers.locked().next(context, &value, self.features.contains(&Feature::Delete))
        {
            return Ok(op);
        }
        if self.draws(Feature::WriteOnce, self.mix.write_once_percent, context) {
            return Ok(self.write_once(context, value));
        }
        if self.draws(Feature::LargeValues, self.mix.large_percent, context) {
            return Ok(self.large(context, &value));
        }
        let drawn = self.pool.draw(u32::try_from(context.client)?, context.rng);
        let workload = self.pool.workload(&drawn);
        let draws = if context.write_only { WRITE_DRAWS_MAX } else { 1 };
        let mut call = workload.read();
        for _ in (0..draws).filter(|_| !context.read_only) {
            call = workload.next(&mut Draw { rng: context.rng, known: &drawn.known, client, number });
            if call != workload.read() {
                break;
            }
        }
        // Only keys with compare-and-sets are short-lived enough for the search that a delete needs.
        let deletes =
            matches!(call, Call::Cas { .. }) && self.draws(Feature::Delete, self.mix.delete_percent, context);
        let op = Op::of_call(&drawn.key, if deletes { Call::Delete } else { call });
        self.open.insert(context.client, drawn);
        Ok(op)
    }

    fn complete(&mut self, client: usize, op: &Op, completion: &Completion) -> Option<Op> {
        if let Some(markers) = &self.markers {
            markers.locked().complete(op, completion);
        }
        self.pool.record(&self.open.remove(&client)?, op.call()?, &completion.outcome());
        None
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        let large = (0..self.large_operations.div_ceil(LARGE_OPERATIONS_MAX)).map(padding::key);
        let markers = self.markers.iter().flat_map(|markers| markers.locked().keys());
        let others = self
            .written_once
            .iter()
            .cloned()
            .chain(large)
            .chain(markers)
            .map(|key| Op::of_call(&key, Call::Read));
        let pooled = self.pool.final_reads().into_iter().map(|(key, read)| Op::of_call(&key, read));
        Ok(pooled.chain(others).collect())
    }
}
