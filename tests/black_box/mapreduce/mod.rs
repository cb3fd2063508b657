//! `ordeal mr` with real mappers and reducers.

mod hadoop;
mod resuming;

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::example::Example;
use crate::{ChildGuard, CommandOutput, ORDEAL, execute, json, ordeal, processes_of, wait_until};

/// A working directory with the inputs in `in` and the output in `out`.
struct Sandbox {
    dir: Example,
}

impl Sandbox {
    fn new(inputs: &[&[u8]]) -> Sandbox {
        let sandbox = Sandbox { dir: Example::empty() };
        fs::create_dir(sandbox.dir.path("in")).unwrap();
        for (number, input) in inputs.iter().enumerate() {
            fs::write(sandbox.dir.path(format!("in/{number}")), input).unwrap();
        }
        sandbox
    }

    fn mr(&self, args: &str) -> Command {
        let mut command = ordeal(["mr"]);
        command
            .args(args.split_whitespace())
            .arg("--output=out")
            .current_dir(self.dir.root())
            .env("LC_ALL", "C");
        command
    }

    fn job(&self, mapper: &str, reducer: &str, flags: &str) -> Command {
        let mut command = self.mr(&format!("run --input=in --json {flags}"));
        command.args(["--mapper", mapper, "--reducer", reducer]);
        command
    }

    fn run(&self, mapper: &str, reducer: &str, flags: &str) -> CommandOutput {
        execute(&mut self.job(mapper, reducer, flags))
    }

    /// The names in the output directory.
    fn listing(&self) -> Vec<String> {
        let entries = fs::read_dir(self.dir.path("out")).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Returns the parts of a complete job, and removes the output directory.
    fn take_output(&self) -> Vec<Vec<u8>> {
        let names = self.listing();
        assert_eq!(names[0], "_SUCCESS");
        let part = |index| fs::read(self.dir.path(format!("out/part-{index:05}"))).unwrap();
        let parts = (0..names.len() - 1).map(part).collect();
        fs::remove_dir_all(self.dir.path("out")).unwrap();
        parts
    }

    /// A command that runs until it is killed, and that `processes_of` finds.
    fn endless(&self) -> String {
        fs::write(self.dir.path("endless"), "").unwrap();
        r#"tail -f "$PWD/endless""#.to_owned()
    }
}

fn example(program: &str) -> String {
    format!("'{}/examples/mapreduce/{program}.sh'", env!("CARGO_MANIFEST_DIR"))
}

fn lines(text: &[u8]) -> Vec<&[u8]> {
    text.split_inclusive(|&byte| byte == b'\n').collect()
}

#[test]
fn the_examples_count_and_index_words() {
    let sandbox = Sandbox::new(&[b"to be\r\nor not\r\n", b"", b"inf to nan\xff be nan"]);
    let (mapper, reducer) = (example("word-count/map"), example("word-count/reduce"));
    execute(sandbox.job(&mapper, &reducer, "--split-size=4").args(["--combiner", &reducer])).exits(0);
    assert_eq!(json(&execute(&mut sandbox.mr("status --json")).exits(0).stdout)["phase"], "succeeded");
    assert_eq!(sandbox.take_output(), [b"be\t2\ninf\t1\nnan\t2\nnot\t1\nor\t1\nto\t2\n"]);

    sandbox
        .run(&example("inverted-index/map"), &example("inverted-index/reduce"), "--combiner=uniq")
        .exits(0);
    assert_eq!(sandbox.take_output(), [b"be\t0,2\ninf\t2\nnan\t2\nnot\t0\nor\t0\nto\t0,2\n"]);
}

#[test]
fn any_bytes_pass_through_splits_spills_and_merges_as_through_sort() {
    let noise: Vec<u8> =
        (0..300_000_u64).map(|n| (n * n).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0]).collect();
    let hot: String = (0..40_000).map(|n| format!("hot\t{}\n", n % 9_000)).collect();
    let huge = [&b"before\n"[..], &[b'x'; 1 << 20], b"\nafter\n"].concat();
    let sandbox = Sandbox::new(&[&noise, hot.as_bytes(), &huge, b"", b"\n\n", b"crlf\r\nno final newline"]);
    let sort = "export LC_ALL=C; sort in/* | sed '/\t/!s/$/\t/' | sort -t '\t' -k 1,1 -k 2";
    let expected = Command::new("sh").args(["-c", sort]).current_dir(sandbox.dir.root()).output();
    let expected = expected.unwrap().stdout;

