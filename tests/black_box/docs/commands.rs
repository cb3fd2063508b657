//! The commands in the README and the docs, run as written, and the generated manuals.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use test_support::{Need, require};

use crate::access::kill_all;
use crate::cluster::local::can_delay;
use crate::support::example::{Example, timed_episodes};
use crate::systems::containers::IMAGES;
use crate::{ChildGuard, ORDEAL, execute, ordeal};

/// Runs the `sh` blocks of a page in one shell, except the lines that `skips` selects. The shell's directory
/// has only the binary and `examples`. A line must succeed unless it ends in `# exits with CODE`. Returns the
/// number of lines that found a violation.
fn follow(page: &str, skips: impl Fn(&str) -> bool) -> usize {
    struct Cleanup(tempfile::TempDir);
    impl Drop for Cleanup {
        fn drop(&mut self) {
            kill_all(self.0.path());
        }
    }
    let dir = Cleanup(tempfile::tempdir().unwrap());
    // Detached processes are recognized by this path in their command lines.
    let bin = dir.0.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    execute(Command::new("cp").arg(ORDEAL).arg(&bin)).exits(0);
    if let Some(etcd) = std::env::var_os("ORDEAL_CONTROL_ETCD") {
        std::os::unix::fs::symlink(etcd, bin.join("etcd")).unwrap();
    }
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    std::os::unix::fs::symlink(examples, dir.0.path().join("examples")).unwrap();
    let mut command = Command::new("sh");
    command.env_clear().env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    command.envs(std::env::vars().filter(|(name, _)| name.starts_with("PIP_")));
    command.env("XDG_CACHE_HOME", dir.0.path().join("cache"));
    let mut shell =
        ChildGuard(command.current_dir(&dir.0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let (mut input, mut codes) =
        (shell.0.stdin.take().unwrap(), BufReader::new(shell.0.stdout.take().unwrap()).lines());

    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page))
        .unwrap()
        .replace("\\\n", "");
    let lines =
        text.split("```sh\n").skip(1).flat_map(|block| block.lines().take_while(|line| *line != "```"));
    let (mut count, mut violations) = (0, 0);
    for line in lines.filter(|line| !line.is_empty() && !skips(line)) {
        writeln!(input, "{{ {line}\n}} </dev/null >output 2>&1; echo $?").unwrap();
        let code = codes.next().unwrap().unwrap();
        let expected = line.split_once("# exits with ").map_or("0", |(_, code)| code);
        let output = std::fs::read_to_string(dir.0.path().join("output")).unwrap();
        assert!(code == expected, "{page}: `{line}` exited with {code}:\n{output}");
        (count, violations) = (count + 1, violations + usize::from(code == "10"));
    }
    assert!(count >= 4, "{page} has {count} commands");
    violations
}

#[test]
#[ignore = "long"]
fn the_readme_works_as_written() {
    assert!(follow("README.md", |line| line.starts_with("cargo ") || line.contains("etcd-single.toml")) >= 2);
}

/// About every second episode loses a write, and a busy machine gets through few in ten seconds. This test therefore
/// replaces the example's time with a number of episodes.
#[test]
#[ignore = "long"]
fn the_first_example_of_the_readme_finds_the_bug_of_etcd() {
    let Some(example) = Example::with_simulated_disk("test -x \"$ORDEAL_CONTROL_ETCD\"") else { return };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    std::os::unix::fs::symlink(root.join("examples"), example.0.path().join("examples")).unwrap();
    let etcd = std::env::var("ORDEAL_CONTROL_ETCD").unwrap();
    std::os::unix::fs::symlink(etcd, example.0.path().join("etcd")).unwrap();
    let path = format!("{}:{}", example.0.path().display(), std::env::var("PATH").unwrap());

    let first =
        include_str!("../../../README.md").lines().find_map(|line| line.strip_prefix("ordeal ")).unwrap();
    let (written, _) = first.split_once("    # exits with 10").expect("the example finds a violation");
    execute(example.command(&format!("{written} --dry-run")).env("PATH", &path)).exits(0);

    let (line, rest) = written.split_once(" --nemesis ").expect("the example names an episode");
    let (episode, _) = rest.split_once(" --time ").expect("the example ends with its time");
    example.write("episodes", &timed_episodes("", &[episode; 24]));
    let output = execute(example.command(&format!("{line} --schedule episodes --json")).env("PATH", &path));
    assert_eq!(crate::json(&output.exits(10).stdout)["problems"][0]["kind"], "anomaly");
}

#[test]
fn the_readme_shows_its_system_file_unchanged() {
    let block = concat!("```toml\n", include_str!("../../../examples/etcd-single.toml"), "```\n");
    assert!(include_str!("../../../README.md").contains(block), "README.md lacks this block:\n{block}");
}

