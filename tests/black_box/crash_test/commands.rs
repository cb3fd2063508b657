//! `ordeal crash-test --run`, and through it the calls of the simulated disk: correct programs pass, and others fail.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, execute, json, processes_of};

pub(super) const FAILURE: &str = "ordeal-runs/crash-tests/latest/failure-1";
const SETUP: &str = "echo 0 > f; echo 0 > other";
/// `f` holds the last version that was printed, or the next one.
const CHECK: &str = r#"last=$(tail -n 1); grep -ax -e "${last:-0}" -e $((last + 1)) f"#;
const PRELUDE: &str = "import ctypes, mmap, os
libc = ctypes.CDLL(None)
def put(path, flags=os.O_TRUNC):
    fd = os.open(path, os.O_RDWR | os.O_CREAT | flags)
    os.write(fd, data)
    return fd
def sync(path='.'):
    os.fsync(os.open(path, os.O_RDONLY))
";

pub(super) fn example() -> Option<Example> {
    Example::with_simulated_disk("test -x /usr/bin/python3")
}

pub(super) fn crash_test(example: &Example, [setup, run, check]: [&str; 3], flags: &str) -> CommandOutput {
    let mut command = example.command(format!("crash-test --seed 1 --states 2000 {flags}").trim_end());
    execute(command.args(["--setup", setup, "--run", run, "--check", check]))
}

/// Returns a command that saves two versions with these Python statements, and prints each.
fn saving(example: &Example, statements: &str) -> String {
    let script =
        format!("{PRELUDE}for n in (1, 2):\n    data = b'%d\\n' % n\n    {statements}\n    print(n)\n");
    example.write("save.py", &script);
    "/usr/bin/python3 -S $ORDEAL_HERE/save.py".to_owned()
}

#[track_caller]
pub(super) fn result(output: CommandOutput, code: i32) -> Value {
    json(&output.exits(code).stdout)
}

#[test]
fn correct_ways_to_save_a_file_pass() {
    let Some(example) = example() else { return };
    for statements in [
        "os.fsync(put('new')); os.rename('new', 'f'); sync()",
        "put('f', 0); assert libc.syncfs(os.open('.', 0)) == 0",
        "view = mmap.mmap(os.open('f', os.O_RDWR), 2); view[:] = data; os.sync()",
        "os.fsync(put('new')); assert libc.renameat2(-100, b'new', -100, b'f', 2) == 0; sync()",
        "fd = os.open('.', os.O_TMPFILE | os.O_RDWR); os.write(fd, data); os.fsync(fd); \
         assert libc.linkat(-100, b'/proc/self/fd/%d' % fd, -100, b'new', 0x400) == 0; os.rename('new', 'f'); sync()",
        "os.truncate('other', 1 << 43); os.fdatasync(put('f', 0))",
    ] {
        let commands = [SETUP, &saving(&example, statements), CHECK];
        let result = result(crash_test(&example, commands, "--json --set disk=strict"), 0);
        assert_eq!(
            (&result["exhausted"], &result["weak"]),
            (&true.into(), &json("[]")),
            "{statements}: {result}"
        );
    }
}

#[test]
fn acknowledgements_that_a_buffer_held_back_earn_no_pass() {
    let Some(example) = example() else { return };
    // Each version becomes durable only after it has been acknowledged.
    let run = saving(&example, "sync(); os.fsync(put('new')); os.rename('new', 'f')");
    let buffered = format!("lines=$({run}); sync .; echo \"$lines\"");
    let check = r#"last=$(tail -n 1); [ "$(cat f)" -ge "${last:-0}" ]"#;
    result(crash_test(&example, [SETUP, &format!("{run}; sync ."), check], "--json"), 10);
    let unknown = result(crash_test(&example, [SETUP, &buffered, check], "--json"), 11);
    assert_eq!(unknown["weak"][0]["kind"], "no-writes-at-risk", "{unknown}");
    // A filter passes them on in a few batches.
    let steps =
        "for n in $(seq 1 24); do echo $n >>log; printf '%d %0400d\\n' $n 0; sync log; done | grep . | cat";
    let has_each = r#"while read n _; do grep -qx "$n" log || exit 1; done"#;
    result(crash_test(&example, [":>log", steps, has_each], "--json"), 11);
    // The lines of a summary acknowledge one step.
    let summary = "echo 1 >new; sync new; mv new f; sync .; printf '0\\n1\\n1\\n'";
    result(crash_test(&example, [SETUP, summary, check], "--json"), 0);
}

