//! Tests shell commands instead of a server: records one, and checks each state with another.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use ordeal_base::threads::Lock;
use ordeal_base::units::nanos;
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{Disk, DiskModel};
use ordeal_lab::machine::{Confinement, Outside};
use ordeal_lab::net::kernel::start_loopback;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::progress::Screen;
use ordeal_output::secrets;
use serde::{Deserialize, Serialize};

use super::failing::FailingCall;
use super::journal::JournalWriter;
use super::record::{JOURNAL, Recording, with_write_back};
use super::recover::Recovery;
use super::shell::{self, DIRS, Exit, Shell, Stage};
use super::terminal::{self, Terminal};
use crate::restart::history::History;
use crate::restart::problem::last_lines;
use crate::restart::{Recovered, Restart};

/// The file of a kept image that holds its [`Commands`].
pub const COMMANDS: &str = "commands.json";
/// Version 1 has the same fields, but its disk was mounted in the directory of the test.
const VERSION: u32 = 2;
/// It is the same for all commands, because they may store it. No parent directory has files of the user, and the
/// paths of sockets stay short.
const MOUNT_POINT: &str = "/ordeal-disk";
/// A run is stopped at either limit.
const RUN_TIME_MAX: Duration = Duration::from_secs(60);
const PRINTED_BYTES_MAX: usize = 16 << 20;

/// The commands of a test.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Commands {
    version: u32,
    pub setup: Option<String>,
    pub run: String,
    pub check: String,
    pub disk: DiskModel,
    /// The directory in which the test was started. In a file it may be relative to that file.
    pub here: PathBuf,
}

/// Runs the commands in a scratch directory.
pub(super) struct CommandRunner<'a> {
    commands: &'a Commands,
    interrupt: Interrupt,
    scratch: PathBuf,
    /// A directory with the contents of a new disk.
    empty: PathBuf,
    /// The mount point.
    root: PathBuf,
    confinement: Confinement,
}

/// The stdout of a run. It is read before each call is recorded, so that lines and calls keep their order.
struct Printed {
    terminal: Terminal,
    origin: Instant,
    bytes: Vec<u8>,
    /// The time and the end of each line.
    lines: Vec<(u64, usize)>,
}

impl Commands {
    #[must_use]
    pub fn new(setup: Option<String>, run: String, check: String, here: PathBuf) -> Commands {
        Commands { version: VERSION, setup, run, check, disk: DiskModel::Ext4, here }
    }

    /// Reads the commands of the kept image in `dir`.
    pub fn read(dir: &Path) -> anyhow::Result<Commands> {
        let read = || {
            let commands: Commands = serde_json::from_slice(&fs::read(dir.join(COMMANDS))?)?;
            ensure!(
                (1..=VERSION).contains(&commands.version),
                "version {} is not supported",
                commands.version
            );
            let here = dir.canonicalize()?.join(&commands.here);
            Ok(Commands { here, ..commands }.changed(|text| secrets::restore(text).into_owned()))
        };
        read().context(COMMANDS)
    }

    /// Reads those of a test with their secrets still masked, for a page.
    pub(super) fn read_masked(dir: &Path) -> Option<Commands> {
        serde_json::from_slice(&fs::read(dir.join(COMMANDS)).ok()?).ok()
    }

    pub fn save(&self, dir: &Path) -> anyhow::Result<()> {
        let masked = self.clone().changed(secrets::mask_setting);
        Ok(fs::write(dir.join(COMMANDS), serde_json::to_string_pretty(&masked)? + "\n")?)
    }

    pub fn texts(&self) -> impl Iterator<Item = &String> {
        self.setup.iter().chain([&self.run, &self.check])
    }

    /// Marks the secrets in the commands and in the files that they name.
    pub fn mark_secrets(&self) {
        secrets::mark(|marks| {
            for text in self.texts() {
                marks.command(text, &self.here);
            }
        });
    }

    fn changed(self, change: impl Fn(&str) -> String) -> Commands {
        let setup = self.setup.as_deref().map(&change);
        Commands { setup, run: change(&self.run), check: change(&self.check), ..self }
    }
}

