//! Mutual TLS between clients, peers and the HTTP API.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;

use ordeal_client::tls::{ClientTls, Stream};
use ordeal_client::wire::{
    DirectoryId, FrameBuilder, FrameReader, GroupId, Hello, Kind, NodeId, Role, Welcome, decode,
};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use test_support::{Need, require};

use super::Detached;
use super::http::curl;
use crate::{ChildGuard, execute, json, ordeal};

/// Writes `FILE.pem` and `FILE-key.pem` next to the generated certificates. They allow any usage.
fn issue(dir: &Path, file: &str, name: &str, expiry_year: i32, is_foreign: bool) {
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, if is_foreign { "Other CA" } else { "Ordeal cluster CA" });
    let ca_key = KeyPair::from_pem(&std::fs::read_to_string(dir.join("ca-key.pem")).unwrap()).unwrap();
    let issuer = Issuer::new(ca, if is_foreign { KeyPair::generate().unwrap() } else { ca_key });
    let (mut params, key) =
        (CertificateParams::new([name.to_owned()]).unwrap(), KeyPair::generate().unwrap());
    params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
    std::fs::write(dir.join(format!("{file}.pem")), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
    std::fs::write(dir.join(format!("{file}-key.pem")), key.serialize_pem()).unwrap();
}

/// Performs the wire handshake with the certificate `file`. Returns `None` if the node hangs up.
fn handshake(address: &str, dir: &Path, file: &str, hello: &Hello) -> Option<Welcome> {
    let (cert, key) = (dir.join(format!("{file}.pem")), dir.join(format!("{file}-key.pem")));
    let tls = ClientTls::load(&dir.join("ca.pem"), &cert, &key).unwrap();
    let mut stream = Stream::client(TcpStream::connect(address).unwrap(), Some(&tls)).unwrap();
    stream.write_all(&FrameBuilder::single(Kind::Hello, GroupId(0), hello)).unwrap();
    let (mut reader, mut bytes) = (FrameReader::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut bytes).ok().filter(|&count| count > 0)?;
        reader.feed(&bytes[..count]);
        if let Some(messages) = reader.next_frame().unwrap() {
            return Some(decode(&messages[0].body).unwrap());
        }
    }
}

/// A socket that keeps the bytes that it has received.
struct Recorded(TcpStream, Vec<u8>);

impl Read for Recorded {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(buffer).inspect(|&count| self.1.extend(&buffer[..count]))
    }
}

impl Write for Recorded {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn only_current_certificates_of_the_ca_are_accepted() {
    let cluster = Detached::up(&["--tls"]);
    let (dir, endpoints) = (cluster.dir().join("tls"), cluster.variable("ORDEAL_ENDPOINTS"));
    let path = |name: &str| dir.join(format!("{name}.pem")).to_str().unwrap().to_owned();
    assert_eq!(cluster.variable("ORDEAL_CERT"), path("client"));

    // Larger than TLS records and socket buffers, through the blocking and the pipelined client.
    let value = cluster.cwd.path().join("value");
    std::fs::write(&value, "v".repeat(1 << 20)).unwrap();
    let mut put = ordeal(["kv", "put", "k", "-", "--timeout", "30s"]);
    execute(put.current_dir(&cluster.cwd).stdin(std::fs::File::open(&value).unwrap())).exits(0);
    assert_eq!(cluster.kv(&["get", "k", "--raw"]).exits(0).stdout.len(), 1 << 20);
    let bench = cluster.kv(&["bench", "--clients", "4", "--operations", "500", "--json"]).exits(0).stdout;
    assert_eq!(json(&bench)["outcome"], "done", "{bench}");

    std::fs::write(&value, "b\na\n").unwrap();
    let job = ["mr", "run", "--input", "value", "--output", "sorted", "--mapper", "cat", "--reducer", "cat"];
    let tls = ["--cacert", &path("ca"), "--cert", &path("client"), "--key", &path("client-key")];
    cluster.run(&[&job[..], &tls, &["--endpoints", &endpoints]].concat()).exits(0);

    issue(&dir, "current", "alice", 4000, false);
    issue(&dir, "expired", "alice", 2001, false);
    issue(&dir, "foreign", "alice", 4000, true);
    let get = |ca: &str, name: &str| {
        let (ca, cert, key) = (path(ca), path(name), path(&format!("{name}-key")));
        cluster.kv(&["get", "k", "--endpoints", &endpoints, "--cacert", &ca, "--cert", &cert, "--key", &key])
    };
    get("ca", "current").exits(0);
    get("ca", "expired").exits(5).reports_error("CertificateExpired");
    get("ca", "foreign").exits(5).reports_error("UnknownCA");
    get("foreign", "current").exits(5).reports_error("UnknownIssuer");
    get("ca", "missing").exits(2).reports_error("missing.pem");
    get("ca-key", "current").exits(2).reports_error("no certificate");
    cluster.kv(&["get", "k", "--endpoints", &endpoints]).exits(5).reports_error("requires TLS");
    cluster
        .kv(&["get", "k", "--endpoints", &endpoints, "--cert", &path("current")])
        .exits(2)
        .reports_error("--key");

