//! Background readers and writers.

use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, derive};
use ordeal_base::threads::alongside;
use ordeal_history::{Call, Value};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::Testbed;
use super::client::{RecordingClient, is_ok};
use super::groups::ExpectedValues;
use crate::scenario::Step;

/// The settings of a background load.
#[derive(Debug, Clone)]
pub(crate) struct Load {
    pub(crate) clients: usize,
    /// The pause between one client's operations.
    pub(crate) pause: Duration,
    pub(crate) keys: Vec<String>,
    pub(crate) kind: Kind,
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

/// The timeout of each operation. The suite's clients retry forever; here the store then counts as unavailable.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

impl Load {
    /// Ten clients, each appending to its own key.
    pub(crate) fn ten_append(keys: Vec<String>, pause_ms: u64) -> Load {
        let pause = Duration::from_millis(pause_ms);
        Load { clients: 10, pause, keys, kind: Kind::Append }
    }

    /// Performs the operations of one client until `stop` is set.
    fn run_client(&self, number: usize, mut client: RecordingClient, seed: u64, stop: &Latch) -> Step<Tally> {
        let stream = Stream::Retries(u32::MAX / 2 + u32::try_from(number).unwrap_or(0));
        let mut rng = Pcg64Mcg::seed_from_u64(derive(seed, stream));
        let mut tally = Tally::default();
        let mut appended = String::new();
        let own = self.keys[number % self.keys.len()].clone();
        for iteration in 0u64.. {
            if stop.wait(self.pause) {
                break;
            }
            let word = format!("c{number}-{iteration},");
            let (key, call) = self.draw(&mut rng, &own, &word);
            let since = Instant::now();
            match is_ok(&client.request(&key, &call)?) {
                true => tally.answered += 1,
                false => tally.unanswered += 1,
            }
            tally.longest = tally.longest.max(since.elapsed());
            appended.push_str(&word);
        }
        if self.kind == Kind::Append && tally.unanswered == 0 {
            tally.expected = Some((own, appended));
        }
        Ok(tally)
    }

    fn draw(&self, rng: &mut Pcg64Mcg, own: &str, word: &str) -> (String, Call) {
        let at = rng.random_range(0..self.keys.len());
        let any = self.keys[at].clone();
        let roll = rng.random_range(0..100);
        match self.kind {
            Kind::Append => (own.to_owned(), Call::Append(Value::from(word))),
            // suite: about a third each.
            Kind::Mixed if roll < 40 => (any, Call::Append(Value::from(word))),
            Kind::Mixed | Kind::PutAndGet if roll < 50 => (any, Call::Write(Value::from(word))),
            Kind::Mixed | Kind::PutAndGet => (any, Call::Read),
        }
    }
}

impl Testbed<'_> {
    /// Runs `script` under a background load. Every operation must succeed, despite migrations and restarts.
    /// Returns the expected value of each key whose only writer had all its appends acknowledged.
    pub(crate) fn with_load(
        &mut self,
        load: &Load,
        script: impl FnOnce(&mut Self) -> Step,
    ) -> Step<ExpectedValues> {
        let seed = self.factory.seed;
        let clients = self.factory.clients(load.clients, TIMEOUT)?.into_iter().enumerate();
        let generate = |(number, client), stop: &Latch| load.run_client(number, client, seed, stop);
        let (tallies, ()) = alongside(clients, generate, || script(self))?;
        self.check()?;
        let answered: u64 = tallies.iter().map(|tally| tally.answered).sum();
        let unanswered: u64 = tallies.iter().map(|tally| tally.unanswered).sum();
        let longest = tallies.iter().map(|tally| tally.longest).max().unwrap_or_default();
        let answers_min = load.clients as f64 * ANSWERS_MIN;
        self.at_least("successful background operations", answered as f64, answers_min, "");
        self.at_most("unsuccessful background operations", unanswered as f64, 0.0, "");
        self.note("longest operation", super::ms(longest), "ms");
        Ok(ExpectedValues(tallies.into_iter().filter_map(|tally| tally.expected).collect()))
    }
}

/// The minimum of successful operations per client, so that the check is not vacuous.
const ANSWERS_MIN: f64 = 10.0;

/// The results of one client.
#[derive(Default)]
struct Tally {
    /// Operations that succeeded.
    answered: u64,
    /// Operations that failed or timed out.
    unanswered: u64,
    /// The maximum latency.
    longest: Duration,
    /// The client's own key and its value, if all appends to it were acknowledged.
    expected: Option<(String, String)>,
}
