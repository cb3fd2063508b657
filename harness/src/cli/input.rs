//! The flags and the input that `check`, `show`, `report` and `convert` share.

use std::collections::BTreeSet;
use std::fs::FileType;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::Args;
use clap::builder::BoolishValueParser;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::check::{Analysis, CheckError, Checked, Consistency, Observations, Pipeline, Strictness};
use ordeal_history::display::{printable, shell_word};
use ordeal_history::formats::{Columns, Format, Input, Order, Origins, is_report};
use ordeal_history::models::ModelKind;
use ordeal_history::{Budget, Verdict};
use ordeal_output::exit::Cause;
use ordeal_output::progress::{Screen, say};
use ordeal_report::listing::FileListing;
use ordeal_results::artifacts::jepsen::JepsenTest;
use ordeal_results::artifacts::{FaultSpan, RunDir, RunState, RunsDir, spans};
use ordeal_results::verdict::histories;
use ordeal_results::verdict::histories::RunHistory;
use ordeal_system::file::FILE_NAME;
use ordeal_workload::own_check::{Objects, OwnHistory};

use super::own_program::{ModelChoice, Program, Role};
use super::watchdog::Watchdog;
use super::{Failure, StoreArgs, input_error, set_up_error, time, usage_error};

#[derive(Debug, Args)]
pub(super) struct HistoryArgs {
    /// The model of the system: one that `ordeal check --help` lists, or your own as FILE.py:NAME or a command
    /// [default: key-value]
    #[arg(short, long, value_name = "MODEL")]
    model: Option<ModelChoice>,
    /// Your own checker of the whole history, as FILE.py:NAME or a command
    #[arg(long, value_name = "PROGRAM", conflicts_with = "model")]
    checker: Option<Program>,
    /// The consistency model: linearizable, sequential, regular, durable, acknowledged or convergent, or for
    /// transactions an isolation level [default: linearizable; strict-serializable]
    #[arg(short, long, value_name = "LEVEL,…", value_delimiter = ',')]
    consistency_models: Vec<ConsistencyModel>,
    /// Fail on the anomalies that Maelstrom does not look for, which are otherwise warnings
    #[arg(long)]
    strict: bool,
    /// Allow the balances of a bank to be negative, and check only its invariants
    #[arg(long)]
    negative_balances: bool,
    /// The initial value of each key or object, as EDN or JSON [default: absent or empty]
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    initial: Option<String>,
    /// Whether pairs are a key and a value, as jepsen.independent writes them [default: inferred]
    #[arg(long, value_name = "yes|no", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    independent: Option<bool>,
    /// Use only the operations on this key; may be repeated
    #[arg(long, value_name = "KEY")]
    pub(super) key: Vec<String>,
    /// The format of the input [default: detected]
    #[arg(long, visible_alias = "from", value_name = "FORMAT")]
    format: Option<Format>,
    /// What unusual columns and words mean, e.g. call=t0,result.cas=swapped,status.ok=STORED,ignore=x; may be
    /// repeated (docs/formats.md)
    #[arg(long, value_name = "MEANING=NAME,…")]
    columns: Vec<Columns>,
    /// Whether the lines or the times give the order of events [default: inferred]
    #[arg(long, value_name = "lines|times")]
    order: Option<Order>,
    /// Further files of the same history, such as the logs of other clients
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(super) with: Vec<String>,
    /// The time limit for reading, checking and explaining one file
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time::parse)]
    timeout: Duration,
    /// The memory limit for checking, in MiB or with a unit; `check` splits a larger history by key into files in TMPDIR
    #[arg(long, value_name = "MIB", default_value_t = 2_048, value_parser = parse_mebibytes)]
    memory: usize,
    #[command(flatten)]
    pub(super) store: StoreArgs,
}

/// The history that a command works on.
pub(super) struct Subject {
    pub(super) name: String,
    pub(super) pipeline: Pipeline,
    /// The run that recorded it, and the faults of that run.
    pub(super) run: Option<RunDir>,
    pub(super) spans: Vec<FaultSpan>,
    /// The history, if the run's workload has a checker of its own.
    pub(super) own: Option<RunHistory>,
    /// Whether that checker is run again. It is the user's program, so otherwise its stored answer is used.
    pub(super) runs_checker: bool,
    /// The model or the checker that the flags name, which replaces every other check.
    pub(super) program: Option<(Role, Program)>,
    /// Whether `--independent no` joins the keys for such a model.
    pub(super) objects: Objects,
    /// A warning that only such a program needs.
    pub(super) key_guess: Option<&'static str>,
    pub(super) watchdog: Watchdog,
}

