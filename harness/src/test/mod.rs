//! A test as a value, for running from an ordinary `#[test]`.
//!
//! A run needs namespaces and signal handlers of its own, which one thread of a test executable cannot have. So
//! [`Test::execute`] starts the executable again with only the calling test. There the same call registers the
//! workload and acts as `ordeal run`. `replay`, `shrink`, `check` and `nightly` reach the workload the same way.

mod result;
mod settings;

use std::cell::RefCell;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use clap::{CommandFactory, FromArgMatches, Parser};
use ordeal_lab::sandbox::host::Request;
use ordeal_output::exit::{Cause, explain};
use ordeal_plan::Options;
use ordeal_results::artifacts::Summary;
use ordeal_run::episodes;
use ordeal_run::request::RunRequest;
use ordeal_workload::registry;

use self::result::Finished;
pub use self::result::{Outcome, TestResult};
pub use self::settings::BuiltinWorkload;
use crate::cli::HarnessCommand;
use crate::{Nemesis, Workload};

thread_local! {
    /// The results of this test's calls of [`Test::execute`] and [`Test::run`] so far.
    static RESULTS: RefCell<Vec<Result<Finished, String>>> = const { RefCell::new(Vec::new()) };
}

/// A system, a workload and a nemesis. The methods correspond to the flags of `ordeal run`.
///
/// ```no_run
/// use ordeal_harness::{BuiltinWorkload, FaultKind, Test};
///
/// let test = Test::new("etcd").nodes(5).builtin_workload(BuiltinWorkload::Set);
/// test.fault_kinds([FaultKind::Partition]).execute().assert_valid();
/// ```
#[must_use]
#[derive(Default)]
pub struct Test {
    /// The flags up to the last call of [`Test::arg`], and the settings since then. Later ones win.
    arguments: Vec<String>,
    request: RunRequest,
    /// Why a setting is invalid.
    error: Option<String>,
    workload: Option<Arc<dyn Workload>>,
    nemeses: Vec<Box<dyn Nemesis>>,
    ordeal: Option<PathBuf>,
}

#[derive(Parser)]
#[command(name = "ordeal", no_binary_name = true)]
struct CommandLine {
    #[command(subcommand)]
    command: HarnessCommand,
}

impl Test {
    /// Tests a preset or the system that a file describes. [`Test::default`] tests the built-in store.
    pub fn new(system: impl AsRef<Path>) -> Test {
        Test::default().with(|request| request.options.system = Some(system.as_ref().display().to_string()))
    }

    /// Tests the services of a compose file.
    pub fn compose(file: impl AsRef<Path>) -> Test {
        Test::new(file)
    }

    /// Runs your own workload. [`Test::builtin_workload`] selects a built-in one.
    pub fn workload(self, workload: impl Workload + 'static) -> Test {
        let test = self.with(|request| request.options.workload = Some(workload.name().into()));
        Test { workload: Some(Arc::new(workload)), ..test }
    }

    /// Runs your own episode in place of the built-in ones. It may be called for several.
    pub fn nemesis(mut self, nemesis: impl Nemesis + 'static) -> Test {
        self.request.options.nemesis.push(nemesis.name().to_owned());
        self.nemeses.push(Box::new(nemesis));
        self
    }

    /// Adds any argument of `ordeal run`.
    pub fn arg(mut self, argument: impl Into<String>) -> Test {
        self.arguments.extend(std::mem::take(&mut self.request).flags());
        self.arguments.push(argument.into());
        self
    }

    /// Names the `ordeal` executable, which sets up namespaces and starts nodes. By default it is `$ORDEAL_BIN`,
    /// the one in Cargo's target directory, or the one on the `PATH`.
    pub fn ordeal(self, executable: impl Into<PathBuf>) -> Test {
        Test { ordeal: Some(executable.into()), ..self }
    }

    /// Runs the test. If it cannot start, the outcome is [`Outcome::Error`].
    ///
    /// Call it on the test's own thread. The test's code before this call also runs in child processes, so it
    /// must make the same calls each time.
    pub fn execute(self) -> TestResult {
        TestResult::of(self.finish())
    }

    /// Like [`Test::execute`], but returns only the summary. A violation is not an error: the summary then has the exit
    /// code 10. A weak run has the exit code 0.
    ///
    /// # Errors
    /// If the settings are invalid or the run cannot start.
    pub fn run(self) -> anyhow::Result<Summary> {
        self.finish().map(|finished| finished.summary).map_err(anyhow::Error::msg)
    }