#[test]
fn a_finding_names_the_mildest_crash_that_shows_it() {
    let Some(example) = example() else { return };
    for (statements, needs) in [
        ("os.fsync(put('f'))", "kill"),
        ("os.fsync(put('new')); os.rename('new', 'f'); os.fdatasync(put('other', 0))", "ext4"),
        (
            "os.posix_fallocate(os.open('new', 66), 0, 2); put('new', 0); os.rename('new', 'f'); sync()",
            "ext4",
        ),
        ("put('new'); os.rename('new', 'f'); sync()", "ext4"),
        ("fd = put('new'); os.fsync(fd); os.rename('new', 'f'); os.fsync(fd)", "strict"),
        // A kill keeps the pages of a mapping.
        (
            "view = mmap.mmap(os.open('f', os.O_RDWR), 2); view[:] = data; put('other'); globals()[n] = view",
            "ext4",
        ),
    ] {
        let commands = [SETUP, &saving(&example, statements), CHECK];
        let disk = if needs == "strict" { "strict" } else { "ext4" };
        let result = result(crash_test(&example, commands, &format!("--json --set disk={disk}")), 10);
        assert_eq!(result["findings"][0]["needs"], needs, "{statements}: {result}");
    }
}

/// dpkg starts the write-back of a file like this, waits for it, and leaves the commit to a later sync.
#[test]
fn a_commit_of_ext4_includes_the_blocks_that_sync_file_range_has_waited_for() {
    let Some(example) = example() else { return };
    let check = "for n in $(cat); do grep -x $n f$n || exit; done";
    for (flags, disk, code) in [(6, "ext4", 0), (3, "ext4", 10), (0, "ext4", 10), (6, "strict", 10)] {
        let start =
            format!("libc.sync_file_range(put(f'f{{n}}'), ctypes.c_long(0), ctypes.c_long(0), {flags})");
        let run = saving(&example, &format!("assert {start} == 0; sync()"));
        crash_test(&example, [SETUP, &run, check], &format!("--set disk={disk}")).exits(code);
    }
}

#[test]
fn acknowledgements_count_although_a_program_buffers_its_output() {
    let Some(example) = example() else { return };
    let check = "for n in $(cat); do grep -qx $n log || exit; done";
    for (sync, code) in [("", 10), ("os.fsync(log); ", 0)] {
        let script = format!(
            "import os\nlog = os.open('log', os.O_WRONLY)\n\
             for n in (1, 2): os.write(log, b'%d\\n' % n); {sync}print(n)\nos.fsync(log)\n"
        );
        example.write("save.py", &script);
        // With `-E`, no variable can turn the buffer off.
        crash_test(&example, [": > log", "/usr/bin/python3 -ES $ORDEAL_HERE/save.py", check], "").exits(code);
    }
}

#[test]
fn a_check_reads_the_printed_lines_without_what_a_terminal_adds() {
    let Some(example) = example() else { return };
    let run = r"seq 30000; printf '\033[1;33m30001\033[m\n' > /dev/stdout; echo 1 > new; sync";
    let check =
        r#"cat > in; seq $(wc -l < in) | cmp - in && { ! test -e new || test $(wc -l < in) = 30001; }"#;
    crash_test(&example, [SETUP, run, check], "").exits(0);
}

#[test]
fn a_pass_under_failed_syncs_is_weak_where_the_model_keeps_their_data() {
    let Some(example) = example() else { return };
    let retrying = "echo 1 > new && { sync new || sync new; } && mv new f && sync . && echo 1";
    let passed = result(crash_test(&example, [SETUP, retrying, CHECK], "--json --faults sync-error"), 0);
    assert_eq!(passed["weak"][0]["kind"], "lenient-syncs", "{passed}");
    crash_test(&example, [SETUP, retrying, CHECK], "--faults sync-error --set disk=strict").exits(10);
}

