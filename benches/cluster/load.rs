//! Background write load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ordeal_client::wire::WriteOp;
use ordeal_client::{ClientConfig, Operation, Pipeline};

/// The most pending writes of an open-loop load: one second's worth at the highest rate.
const OFFERED_MAX: usize = 5_000;
/// The size of a value.
const BYTES: usize = 100;

/// The kind of load.
#[derive(Clone, Copy)]
pub enum Load {
    /// Open loop: this many writes per second regardless of replies, up to `OFFERED_MAX` pending.
    Offered(u32),
    /// Closed loop: this many concurrent writes.
    Full(usize),
}

impl Load {
    pub fn name(self) -> String {
        match self {
            Load::Offered(rate) => format!("{rate} writes/s offered"),
            Load::Full(concurrency) => format!("{concurrency} concurrent writes"),
        }
    }

    /// Writes until it is stopped, deriving each key from the write's number. Returns the reply times in
    /// order.
    pub fn write(
        self,
        config: ClientConfig,
        key: impl Fn(u64) -> Vec<u8>,
        stop: &AtomicBool,
    ) -> Vec<Instant> {
        let mut pipeline = Pipeline::new(config, 1).expect("a client");
        let (mut answers, since, mut submitted) = (Vec::new(), Instant::now(), 0);
        while !stop.load(Ordering::Relaxed) || pipeline.in_flight() > 0 {
            while !stop.load(Ordering::Relaxed) && self.should_submit(submitted, since, pipeline.in_flight())
            {
                let operation = Operation::Write { key: key(submitted), op: WriteOp::Put(vec![7; BYTES]) };
                pipeline.submit(submitted, operation).expect("the pipeline has capacity");
                submitted += 1;
            }
            pipeline.turn(Duration::from_micros(500)).expect("sockets");
            while let Some(completion) = pipeline.done() {
                completion.outcome.expect("no write fails");
                answers.push(Instant::now());
            }
        }
        answers
    }

    /// Whether another write is due, given that `submitted` writes have started since `since`.
    fn should_submit(self, submitted: u64, since: Instant, pending: usize) -> bool {
        match self {
            Load::Offered(rate) => {
                pending < OFFERED_MAX && (submitted as f64) < since.elapsed().as_secs_f64() * f64::from(rate)
            }
            Load::Full(concurrency) => pending < concurrency,
        }
    }
}
