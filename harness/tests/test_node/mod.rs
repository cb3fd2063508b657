//! A minimal node with a line protocol. On request it reports its id or its time, dials a peer, crashes, or
//! stores a word with or without syncing. It also reads its monotonic clock continuously and exits if that
//! goes backwards.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant, SystemTime};

use ordeal_client::wire::NodeId;
use ordeal_system::{ClientSetup, GroupView, NodeView, Place, System, SystemClient};

/// The reply timeout: far longer than loopback needs, yet short enough to wait out on a cut link.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);

/// The program: `node ID LISTEN DIR n1=ADDR …`.
pub fn main(args: &[&str]) -> ExitCode {
    let [id, listen, dir, peers @ ..] = args else { return ExitCode::from(2) };
    if *id == "n13" {
        eprintln!("n13: I will not start");
        return ExitCode::from(3);
    }
    check_log(dir);
    let peers: BTreeMap<&str, &str> = peers.iter().filter_map(|peer| peer.split_once('=')).collect();
    let listener = TcpListener::bind(listen).expect("the address is free");
    // Nothing writes to this socket. Its timeout is a sleep that clock faults do not affect.
    let pause = UnixDatagram::unbound().expect("a socket");
    pause.set_read_timeout(Some(Duration::from_millis(1))).expect("a timeout");
    println!("listening on {}", listener.local_addr().expect("a bound socket has an address"));
    eprintln!("{id}: my directory is {dir}");
    let begin = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| watch_clock(id, &pause));
        for stream in listener.incoming().flatten() {
            let peers = &peers;
            scope.spawn(move || serve(id, dir, begin, &stream, peers));
        }
    });
    ExitCode::SUCCESS
}

/// If the log ends in a zero, reacts as the file `if-damaged` says.
fn check_log(dir: &str) {
    if !fs::read(format!("{dir}/log")).is_ok_and(|log| log.ends_with(&[0])) {
        return;
    }
    match fs::read_to_string(format!("{dir}/if-damaged")).as_deref() {
        Ok("refuse") => std::process::exit(4),
        Ok("panic") => std::process::abort(),
        Ok("hang") => loop {
            std::thread::park();
        },
        other => panic!("unknown reaction: {other:?}"),
    }
}

fn watch_clock(id: &str, pause: &UnixDatagram) {
    let mut last = Instant::now();
    loop {
        for _ in 0..1_000 {
            let now = Instant::now();
            if now < last {
                eprintln!("{id}: my clock goes backwards: {:?}", last - now);
                std::process::exit(9);
            }
            last = now;
        }
        let _ = pause.recv(&mut [0]);
    }
}

fn serve(id: &str, dir: &str, begin: Instant, stream: &TcpStream, peers: &BTreeMap<&str, &str>) {
    // Uses one descriptor per connection. With two, a descriptor limit would break accepted connections.
    let mut answers = stream;
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        let answer = match line.split_once(' ') {
            None if line == "who" => id.to_owned(),
            None if line == "time" => {
                let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                format!("{} {}", time.as_millis(), begin.elapsed().as_millis())
            }
            Some(("dial", peer)) => {
                let response =
                    peers.get(peer).is_some_and(|address| send(address, "who").as_deref() == Some(peer));
                if response { "heard" } else { "silence" }.to_owned()
            }
            Some(("crash", code)) => {
                eprintln!("{id}: exiting on request");
                std::process::exit(code.parse().unwrap_or(1));
            }
            None if line == "panic" => std::process::abort(),
            Some(("try", word)) => {
                // Ignores a failed sync.
                let _ = File::create(format!("{dir}/{word}")).and_then(|file| file.sync_all());
                "tried".to_owned()
            }
            Some(("keep", word)) => keep(dir, word, |_| Ok(())),
            Some(("sync", word)) => keep(dir, word, |file| {
                file.sync_all()?;
                File::open(dir)?.sync_all()
            }),
            Some(("kept", word)) => fs::read_to_string(format!("{dir}/{word}")).unwrap_or_default(),
            _ => "what?".to_owned(),
        };
        if writeln!(answers, "{answer}").is_err() {
            return;
        }
    }
}

/// Writes a word to a file of that name. Exits on a disk error.
fn keep(dir: &str, word: &str, sync: impl FnOnce(&File) -> io::Result<()>) -> String {
    let kept = File::create(format!("{dir}/{word}")).and_then(|mut file| {
        file.write_all(word.as_bytes())?;
        sync(&file)
    });
    if let Err(error) = kept {
        eprintln!("my disk is broken: {error}");
        std::process::exit(5);
    }
    "kept".to_owned()
}

/// Sends one request on a new connection.
pub fn send(address: &str, request: &str) -> Option<String> {
    let address: SocketAddr = address.parse().ok()?;
    let mut stream = TcpStream::connect_timeout(&address, REPLY_TIMEOUT).ok()?;
    send_on(&mut stream, request)
}

/// Sends one request on an open connection.
pub fn send_on(stream: &mut TcpStream, request: &str) -> Option<String> {
    // For `dial`, the node itself waits up to two timeouts.
    stream.set_read_timeout(Some(4 * REPLY_TIMEOUT)).ok()?;
    writeln!(stream, "{request}").ok()?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).ok()?;
    (!answer.is_empty()).then(|| answer.trim_end().to_owned())
}

/// These nodes as a system under test.
pub struct TestSystem;

impl System for TestSystem {
    fn name(&self) -> String {
        "nodes that answer".to_owned()
    }

    fn command(&self, place: &Place) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.args(["node", &place.node.to_string(), &place.listen]).arg(&place.dir);
        let mut peers = place.members.clone();
        peers.extend(place.dial.clone());
        command.args(peers.iter().map(|(node, address)| format!("{node}={address}")));
        command
    }

    fn ready(&self, line: &str) -> Option<SocketAddr> {
        line.strip_prefix("listening on ")?.parse().ok()
    }

    fn client(&self, _setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        anyhow::bail!("these nodes have no client API")
    }

    fn view(&self, address: SocketAddr, _timeout: Duration) -> Option<NodeView> {
        let node: NodeId = send(&address.to_string(), "who")?.parse().ok()?;
        let group = GroupView { term: u64::from(node.0), leads: true, ..GroupView::default() };
        Some(NodeView { node, groups: vec![group] })
    }
}
