//! The directory in which the image of a finding is kept, and the check of such an image.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ordeal_lab::disk::image::Image;
use ordeal_output::interrupt::Interrupt;
use ordeal_results::artifacts::withheld;
use ordeal_workload::recovery::{SavedOp, Script};
use ordeal_workload::registry;
use serde::{Deserialize, Serialize};

use super::cause::RootCause;
use super::findings::{Finding, Needs};
use super::record::{JOURNAL, Recording};
use super::recover::Recovery;
use super::{
    Config, INTERRUPTED, Program, SCRATCH, SETTINGS, Summary, check_without_crash, limit, lock, masked_image,
};
use crate::restart::history::{HISTORY, History};
use crate::restart::{Recovered, Restart};

/// The output of the program while it was recorded, which goes on after the point of the crash.
pub const RECORDING_LOG: &str = "recording.log";
/// The output of the check or of the server on the image.
pub(super) const CHECK_LOG: &str = "check.log";
pub(super) const SERVER_LOG: &str = "server.log";
const DISK: &str = "disk";
const STATE: &str = "state.json";
/// The lines that a command had printed. Those of the whole run are in [`CONTROL`], with the disk that it left.
const PRINTED: &str = "acknowledged.txt";
const CONTROL: &str = "no-crash";
/// The parts of a kept image that a recheck needs byte for byte.
pub const IMAGE_PARTS: [&str; 3] = [DISK, CONTROL, PRINTED];

/// A failing image that a test has kept.
pub struct KeptImage {
    dir: PathBuf,
    state: KeptState,
    image: Image,
    history: History,
    /// For commands, a state that the check must accept.
    control: Option<(Image, History)>,
}

/// The inputs of a recheck besides the disk and the history.
#[derive(Serialize, Deserialize)]
struct KeptState {
    class: String,
    state: String,
    needs: Needs,
    #[serde(default)]
    minimized: bool,
    cause: Option<RootCause>,
    time_ns: u64,
    is_booted: bool,
    timeout_ms: u64,
    reads: Vec<SavedOp>,
}

impl Finding {
    /// Keeps the image of a failed restart in `dir`, which is replaced. `recording` is the one without a fault.
    pub(super) fn keep(
        &mut self,
        dir: &Path,
        (config, recording): (&Config, &Recording),
        (image, restart, recovery): (&Image, Restart<'_>, &Recovery),
        (calls, log): (&str, &str),
    ) -> anyhow::Result<()> {
        let state = KeptState {
            class: self.class.clone(),
            state: self.state.clone(),
            needs: self.needs,
            minimized: self.minimized,
            cause: self.cause.clone(),
            time_ns: restart.time_ns,
            is_booted: restart.is_booted,
            timeout_ms: u64::try_from(restart.serving_timeout.unwrap_or(restart.timeout).as_millis())?,
            reads: restart.script.reads.iter().map(SavedOp::from).collect(),
        };
        let write = || {
            let _ = fs::remove_dir_all(dir);
            fs::create_dir(dir)?;
            image.write(&dir.join(DISK))?;
            fs::write(dir.join("calls.txt"), calls)?;
            fs::write(dir.join(RECORDING_LOG), log)?;
            match &config.program {
                Program::Server(server) => {
                    fs::copy(&recovery.history, dir.join(HISTORY))?;
                    fs::write(dir.join(SERVER_LOG), &recovery.log)?;
                    fs::write(dir.join(SETTINGS), &server.settings_text)?;
                }
                Program::Commands(_) => {
                    fs::copy(&recovery.history, dir.join(PRINTED))?;
                    fs::write(dir.join(CHECK_LOG), &recovery.log)?;
                    let ((image, time_ns), control) = (recording.without_crash()?, dir.join(CONTROL));
                    fs::create_dir(&control)?;
                    image.write(&control.join(DISK))?;
                    fs::write(control.join(PRINTED), recording.history.printed(time_ns))?;
                }
            }
            masked_image::add_copies(dir)?;
            config.program.save(dir)?;
            // It comes last, because it shows that the finding is complete.
            anyhow::Ok(fs::write(dir.join(STATE), serde_json::to_vec(&state)?)?)
        };
        write().with_context(|| format!("keep the image in {}", dir.display()))?;
        self.set_image(dir.to_owned());
        Ok(())
    }
}

impl KeptImage {
    /// Reads the directory of a finding.
    pub fn read(config: &Config, dir: &Path) -> anyhow::Result<KeptImage> {
        let dir = dir.canonicalize()?;
        let read_state = |path: &Path| anyhow::Ok(serde_json::from_slice(&fs::read(path)?)?);
        let state = read_state(&dir.join(STATE)).with_context(|| dir.join(STATE).display().to_string())?;
        let restored = masked_image::restored(&dir)?;
        let whole = restored.as_ref().map_or(&*dir, |copy| copy.path());
        let read_image = |dir: &Path| {
            let disk = dir.join(DISK);
            Image::read(&disk, config.program.disk_model()).with_context(|| disk.display().to_string())
        };
        let read_printed = |dir: &Path| History::read_output(&dir.join(PRINTED));
        let (history, control) = match &config.program {
            Program::Server(server) => {
                let name = server.settings.workload.to_string();
                let entry = registry::find(&name, &server.system.capabilities())?;
                (History::read(&dir.join(HISTORY), entry.is_key_value())?, None)
            }
            Program::Commands(_) => {
                let control = whole.join(CONTROL);
                let control = (read_image(&control)?, read_printed(&control)?);
                (read_printed(whole)?, Some(control))
            }
        };
        Ok(KeptImage { image: read_image(whole)?, dir, state, history, control })
    }