/// The files of a history, and what is left of its limits after they were found.
struct Located {
    path: PathBuf,
    other_files: Vec<PathBuf>,
    run: Option<RunDir>,
    watchdog: Watchdog,
}

/// A directory with the logs and the result of a test.
pub(super) enum Recorded {
    Run(RunDir),
    Jepsen(JepsenTest),
}

impl Recorded {
    pub(super) fn find(name: &str, store: &Path) -> anyhow::Result<Recorded> {
        super::night::refuse(name, store)?;
        match RunsDir::at(store).find(name) {
            Ok(run) => Ok(Recorded::Run(run)),
            Err(error) => JepsenTest::find(store, name).map(Recorded::Jepsen).ok_or_else(|| error.into()),
        }
    }
}

impl HistoryArgs {
    /// Whether the flags ask for a different check than the one that the run stored.
    pub(super) fn is_custom(&self) -> bool {
        self.model.is_some()
            || self.checker.is_some()
            || self.strict
            || self.negative_balances
            || self.initial.is_some()
            || !self.key.is_empty()
            || !self.consistency_models.is_empty()
    }

    /// Returns the model that `--model` names, if it is a built-in one.
    pub(super) fn built_in_model(&self) -> Option<&ModelKind> {
        match &self.model {
            Some(ModelChoice::BuiltIn(model)) => Some(model),
            Some(ModelChoice::Own(_)) | None => None,
        }
    }

    /// Returns the user's own model or checker.
    pub(super) fn program(&self) -> Option<(Role, &Program)> {
        match &self.model {
            Some(ModelChoice::Own(program)) => Some((Role::Model, program)),
            _ => self.checker.as_ref().map(|program| (Role::Checker, program)),
        }
    }

    /// Opens a file, a directory, a stream or a run.
    pub(super) fn open(&self, what: &str) -> Result<Subject, Failure> {
        self.open_with(what, &self.with, self.timeout)
    }

    /// Returns the time limit for one history.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Opens a history that continues in the files `others`. Streams must end within `stream_time`.
    pub(super) fn open_with(
        &self,
        what: &str,
        others: &[String],
        stream_time: Duration,
    ) -> Result<Subject, Failure> {
        if let Some((role, _)) = self.program() {
            self.refuse_unused_flags(role).map_err(usage_error)?;
        }
        let located = self.locate(what, others, stream_time)?;
        if let Some((role, program)) = self.program() {
            return self.open_for_program(what, located, role, program);
        }
        let Located { path, other_files, run, watchdog } = located;
        let budget = watchdog.budget();
        let stored = run.as_ref().map(|run| self.history_of(run, &budget)).transpose();
        let stored = stored.map_err(input_error)?;
        let own = stored.as_ref().map(RunHistory::pipeline).transpose().map_err(input_error)?.flatten();
        let (mut model, mut levels) = (self.built_in_model().cloned(), self.consistency_models.clone());
        if let Some(own) = &own
            && *model.get_or_insert_with(|| own.model.clone()) == own.model
            && (levels.is_empty() || own.input.path != path)
        {
            levels.clone_from(&own.consistency_models);
        }
        let has_isolation = levels.iter().any(|level| level.consistency().is_none());
        let is_own = self.model.is_none() && stored.as_ref().is_some_and(|it| it.model.is_none());
        let model = match model {
            Some(model) if has_isolation && !model.is_transactional() && !is_own => {
                return Err(usage_error(anyhow!(
                    "an isolation level does not apply to the model {model}\nhint: use --model list-append or rw-register"
                )));
            }
            None if has_isolation && !is_own => Some(ModelKind::ListAppend),
            model => model,
        };
        let mut input = stored.as_ref().map_or_else(|| Input::new(&path, None), |it| it.recording.input());
        self.apply(&mut input);
        input.other_files = other_files;
        input.initial.clone_from(&self.initial);
        let path = input.path.clone();
        let mut pipeline = Pipeline::new(input, model).map_err(input_error)?;
        (pipeline.keys, pipeline.consistency_models) = (self.key.clone(), levels);
        pipeline.strictness =
            if self.strict { Strictness::Strict } else { own.map(|own| own.strictness).unwrap_or_default() };
        // A history file in the directory of a run has that run's final reads.
        let parent = || {
            RunsDir::at(Path::new("")).find(path.parent()?.to_str()?).ok().filter(|it| it.history() == path)
        };
        let recorded = run.clone().or_else(parent).filter(|dir| dir.events().exists());
        pipeline.final_from_ns = recorded.as_ref().map(histories::final_from_ns);
        (pipeline.budget, pipeline.negative_balances) = (budget, self.negative_balances);
        let own = if is_own { stored } else { None };
        Ok(Subject { own, ..Subject::new(what, pipeline, run, watchdog) })
    }