    sandbox.run("cat", "cat", "--split-size=200K --memory=128K --workers=2").exits(0);
    assert!(sandbox.take_output() == [&expected[..]]);

    // The combiner reverses the order, and the reducers must not notice.
    sandbox.run("cat", "cat", "--memory=64K --reducers=3 --combiner=tac").exits(0);
    let parts = sandbox.take_output();
    assert_eq!(
        parts.iter().filter(|part| lines(part).iter().any(|line| line.starts_with(b"hot\t"))).count(),
        1
    );
    let content = |line: &&[u8]| -> Vec<_> {
        line[..line.len() - 1].splitn(2, |&byte| byte == b'\t').map(<[u8]>::to_vec).collect()
    };
    assert!(parts.iter().all(|part| !part.is_empty() && lines(part).is_sorted_by_key(content)));
    let mut all: Vec<&[u8]> = parts.iter().flat_map(|part| lines(part)).collect();
    all.sort_by_cached_key(content);
    assert!(all.concat() == expected);
}

#[test]
fn a_reducer_merges_more_maps_than_it_may_open_files() {
    let input: String = (100..160).map(|n| format!("{n}\t\n")).collect();
    let sandbox = Sandbox::new(&[input.as_bytes()]);
    let run = |flag: &str| {
        let script = r#"ulimit -n 48; "$0" mr run --input in --output out --mapper cat --reducer cat "$@""#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script, ORDEAL, "--split-size=5", "--json", flag]);
        execute(shell.env_remove("ORDEAL_ENDPOINTS").current_dir(sandbox.dir.root()))
    };
    run("--workers=1").exits(2).reports_error("open files");
    let (_node, store) = start_store(&sandbox.dir.path("store"));
    assert_eq!(json(&run(&store).exits(0).stdout)["maps"], 60);
    assert_eq!(sandbox.take_output(), [input.as_bytes()]);
}

#[test]
fn file_names_reach_the_mapper_as_data() {
    let sandbox = Sandbox::new(&[]);
    let name = OsStr::from_bytes(b"a b'\"$(touch injected)\xff");
    fs::write(sandbox.dir.path("in").join(name), "1\n22\n").unwrap();
    fs::write(sandbox.dir.path("in/_SUCCESS"), "skipped\n").unwrap();
    let mapper = r#"printf '%s\n' "${mapreduce_map_input_file##*/} $mapreduce_map_input_start""#;
    sandbox.run(mapper, "cat", "--split-size=3").exits(0);
    assert_eq!(sandbox.take_output(), [[name.as_bytes(), b" 0\t\n", name.as_bytes(), b" 5\t\n"].concat()]);
    assert!(!sandbox.dir.path("injected").exists());
}

#[test]
fn programs_may_ignore_their_input_and_their_background_jobs_are_killed() {
    let sandbox = Sandbox::new(&["line\n".repeat(200_000).as_bytes()]);
    let mapper = format!("{} >/dev/null & seq 100000; echo note >&2", sandbox.endless());
    sandbox.run(&mapper, "head -n 2", "").exits(0).stderr_has("| note");
    assert_eq!(sandbox.take_output(), [b"1\t\n10\t\n"]);
    wait_until("no process is left", || processes_of(sandbox.dir.root()).is_empty());
}