#[test]
#[ignore = "long"]
fn the_tutorial_works_as_written() {
    if Example::needing("system.toml").is_some() {
        let etcd = [Need::SimulatedDisks, Need::Command("test -x \"$ORDEAL_CONTROL_ETCD\"")];
        let has_images = require(&[&etcd[..], &IMAGES].concat());
        let violations = follow("docs/tutorial.md", |line| line.contains("compose") && !has_images);
        assert_eq!(violations, 2 + usize::from(has_images));
    }
}

#[test]
fn the_job_queue_tutorial_quotes_its_example() {
    let files = [
        include_str!("../../../examples/job-queue/app.py"),
        include_str!("../../../examples/job-queue/system.toml"),
    ];
    let lines = Vec::from_iter(files.iter().flat_map(|file| file.lines()).map(str::trim));
    let page = include_str!("../../../docs/job-queue-tutorial.md");
    assert!(page.contains(&format!("the {} lines", lines.len())));
    for block in page.split("```python\n").skip(1).chain(page.split("```toml\n").skip(1)) {
        for line in block.lines().take_while(|line| *line != "```") {
            assert!(lines.contains(&line.trim()), "the example lacks `{line}`");
        }
    }
}

#[test]
fn the_crash_test_tutorial_works_as_written() {
    if require(&[Need::SimulatedDisks]) {
        assert_eq!(follow("docs/crash-test.md", |line| line.contains("examples/git")), 4);
    }
}

#[test]
#[ignore = "long"]
fn the_cluster_pages_work_as_written() {
    let can_delay = can_delay("auto");
    let has_curl = require(&[Need::Program("curl")]);
    follow("docs/store/cluster.md", |line| line.contains("curl") && !has_curl);
    follow("docs/local-cluster.md", |line| line.contains("cluster packets") && !can_delay);
    if has_curl {
        follow("docs/store/http.md", |_| false);
    }
}

#[test]
fn bash_completes_commands_and_flags() {
    let script = execute(&mut ordeal(["completions", "bash"])).exits(0).stdout;
    let complete =
        "COMP_WORDS=(ordeal cluster up --det); COMP_CWORD=3; _ordeal ordeal --det up; echo $COMPREPLY";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, script + complete).unwrap();
    assert_eq!(execute(Command::new("bash").arg(file.path())).exits(0).stdout, "--detach\n");
}

#[test]
fn every_command_has_a_man_page() {
    let dir = tempfile::tempdir().unwrap();
    execute(ordeal(["man"]).arg(dir.path().join("man1"))).exits(0);
    for (page, text) in [("ordeal", "nightly"), ("ordeal-run", "faults"), ("ordeal-kv-get", "Exit codes")] {
        let roff = std::fs::read_to_string(dir.path().join(format!("man1/{page}.1"))).unwrap();
        assert!(roff.contains(&format!(".TH {page} 1")) && roff.contains(text), "{roff}");
    }
    execute(&mut ordeal(["man", "/dev/null/man1"])).exits(13).reports_error("/dev/null/man1");
}

mod slow {
    use super::*;

    /// A busy machine gets through too few episodes in the ten seconds of the first example.
    #[test]
    #[ignore = "long"]
    fn the_readme_finds_the_bug_of_etcd() {
        // The first example needs etcd 3.4.16, which loses writes on a single node. Debian's release has the fix.
        let has_etcd = require(&[Need::SimulatedDisks, Need::Command("test -x \"$ORDEAL_CONTROL_ETCD\"")]);
        // CI runs the cargo commands.
        let skips =
            |line: &str| line.starts_with("cargo ") || (line.contains("etcd-single.toml") && !has_etcd);
        assert!(follow("README.md", skips) >= 2 + usize::from(has_etcd));
    }

    /// The page installs a library, and waits half a minute for the jobs that it loses.
    #[test]
    #[ignore = "long"]
    fn the_job_queue_tutorial_works_as_written() {
        let postgres = Need::Command("ls /usr/lib/postgresql/*/bin/initdb || command -v initdb");
        if require(&[Need::KernelNetwork, postgres]) {
            assert_eq!(follow("docs/job-queue-tutorial.md", |_| false), 1);
        }
    }

    #[test]
    #[ignore = "long"]
    fn the_crash_test_tutorial_finds_the_loss_in_git() {
        if require(&[Need::SimulatedDisks, Need::Command("git help -c | grep -qx core.fsync")]) {
            assert_eq!(follow("docs/crash-test.md", |_| false), 5);
        }
    }
}
