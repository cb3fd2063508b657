//! Throughput of the harness itself: its clients call a server that replies at once, and every invocation and
//! return is recorded.
//!
//! ```text
//! cargo bench -p ordeal-harness --bench record          # 32 clients, 3 s
//! ```
//!
//! The target is 50,000 operations per second on two cores, which the server shares. Each operation is a
//! round trip on the client's loopback connection, so the kernel's cost is included, as in a real run.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_history::{Answer, Call, Claim, Header, Outcome, Recorder};
use ordeal_plan::{FaultKind, KeyKind, Options, Settings};
use ordeal_system::{ClientSetup, NodeView, Place, System, SystemClient};
use ordeal_workload::{KeyPool, Workers, WorkersConfig};

const CLIENTS: u32 = 32;
const TIME: Duration = Duration::from_secs(3);

/// A system without nodes: one echo server replies to every client.
struct Echo(SocketAddr);

struct EchoClient(TcpStream);

impl System for Echo {
    fn name(&self) -> String {
        "a server that does nothing".to_owned()
    }

    fn command(&self, _place: &Place) -> Command {
        unreachable!("the benchmark starts no nodes")
    }

    fn ready(&self, _line: &str) -> Option<SocketAddr> {
        None
    }

    fn client(&self, _setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        let stream = TcpStream::connect(self.0).context("connect to the echo server")?;
        stream.set_nodelay(true)?;
        Ok(Box::new(EchoClient(stream)))
    }

    fn view(&self, _address: SocketAddr, _timeout: Duration) -> Option<NodeView> {
        None
    }
}

impl SystemClient for EchoClient {
    fn call(&mut self, _key: &str, call: &Call) -> (Outcome, Option<NodeId>) {
        let mut answer = [0; 64];
        let requested = self.0.write_all(&answer).and_then(|()| self.0.read_exact(&mut answer));
        match (requested, call) {
            (Err(error), _) => (Outcome::Unknown(error.to_string()), None),
            (Ok(()), Call::Read) => (Outcome::Ok(Answer::Value(None), Claim::default()), Some(NodeId(1))),
            (Ok(()), _) => (Outcome::Ok(Answer::Done, Claim::default()), Some(NodeId(1))),
        }
    }
}

fn serve(listener: &TcpListener) {
    for stream in listener.incoming().flatten() {
        std::thread::spawn(move || {
            let mut stream = stream;
            let mut request = [0; 64];
            while stream.read_exact(&mut request).and_then(|()| stream.write_all(&request)).is_ok() {}
        });
    }
}

fn main() -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || serve(&listener));
    let requested = Options { clients: Some(CLIENTS), rate: Some(100_000), ..Options::default() };
    let settings: Settings = requested.settings_for(1, Vec::<FaultKind>::new());
    let dir = tempfile::tempdir()?;
    let recorder = Arc::new(Recorder::create(&dir.path().join("history.jsonl"), &Header::default())?);
    let keys = Arc::new(KeyPool::new(settings.clients, settings.keys, KeyKind::Register));
    let config = WorkersConfig {
        settings,
        members: BTreeMap::from([(NodeId(1), address.to_string())]),
        read_level: ReadLevel::Linearizable,
        system: Arc::new(Echo(address)),
        recorder,
        keys,
    };
    let workers = Workers::start(&config)?;
    let start = Instant::now();
    std::thread::sleep(TIME);
    let (completed, failed, unknown) = workers.tally().counts();
    let rate = completed as f64 / start.elapsed().as_secs_f64();
    workers.stop()?;
    let bytes = std::fs::metadata(dir.path().join("history.jsonl"))?.len();
    println!(
        "{rate:.0} operations per second, {failed} failed, {unknown} unknown; {} MB recorded",
        bytes >> 20
    );
    Ok(())
}