    fn finish(self) -> Result<Finished, String> {
        let call = RESULTS.with_borrow(Vec::len) + 1;
        let result = match Request::received() {
            Some(request) if request.call == call => std::process::exit(self.serve(request).into()),
            Some(request) => self.read_cached(&request, call),
            None => self.launch(call, None).map_err(|error| explain(&error)),
        };
        RESULTS.with_borrow_mut(|results| results.push(result.clone()));
        result
    }

    /// Returns the result of a call before the requested one, and runs it only if that result is not known.
    fn read_cached(self, request: &Request, call: usize) -> Result<Finished, String> {
        let path = request.dir.join(format!("{call}.json"));
        let cached = std::fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        cached.unwrap_or_else(|| {
            let result = self.launch(call, Some(&request.helper)).map_err(|error| explain(&error));
            // If this fails, the next process only has to run the call again.
            let _ = std::fs::write(path, serde_json::to_vec(&result).unwrap_or_default());
            result
        })
    }

    fn launch(self, call: usize, helper: Option<&Path>) -> anyhow::Result<Finished> {
        if let Some(error) = &self.error {
            bail!("the run did not start: {error}");
        }
        let test = std::thread::current().name().unwrap_or("main").to_owned();
        let (executable, dir) = (std::env::current_exe()?, tempfile::tempdir()?);
        for (number, result) in (1..).zip(RESULTS.with_borrow(Vec::clone)) {
            std::fs::write(dir.path().join(format!("{number}.json")), serde_json::to_vec(&result)?)?;
        }
        let options = Options {
            test_bin: Some(executable.clone()),
            test: Some(format!("{test}#{call}")),
            ..Options::default()
        };
        let arguments = [self.command_line(), RunRequest::of(options).flags()].concat();
        let request = Request {
            helper: self.ordeal.or(helper.map(Path::to_owned)).unwrap_or_else(|| find_ordeal(&executable)),
            test,
            call,
            arguments,
            is_complete: true,
            dir: dir.path().to_owned(),
        };
        let mut stdout = tempfile::tempfile()?;
        let output =
            request.command(&executable)?.stdin(stdout.try_clone()?).output().with_context(|| {
                format!(
                    "start {}\nhint: install `ordeal`, or name it in ORDEAL_BIN",
                    request.helper.display()
                )
            })?;
        let (mut json, stderr) = (String::new(), String::from_utf8_lossy(&output.stderr));
        eprint!("{stderr}");
        request.check_accepted(&executable)?;
        stdout.rewind().and_then(|()| stdout.read_to_string(&mut json))?;
        Finished::parse(&json).map_err(|_| anyhow!("the run did not start: {}", stderr.trim()))
    }

    /// Acts as `ordeal`, and returns the exit code.
    fn serve(self, request: Request) -> u8 {
        let mut command = CommandLine::read(&request.arguments);
        // Another command has started this one, and the test's own settings are its defaults. A schedule has them already.
        if let Some(given) = command.run_request()
            && !request.is_complete
            && given.schedule.is_none()
            && let Some(own) = CommandLine::read(&self.command_line()).run_request()
        {
            *given = std::mem::take(given).over(std::mem::take(own));
        }
        let prepare = || {
            request.accept()?;
            self.workload.map_or(Ok(()), registry::register)?;
            self.nemeses.into_iter().try_for_each(episodes::register)
        };
        if let Err(error) = prepare() {
            eprintln!("error: {}", explain(&error));
            return Cause::Usage.code();
        }
        let code = command.execute();
        (0..=u8::MAX).find(|number| ExitCode::from(*number) == code).unwrap_or(Cause::SetUp.code())
    }

    /// Returns the arguments of `ordeal` that run the test.
    fn command_line(&self) -> Vec<String> {
        [vec!["run".to_owned(), "--json".to_owned()], self.arguments.clone(), self.request.flags()].concat()
    }
}

impl CommandLine {
    /// Exits with a usage error if the arguments are invalid.
    fn read(arguments: &[String]) -> HarnessCommand {
        let matches = CommandLine::command().args_override_self(true).get_matches_from(arguments);
        CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command
    }
}

/// Cargo puts a test in `build/PACKAGE/HASH/out`, and the binaries of its workspace beside `build`.
fn find_ordeal(test_executable: &Path) -> PathBuf {
    let build = test_executable.ancestors().nth(4).filter(|dir| dir.ends_with("build"));
    let built = build.map(|dir| dir.with_file_name("ordeal")).filter(|path| path.is_file());
    std::env::var_os("ORDEAL_BIN").map(PathBuf::from).or(built).unwrap_or_else(|| "ordeal".into())
}
