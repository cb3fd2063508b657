//! Clock faults, checked against the time that the node itself reports.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use object::{Object, ObjectSection};
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, ClusterConfig};
use ordeal_lab::clocks::{ClockFault, Page};
use ordeal_lab::disk::Disks;
use ordeal_lab::{LabKind, ProxyLab, clocks};
use test_support::Need;

use super::{clock, cluster, nodes, skip_if, wait_until};
use crate::test_node::{TestSystem, send};

/// The tolerance for a slow reply on a busy machine, in milliseconds.
const LATE_MS: i64 = 1_500;

/// Returns a node's wall-clock offset from ours and its uptime, both in milliseconds.
fn node_clocks(cluster: &Cluster, node: NodeId) -> (i64, i64) {
    let address = cluster.network().address(node).expect("a node has an address").to_string();
    let answer = send(&address, "time").expect("the node replies");
    let (time, uptime) = answer.split_once(' ').expect("two numbers");
    let host_time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("the time is after 1970");
    let host_time = i64::try_from(host_time.as_millis()).unwrap();
    (time.parse::<i64>().unwrap() - host_time, uptime.parse().unwrap())
}

fn is_near(found: i64, expected: i64) -> bool {
    (found - expected).abs() <= LATE_MS
}

/// Injects and clears each kind of clock fault on n2. The clocks of n1 stay correct.
pub fn each_fault(kind: LabKind) {
    skip_if(Need::ClockFaults.unmet());
    let (cluster, _dir) = cluster(kind, 2);
    let (healthy, faulty) = (NodeId(1), NodeId(2));
    let act = |action: &Action| cluster.act(action).unwrap_or_else(|error| panic!("{error}")).proof;
    let reset = || {
        let proof = act(&Action::ResetClocks { node: faulty });
        assert!(proof.contains("its real time"), "{proof}");
        assert!(is_near(node_clocks(&cluster, faulty).0, 0), "{:?}", node_clocks(&cluster, faulty));
    };
    for ms in [3_600_000, -86_400_000] {
        let proof = act(&Action::SetClocks { node: faulty, fault: ClockFault::Jump { ms } });
        assert!(proof.ends_with(&format!("its real time is {ms:+} ms off")), "{proof}");
        assert!(is_near(node_clocks(&cluster, faulty).0, ms), "{ms}: {:?}", node_clocks(&cluster, faulty));
        assert!(is_near(node_clocks(&cluster, healthy).0, 0), "{:?}", node_clocks(&cluster, healthy));
        reset();
    }
    act(&Action::SetClocks { node: faulty, fault: ClockFault::Strobe { ms: 60_000 } });
    reset();

    // Leap, stop, slow down and speed up. The monotonic clock never goes backwards and ends up correct.
    let (_, uptime) = node_clocks(&cluster, faulty);
    act(&Action::SetClocks { node: faulty, fault: ClockFault::Leap { ms: 1_000 } });
    assert!(
        node_clocks(&cluster, faulty).1 >= uptime + 1_000,
        "{uptime}, then {:?}",
        node_clocks(&cluster, faulty)
    );
    act(&Action::SetClocks { node: faulty, fault: ClockFault::Pace { percent: 0 } });
    let (frozen, since) = (node_clocks(&cluster, faulty).1, Instant::now());
    while since.elapsed() < Duration::from_millis(100) {
        assert_eq!(node_clocks(&cluster, faulty).1, frozen, "the clock is stopped");
    }
    for percent in [10, 300] {
        act(&Action::SetClocks { node: faulty, fault: ClockFault::Pace { percent } });
    }
    act(&Action::SetClocks { node: faulty, fault: ClockFault::Leap { ms: 100 } });
    reset();
    wait_until("its monotonic clock is right", || {
        act(&Action::ResetClocks { node: faulty }).ends_with("its monotonic clock are right")
    });

    // A clock fault does not survive a restart.
    act(&Action::SetClocks { node: faulty, fault: ClockFault::Jump { ms: 3_600_000 } });
    act(&Action::Pause { node: faulty });
    assert!(act(&Action::ResetClocks { node: faulty }).contains("is paused"));
    act(&Action::Kill { node: faulty });
    assert!(act(&Action::ResetClocks { node: faulty }).contains("it is down"));
    act(&Action::Start { node: faulty });
    assert!(is_near(node_clocks(&cluster, faulty).0, 0), "{:?}", node_clocks(&cluster, faulty));
    assert!(node_clocks(&cluster, faulty).1 < 60_000, "{:?}", node_clocks(&cluster, faulty));
    assert_eq!(cluster.processes().crashed(), [], "no clock went backwards");
}