    if require(&[Need::Program("curl")]) {
        let url = cluster.variable("ORDEAL_HTTP") + "/v1/kv/absent";
        for (name, status) in [("client", 404), ("expired", 0), ("foreign", 0)] {
            let (ca, cert, key) = (path("ca"), path(name), path(&format!("{name}-key")));
            assert_eq!(curl(&url, &["--cacert", &ca, "--cert", &cert, "--key", &key]).0, status, "{name}");
        }
        assert_eq!(curl(&url, &["--cacert", &path("ca")]).0, 0);
        assert_eq!(curl(&url.replace("https:", "http:"), &[]).0, 0);
    }

    let first = endpoints.split(',').next().unwrap();
    let welcome = handshake(first, &dir, "client", &Hello::new(None, Role::Client)).unwrap();
    let role =
        Role::Peer { from: NodeId(9), to: NodeId(1), directory: DirectoryId(9), layout: welcome.layout };
    let as_peer = Hello::new(Some(welcome.cluster), role);
    for file in ["client", "current", "n2"] {
        assert_eq!(handshake(first, &dir, file, &as_peer), None, "{file} acted as n9");
    }
    issue(&dir, "n9", "n9", 4000, false);
    assert!(handshake(first, &dir, "n9", &as_peer).is_some());

    issue(&dir, "old-n9", "n9", 2001, false);
    issue(&dir, "foreign-n9", "n9", 4000, true);
    for (file, reason) in
        [("client", "not a certificate of n9"), ("old-n9", "expired"), ("foreign-n9", "UnknownIssuer")]
    {
        let mut start = node(&cluster.cwd.path().join("n9"), "127.0.0.1:0");
        start.args(["--trusted-ca-file", &path("ca"), "--cert-file", &path(file)]);
        execute(start.args(["--key-file", &path(&format!("{file}-key"))])).exits(13).reports_error(reason);
    }
    let mut start = node(&cluster.cwd.path().join("n9"), "127.0.0.1:0");
    start.args(["--cert-file", &path("old-n9"), "--key-file", &path("old-n9-key")]);
    start.args(["--peer-cert-file", &path("n9"), "--peer-key-file", &path("n9-key")]);
    execute(start.args(["--trusted-ca-file", &path("ca")]))
        .exits(13)
        .reports_error("old-n9.pem")
        .stderr_has("expired");

    // An encrypted close_notify is the last record: 5 bytes of header, the alert, its type and a 16-byte tag.
    let tls =
        ClientTls::load(&dir.join("ca.pem"), &dir.join("client.pem"), &dir.join("client-key.pem")).unwrap();
    let socket = TcpStream::connect(cluster.variable("ORDEAL_HTTP").replace("https://", "")).unwrap();
    let mut stream = Stream::client(Recorded(socket, Vec::new()), Some(&tls)).unwrap();
    stream.write_all(b"GET /v1/kv/absent HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(stream.socket().1.last_chunk::<24>().unwrap()[..5], [23, 3, 3, 0, 19]);
}

fn node(dir: &Path, listen: &str) -> std::process::Command {
    let mut command = ordeal(["node", "start", "--id", "n9", "--cluster", "00c0ffee00c0ffee"]);
    command.args(["--listen", listen, "--member", "n9=127.0.0.1:9", "--dir"]).arg(dir);
    command
}

#[test]
fn a_node_beyond_loopback_without_tls_warns() {
    if !std::process::Command::new("unshare").args(["-Urn", "true"]).status().is_ok_and(|it| it.success()) {
        return test_support::skip("cannot create a network namespace");
    }
    for (listen, warns) in [("0.0.0.0:0", true), ("127.0.0.1:0", false)] {
        let dir = tempfile::tempdir().unwrap();
        let (start, mut isolated) = (node(dir.path(), listen), std::process::Command::new("unshare"));
        isolated.arg("-Urn").arg(start.get_program()).args(start.get_args());
        let mut node = ChildGuard(isolated.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        let lines = BufReader::new(node.0.stderr.take().unwrap()).lines().map_while(Result::ok);
        let log: String = lines.take_while(|line| !line.contains("ready")).collect();
        assert_eq!(log.contains("without TLS"), warns, "{log}");
    }
}

#[test]
#[ignore = "long"]
fn a_run_with_tls_is_valid_and_stores_the_option() {
    let store = tempfile::tempdir().unwrap();
    let run = ["run", "--tls", "--seed", "1", "--time", "6s", "--op-timeout", "5s"];
    execute(ordeal(run).arg("--store").arg(store.path())).exits(0);
    assert!(execute(ordeal(run).arg("--dry-run")).exits(0).stdout.contains("set tls true\n"));
}