impl<'a> CommandRunner<'a> {
    pub(super) fn new(
        commands: &'a Commands,
        scratch: &Path,
        outside: &Outside,
        interrupt: Interrupt,
    ) -> anyhow::Result<Self> {
        start_loopback()?;
        let empty = scratch.join("disk");
        DIRS.iter()
            .try_for_each(|name| fs::create_dir_all(empty.join(name)))
            .context("create an empty disk")?;
        // An image of version 1 that is still in its test may contain the path that it had there.
        let is_in_old_test = commands.version == 1 && scratch.with_file_name(JOURNAL).is_file();
        let root = if is_in_old_test { empty.canonicalize()? } else { MOUNT_POINT.into() };
        let confinement = Confinement::new(outside).with_mount_point(&root);
        Ok(CommandRunner { commands, interrupt, scratch: scratch.to_owned(), empty, root, confinement })
    }

    /// Returns the disk after the set-up command.
    pub(super) fn install(&self) -> anyhow::Result<Image> {
        let empty = Image::read(&self.empty, self.commands.disk).context("read the empty disk")?;
        let Some(setup) = &self.commands.setup else { return Ok(empty) };
        let (disk, exit) = self.on_disk(&empty, |disk| {
            self.shell(setup, Stage::Setup, disk).run(|| self.interrupt.is_requested())
        })?;
        match ending(&exit) {
            None => Ok(Image::of(&disk)),
            Some(ending) => Err(failure("--setup", &ending, &exit, &disk)),
        }
    }

    /// Records the command `run` into `dir`. Unless a call is made to fail, it must succeed.
    pub(super) fn record(
        &self,
        image: &Image,
        dir: &Path,
        failing: Option<FailingCall>,
        screen: &Screen,
    ) -> anyhow::Result<Recording> {
        let (terminal, stdout) =
            Terminal::open().context("open a pseudo-terminal for the output of --run")?;
        let (origin, may_fail) = (Instant::now(), failing.is_some());
        let printed =
            Arc::new(Mutex::new(Printed { terminal, origin, bytes: Vec::new(), lines: Vec::new() }));
        let journal = JournalWriter::create(&dir.join(JOURNAL), origin)?;
        let should_stop = || {
            screen.progress(|| format!("recording: {} lines printed", printed.locked().lines.len()));
            let is_full = printed.locked().read() >= PRINTED_BYTES_MAX || journal.is_full();
            let is_over = is_full || origin.elapsed() >= RUN_TIME_MAX || self.interrupt.is_requested();
            // Its processes do not die at the same moment.
            is_over.then(|| journal.cut_short()).is_some()
        };
        let (disk, exit) = self.on_disk(image, |disk| {
            let sink = journal.clone();
            let lines = Arc::clone(&printed);
            disk.record(Box::new(move |change, call, time| {
                lines.locked().read();
                sink.append(change, call, time);
            }));
            if let Some(failing) = failing {
                failing.arm(disk, &journal);
            }
            let shell = Shell { stdout: Some(stdout), ..self.shell(&self.commands.run, Stage::Run, disk) };
            with_write_back(disk, &journal, || shell.run(should_stop))
        })?;
        fs::write(dir.join("run.log"), &exit.log).context("save the command's output")?;
        if let Some(ending) = ending(&exit).filter(|_| exit.status.is_some() && !may_fail) {
            return Err(failure("--run", &ending, &exit, &disk));
        }
        let history = printed.locked().finish();
        let log =
            format!("{}--- the command {}\n", exit.log, ending(&exit).as_deref().unwrap_or("succeeded"));
        Ok(Recording::new(journal.finish(image.clone())?, history, &disk, log))
    }