/// Clock faults work in a process whose vDSO exports only five-byte jumps, as on some Ubuntu kernels.
pub fn five_byte_jumps() {
    skip_if(Need::ClockFaults.unmet());
    let mut command = Command::new("/proc/self/exe");
    command.args(["lab-exec", "--traced", "--die-with-parent", &std::process::id().to_string(), "--"]);
    command.args(["/proc/self/exe", "node", "n1", "127.0.0.1:0", "/nonexistent"]).stdout(Stdio::null());
    let mut node = command.spawn().unwrap();
    let pid = Pid::from_raw(node.id().cast_signed());
    let status = waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WSTOPPED | WaitPidFlag::WNOWAIT);
    assert!(!matches!(status, Ok(WaitStatus::Exited(..))), "the traced program exited");
    skip_if(export_jumps(pid).err().map(|error| format!("the vDSO cannot be rewritten: {error}")));

    let page = Page::new().unwrap();
    clocks::install(pid, &page).unwrap();
    let fault = Some(ClockFault::Jump { ms: -86_400_000 });
    page.set(fault).unwrap();
    page.prove(fault, Duration::from_secs(10)).unwrap();
    node.kill().unwrap();
    node.wait().unwrap();
}

/// Rewrites the vDSO of a stopped process, so that each exported function is a jump to the original one.
fn export_jumps(pid: Pid) -> anyhow::Result<()> {
    const SYMBOL_BYTES: usize = 24;
    const STT_FUNC: u8 = 2;
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let Some(line) = maps.lines().find(|line| line.ends_with("[vdso]")) else {
        anyhow::bail!("there is none")
    };
    let mut bounds = line.split([' ', '-']).map(|text| u64::from_str_radix(text, 16).unwrap());
    let (start, end) = (bounds.next().unwrap(), bounds.next().unwrap());
    let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"))?;
    let mut image = vec![0; usize::try_from(end - start)?];
    memory.read_exact_at(&mut image, start)?;
    let elf = object::File::parse(&*image).unwrap();
    let table = elf.section_by_name(".dynsym").unwrap();
    let mut symbols = table.data().unwrap().to_vec();
    // The jumps are packed into the padding at the end of the image.
    let mut jump_at = end - start;
    for symbol in symbols.as_chunks_mut::<SYMBOL_BYTES>().0.iter_mut().filter(|it| it[4] & 0xf == STT_FUNC) {
        let function = i64::from_le_bytes(symbol[8..16].try_into()?);
        let distance = i32::try_from(function - jump_at.cast_signed())?;
        jump_at -= 5;
        anyhow::ensure!(
            image[usize::try_from(jump_at)?..].iter().all(|&byte| byte == 0),
            "it has no padding"
        );
        memory.write_all_at(&[&[0xe9][..], &distance.to_le_bytes()].concat(), start + jump_at)?;
        symbol[8..].copy_from_slice([jump_at, 5].map(u64::to_le_bytes).as_flattened());
    }
    Ok(memory.write_all_at(&symbols, start + table.address())?)
}

/// A cluster that was started without replacement clocks refuses clock faults.
pub fn refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = ClusterConfig {
        nodes: nodes(1),
        spares: vec![],
        dir: dir.path().to_owned(),
        ready_timeout: Duration::from_secs(10),
        disks: Disks::Plain,
        clocks: false,
    };
    let lab = Arc::new(ProxyLab::new(&nodes(1)).unwrap());
    let cluster = Cluster::start(config, lab, Arc::new(TestSystem), clock()).unwrap();
    let action = Action::SetClocks { node: NodeId(1), fault: ClockFault::Jump { ms: 1 } };
    let error = cluster.act(&action).expect_err("the node has no replacement clocks");
    assert_eq!(error.reason, "this cluster was started without clock faults");
}
