//! Machines with missing or broken tools. Mounts in the sandbox are private, so programs can be replaced
//! there.

use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use ordeal_harness::doctor::{State, doctor};
use ordeal_harness::lab::{self, KernelLab, LabKind, NetChoice};

use super::nodes;

/// Bind-mounts `other` over every program with this name.
fn replace(name: &str, other: &str) {
    let places = ["/usr/sbin", "/sbin", "/usr/local/sbin", "/usr/bin", "/bin", "/usr/local/bin"];
    let mut found: Vec<PathBuf> =
        places.iter().filter_map(|place| Path::new(place).join(name).canonicalize().ok()).collect();
    found.sort();
    found.dedup();
    for file in found {
        mount(Some(other), &file, None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("mounts are private");
    }
}

fn backend_error() -> String {
    format!("{:#}", KernelLab::new(&nodes(2)).expect_err("the backend needs its programs"))
}

pub fn missing() {
    replace("ip", "/dev/null");
    let error = backend_error();
    assert!(error.contains("ip is not installed\nhint: apt-get install iproute2"), "{error}");
}

/// The firewall programs accept every rule and set none.
pub fn without_effect() {
    for name in ["iptables-restore", "iptables-nft-restore", "iptables-legacy-restore"] {
        replace(name, "/bin/true");
    }
    let error = backend_error();
    assert!(error.contains("no iptables program has an effect"), "{error}");
    assert!(error.contains("iptables-restore accepts a rule that has no effect"), "{error}");
}

/// The doctor's report agrees with the backend that is chosen.
pub fn doctor_matches_the_probes() {
    let report = doctor();
    let text = report.text();
    assert!(report.can_run, "{text}");
    let works = |what: &str| report.checks.iter().any(|check| check.what == what && check.state == State::Ok);
    let kernel = lab::choose(NetChoice::Kernel).is_ok();
    assert_eq!(kernel, report.net == LabKind::Kernel, "{text}");
    assert_eq!(kernel, works("cut and heal a link"), "{text}");
    assert!(works("loopback"), "{text}");
    assert!(works("child"), "{text}");
    assert_eq!(works("clocks"), lab::clocks::refused().is_none(), "{text}");
    assert_eq!(works("fuse"), lab::disk::refused(report.net).is_none(), "{text}");
    assert_eq!(works("treat packets"), lab::choose(NetChoice::Auto).unwrap().untreated.is_none(), "{text}");
}