    /// Opens a history for the user's own model or checker.
    fn open_for_program(
        &self,
        what: &str,
        located: Located,
        role: Role,
        program: &Program,
    ) -> Result<Subject, Failure> {
        let Located { path, other_files, run, watchdog } = located;
        if let Some(file) = program.missing_file() {
            let (role, file) = (role.name(), printable(file));
            return Err(usage_error(anyhow!("--{role}: there is no file {file}\nhint: check the path")));
        }
        let mut input = Input::new(&path, None);
        if let Some(run) = &run {
            input = histories::of_run(run, &watchdog.budget()).map_err(input_error)?[0].recording.input();
        }
        self.apply(&mut input);
        input.other_files = other_files;
        let key_guess = input.forget_functions().map_err(input_error)?;
        let mut pipeline = Pipeline::new(input, None).map_err(input_error)?;
        pipeline.keys.clone_from(&self.key);
        pipeline.consistency_models.clone_from(&self.consistency_models);
        pipeline.final_from_ns = run.as_ref().map(histories::final_from_ns);
        pipeline.budget = watchdog.budget();
        let program = Some((role, program.clone()));
        let objects = if self.independent == Some(false) { Objects::One } else { Objects::PerKey };
        Ok(Subject { program, objects, key_guess, ..Subject::new(what, pipeline, run, watchdog) })
    }

    /// Applies the flags that say how to read a file.
    pub(super) fn apply(&self, input: &mut Input) {
        input.format = self.format.or(input.format);
        input.independent = self.independent.or(input.independent);
        input.order = self.order.or(input.order);
        for columns in &self.columns {
            input.columns.extend(columns);
        }
    }

    /// Finds the files of a history, and copies those that are streams.
    fn locate(&self, what: &str, others: &[String], stream_time: Duration) -> Result<Located, Failure> {
        let started = Instant::now();
        let file = |name: &str| match stream(name) {
            Some(stream) => super::stream::buffered(name, stream, started, stream_time),
            None => Ok(PathBuf::from(name)),
        };
        let run = if is_history(what) {
            None
        } else {
            Some(find_run(what, &self.store.store).map_err(input_error)?)
        };
        if run.is_some() && !others.is_empty() {
            return Err(usage_error(anyhow!(
                "--with: `{what}` is a run, which has all of its clients\nhint: leave it out"
            )));
        }
        let path = run.as_ref().map_or_else(|| file(what), |run| Ok(run.history()))?;
        // A pattern of the shell often matches the first file too.
        let identity = |name: &str| Path::new(name).metadata().ok().map(|found| (found.dev(), found.ino()));
        let mut identities = BTreeSet::from_iter(identity(what));
        let mut other_files = Vec::new();
        for name in others {
            if identity(name).is_none_or(|identity| identities.insert(identity)) {
                other_files.push(file(name)?);
            }
        }
        let watchdog = Watchdog::new(self.timeout, self.memory).after(started.elapsed());
        Ok(Located { path, other_files, run, watchdog })
    }

    /// Refuses the flags that the user's program would not get.
    fn refuse_unused_flags(&self, role: Role) -> anyhow::Result<()> {
        let is_linearizable =
            |level: &ConsistencyModel| level.consistency() == Some(Consistency::Linearizable);
        let (flag, hint) = if self.initial.is_some() {
            ("--initial", "put the initial state into its code")
        } else if self.strict {
            ("--strict", "leave it out")
        } else if self.negative_balances {
            ("--negative-balances", "leave it out")
        } else if role == Role::Model && !self.consistency_models.iter().all(is_linearizable) {
            ("--consistency-models", "a model is checked for linearizability; --checker gets the flag")
        } else {
            return Ok(());
        };
        Err(anyhow!("{flag} does not apply to your own {}\nhint: {hint}", role.name()))
    }