#[test]
fn a_failing_program_ends_the_job_with_its_stderr_and_split() {
    let sandbox = Sandbox::new(&[b"good\nbad\ngood\n"]);
    let mapper = r"grep -q bad || exit 0; echo >> tries; printf 'no \033[2Jluck\n' >&2; exit 7";
    let failed =
        sandbox.run(mapper, "cat", "--split-size=5 --attempts=3").exits(1).reports_error("in/0, bytes 5..14");
    let failed = failed.stderr_has("exit status: 7").stderr_has(r"| no \u{1b}[2Jluck");
    assert_eq!(json(&failed.stdout)["phase"], "failed");
    assert_eq!((sandbox.dir.read("tries").len(), sandbox.listing().len()), (3, 0));

    let endless = sandbox.endless();
    for (mapper, reducer, flags, message) in [
        ("cat", "[ $mapreduce_task_partition = 0 ]", "--reducers=2", "reduce 1"),
        ("cat", "cat", "--combiner=./missing", "combiner"),
        (&endless, "cat", "--task-timeout=200ms", "--task-timeout"),
        (&format!("{endless} & exit 1"), "cat", "", "mapper failed"),
        ("echo >> in/0", "cat", "", "has changed"),
    ] {
        sandbox.run(mapper, reducer, &format!("--attempts=1 {flags}")).exits(1).reports_error(message);
        assert!(sandbox.listing().is_empty());
    }

    let status = json(&sandbox.run("echo once; mkdir first || exit 0; exit 1", "cat", "").exits(0).stdout);
    assert_eq!((&status["failed_attempts"], sandbox.take_output()), (&1.into(), vec![b"once\t\n".to_vec()]));
}

#[test]
fn existing_output_and_bad_arguments_are_refused() {
    let sandbox = Sandbox::new(&[&[b'x'; 60_000]]);
    sandbox.run("cat", "cat", "--input=missing").exits(3).reports_error("missing");
    sandbox.run("cat", "cat", "--input=/dev/null").exits(3).reports_error("regular file");
    sandbox.run("cat", "cat", "--split-size=1").exits(2).reports_error("60000 splits");
    sandbox.run("cat", "cat", "--memory=64K --workers=2").exits(2).reports_error("--memory");
    for flags in
        ["--reducers=1025", "--memory=99999999999G", "--split-size=0", "--combiner=", "--endpoints=x"]
    {
        sandbox.run("cat", "cat", flags).exits(2);
    }
    execute(&mut sandbox.mr("worker")).exits(2).reports_error("--endpoints");
    execute(&mut sandbox.mr("status")).exits(3).reports_error("no job");
    assert!(!sandbox.dir.path("out").exists());

    // A file that appears during the job is kept too.
    sandbox.run("echo mine > out/part-00000", "cat", "").exits(2).reports_error("part-00000");
    assert!(!sandbox.dir.path("out/_SUCCESS").exists());
    fs::remove_dir_all(sandbox.dir.path("out/_temporary")).unwrap();
    sandbox.run("cat", "cat", "").exits(2).reports_error("already exists");
    assert_eq!((sandbox.listing().len(), &*sandbox.dir.read("out/part-00000")), (1, "mine\n"));
}

#[test]
fn a_killed_run_leaves_no_process_and_resumes_without_repeating_work() {
    let sandbox = Sandbox::new(&[b"a\n", b"b\n"]);
    let block = format!("[ $line = a ] || [ -e go ] || {} | cat", sandbox.endless());
    let mapper = format!("read line; echo $line >> ran; {block}; echo $line");
    let flags = "--workers=1 --lease=1h";
    let first = ChildGuard(sandbox.job(&mapper, "cat", flags).stderr(Stdio::null()).spawn().unwrap());
    wait_until("the second map blocks", || !processes_of(&sandbox.dir.path("endless")).is_empty());
    let status = json(&execute(&mut sandbox.mr("status --json --timeout=30s")).exits(0).stdout);
    assert_eq!((&status["maps_done"], &status["running"]), (&1.into(), &1.into()));
    sandbox.run(&mapper, "cat", flags).exits(13).reports_error("embedded store");
    drop(first);
    wait_until("no process is left", || processes_of(sandbox.dir.root()).is_empty());

    execute(&mut sandbox.mr("status --timeout=100ms")).exits(5).reports_error("not running");
    fs::write(sandbox.dir.path("go"), "").unwrap();
    sandbox.run(&mapper, "sort", flags).exits(2).reports_error("unfinished job");
    sandbox.run(&mapper, "cat", flags).exits(0);
    assert_eq!(
        (sandbox.take_output(), &*sandbox.dir.read("ran")),
        (vec![b"a\t\nb\t\n".to_vec()], "a\nb\nb\n")
    );
}

