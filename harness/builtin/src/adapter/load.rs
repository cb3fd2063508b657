//! Pipelined bulk writes, for scenarios that need to fill a log and do not check individual outcomes.

use std::time::{Duration, Instant};

use anyhow::ensure;
use ordeal_base::threads::concurrently;
use ordeal_client::wire::WriteOp;
use ordeal_client::{ClientConfig, Operation, Pipeline};
use ordeal_system::{ClientSetup, Flood};

use super::OrdealSystem;

/// The interval at which replies are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A limit that no bulk load reaches.
const DEADLINE: Duration = Duration::from_secs(60);
/// The first attempt gets 6 s of this. That is long enough not to resend a write during the load, and short
/// enough to retry a lost session request before the caller gives up.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);

/// Clients with one session each. The session's window limits a client's writes in flight.
struct Clients(Vec<Pipeline>);

impl OrdealSystem {
    pub(crate) fn clients(&self, setup: &ClientSetup, count: usize) -> anyhow::Result<Box<dyn Flood>> {
        let client = |number: usize| {
            let config = ClientConfig {
                seed: setup.seed.wrapping_add(number as u64),
                deadline: DEADLINE,
                attempt_timeout: ATTEMPT_TIMEOUT,
                ..self.config(setup)
            };
            Pipeline::new(config, 1)
        };
        Ok(Box::new(Clients((0..count).map(client).collect::<Result<_, _>>()?)))
    }
}

impl Flood for Clients {
    fn pour(&mut self, writes: usize, time: Duration) -> anyhow::Result<usize> {
        let until = Instant::now() + time;
        let write = |(number, client)| write_until(client, number, writes, until);
        Ok(concurrently(self.0.iter_mut().enumerate(), write)?.into_iter().sum())
    }
}

fn write_until(client: &mut Pipeline, number: usize, writes: usize, until: Instant) -> anyhow::Result<usize> {
    let key = format!("flood-{number}").into_bytes();
    for token in 0..writes {
        let operation = Operation::Write { key: key.clone(), op: WriteOp::Put(b"x".to_vec()) };
        ensure!(client.submit(token as u64, operation).is_ok(), "the writes exceed a client's window");
    }
    let mut acknowledged = 0;
    while client.in_flight() > 0 && Instant::now() < until {
        client.turn(POLL_INTERVAL)?;
        while let Some(completion) = client.done() {
            acknowledged += usize::from(completion.outcome.is_ok());
        }
    }
    Ok(acknowledged)
}