#[test]
fn kills_alone_spare_a_program_that_never_syncs() {
    let Some(example) = example() else { return };
    let commands = [SETUP, &saving(&example, "put('new'); os.rename('new', 'f')"), CHECK];
    let passed = result(crash_test(&example, commands, "--json --faults kill"), 0);
    assert_eq!((&passed["exhausted"], &passed["weak"]), (&true.into(), &json("[]")), "{passed}");
    crash_test(&example, commands, "--faults kill,power").exits(10);
    let commands = [SETUP, &saving(&example, "put('f')"), CHECK];
    let failed = result(crash_test(&example, commands, "--json --faults kill"), 10);
    assert_eq!(failed["findings"][0]["needs"], "kill", "{failed}");
}

#[test]
fn times_and_extended_attributes_outlast_a_crash() {
    let Some(example) = example() else { return };
    let run = saving(
        &example,
        "fd = put('new'); os.setxattr(fd, 'user.n', data); n == 2 and os.utime(fd, (7, 7)); os.fsync(fd); \
         before = os.stat('.').st_mtime_ns; os.rename('new', f'f{n}'); sync(); assert os.stat('.').st_mtime_ns > before; \
         print(f'f{n}', os.stat(fd).st_mtime_ns, end=' ')",
    );
    let check = "import os, sys\nfor name, time, n in map(str.split, sys.stdin):\n    \
        assert (os.stat(name).st_mtime_ns, int(os.getxattr(name, 'user.n'))) == (int(time), int(n))\n    \
        assert n == '1' or int(time) == 7 * 10**9\n";
    example.write("check.py", check);
    let commands = [SETUP, &run, "/usr/bin/python3 -S $ORDEAL_HERE/check.py"];
    assert_eq!(result(crash_test(&example, commands, "--json"), 0)["acknowledged_writes"], 2);
}

#[test]
fn home_and_tmpdir_are_on_the_disk_and_random_names_share_a_class() {
    let Some(example) = example() else { return };
    let run = "for n in $(seq 30); do t=$(mktemp -t aXXXXXXXXb); echo $n > $t; mv $t ~/f; echo $n; done";
    let check = r#"test -z "$(ls -A)" && test "$(cat ~/f)" -ge "$(tail -n 1 | grep . || echo 0)""#;
    let result = result(crash_test(&example, ["echo 0 > ~/f", run, check], "--json --fail-fast"), 10);
    // The kernel reports a close late, so the order of the calls, and with it the number of classes, varies.
    let untried = result["classes"]["untried"].as_array().unwrap().iter();
    let classes = Vec::from_iter(untried.chain([&result["findings"][0]["class"]]).map(ToString::to_string));
    let names = classes.concat();
    assert!(names.contains("tmp/#") && !names.replace("tmp/#", "").contains("tmp/"), "{result}");
    assert!(result["classes"]["seen"].as_u64() < Some(30), "30 names must not make 30 classes: {result}");
    assert_eq!(result["findings"][0]["needs"], "ext4", "{result}");
}

#[test]
fn checks_that_run_in_parallel_have_the_same_path_and_their_own_network() {
    let Some(example) = example() else { return };
    let check = "import os, socket, time\nserver = socket.create_server(('127.0.0.1', 7000))\n\
        socket.create_connection(('127.0.0.1', 7000))\ntime.sleep(0.1)\nassert open('path').read() == os.getcwd()\n";
    example.write("check.py", check);
    let commands = ["printf %s $PWD > path", "touch a b c d e", "/usr/bin/python3 -S $ORDEAL_HERE/check.py"];
    assert_eq!(result(crash_test(&example, commands, "--json"), 0)["weak"], json("[]"));
}

#[test]
fn full_disks_and_failed_calls_show_a_program_that_ignores_errors() {
    let Some(example) = example() else { return };
    let careful = "echo 1 > new && sync new && mv new f && sync . && echo 1";
    for (fault, needs) in
        [("full", "full-disk"), ("write-error", "write-error"), ("sync-error", "sync-error")]
    {
        let flags = format!("--json --set disk=strict --faults {fault}");
        assert_eq!(result(crash_test(&example, [SETUP, careful, CHECK], &flags), 0)["exhausted"], true);
        let result = result(crash_test(&example, [SETUP, &careful.replace(" &&", ";"), CHECK], &flags), 10);
        assert_eq!(result["findings"][0]["needs"], needs, "{result}");
        let log = example.read(&format!("{FAILURE}/recording.log"));
        assert!(log.contains("error") && log.ends_with("the command succeeded\n"), "{log}");
    }
}

