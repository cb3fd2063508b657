//! A job resumes only with the programs and inputs that it started with, and in the format that it started in.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use super::{Sandbox, start_store};
use crate::support::example::Example;
use crate::{ChildGuard, execute, ordeal, processes_of, wait_until};

#[test]
fn changed_programs_and_inputs_are_refused() {
    let sandbox = Sandbox::new(&[b"a\n", b"b\n"]);
    let block = format!("[ $line = a ] || [ -e go ] || {} | cat", sandbox.endless());
    let script = format!("read line; {block}; . ./helper.sh; echo $line");
    for (name, text) in [("map.sh", &*script), ("helper.sh", ": 1"), ("reduce.awk", "1"), ("table", "1")] {
        fs::write(sandbox.dir.path(name), text).unwrap();
    }
    let job = || sandbox.job("sh map.sh", "awk -f reduce.awk", "--workers=1 --file=table");
    let first = ChildGuard(job().stderr(Stdio::null()).spawn().unwrap());
    wait_until("the second map blocks", || !processes_of(&sandbox.dir.path("endless")).is_empty());
    drop(first);
    wait_until("no process is left", || processes_of(sandbox.dir.root()).is_empty());
    fs::write(sandbox.dir.path("go"), "").unwrap();

    for name in ["map.sh", "helper.sh", "reduce.awk", "table", "in/0"] {
        let path = sandbox.dir.path(name);
        let (original, time) = (fs::read(&path).unwrap(), path.metadata().unwrap().modified().unwrap());
        // Neither the size nor the time shows the change.
        let replace = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            File::open(&path).unwrap().set_modified(time).unwrap();
        };
        replace(&[b"#", &original[1..]].concat());
        execute(&mut job()).exits(2).reports_error(&format!("{name} has changed"));
        replace(&original);
    }
    execute(&mut job()).exits(0);
    assert_eq!(sandbox.take_output(), [b"a\t\nb\t\n"]);

    fs::write(sandbox.dir.path("map.sh"), "echo '#' >> \"$0\"").unwrap();
    execute(job().arg("--attempts=1")).exits(1).reports_error("map.sh has changed");
}

#[test]
fn every_task_gets_the_variables_that_the_job_was_submitted_with() {
    let sandbox = Sandbox::new(&[b"a\n", b"b\n"]);
    // It reads variables without spelling their names.
    let script = format!(
        "read line; [ $line = a ] || [ -e go ] || {} | cat; [ -s extra.sh ] && . ./extra.sh\n\
         echo $line $NAMED $(env | grep ^HID | LC_ALL=C sort)",
        sandbox.endless()
    );
    fs::write(sandbox.dir.path("map.sh"), script).unwrap();
    let job = || sandbox.job("sh map.sh", "cat", "--workers=1");
    // A word of the script names the job's own log.
    let log = File::create(sandbox.dir.path("line")).unwrap();
    let first = job().envs([("NAMED", "old"), ("HIDDEN", "old"), ("TOKEN", "s3cret")]).stderr(log).spawn();
    let first = ChildGuard(first.unwrap());
    wait_until("the second map blocks", || !processes_of(&sandbox.dir.path("endless")).is_empty());
    drop(first);
    wait_until("no process is left", || processes_of(sandbox.dir.root()).is_empty());
    fs::write(sandbox.dir.path("go"), "").unwrap();
    let mut readable = Command::new("find");
    readable.args(["out", "-type", "f", "-perm", "/077", "-exec", "grep", "-l", "s3cret", "{}", "+"]);
    assert_eq!(execute(readable.current_dir(sandbox.dir.root())).stdout, "");

    execute(job().env("NAMED", "new")).exits(2).reports_error("NAMED");
    fs::write(sandbox.dir.path("extra.sh"), "NAMED=new").unwrap();
    execute(&mut job()).exits(2).reports_error("extra.sh has changed");
    fs::remove_file(sandbox.dir.path("extra.sh")).unwrap();
    execute(job().envs([("HIDDEN", "new"), ("HIDDEN_TOO", "new"), ("LC_ALL", "POSIX")]))
        .exits(0)
        .stderr_has("resuming");
    assert_eq!(sandbox.take_output(), [b"a old HIDDEN=old\t\nb old HIDDEN=old\t\n"]);
}

/// Each archive holds a job that was killed during its second map task, and its two values in the store. `DIR` in
/// the manifest stands for the bytes of the working directory.
#[test]
fn interrupted_jobs_of_every_format_resume() {
    let mapper = "echo $mapreduce_task_partition >> ran; sh map.sh";
    let with_tabs = "a\t\nc\t\n|b\t\nd\t\nx\ta\n";
    for (format, expected) in [(1, "a\nc\n|b\nd\nx\ta\n"), (2, with_tabs), (3, with_tabs)] {
        let sandbox = Sandbox { dir: Example::empty() };
        let dir = sandbox.dir.root().canonicalize().unwrap();
        let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join(format!("tests/releases/mapreduce/format-{format}.tar.xz"));
        execute(Command::new("tar").arg("-xJf").arg(archive).current_dir(&dir)).exits(0);
        let bytes: Vec<_> = dir.as_os_str().as_encoded_bytes().iter().map(u8::to_string).collect();
        let manifest = sandbox.dir.read("out/_temporary/job.json").replace("DIR", &bytes.join(","));
        fs::write(sandbox.dir.path("out/_temporary/job.json"), manifest).unwrap();
        let (_node, store) = start_store(&sandbox.dir.path("store"));
        for name in ["state", "commits"] {
            let key = format!("mr/{{{}/out}}/{name}", dir.display());
            execute(&mut ordeal(["kv", "put", &key, &sandbox.dir.read(name), &store, "--timeout=30s"]))
                .exits(0);
        }
        let flags = format!("--reducers=2 --lease=1s {store}");

        let (script, later) = (sandbox.dir.read("map.sh"), SystemTime::now() + Duration::from_secs(60));
        fs::write(sandbox.dir.path("map.sh"), "echo edited").unwrap();
        File::open(sandbox.dir.path("map.sh")).unwrap().set_modified(later).unwrap();
        sandbox.run(mapper, "cat", &flags).exits(2).reports_error("map.sh has changed");
        fs::write(sandbox.dir.path("map.sh"), script).unwrap();
        File::open(sandbox.dir.path("map.sh")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        sandbox.run(mapper, "cat", &flags).exits(0);
        assert!(!sandbox.dir.read("ran").contains('0'), "the first map task ran again");
        assert_eq!(
            String::from_utf8(sandbox.take_output().join(&b'|')).unwrap(),
            expected,
            "format {format}"
        );
    }
}
