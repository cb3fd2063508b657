//! Throughput of external clients: Python processes that forward each operation to a no-op server on
//! loopback.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_history::{Call, Outcome};
use ordeal_system::{ClientSetup, ExternalSystem, System};

const OPERATIONS: u32 = 50_000;
const SYSTEM: &str = r#"
name = "no-op"
workloads = ["register"]
process = [{ command = ["true"] }]
client.command = ["python3", "-c", '''
import json, socket, sys
server = socket.create_connection(("{{ ip }}", {{ ports.client }}))
for line in sys.stdin:
    server.sendall(line.encode())
    server.recv(1)
    print(json.dumps(dict(id=json.loads(line)["id"], type="ok")), flush=True)
''']
"#;

fn main() -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|it| drop(thread::spawn(move || serve(&it))));
    });
    let mut file = tempfile::NamedTempFile::new()?;
    writeln!(file, "{SYSTEM}ports.client = {}", address.port())?;
    let system = ExternalSystem::load(&file.path().to_string_lossy(), &[])?;
    let setup = ClientSetup {
        members: BTreeMap::from([(NodeId(1), address.to_string())]),
        dial: BTreeMap::new(),
        read_level: ReadLevel::Linearizable,
        prefer: NodeId(1),
        seed: 0,
        deadline: Duration::from_secs(10),
    };
    for clients in [1, 4] {
        let work = || {
            let mut client = system.client(setup.clone()).expect("python3 is installed");
            for _ in 0..OPERATIONS / clients {
                let (outcome, _) = client.call("k", &Call::Write("v".into()));
                assert!(matches!(outcome, Outcome::Ok(..)), "{outcome:?}");
            }
        };
        let start = Instant::now();
        thread::scope(|scope| (0..clients).for_each(|_| drop(scope.spawn(work))));
        println!(
            "{clients} clients: {:.0} operations/s",
            f64::from(OPERATIONS) / start.elapsed().as_secs_f64()
        );
    }
    Ok(())
}

fn serve(mut stream: &TcpStream) -> std::io::Result<()> {
    BufReader::new(stream).lines().try_for_each(|_| stream.write_all(b"\n"))
}
