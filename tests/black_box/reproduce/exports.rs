//! Exports reproduce their failure in another directory, with the original files gone.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, execute, json, ordeal};

const CRASH_TEST: &str = "crash-test --seed 1 --operations 100 --states 1 --recovery-timeout 2m";

fn shell(example: &Example, script: &str) {
    execute(Command::new("sh").args(["-ec", script, ORDEAL]).current_dir(example.root())).exits(0);
}

/// A system in `kv` with a virtual environment, a launcher on its `path`, a package, a module in a sibling directory,
/// and a configuration file that names the data directory. Returns the flags that select it.
fn scattered_system() -> Option<(Example, String)> {
    let example = Example::with_simulated_disk("python3 -m venv --help")?;
    shell(
        &example,
        r#"$0 system init kv; python3 -m venv --without-pip venv; mkdir kv/bin kv/pkg common
        printf '#!/bin/sh\ncd "$(cat where)" && exec "$@"\n' >kv/bin/launch; chmod +x kv/bin/launch
        echo 'from . import inner' >kv/pkg/__init__.py; touch kv/pkg/inner.py common/shared.py kv/n1.conf
        echo unrelated | tee kv/notes.txt common/other.py"#,
    );
    let imports = "import sys, pkg\nsys.path.append(os.path.dirname(__file__) + '/../common')\nimport shared";
    example.edit(
        "kv/server.py",
        "args = parser",
        &format!("{imports}\nopen(os.environ['CONF'])\nargs = parser"),
    );
    example.write(
        "kv/system.toml",
        r#"name = "scattered"
        install = "apt install python3"
        workloads = ["append"]
        path = ["bin"]
        ports = { client = 4000 }
        ready = { log = "^listening" }
        files = { where = "{{ dir }}" }
        parameters = { python = "", program = "" }
        defaults = { clients = 2 }
        client = { command = ["../venv/bin/python", "client.py", "{{ ip }}", "4000", "{{ timeout_ms }}"] }
        [[process]]
        command = ["launch", "{{ python }}", "{{ program }}", "--ip={{ ip }}", "--port=4000", "--primary={{ ip }}", "--fsync=off"]
        env = { CONF = "{{here}}/{{ name }}.conf" }"#,
    );
    let dir = example.root().display();
    let flags = format!(
        "--system kv --set python={dir}/venv/bin/python --set program={dir}/kv/server.py --set disk=strict"
    );
    Some((example, flags))
}

