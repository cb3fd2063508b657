//! The recipes for schedulers that no test can start, and `.ci/slow`'s choice of checks. Their commands are run here.

use std::fs;
use std::path::Path;
use std::process::Command;

use regex_lite::Regex;

use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, execute};

const TUTORIAL: &str = include_str!("../../../docs/tutorial.md");
/// The quota of GitHub's free plan for private repositories.
const FREE_MINUTES: u64 = 2_000;
const FREE_ARTIFACT_BYTES: u64 = 500_000_000;

#[test]
fn each_scheduler_starts_a_night_that_ordeal_accepts() {
    let example = Example::new();
    example.run("system init kv").exits(0);
    for recipe in [
        TUTORIAL.split_once("```yaml").unwrap().1,
        include_str!("../../../examples/nightly/github-actions.yml"),
        include_str!("../../../examples/nightly/kubernetes.yaml"),
        include_str!("../../../examples/nightly/ordeal-nightly.service"),
    ] {
        // YAML joins the lines of a value, and systemd puts the home directory for `%h`.
        let flags =
            capture(r"ordeal nightly (--.*(?:\n +--.*)*)", recipe).replace('\n', " ").replace("%h", ".");
        // A dry run has nothing to resume.
        let flags = flags.replace(" --resume ", " ");
        let script = format!(
            "GITHUB_SHA=1 SHARD=1/4 JOB_COMPLETION_INDEX=0; ordeal nightly {} --dry-run",
            flags.replace("/stores/", "./")
        );
        shell(&script, example.0.path()).exits(0);
    }
}

#[test]
fn the_workflow_of_the_tutorial_fits_the_free_quota() {
    let number = |pattern: &str| capture(pattern, TUTORIAL).parse::<u64>().unwrap();
    assert_eq!(capture(r#"cron: "\d+ \d+ (.*)""#, TUTORIAL), "* * *", "it runs once a day");
    let job_minutes = number(r"timeout-minutes: (\d+)");
    assert!(31 * job_minutes <= FREE_MINUTES);
    assert!(
        2 * number(r"--system kv/system.toml --budget (\d+)m --max-disk") <= job_minutes,
        "the build needs time"
    );
    // An artifact may expire just after the next one is uploaded.
    let artifacts = number(r"retention-days: (\d+)") + 1;
    assert!(artifacts * (number(r"merge ordeal-nightly --max-disk (\d+)MiB") << 20) <= FREE_ARTIFACT_BYTES);
}

#[test]
fn the_workflow_of_the_tutorial_packs_a_failed_night() {
    let dir = crate::support::example::Example::unpacked("tests/releases/96000fc/release-96000fc.tar.xz").0;
    let step = capture(r"run: \|\n((?: {10}.*\n)+)", TUTORIAL);
    let script = format!(
        "mv night ordeal-nightly; mkdir -p ordeal-nightly/work/run; GITHUB_STEP_SUMMARY=summary\n{step}tar -tf results.tar"
    );
    let files = shell(&script, dir.path()).exits(0).stdout;
    assert!(files.contains("/history.jsonl\n") && !files.contains("ordeal-nightly/work/run"), "{files}");
    assert!(fs::read_to_string(dir.path().join("summary")).unwrap().contains("stale read"));
}

#[test]
fn slurm_gets_the_job_id_without_the_name_of_its_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let commands = capture(r"(job=.*\nsbatch .*)", include_str!("../../../examples/nightly/README.md"));
    for reply in ["7", "7;cluster"] {
        let script =
            format!("sbatch() {{ [ $1 = --parsable ] && echo '{reply}' || echo \"$@\"; }}\n{commands}");
        assert_eq!(
            shell(&script, dir.path()).exits(0).stdout,
            "--dependency=afterany:7 slurm-merge.sbatch 7\n"
        );
    }
}

#[test]
fn the_slow_checks_take_turns_within_their_time() {
    let passes = tempfile::NamedTempFile::new().unwrap();
    let list = |flags: &[&str]| {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.ci/slow"));
        execute(command.arg("--list").args(flags).env("ORDEAL_SLOW_PASSES", passes.path()))
    };
    let all = list(&[]).exits(0).stdout;
    let mut waiting = Vec::from_iter(all.lines());
    let mut record = String::new();
    // The scheduled workflow reaches every check, and one that has not passed comes first again.
    let minutes = capture(r"--minutes (\d+)", include_str!("../../../.github/workflows/slow.yml"));
    for time in 1.. {
        let Some(&longest) = waiting.first() else { break };
        let chosen = list(&["--minutes", minutes]).exits(0).stdout;
        assert_eq!(chosen.lines().next(), Some(longest));
        assert!(chosen.lines().count() < all.lines().count(), "all fit, so nothing is chosen");
        for name in chosen.lines() {
            record += &format!("{name} {time}\n");
            waiting.retain(|other| *other != name);
        }
        fs::write(&passes, &record).unwrap();
    }
    for flags in [&["--minutes", "1"][..], &["--minutes", "1h"], &["--minutes"], &["tests random"]] {
        list(flags).exits(2);
    }
}

/// Returns the first group of the first match.
#[track_caller]
fn capture<'a>(pattern: &str, text: &'a str) -> &'a str {
    Regex::new(pattern).unwrap().captures(text).expect(pattern).get(1).unwrap().as_str()
}

/// Runs a script that ends at its first error, as a step of a workflow does.
fn shell(script: &str, dir: &Path) -> CommandOutput {
    let bin = Path::new(ORDEAL).parent().unwrap();
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    execute(
        Command::new("bash")
            .args(["-ec", script])
            .env("PATH", path)
            .env_remove("ORDEAL_STORE")
            .current_dir(dir),
    )
}