#[test]
fn one_large_write_among_many_small_ones_fails_within_a_few_states() {
    let Some(example) = example() else { return };
    let program = "import os\nfd = os.open('log', 66)\nfor _ in range(500):\n    os.write(fd, b'a')\n\
        try:\n    os.write(fd, b'b' * 9000)\nexcept OSError:\n    pass\nprint('done')\n";
    example.write("append.py", program);
    let (run, check) = ("/usr/bin/python3 -S $ORDEAL_HERE/append.py", "! grep -q done || grep -q b log");
    let mut command = example.command("crash-test --seed 1 --states 4 --faults write-error --json");
    let result = result(execute(command.args(["--run", run, "--check", check])), 10);
    assert_eq!(result["findings"][0]["needs"], "write-error", "{result}");
}

#[test]
fn a_full_disk_shortens_writes_and_refuses_only_new_blocks() {
    let Some(example) = example() else { return };
    let check = "test $(tr -d '\\0' < f | wc -c) = 20000";
    for (statements, code) in [
        ("os.write(os.open('new', 66), b'b' * 20000)", 10),
        ("fd = os.open('new', 66); os.ftruncate(fd, 20000); os.write(fd, b'b' * 20000)", 10),
        ("assert os.write(os.open('new', 66), b'b' * 20000) == 20000", 0),
    ] {
        let run = format!("/usr/bin/python3 -Sc \"import os; {statements}; os.rename('new', 'f')\"");
        crash_test(&example, ["yes | head -c 20000 > f", &run, check], "--faults full").exits(code);
    }
    let run = "echo growing > log; truncate -s 1M f; echo grown";
    crash_test(&example, [SETUP, run, "! grep -q grown || test $(wc -c < f) = 1048576"], "--faults full")
        .exits(0);
}

#[test]
fn a_truncation_survives_whole_or_not_at_all() {
    let Some(example) = example() else { return };
    let commands = ["seq 5000 > log", "truncate -s 0 log", "! test -s log || seq 5000 | cmp - log"];
    assert_eq!(result(crash_test(&example, commands, "--json --set disk=strict"), 0)["exhausted"], true);
}

#[test]
fn a_short_budget_reaches_a_file_that_is_incomplete_under_its_final_name() {
    let Some(example) = example() else { return };
    let busy = "for name in a b c d e f g h i j k l; do mkdir $name; echo 1 > $name/new; mv $name/new $name/done; done";
    let run =
        format!("{busy}; seq 3 | while read n; do echo $n >> download; done; mkdir later; cd later; {busy}");
    let mut command = example.command("crash-test --seed 1 --states 6 --faults kill");
    execute(command.args(["--run", &run, "--check", "! test -s download || grep -q 3 download"])).exits(10);
}

#[test]
fn a_failed_sync_is_not_blamed_for_what_a_power_loss_does_alone() {
    let Some(example) = example() else { return };
    let run = "echo 1 > other; sync other; echo 1 > f; echo 1";
    let result = result(crash_test(&example, [SETUP, run, CHECK], "--json --faults sync-error"), 10);
    assert!(result["findings"].as_array().unwrap().iter().all(|it| it["needs"] == "ext4"), "{result}");
}

#[test]
fn a_finding_fails_again_with_its_links_and_pipes_until_the_check_is_changed() {
    let Some(example) = example() else { return };
    let check = r#"printf '\033[2Jlocked\n'; ! test -p pipe -a a -ef b"#;
    let stdout = crash_test(&example, ["touch a; mkfifo pipe", "ln a b; rm b", check], "").exits(10).stdout;
    assert!(stdout.contains("locked") && !stdout.contains('\x1b'), "{stdout}");
    example.json(&format!("crash-test --recheck {FAILURE}"), 10);
    example.json(&format!("crash-test --recheck {FAILURE} --check true"), 0);
    example
        .run(&format!("crash-test --recheck {FAILURE} --check missing"))
        .exits(13)
        .reports_error("without a crash");
}

