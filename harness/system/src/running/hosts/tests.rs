//! The scripts on a real `sh`, with this machine as the host and with files in place of a server.

use std::fs;
use std::path::Path;

use super::*;

const NODE: NodeId = NodeId(1);
const NO_PROBE: Ping<'_> = &|_| None;

/// Returns a host whose commands append their names to the file `calls`.
fn host(dir: &Path, time_limit: Duration) -> Arc<RemoteHosts> {
    let mut exec = Command::new("env");
    exec.arg(format!("TMPDIR={}", dir.display())).current_dir(dir);
    let note = |name: &str| Some(format!("sh -c 'echo {name} >>calls'"));
    let spec = HostSpec {
        address: "127.0.0.1:0".parse().unwrap(),
        peer: [127, 0, 0, 1].into(),
        ports: BTreeSet::new(),
        exec: Some(exec),
        commands: Commands {
            kill: note("kill"),
            start: note("start"),
            pause: note("pause"),
            resume: note("resume"),
        },
        log: Some(LogSource::OnNode("tail -n 5 -F log".to_owned())),
        time_limit,
        start_timeout: SCRIPT_TIMEOUT,
        takes_faults: true,
    };
    fs::write(dir.join("log"), "old\n").unwrap();
    Arc::new(RemoteHosts::new([(NODE, spec)].into()))
}

fn attach(hosts: &Arc<RemoteHosts>) {
    Arc::clone(hosts).attach([FaultKind::Kill].into_iter().collect(), Arc::new(|_, _| {})).unwrap();
}

fn calls(dir: &Path) -> String {
    fs::read_to_string(dir.join("calls")).unwrap_or_default().replace('\n', " ")
}

#[test]
fn each_word_stays_one_argument() {
    let dir = tempfile::tempdir().unwrap();
    let words = ["printf", "<%s>", "a b", "$(touch x)", "it's; \"\n\\", "", "*", "é"].map(str::to_owned);
    let (code, output) = host(dir.path(), SCRIPT_TIMEOUT).exec(NODE, &words, SCRIPT_TIMEOUT).unwrap();
    assert_eq!((code, output.unmasked()), (0, "<a b><$(touch x)><it's; \"\n\\><><*><é>"));
}

#[test]
fn the_end_of_a_run_undoes_only_the_faults_that_are_left() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = host(dir.path(), Duration::from_secs(600));
    attach(&hosts);
    for action in [NodeAction::Kill, NodeAction::Start, NodeAction::Pause] {
        hosts.act(NODE, action, NO_PROBE).unwrap();
    }
    hosts.detach().unwrap();
    assert_eq!(calls(dir.path()), "kill start pause resume ");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "only `calls` and `log` are left");
}

#[test]
fn the_guard_ends_a_fault_that_is_not_renewed_and_no_other_begins() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = host(dir.path(), Duration::from_secs(4));
    attach(&hosts);
    hosts.act(NODE, NodeAction::Kill, NO_PROBE).unwrap();
    hosts.stop.set();
    // The next run gets the node only once the guard has freed it.
    let next = host(dir.path(), Duration::from_secs(600));
    attach(&next);
    assert_eq!(calls(dir.path()), "kill start ");
    assert!(hosts.act(NODE, NodeAction::Pause, NO_PROBE).is_err() && hosts.failure().is_some());
    hosts.detach().unwrap();
    next.act(NODE, NodeAction::Pause, NO_PROBE).unwrap();
    next.detach().unwrap();
    assert_eq!(calls(dir.path()), "kill start pause resume ");
}

#[test]
fn a_node_that_still_answers_was_not_killed_and_is_not_started_twice() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = host(dir.path(), Duration::from_secs(600));
    attach(&hosts);
    let error = hosts.act(NODE, NodeAction::Kill, &|_| Some(true)).unwrap_err();
    hosts.detach().unwrap();
    assert!(error.to_string().contains("still there"), "{error}");
    assert_eq!(calls(dir.path()), "kill ");
}

#[test]
fn dropped_packets_are_summed_by_sender() {
    let listing = "-N ORDEAL-1\n\
                   -A ORDEAL-1 -s 10.0.0.2/32 -d 10.0.0.1/32 -p tcp -m tcp --dport 2380 -c 3 180 -j DROP\n\
                   -A ORDEAL-1 -s 10.0.0.2/32 -d 10.0.0.1/32 -p tcp -m tcp --sport 2380 -j DROP -c 4 200\n\
                   -A ORDEAL-1 -s fd00::3/128 -d fd00::1/128 -p udp -m udp --sport 2380 -c 0 0 -j DROP\n";
    assert_eq!(format!("{:?}", script::parse_drops(listing)), "{10.0.0.2: 7, fd00::3: 0}");
}