/// Moves the export `bug`, deletes everything else, and runs its script from a third directory.
fn reproduce_elsewhere(example: Example) -> CommandOutput {
    assert!(example.read("bug/README.md").contains("disk model   strict"));
    let dir = tempfile::tempdir().unwrap();
    let moved = dir.path().join("a bug");
    fs::rename(example.path("bug"), &moved).unwrap();
    for private in ["unrelated", "$PWD", example.root().to_str().unwrap()] {
        execute(Command::new("grep").args(["-rlF", private]).arg(&moved)).exits(1);
    }
    drop(example);
    let path =
        format!("{}:{}", Path::new(ORDEAL).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut script = Command::new(moved.join("reproduce"));
    script.arg("--json").env("PATH", path).env_remove("ORDEAL_STORE").current_dir(&dir);
    let output = execute(&mut script);
    fs::remove_file(moved.join("system/kv/bin/launch")).unwrap();
    execute(&mut script).exits(13).stderr_has("hint: apt install python3");
    output
}

#[test]
#[ignore = "long"]
fn a_run_reproduces_without_its_original_files() {
    let Some((example, flags)) = scattered_system() else { return };
    example.write("faults", "0.2 on answer 20: power n1 for 0\n");
    example.run(&format!("run {flags} --nodes 1 --time 2s --schedule faults")).exits(10);
    example.run("export -o bug").exits(0).stderr_has("put python3 on the PATH");
    assert_eq!(json(&reproduce_elsewhere(example).exits(10).stdout)["diagnosis"]["effect"], "lost");
}

#[test]
#[ignore = "long"]
fn a_crash_test_reproduces_without_its_original_files_and_an_incomplete_export_fails() {
    let Some((example, flags)) = scattered_system() else { return };
    let kind = example.json(&format!("{CRASH_TEST} {flags}"), 10)["findings"][0]["kind"].take();
    // No text has the name of this file.
    shell(&example, r#"touch common/shared.dat; echo 'open(__file__[:-2] + "dat")' >common/shared.py"#);
    example.run("export -o incomplete").exits(13).reports_error("does not start").stderr_has("shared.dat");
    example.run("export crash-tests/latest/failure-1 -o bug --include common/shared.dat").exits(0);
    assert!(example.read("bug/README.md").contains("A failure has exit code 10. "));
    assert!(example.read("bug/README.md").contains("needs        a power loss "));
    assert_eq!(json(&reproduce_elsewhere(example).exits(10).stdout)["findings"][0]["kind"], kind);
}

#[test]
fn a_run_from_another_checkout_replays_and_exports() {
    let Some(original) = Example::needing("system.toml") else { return };
    shell(&original, "$0 system init kv");
    original.edit("kv/system.toml", "\nname = ", "\ncrash_patterns = ['^listening']\nname = ");
    original.run("run --system kv --nodes 1 --faults none --time 1s").exits(12);
    let download = Example::empty();
    fs::rename(original.path("ordeal-runs"), download.path("ordeal-runs")).unwrap();
    drop(original);

    download.run("export -o bug").exits(3).reports_error("does not exist").stderr_has("client.py, server.py");
    shell(&download, "$0 system init kv");
    download.run("replay latest --confidence 95").exits(1);
    download.run("export -o bug").exits(0);
    assert_eq!(download.read("bug/system/server.py"), download.read("kv/server.py"));
}

#[test]
fn the_variables_of_the_shell_stay_out_of_a_report() {
    let example = Example::new();
    example.run("run --nodes 1 --faults none --time 1s --require-ops 1000000000").exits(14);
    execute(example.command("export -o bug").env("_", ORDEAL).env("PWD", example.root())).exits(0);
    let report = example.read("bug/README.md");
    assert!(
        report.starts_with(concat!("# ordeal ", env!("CARGO_PKG_VERSION"), ": ")) && !report.contains('$'),
        "{report}"
    );
}

/// Their servers are not installed, so this checks everything else that a start needs.
#[test]
fn the_stored_exports_have_their_files_and_no_local_paths() {
    let findings = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/findings")).unwrap();
    let archives =
        Vec::from_iter(findings.map(|it| it.unwrap().path().join("export.tar.xz")).filter(|it| it.exists()));
    assert!(!archives.is_empty());
    for archive in archives {
        let dir = tempfile::tempdir().unwrap();
        execute(Command::new("tar").arg("-xJf").arg(&archive).current_dir(&dir)).exits(0);
        for export in fs::read_dir(&dir).unwrap().map(|it| it.unwrap().path()) {
            assert!(export.join("reproduce").is_file(), "{archive:?}");
            let (text, root, marker) = match fs::read_to_string(export.join("commands.json")) {
                Ok(text) => (
                    text.replace(['\\', '"', '\''], "").replace(',', " "),
                    export.join("files"),
                    "$ORDEAL_HERE/",
                ),
                Err(_) => {
                    let system = export.join("system");
                    execute(ordeal(["system", "list"]).arg(&system)).exits(0);
                    (fs::read_to_string(system.join("system.toml")).unwrap(), system, "{{ here }}/")
                }
            };
            assert!(!["$PWD", "venv/"].iter().any(|it| text.contains(it)), "{archive:?}: {text}");
            // A path through `here` is resolved below. Any other would lead into the checkout.
            let is_resolved = |line: &&str| line.starts_with("here = ") || line.contains(marker);
            let mut others = text.lines().filter(|line| !is_resolved(line));
            assert!(
                !others.any(|it| it.contains("examples/") || it.contains("benches/")),
                "{archive:?}: {text}"
            );
            let here = text.lines().find_map(|line| line.strip_prefix("here = ")).unwrap_or_default();
            let (here, root) = (root.join(here.trim_matches('"')), root.canonicalize().unwrap());
            let names = text.split(marker).skip(1).filter_map(|rest| rest.split(['"', ' ', ':']).next());
            for name in names.chain(["."]).filter(|name| *name != "target/debug") {
                let is_inside = here.join(name).canonicalize().is_ok_and(|it| it.starts_with(&root));
                assert!(is_inside, "{archive:?} lacks {name}");
            }
        }
    }
}
