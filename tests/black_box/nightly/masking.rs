//! Masking changes nothing but the secrets, and a night that is killed at any moment has published none.
//!
//! Each seed draws awkward secrets, and compares a failing night that has them with one that has ordinary values.
//! `ORDEAL_MASKING_SEEDS`, such as `0..40`, selects the seeds.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use regex_lite::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Need, require};

use crate::{ChildGuard, execute, json, ordeal, processes_of, wait_until};

const SEEDS_DEFAULT: Range<u32> = 0..3;
const LABEL: &str = "3f786850e387550fdab836ed7e6dc881de23001b";
/// Numbers, words of Ordeal's own output, hashes, and text that needs escaping.
const AWKWARD: [&[&str]; 4] = [
    &["73916482054", "1000", "4000", "2027", "000000"],
    &["findings", "violation", "register", "report.html", "failures", "nodes", "value", "read", "stale read"],
    &["sha256", "utf-8", LABEL, "9f86d081"],
    &["Xk9&a/2z", "Grüße 7+", r#"Se1<"a'&#\set"#, "%41\\n;$x", "!?()[]"],
];
/// Values that are no secrets, because they are too short.
const ORDINARY: [&str; 3] = ["a", "b", "c"];

const SYSTEM: &str = r#"
name = "leaky"
workloads = ["register"]
fails_over = false
ports = { client = 4000 }
client = { builtin = "json" }
parameters = { password = "" }
defaults = { nodes = 1, rate = 50, clients = 2, op-timeout = "5s" }
init = [{ command = ["printenv", "MADE_UP"], expect = '(?<key>.+)' }]
process = [{ command = ["python3", "{{ here }}/server.py", "{{ ip }}", "{{ nodes.0.key }}"], env = { GIVEN = "{{ password }}" } }]
"#;
const NIGHT: &str = "canary = []\n[[profile]]\nname = 'calm'\ntime = '1s'\nargs = ['--faults=none']\n";

/// A project whose server gets a secret in each of three ways: as a parameter, as a variable, and from a capture.
struct Project {
    dir: TempDir,
    secrets: [&'static str; 3],
}

#[test]
#[ignore = "long"]
fn secrets_change_no_verdict_id_or_link_and_are_never_published() {
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
        return;
    }
    let seeds = std::env::var("ORDEAL_MASKING_SEEDS").map_or(SEEDS_DEFAULT, |text| {
        let (first, end) = text.split_once("..").expect("a range like 0..40");
        first.parse().unwrap()..end.parse().unwrap()
    });
    let expected = Project::new(ORDINARY).finish_night("results");
    for seed in seeds {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed.into());
        let mut secrets =
            std::array::from_fn(|at| *AWKWARD[(seed as usize + at) % AWKWARD.len()].choose(rng).unwrap());
        // A captured value that the system file has itself is no secret.
        if SYSTEM.contains(secrets[2]) {
            secrets.swap(0, 2);
        }
        println!("seed {seed}: {secrets:?}");
        let project = Project::new(secrets);
        assert_eq!(project.finish_night("results"), expected);
        project.assert_data_is_withheld();
        execute(project.ordeal("export").arg(expected["ids"][0].as_str().unwrap()).args([
            "--store=results",
            "-o",
            "bug",
        ]))
        .exits(0);
        assert!(project.read("bug/report.html").contains(r#"charset="utf-8""#));
        assert!(project.read("bug/README.md").contains("`report.html` draws"));
        assert_no_leak(&project.path("results"), |_| true);
        assert_no_leak(&project.path("bug"), |_| true);

        project.kill_night("killed", Duration::from_millis(rng.random_range(0..4_000)));
        // Only the data of a node can be unmasked, and only where its owner alone can reach it.
        assert_no_leak(&project.path("killed"), |path| !path.ends_with("data/accounts") || is_public(path));
    }
}

impl Project {
    fn new(secrets: [&'static str; 3]) -> Project {
        let project = Project { dir: tempfile::tempdir().unwrap(), secrets };
        let server = include_str!("../../cases/leaky_server.py");
        for (name, text) in [("system.toml", SYSTEM), ("night.toml", NIGHT), ("server.py", server)] {
            fs::write(project.path(name), text).unwrap();
        }
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn ordeal(&self, subcommand: &str) -> Command {
        let mut command = ordeal([subcommand]);
        command.current_dir(&self.dir).env("XDG_STATE_HOME", self.path("state"));
        command.env("INHERITED_TOKEN", self.secrets[1]).env("MADE_UP", self.secrets[2]);
        command
    }

    fn night(&self, store: &str) -> Command {
        let mut command = self.ordeal("nightly");
        command.args(
            "--system system.toml --config night.toml --budget 10m --jobs 1 --seed 1 --fail-fast".split(' '),
        );
        command.args(["--label", LABEL, "--store", store, "--junit", &format!("{store}/junit.xml")]);
        command.arg(format!("--set=password={}", self.secrets[0]));
        command
    }

    /// Runs a night to its end, and returns all that must not depend on the secrets.
    fn finish_night(&self, store: &str) -> Value {
        let output = execute(&mut self.night(store)).exits(10);
        fs::write(self.path(store).join("printed"), output.stdout + &output.stderr).unwrap();
        let report = json(&self.read(&format!("{store}/report.json")));
        let groups = report["groups"].as_array().unwrap();
        let field = |name: &str| Vec::from_iter(groups.iter().map(|group| group[name].clone()));

        let page = self.read(&format!("{store}/index.html"));
        assert!(page.contains(LABEL) && page.contains("sha256 "), "{page}");
        let night_id = Regex::new(r"\d{8}T\d{6}-[0-9a-f]{6}").unwrap();
        let mut links = BTreeSet::new();
        for link in Regex::new(r#"href="([^"\#:]+)["\#]"#).unwrap().captures_iter(&page) {
            assert!(self.path(store).join(&link[1]).exists(), "{}", &link[1]);
            links.insert(night_id.replace_all(&link[1], "NIGHT").into_owned());
        }
        assert!(links.contains("failures/NIGHT-1/report.html"), "{links:?}");
        json!({"ids": field("id"), "signatures": field("signature"), "runs": field("runs"), "links": links})
    }

    fn assert_data_is_withheld(&self) {
        let run = fs::read_dir(self.path("results/failures")).unwrap().next().unwrap().unwrap().path();
        let withheld = &json(&fs::read_to_string(run.join("verdict.json")).unwrap())["withheld"];
        let original = Path::new(withheld["dir"].as_str().unwrap()).join("nodes/n1/data/accounts");
        let leaks = self.secrets.map(|secret| format!("LEAK={secret}")).join(" ");
        assert_eq!(fs::read(&original).unwrap(), [b"\0\xff", leaks.as_bytes()].concat());
        assert!(original.starts_with(self.path("state")) && !is_public(&original));
        assert!(run.join("nodes/n1/data/harmless").exists() && is_public_below(&run, &self.path("results")));
    }

    fn kill_night(&self, store: &str, delay: Duration) {
        let night =
            ChildGuard(self.night(store).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        wait_until("a run has begun", || {
            fs::read_dir(self.path(store).join("nights")).is_ok_and(|it| it.count() > 0)
        });
        std::thread::park_timeout(delay);
        drop(night);
        wait_until("the processes have exited", || processes_of(self.dir.path()).is_empty());
    }
}

/// Checks that a placeholder follows each marker of the server, in the files that `is_checked` selects.
fn assert_no_leak(path: &Path, is_checked: impl Fn(&Path) -> bool + Copy) {
    if path.is_symlink() {
        return;
    }
    for entry in fs::read_dir(path).into_iter().flatten() {
        assert_no_leak(&entry.unwrap().path(), is_checked);
    }
    if path.is_file() && is_checked(path) {
        let text = String::from_utf8_lossy_owned(fs::read(path).unwrap());
        for rest in text.split("LEAK=").skip(1) {
            let start = String::from_iter(rest.chars().take(40));
            assert!(start.starts_with(['O', '…']), "{}: {start}", path.display());
        }
    }
}

/// Returns whether other users could reach a file, if its project were open to them.
fn is_public(path: &Path) -> bool {
    let project = path.ancestors().find(|dir| dir.join("night.toml").exists()).unwrap();
    is_public_below(path.parent().unwrap(), project)
}

fn is_public_below(dir: &Path, top: &Path) -> bool {
    let mut dirs = dir.ancestors().take_while(|dir| *dir != top);
    dirs.all(|dir| dir.metadata().unwrap().permissions().mode() & 0o011 != 0)
}