/// Starts a single-node store and returns the flag that reaches it.
fn start_store(dir: &Path) -> (ChildGuard, String) {
    let mut node = ordeal("node start --id=n1 --cluster=00c0ffee00c0ffee --listen=127.0.0.1:0".split(' '));
    node.args(["--member=n1=127.0.0.1:0", "--dir"]).arg(dir).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut node = ChildGuard(node.spawn().unwrap());
    let ready = BufReader::new(node.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    (node, format!("--endpoints={}", ready.rsplit(' ').next().unwrap()))
}

#[test]
fn separate_processes_share_a_store_and_refuse_another_version() {
    let sandbox = Sandbox::new(&[b"b\na\n"]);
    let (_node, store) = start_store(&sandbox.dir.path("store"));
    let mr = |args: &str| sandbox.mr(&format!("{args} {store}"));
    sandbox.run("false", "cat", &format!("--attempts=1 {store}")).exits(1);
    execute(&mut mr("status --timeout=30s")).exits(1).reports_error("mapper failed");

    let coordinator = mr("coordinator --input=in --mapper=cat --reducer=cat")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let mut coordinator = ChildGuard(coordinator.unwrap());
    wait_until("the job is submitted", || {
        execute(&mut mr("status --json")).stdout.contains(r#""phase":"map""#)
    });
    let manifest = sandbox.dir.read("out/_temporary/job.json");
    for (from, to) in [(r#""format":3"#, r#""format":4"#), (r#""maps""#, r#""new":1,"maps""#)] {
        fs::write(sandbox.dir.path("out/_temporary/job.json"), manifest.replace(from, to)).unwrap();
        execute(&mut mr("worker")).exits(3).reports_error("manifest");
    }
    fs::write(sandbox.dir.path("out/_temporary/job.json"), manifest).unwrap();
    execute(&mut mr("worker")).exits(0);
    assert!(coordinator.0.wait().unwrap().success());
    execute(&mut mr("worker")).exits(0);
    assert_eq!(sandbox.take_output(), [b"a\t\nb\t\n"]);
}

/// Runs scenarios and returns their summaries.
fn scenarios(names: &str, mutant: &str, code: i32) -> Vec<Value> {
    let store = tempfile::tempdir().unwrap();
    let mut command = ordeal(["run", "--seed=1", "--json", "--store"]);
    command.arg(store.path()).args(names.split(' ').map(|name| format!("--scenario=mr-{name}")));
    let summaries =
        execute(command.env("ORDEAL_MUTANT", mutant)).exits(code).stdout.lines().map(json).collect();
    wait_until("no process is left", || processes_of(store.path()).is_empty());
    summaries
}

#[test]
#[ignore = "long"]
fn jobs_survive_stragglers_late_attempts_and_faults() {
    let summaries = scenarios("straggler late-reduce faults", "", 0);
    for kind in ["kill", "pause", "partition"] {
        let count = summaries[2]["faults"].as_array().unwrap().iter().find(|count| count["kind"] == kind);
        assert!(count.unwrap()["verified"].as_u64() >= Some(3), "{count:?}");
    }
}

#[cfg(feature = "mutants")]
#[test]
fn each_mutant_is_a_safety_violation() {
    for (mutant, scenario, finding) in [
        ("mr-worker-exits-early", "early-exit", "exited before"),
        ("mr-output-not-atomic", "early-exit", "changed after"),
        ("mr-stale-attempt-commits", "late-map", "stale"),
    ] {
        let findings = scenarios(scenario, mutant, 10)[0]["findings"].to_string();
        assert!(findings.contains(finding), "{mutant}: {findings}");
    }
}