    /// Runs the check on an image. `name` distinguishes its files from those that are still in use.
    pub(super) fn check(&self, image: &Image, restart: Restart<'_>, name: &str) -> anyhow::Result<Recovery> {
        let history = self.scratch.join(format!("{name}.txt"));
        fs::write(&history, restart.history.printed(restart.time_ns)).context("write the check's input")?;
        let stdin = Some(File::open(&history)?);
        let stage = if restart.continues { Stage::RecordedCheck } else { Stage::Check };
        let writer = restart.continues.then(|| self.create_check_journal()).transpose()?;
        let (disk, exit) = self.on_disk(image, |disk| {
            let since = Instant::now();
            let shell = Shell { stdin, ..self.shell(&self.commands.check, stage, disk) };
            let run = || shell.run(|| since.elapsed() >= restart.timeout || self.interrupt.is_requested());
            let Some(writer) = &writer else { return run() };
            let sink = writer.clone();
            disk.record(Box::new(move |change, call, time| sink.append(change, call, time)));
            with_write_back(disk, writer, run)
        })?;
        let mut journal = writer.map(|writer| writer.finish(image.clone())).transpose()?;
        if let Some(journal) = &mut journal {
            journal.is_temporary = true;
        }
        let problem = ending(&exit).map(|ending| match exit.status {
            Some(_) => Problem::new(ProblemKind::FailedCheck, format!("The check {ending}.")),
            None => Problem::new(
                ProblemKind::CheckTimeout,
                format!("The check did not end within {:.1?}.", restart.timeout),
            ),
        });
        let outcome = problem.map_or(Recovered::Valid, |problem| {
            Recovered::Invalid(problem.with_output(last_lines(&exit.log)).into())
        });
        Ok(Recovery { outcome, journal, history, log: exit.log, unsupported: disk.unsupported() })
    }

    fn create_check_journal(&self) -> anyhow::Result<JournalWriter> {
        static RECORDED: AtomicU64 = AtomicU64::new(0);
        let name = format!("check-{}.journal", RECORDED.fetch_add(1, Ordering::Relaxed));
        JournalWriter::create(&self.scratch.join(name), Instant::now())
    }

    /// Mounts an image for one command, which can change nothing else. Neither can `run`, so it gets its files open.
    fn on_disk(
        &self,
        image: &Image,
        run: impl FnOnce(&Disk) -> anyhow::Result<Exit> + Send,
    ) -> anyhow::Result<(Disk, Exit)> {
        self.confinement.run(|| {
            let disk = image.mount(&self.root, false)?;
            self.confinement.watch(&disk)?;
            let exit = run(&disk)?;
            disk.unmount()?;
            Ok((disk, exit))
        })
    }

    fn shell<'b>(&'b self, text: &'b str, stage: Stage, disk: &'b Disk) -> Shell<'b> {
        Shell { text, stage, disk: (disk, &self.root), here: &self.commands.here, stdin: None, stdout: None }
    }
}

impl Printed {
    /// Reads what has been printed, and returns the length of it all.
    fn read(&mut self) -> usize {
        let from = self.bytes.len();
        shell::read_available(&mut self.terminal, &mut self.bytes);
        let (ends, now_ns) = ((from + 1..).zip(&self.bytes[from..]), nanos(self.origin.elapsed()));
        self.lines.extend(ends.filter(|(_, byte)| **byte == b'\n').map(|(end, _)| (now_ns, end)));
        self.bytes.len()
    }

    fn finish(&mut self) -> History {
        self.read();
        if self.bytes.last().is_some_and(|byte| *byte != b'\n') {
            self.bytes.push(b'\n');
            self.lines.push((nanos(self.origin.elapsed()), self.bytes.len()));
        }
        let mut plain = Vec::new();
        let mut start = 0;
        for (_, end) in &mut self.lines {
            plain.extend(terminal::without_colours(&self.bytes[start..*end]));
            start = std::mem::replace(end, plain.len());
        }
        History::of_output(plain, &self.lines)
    }
}

/// Says how a command has ended, unless it has succeeded.
fn ending(exit: &Exit) -> Option<String> {
    match exit.status.map(|status| (status.code(), status.signal())) {
        Some((Some(0), _)) => None,
        Some((Some(code), _)) => Some(format!("exited with code {code}")),
        Some((None, signal)) => Some(format!("was killed by signal {}", signal.unwrap_or_default())),
        None => Some("was stopped".to_owned()),
    }
}

fn failure(flag: &str, ending: &str, exit: &Exit, disk: &Disk) -> anyhow::Error {
    let output = String::from_iter(last_lines(&exit.log).iter().map(|line| format!("\n  | {line}")));
    let hint = "hint: the commands run in a new directory; name your own files as \"$ORDEAL_HERE\"/FILE";
    super::limit::blame(anyhow!("{flag} {ending}{output}\n{hint}"), disk.unsupported())
}