#[test]
fn an_export_has_the_scripts_and_fails_elsewhere() {
    let Some(example) = example() else { return };
    example.write("check.sh", CHECK);
    let check = format!("sh '{}/check.sh'", example.root().display());
    crash_test(&example, [SETUP, &saving(&example, "put('f')"), &check], "").exits(10);
    example.run("export crash-tests/latest -o out").exits(0);
    for gone in ["check.sh", "save.py"] {
        std::fs::remove_file(example.path(gone)).expect(gone);
        assert!(example.path("out/files").join(gone).exists());
    }
    assert!(!example.read("out/README.md").contains(&example.root().display().to_string()));
    example.json("crash-test --recheck out", 10);
}

#[test]
fn version_1_of_a_kept_image_fails_again() {
    let Some(example) = example() else { return };
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/crash-commands-1/image.tar.xz");
    execute(Command::new("tar").arg("-xf").arg(archive).current_dir(example.root())).exits(0);
    assert_eq!(example.json("crash-test --recheck crash-commands-1", 10)["findings"][0]["needs"], "ext4");
}

#[test]
fn a_call_that_the_disk_lacks_is_not_blamed_on_the_program() {
    let Some(example) = example() else { return };
    let collapse = "head -c 8192 /dev/zero > f && fallocate --collapse-range -l 4096 f";
    let only_after_a_crash = format!("test -s f || {{ {collapse}; }}");
    for commands in [[SETUP, collapse, "true"], [SETUP, "echo 1 > f", &only_after_a_crash]] {
        assert_eq!(
            result(crash_test(&example, commands, "--json"), 11)["weak"][0]["kind"],
            "unsupported-call"
        );
    }
}

#[test]
fn a_check_that_hangs_fails_and_leaves_no_process() {
    let Some(example) = example() else { return };
    let daemon = format!("setsid sh -c 'sleep 1000; : {}' >/dev/null 2>&1 &", example.root().display());
    let commands = [SETUP, &format!("echo 1 > f; {daemon}"), &format!("{daemon} test -s f || sleep 1000")];
    let result = result(crash_test(&example, commands, "--json --recovery-timeout 3s --fail-fast"), 12);
    assert_eq!(result["findings"][0]["kind"], "check timed out");
    assert_eq!(processes_of(example.root()), []);
}

#[test]
fn commands_that_fail_without_a_crash_and_bad_flags_are_explained() {
    let Some(example) = example() else { return };
    for (commands, flags, code, text) in [
        (["echo oops; exit 3", "true", "true"], "", 13, "--setup"),
        ([SETUP, "exit 4", "true"], "", 13, "--run"),
        ([SETUP, "echo 1 > f", "grep 0 f"], "", 13, "after --run"),
        ([SETUP, "echo 1 > f", "grep 1 f"], "", 13, "before --run"),
        ([SETUP, " ", "true"], "", 2, "--run"),
        ([SETUP, "true", "true"], "--faults damage", 2, "damage"),
        ([SETUP, "true", "true"], "--set a=b", 2, "disk=strict"),
    ] {
        crash_test(&example, commands, flags).exits(code).reports_error(text);
    }
    assert_eq!(
        result(crash_test(&example, [SETUP, "echo 1", "true"], "--json"), 11)["weak"][0]["kind"],
        "no-calls"
    );
    for flags in ["--run true", "--check true", "--setup true", "--run true --check true --system redis"] {
        example.run(&format!("crash-test {flags}")).exits(2);
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn git_needs_its_safest_setting() {
        let Some(example) =
            Example::with_simulated_disk("git -c core.fsync=all help -c | grep -qx core.fsync")
        else {
            return;
        };
        let bin = Path::new(ORDEAL).parent().expect("a directory").display();
        for (fsync, code) in [("default", 10), ("all", 0)] {
            let mut command =
                Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/git/test.sh"));
            command.env("PATH", format!("{bin}:/usr/bin:/bin:/usr/sbin:/sbin")).current_dir(example.root());
            execute(command.args([fsync, "--seed", "1", "--states", "60", "--fail-fast"])).exits(code);
        }
    }
}