    /// Returns the history of a run to work on: its workload's, unless only another one has a violation.
    fn history_of(&self, run: &RunDir, budget: &Budget) -> anyhow::Result<RunHistory> {
        let mut all = histories::of_run(run, budget)?;
        let mut has_anomalies = false;
        if let Ok(RunState::Judged(result)) = run.state()
            && let Some(check) = result.workload.as_ref().and_then(|record| record.result.as_ref())
        {
            has_anomalies = check.history == 0 && !result.summary.anomalies.is_empty();
        }
        if !self.consistency_models.is_empty() {
            let numbered = all.iter_mut().enumerate();
            let accepts_levels =
                numbered.filter(|(at, part)| *at == 0 || !part.recording.consistency_models.is_empty());
            accepts_levels
                .for_each(|(_, it)| it.recording.consistency_models.clone_from(&self.consistency_models));
        }
        if self.model.is_none()
            && self.key.is_empty()
            && !(has_anomalies && self.consistency_models.is_empty())
        {
            for at in 1..all.len() {
                if let Some(Ok(checked)) = all[at].pipeline()?.map(|it| it.run(&|_| {}))
                    && checked.analysis.verdict == Verdict::Invalid
                {
                    return Ok(all.swap_remove(at));
                }
            }
        }
        Ok(all.swap_remove(0))
    }
}

impl Subject {
    fn new(what: &str, pipeline: Pipeline, run: Option<RunDir>, watchdog: Watchdog) -> Subject {
        let events = run.as_ref().and_then(|run| run.read_events().ok());
        let spans = events.map(|events| spans(&events)).unwrap_or_default();
        let name = match pipeline.input.other_files.len() {
            0 if run.is_some() => pipeline.input.path.display().to_string(),
            0 => what.to_owned(),
            others => format!("{what} and {others} more"),
        };
        Subject {
            name,
            pipeline,
            run,
            spans,
            own: None,
            runs_checker: false,
            program: None,
            objects: Objects::PerKey,
            key_guess: None,
            watchdog,
        }
    }

    /// Checks the history for a command that has nothing to print without it. Past a limit, the process exits.
    pub(super) fn check(&self) -> Result<Checked, Failure> {
        let (name, interim) = (&self.name, &self.pipeline.interim);
        self.watchdog.watch(
            || self.check_in_memory(),
            |reason| {
                if let Some(violation) = interim.violation() {
                    say(&printable(&format!("{}: {violation}", Verdict::Invalid)));
                }
                say(&format!("error: {}: {reason}", printable(name)));
                std::process::exit(Cause::Undecided.code().into())
            },
        )
    }

    /// Checks the history in memory, with a progress line.
    pub(super) fn check_in_memory(&self) -> Result<Checked, Failure> {
        if let Some((role, program)) = &self.program {
            let started = Instant::now();
            let check = program.to_check(*role, self.objects)?;
            let history = OwnHistory::read(&self.pipeline, &check).map_err(|error| self.failure(error))?;
            let mut analysis = program.check(&check, history, &self.pipeline, started)?;
            analysis
                .warnings
                .extend(self.key_guess.map(|guess| format!("{}: {guess}", printable(&self.name))));
            return Ok(analysis.into());
        }
        if let Some((history, run)) = self.own.as_ref().zip(self.run.as_ref()) {
            return Ok(self.check_own(history, run)?.into());
        }
        let screen = Screen::new();
        let checked = self.pipeline.run(&|progress| {
            screen.progress(|| format!("checking: {} of {} keys", progress.keys_done, progress.keys));
        });
        screen.clear();
        let mut checked = checked.map_err(|error| self.failure(error))?;
        if let Some(warning) = Observations::of(&checked.history).warning() {
            checked.analysis.warnings.push(warning.to_owned());
        }
        Ok(checked)
    }

    fn check_own(&self, history: &RunHistory, run: &RunDir) -> Result<Analysis, Failure> {
        if let Some(analysis) = history.analyze_jobs().map_err(input_error)? {
            return Ok(analysis);
        }
        let file = run.path().join(FILE_NAME);
        if self.runs_checker && file.exists() {
            super::system::load(&file.to_string_lossy(), &[])?;
        }
        let rechecked = self.runs_checker.then(|| history.check_own()).flatten();
        let rechecked = rechecked.transpose().map_err(set_up_error)?;
        let is_stale = self.runs_checker && rechecked.is_none();
        let stored = || run.read_workload().ok()??.result?.own;
        let mut analysis = history.own_analysis(rechecked.or_else(stored)).map_err(input_error)?;
        analysis.warnings.extend(
            is_stale.then(|| "the workload's checker is missing; this is its stored answer".to_owned()),
        );
        Ok(analysis)
    }

    /// Reads the operations without checking them. The values of the `cited` ones stay whole.
    pub(super) fn listing(&self, cited: &[u64]) -> Result<FileListing, Failure> {
        FileListing::read(&self.pipeline, cited).map_err(|error| self.failure(error))
    }

    /// Finds the operations up to `id_max` in a file of another tool. Without them, a result is still right.
    pub(super) fn origins(&self, id_max: Option<u64>) -> Origins {
        let id_max = id_max.filter(|_| self.run.is_none());
        id_max.and_then(|id_max| Origins::read(&self.pipeline, id_max).ok()).unwrap_or_default()
    }

