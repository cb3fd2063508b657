//! Exports a finding of a crash test. The export is itself a directory for `ordeal crash-test --recheck`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_crash::masked_image::COPIES;
use ordeal_crash::{COMMANDS, IMAGE_PARTS, Needs, RECORDING_LOG, SETTINGS, StoredTest};
use ordeal_lab::directory::copy_tree;
use ordeal_output::secrets;
use ordeal_plan::Schedule;
use regex_lite::Regex;
use serde::Deserialize;

use super::bundle::Bundle;
use super::check::{SetUp, Trial};
use super::files::file_name;
use super::logged::Logged;
use super::redact::Redactor;
use super::{Written, commands, copy_lines, left_out, markdown};

pub(super) const COMMAND: &str = "ordeal crash-test --recheck .";
pub(super) const STATE: &str = "state.json";
const RESULT: &str = "result.json";
const DISK: &str = "disk";

/// A kept image.
pub struct CrashExport {
    dir: PathBuf,
}

/// The JSON result of a crash test or a recheck.
#[derive(Deserialize)]
pub(super) struct TestResult {
    system: String,
    disk: String,
    pub(super) exit: u8,
    pub(super) findings: Vec<Finding>,
}

/// An image's own file has only the fields that describe the crash.
#[derive(Clone, Deserialize)]
pub(super) struct Finding {
    class: String,
    state: String,
    needs: Needs,
    pub(super) kind: Option<String>,
    what: Option<String>,
    #[serde(default)]
    pub(super) output: Vec<String>,
    cause: Option<RootCause>,
    image: Option<PathBuf>,
}

#[derive(Clone, Deserialize)]
struct RootCause {
    text: String,
    fix: String,
}

impl CrashExport {
    /// Finds an image by its name or path, or by that of its test, which stands for the most serious finding.
    pub fn find(store: &Path, name: &str) -> anyhow::Result<Option<CrashExport>> {
        let candidates = StoredTest::candidates(store, name);
        let Some(mut dir) =
            candidates.into_iter().find(|it| it.join(STATE).is_file() || it.join(RESULT).is_file())
        else {
            return Ok(None);
        };
        if !dir.join(STATE).is_file() {
            let image = read::<TestResult>(&dir.join(RESULT))?.findings.into_iter().find_map(|it| it.image);
            let hint = "hint: only a finding with a `recheck` line can be exported";
            dir.push(file_name(
                &image.with_context(|| format!("crash test {name} has no failing image\n{hint}"))?,
            ));
        }
        Ok(Some(CrashExport { dir: dir.canonicalize()? }))
    }

    /// Fills an empty directory.
    pub fn write(&self, out: &Path, included: &[PathBuf]) -> anyhow::Result<Written> {
        let mut test = read::<TestResult>(&self.dir.with_file_name(RESULT)).ok();
        let is_this = |it: &Finding| it.image.as_deref().and_then(Path::file_name) == self.dir.file_name();
        test.iter_mut().for_each(|test| test.findings.retain(is_this));
        if self.dir.join(COMMANDS).exists() {
            return commands::write(&self.dir, out, included, test.and_then(|mut test| test.findings.pop()));
        }
        let mut schedule = Schedule::load(&self.dir.join(SETTINGS))?;
        // The export is tried with a run, which must not change real files either.
        schedule.options.confined = Some(true);
        let mut bundle = Bundle::of(&self.dir, schedule, included)?;
        let logged = logged_in(&self.dir, "server.log");
        logged.mark_those_in(secrets::files_in(&self.dir.join(DISK)).chain(bundle.binary_files()))?;
        let mut redactor = bundle.redactor(self.dir.parent().as_slice(), "test");
        note_unmasked(&self.dir, &mut redactor);
        let state: Finding = read(&self.dir.join(STATE))?;
        bundle.write(out, SETTINGS, COMMAND, &redactor)?;
        copy_image(&self.dir, out)?;
        for disk in [out.join(DISK), out.join(COPIES).join(DISK)].iter().filter(|disk| disk.exists()) {
            self.relocate_files(disk, &bundle)?;
        }
        bundle.notes.extend(left_out::of_images(out)?);
        for name in [STATE, "history.jsonl"] {
            copy_lines(&self.dir.join(name), &out.join(name), |line| redactor.history_line(line))?;
        }
        for name in ["calls.txt", "server.log"].into_iter().chain(recording_log(&self.dir)) {
            copy_lines(&self.dir.join(name), &out.join(name), |line| redactor.log_line(line))?;
        }
        bundle.notes.push(format!("{DISK}/ has the server's files, except those with known secrets."));

        let trial = Trial::of(out, &bundle)?;
        let set_up = trial.set_up(&bundle);
        // A server that cannot start at all would seem to fail on the image.
        let recheck = matches!(set_up, SetUp::Works)
            .then(|| trial.run("crash-test", &["--recheck", "."]))
            .transpose()?;
        let recheck: Option<TestResult> =
            recheck.and_then(|output| serde_json::from_slice(&output.stdout).ok());
        let result = test.as_ref().or(recheck.as_ref());
        let finding = result.and_then(|it| it.findings.first()).unwrap_or(&state);
        let outcome = match &recheck {
            Some(it) if it.findings.iter().any(|again| again.kind == finding.kind) => {
                format!(
                    "A failure has exit code {}. The image failed in the same way when it was exported.",
                    it.exit
                )
            }
            _ => {
                let note = |it: &TestResult| {
                    format!("The exported image did not fail in the same way: exit code {}.", it.exit)
                };
                bundle.notes.extend(recheck.as_ref().map(note));
                "A failure has exit code 10 for wrong data, and 12 for a server that does not recover."
                    .to_owned()
            }
        };
        let instructions = markdown::instructions(&bundle, COMMAND, &outcome, &set_up, &redactor);
        fs::write(out.join("README.md"), report(&bundle, result, finding, instructions, &redactor))?;
        Ok(Written { notes: bundle.notes, set_up })
    }