    /// Checks a copy of the image. The process must be inside the sandbox.
    pub fn recheck(self, config: &Config) -> anyhow::Result<Summary> {
        let KeptImage { dir, state, image, history, control } = self;
        let interrupt = Interrupt::watch_with_notice(Arc::default(), INTERRUPTED)?;
        // The image may contain the path at which it was mounted, so it gets that again if it has not moved.
        let temporary = tempfile::tempdir().context("create a temporary directory")?;
        let is_test = |test: &&Path| test.join(JOURNAL).is_file() || test.join(withheld::FILE).is_file();
        let locked = dir.parent().filter(is_test).and_then(|it| Some((it, lock(it)?)));
        let scratch = locked.as_ref().map_or(temporary.path(), |(test, _)| test).join(SCRATCH);
        let runner = super::prepare(config, &scratch, &interrupt)?;
        let script = Script { reads: state.reads.into_iter().map(Into::into).collect(), writes: Vec::new() };
        let timeout = config.recovery_timeout.unwrap_or(Duration::from_millis(state.timeout_ms));
        let may_refuse = state.needs.fault().allows_refusal();
        let restart = Restart {
            is_booted: state.is_booted,
            may_refuse,
            serving_timeout: (may_refuse && state.needs != Needs::Damage).then_some(timeout),
            ..Restart::new(&history, &script, state.time_ns, timeout)
        };
        // A check that cannot pass at all would seem to fail on the image.
        let control = control.iter().try_for_each(|(image, history)| {
            check_without_crash(&runner, image, Restart { history, ..restart }, "after --run").map(drop)
        });
        let recovery = control.and_then(|()| runner.restart(&image, restart, "recheck"));
        let _ = fs::remove_dir_all(scratch);
        let mut summary = Summary::new(config, dir);
        (summary.is_recheck, summary.states.tried) = (true, u64::from(!interrupt.is_requested()));
        summary.acknowledged_writes = history.acknowledged(state.time_ns);
        match recovery.map(|recovery| recovery.outcome).map_err(anyhow::Error::downcast::<limit::Limit>) {
            _ if interrupt.is_requested() => {}
            Err(Ok(limit)) => summary.note_undecided(limit::KIND, limit.reason, limit::HINT),
            Err(Err(error)) => return Err(super::name_outside(error, &config.outside)),
            Ok(outcome @ (Recovered::Valid | Recovered::Refused)) => {
                summary.states.refused = u64::from(matches!(outcome, Recovered::Refused));
                summary.states.with_writes = u64::from(summary.acknowledged_writes > 0);
                summary.note_searched();
            }
            Ok(Recovered::Unknown(reason)) => {
                summary.note_undecided("checker-gave-up", reason, "record fewer --operations");
            }
            Ok(Recovered::Invalid(problem)) => {
                summary.states.failed = 1;
                let writes = summary.acknowledged_writes;
                let finding = Finding::new(*problem, &state.class, state.needs, &state.state, writes);
                summary.findings.push(Finding { minimized: state.minimized, cause: state.cause, ..finding });
            }
        }
        summary.outside = super::masked(&config.outside.paths());
        summary.conclude(interrupt.is_requested());
        Ok(summary)
    }
}