    pub(super) fn failure(&self, error: CheckError) -> Failure {
        let (name, model) = (&self.name, &self.pipeline.model);
        let text = error.to_string().lines().map(printable).collect::<Vec<_>>().join("\n");
        let (cause, error) = match error {
            CheckError::Format(error) => return input_error(error),
            CheckError::NoSuchKey { key, known: keys } => {
                let hint = suggest_keys(&key, &keys.iter().map(String::as_str).collect());
                (Cause::Usage, anyhow!("{name}: {text}\nhint: {hint}"))
            }
            CheckError::Options(_) => (Cause::Usage, anyhow!("--model {model}: {text}")),
            _ => (Cause::BadInput, anyhow!("{name}: {text}")),
        };
        Failure { cause, error }
    }
}

pub(super) fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
}

/// Whether `what` names a history and not a run.
pub(super) fn is_history(what: &str) -> bool {
    Path::new(what).is_file() || is_report(Path::new(what)) || stream(what).is_some()
}

/// Returns the path of an input that can be read only once: `-`, `/dev/stdin` or `<(command)`.
pub(super) fn stream(what: &str) -> Option<&Path> {
    let path = Path::new(if what == "-" { "/dev/stdin" } else { what });
    let is_stream = |kind: FileType| kind.is_fifo() || kind.is_char_device() || kind.is_socket();
    (what == "-" || path.metadata().is_ok_and(|found| is_stream(found.file_type()))).then_some(path)
}

fn find_run(what: &str, store: &Path) -> anyhow::Result<RunDir> {
    super::night::refuse(what, store)?;
    RunsDir::at(store).find(what).map_err(|_| {
        anyhow!("`{what}` is not a history, a directory with one, or a run\nhint: check the path; `ordeal list` shows the runs in {}", store.display())
    })
}

/// The number of keys that a hint suggests.
const SUGGESTIONS_MAX: usize = 5;

/// The number of characters compared. A longer name that differs only later is unlikely to be a typo.
const COMPARED_CHARS_MAX: usize = 64;

fn suggest_keys(missing: &str, keys: &BTreeSet<&str>) -> String {
    let mut names: Vec<(usize, &str)> = keys.iter().map(|name| (distance(missing, name), *name)).collect();
    names.sort_unstable();
    let shown: Vec<String> = names.iter().take(SUGGESTIONS_MAX).map(|(_, name)| shell_word(name)).collect();
    match names.len() {
        0 => "the history has no keys: leave out --key".to_owned(),
        all if all <= SUGGESTIONS_MAX => format!("it has {}", shown.join(", ")),
        all => format!("the closest keys are {}, of {all} in all", shown.join(", ")),
    }
}

/// Returns the edit distance between the starts of two keys.
fn distance(left: &str, right: &str) -> usize {
    let [left, right] = [left, right].map(|key| String::from_iter(key.chars().take(COMPARED_CHARS_MAX)));
    strsim::levenshtein(&left, &right)
}

/// Parses a number of MiB, or a size with its unit.
pub(super) fn parse_mebibytes(text: &str) -> Result<usize, String> {
    text.parse().or_else(|_| Ok(ordeal_client::size::parse::<usize>(text, 1 << 20..=u64::MAX)? >> 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_have_names() {
        assert_eq!("kv".parse(), Ok(ModelKind::KeyValue));
        assert_eq!("bank=5,0".parse(), Ok(ModelKind::Bank(vec![5, 0])));
        for invalid in ["", "bank=", "bank=1,x", "queue=3", "stack"] {
            assert!(invalid.parse::<ModelKind>().unwrap_err().contains("cas-register"), "{invalid}");
        }
    }

    #[test]
    fn the_closest_keys_come_first() {
        assert_eq!((distance("k1", "k1"), distance("k1", "k12"), distance("", "abc")), (0, 1, 3));
        assert_eq!(distance("kitten", "sitting"), 3);
        let keys = BTreeSet::from(["k1", "k2", "k3", "k4", "k5", "k12", "other"]);
        assert!(
            suggest_keys("k11", &keys).starts_with("the closest keys are k1, k12, "),
            "{}",
            suggest_keys("k11", &keys)
        );
        assert_eq!(suggest_keys("x", &BTreeSet::from(["a", "b"])), "it has a, b");
        assert_eq!(suggest_keys("7", &BTreeSet::from(["\"7\"", "it's"])), r#"it has '"7"', 'it'\''s'"#);
    }
}