    /// The system's `[files]` are part of the image, and may name the directory on which it was mounted. That is also
    /// the server's working directory.
    fn relocate_files(&self, disk: &Path, bundle: &Bundle) -> anyhow::Result<()> {
        let test = regex_lite::escape(&self.dir.parent().unwrap_or(&self.dir).to_string_lossy());
        let mount = Regex::new(&format!(r#"({test}|/[^\s"'=:,/][^\s"'=:,]*)/scratch/n1/data"#))?;
        let disk = disk.canonicalize()?;
        let files = bundle.table.as_ref().and_then(|table| table.get("files")?.as_table());
        let names = files.into_iter().flat_map(toml::Table::keys);
        for path in
            names.filter_map(|name| disk.join(name).canonicalize().ok()).filter(|it| it.starts_with(&disk))
        {
            if let Some(text) = fs::read_to_string(&path).ok().filter(|text| mount.is_match(text)) {
                fs::write(&path, &*mount.replace_all(&text, "/proc/self/cwd"))?;
            }
        }
        Ok(())
    }
}

impl Finding {
    /// Returns the section of a report that describes the failure. `caption` introduces the output.
    pub(super) fn seen(&self, caption: &str, redactor: &Redactor) -> String {
        let crash = [("crash", &*self.class), ("state", &self.state), ("needs", self.needs.words())];
        let cause = self.cause.iter().flat_map(|cause| [("cause", &*cause.text), ("fix", &cause.fix)]);
        let rows =
            markdown::rows(cause.chain(crash).map(|(label, value)| (label, value.to_owned())).collect());
        markdown::join(&[
            "## Seen".to_owned(),
            markdown::text(self.what.as_deref().unwrap_or("See the files below."), redactor),
            markdown::block(&rows, redactor),
            String::from_iter((!self.output.is_empty()).then_some(caption)),
            markdown::block(&self.output, redactor),
        ])
    }
}

fn report(
    bundle: &Bundle,
    result: Option<&TestResult>,
    finding: &Finding,
    instructions: String,
    redactor: &Redactor,
) -> String {
    let system = result.map(|it| &*it.system).or(bundle.declared("name")).unwrap_or("ordeal");
    let disk_model = result.map(|it| it.disk.clone());
    markdown::join(&[
        markdown::title(system, finding.kind.as_deref().unwrap_or("failure after a crash"), redactor),
        "Found by Ordeal, which restarts a server on the disk states that a crash could leave.".to_owned(),
        "## Expected".to_owned(),
        "After a crash, the server starts again and serves every write that it had acknowledged.".to_owned(),
        finding.seen("The server's last lines:", redactor),
        instructions,
        markdown::settings(system, Vec::new(), disk_model, bundle, redactor),
        "## Files".to_owned(),
        "`disk/` is the data directory after the crash, and `calls.txt` lists the file-system calls that led to it. \
         `server.log` has the output of the restarted server, and `history.jsonl` the operations."
            .to_owned(),
    ])
}

/// Copies the parts of a finding that a recheck needs byte for byte.
pub(super) fn copy_image(finding: &Path, out: &Path) -> anyhow::Result<()> {
    for name in IMAGE_PARTS.iter().chain(&[COPIES]).filter(|name| finding.join(name).exists()) {
        copy_tree(&finding.join(name), &out.join(name))?;
    }
    Ok(())
}

/// Shows the redactor the files of a finding that an export quotes.
pub(super) fn note_unmasked(finding: &Path, redactor: &mut Redactor) {
    for name in [STATE, "history.jsonl", "calls.txt", "server.log", RECORDING_LOG] {
        redactor.note_file(&finding.join(name));
    }
    redactor.note_foreign(&String::from_utf8_lossy(&fs::read(finding.join("check.log")).unwrap_or_default()));
}

/// Returns the credentials in a log of an image, and in that of its recording.
pub(super) fn logged_in(dir: &Path, log: &str) -> Logged {
    let mut logged = Logged::default();
    for name in [log].into_iter().chain(recording_log(dir)) {
        logged.add_file(&dir.join(name));
    }
    logged
}

/// Returns the name of that file, unless the image is from a release that did not keep it.
pub(super) fn recording_log(dir: &Path) -> Option<&'static str> {
    dir.join(RECORDING_LOG).exists().then_some(RECORDING_LOG)
}

pub(super) fn read<T: serde::de::DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let read = || anyhow::Ok(serde_json::from_slice(&fs::read(path)?)?);
    read().with_context(|| path.display().to_string())
}
