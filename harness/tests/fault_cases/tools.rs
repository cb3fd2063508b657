//! Machines with missing or broken tools. Mounts in the sandbox are private, so programs can be replaced
//! there.

use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use ordeal_lab::KernelLab;
use test_support::Need;

use super::nodes;

/// Bind-mounts `other` over every program with this name.
pub fn replace(name: &str, other: &str) {
    let dirs = ["/usr/sbin", "/sbin", "/usr/local/sbin", "/usr/bin", "/bin", "/usr/local/bin"];
    let mut found: Vec<PathBuf> =
        dirs.iter().filter_map(|dir| Path::new(dir).join(name).canonicalize().ok()).collect();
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
    let output = crate::runner::output_of(&["ordeal", "doctor", "--json"]);
    let text = String::from_utf8_lossy(&output.stdout);
    let report: serde_json::Value = serde_json::from_str(&text).expect("the report is JSON");
    assert_eq!(report["can_run"], true, "{text}");
    let checks = report["checks"].as_array().expect("a list of checks");
    let works = |what: &str| checks.iter().any(|check| check["what"] == what && check["state"] == "ok");
    assert!(works("loopback") && works("child"), "{text}");
    assert_eq!(report["net"] == "kernel", works("cut and heal a link"), "{text}");
    for (check, need) in [
        ("cut and heal a link", Need::KernelNetwork),
        ("clocks", Need::ClockFaults),
        ("fuse", Need::SimulatedDisks),
        ("treat packets", Need::PacketFaults),
    ] {
        assert_eq!(works(check), need.unmet().is_none(), "{check}: {:?}\n{text}", need.unmet());
    }
}
