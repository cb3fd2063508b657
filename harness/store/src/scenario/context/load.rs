//! Background readers and writers.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ordeal_harness_core::internal::{Lock, alongside};
use ordeal_history::{Call, Outcome, Value};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::Testbed;
use super::client::{RecordingClient, is_ok};
use super::groups::ExpectedValues;
use crate::latch::Latch;
use crate::rng::{Stream, derive};
use crate::scenario::Step;

/// The settings of a background load.
#[derive(Debug, Clone)]
pub(crate) struct Load {
    pub(crate) clients: usize,
    /// The pause between one client's operations.
    pub(crate) pause: Duration,
    pub(crate) keys: Vec<String>,
    pub(crate) kind: Kind,
    /// The timeout of each operation.
    pub(crate) timeout: Duration,
}

/// The mix of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Each client appends to its own key.
    Append,
    /// Puts, appends and gets on random keys.
    Mixed,
    /// Puts and gets on random keys.
    PutAndGet,
}

/// The results of a background load.
#[derive(Debug, Default)]
pub(crate) struct LoadResult {
    /// Operations that succeeded.
    pub(crate) answered: u64,
    /// Operations that failed or timed out.
    pub(crate) unanswered: u64,
    /// The expected value of each key whose only writer had all its appends acknowledged.
    pub(crate) expected: ExpectedValues,
    /// The maximum latency.
    pub(crate) longest: Duration,
}

/// The suite's clients retry forever. After this long the store counts as unavailable.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

impl Load {
    /// Ten clients, each appending to its own key.
    pub(crate) fn ten_append(keys: Vec<String>, pause_ms: u64) -> Load {
        let pause = Duration::from_millis(pause_ms);
        Load { clients: 10, pause, keys, kind: Kind::Append, timeout: TIMEOUT }
    }
}

impl Testbed<'_> {
    /// Runs `script` under a background load. Every operation must succeed, despite migrations and restarts.
    pub(crate) fn with_load(
        &mut self,
        load: &Load,
        script: impl FnOnce(&mut Self) -> Step,
    ) -> Step<LoadResult> {
        let (totals, seed) = (Totals::default(), self.factory.seed);
        let clients = self.factory.clients(load.clients, load.timeout)?.into_iter().enumerate();
        let generate = |(number, client), stop: &Latch| {
            let stream = Stream::Retries(u32::MAX / 2 + u32::try_from(number).unwrap_or(0));
            let rng = Pcg64Mcg::seed_from_u64(derive(seed, stream));
            Generator { number, client, rng, load, totals: &totals }.run(stop)
        };
        alongside(clients, generate, || script(self))?;
        self.check()?;
        let result = totals.result();
        let answers_min = load.clients as f64 * ANSWERS_MIN;
        self.at_least("successful background operations", result.answered as f64, answers_min, "");
        self.at_most("unsuccessful background operations", result.unanswered as f64, 0.0, "");
        self.note("longest operation", super::ms(result.longest), "ms");
        Ok(result)
    }
}

/// The minimum of successful operations per client, so that the check is not vacuous.
const ANSWERS_MIN: f64 = 10.0;

#[derive(Default)]
struct Totals {
    answered: AtomicU64,
    unanswered: AtomicU64,
    longest_us: AtomicU64,
    expected: Mutex<ExpectedValues>,
}

impl Totals {
    fn result(self) -> LoadResult {
        LoadResult {
            answered: self.answered.into_inner(),
            unanswered: self.unanswered.into_inner(),
            longest: Duration::from_micros(self.longest_us.into_inner()),
            expected: self.expected.into_inner().unwrap_or_default(),
        }
    }

    fn note(&self, outcome: &Outcome, since: Instant) {
        let count = if is_ok(outcome) { &self.answered } else { &self.unanswered };
        count.fetch_add(1, Ordering::Relaxed);
        let took = u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.longest_us.fetch_max(took, Ordering::Relaxed);
    }
}

struct Generator<'a> {
    number: usize,
    client: RecordingClient,
    rng: Pcg64Mcg,
    load: &'a Load,
    totals: &'a Totals,
}

impl Generator<'_> {
    fn run(mut self, stop: &Latch) -> Step {
        let (mut appended, mut all_acknowledged) = (String::new(), true);
        let own = self.load.keys[self.number % self.load.keys.len()].clone();
        for iteration in 0u64.. {
            if stop.wait(self.load.pause) {
                break;
            }
            let word = format!("c{}-{iteration},", self.number);
            let (key, call) = self.draw(&own, &word);
            let since = Instant::now();
            let outcome = self.client.request(&key, &call)?;
            self.totals.note(&outcome, since);
            all_acknowledged &= is_ok(&outcome);
            appended.push_str(&word);
        }
        if self.load.kind == Kind::Append && all_acknowledged {
            let mut expected = self.totals.expected.locked();
            expected.0.insert(own, appended);
        }
        Ok(())
    }

    fn draw(&mut self, own: &str, word: &str) -> (String, Call) {
        let value = |text: &str| Value::from(text.to_owned());
        let at = self.rng.random_range(0..self.load.keys.len());
        let any = self.load.keys[at].clone();
        let roll = self.rng.random_range(0..100);
        match self.load.kind {
            Kind::Append => (own.to_owned(), Call::Append(value(word))),
            // suite: about a third each.
            Kind::Mixed if roll < 40 => (any, Call::Append(value(word))),
            Kind::Mixed if roll < 50 => (any, Call::Write(value(word))),
            Kind::PutAndGet if roll < 50 => (any, Call::Write(value(word))),
            Kind::Mixed | Kind::PutAndGet => (any, Call::Read),
        }
    }
}
