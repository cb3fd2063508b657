//! `ordeal mutants score`: runs `ordeal run` against each mutant and records the outcomes.
//!
//! Every mutant first gets `--seeds` runs, from which the detection rate is computed. With `--budget`,
//! survivors then get further runs. Those stop at the first detection and would bias the rate, so they count
//! only towards the time to detection.
//!
//! The frozen set is reported apart from the rest of the catalogue, on which the harness was tuned.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use ordeal_client::duration;
use serde_json::Value;

use super::table::{Outcome, Score, Trial};
use super::{
    EXIT_FAILED, EXIT_REQUIREMENT, EXIT_SET_UP, Mutant, Selection, VARIABLE, in_parallel, print, progress,
};

/// Distance between a mutant's seeds. It exceeds the catalogue's length, so no two runs share a seed.
const SEED_STRIDE: u64 = 1_000;

/// A survivor gets no further runs after this many consecutive errors.
const ERRORS_MAX: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ordeal mutants score --jobs 2 --budget 5m\n  \
    ordeal mutants score frozen --seeds 3\n  \
    ordeal mutants score elections --seeds 3 -- --nodes 3\n\n\
    Exit codes: 0 scored, 1 false alarm on a control, 13 set-up failed or no run reached a verdict,\n\
    14 fewer mutants caught than --require-caught.")]
pub(super) struct ScoreArgs {
    #[command(flatten)]
    selection: Selection,
    /// Runs per mutant
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// Run R of the catalogue's mutant M, both counted from 0, has the seed SEED + M + 1000 R
    #[arg(long, value_name = "SEED", default_value_t = 1001)]
    first_seed: u64,
    /// Keep running each survivor until it is caught or its runs have taken this long
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    budget: Option<Duration>,
    /// Runs to execute in parallel
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Kill a run after this time and count it as an error
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::parse)]
    run_timeout: Duration,
    /// Directory for runs.jsonl, score.json, score.md and the runs that did not pass
    #[arg(long, value_name = "DIR", default_value = "ordeal-runs/mutants")]
    out: PathBuf,
    /// Keep the results in --out and execute only the missing runs
    #[arg(long)]
    resume: bool,
    /// Also keep the directories of runs that passed
    #[arg(long)]
    keep: bool,
    /// The executable whose `run` command is scored [default: this one]
    #[arg(long, value_name = "PATH")]
    harness: Option<PathBuf>,
    /// Fail with exit code 14 unless at least this many mutants are caught
    #[arg(long, value_name = "N", default_value_t = 0)]
    require_caught: usize,
    /// Print JSON instead of Markdown
    #[arg(long)]
    json: bool,
    /// Further arguments for every `ordeal run`
    #[arg(last = true, value_name = "RUN_ARGS")]
    run_args: Vec<String>,
}

pub(super) fn run(args: &ScoreArgs) -> Result<u8> {
    let scorer = Scorer::open(args)?;
    let reachable = || scorer.mutants.iter().filter(|mutant| mutant.flags.is_some());
    let tasks = (0..args.seeds).flat_map(|round| reachable().map(move |mutant| (mutant, round)));
    in_parallel(args.jobs, tasks, |(mutant, round)| scorer.trial(mutant, round).map(drop))?;
    if let Some(budget) = args.budget {
        let bugs = reachable().filter(|mutant| !mutant.is_control());
        in_parallel(args.jobs, bugs, |mutant| scorer.run_until_caught(mutant, budget))?;
    }
    let score = scorer.save_score(&scorer.trials())?;
    print(&if args.json { serde_json::to_string(&score)? } else { score.to_string() })?;
    Ok(if score.controls.detected() > 0 {
        EXIT_FAILED
    } else if score.bugs.conclusive() + score.controls.conclusive() == 0 {
        EXIT_SET_UP
    } else if score.caught < args.require_caught {
        EXIT_REQUIREMENT
    } else {
        0
    })
}

struct Scorer<'a> {
    args: &'a ScoreArgs,
    harness: PathBuf,
    mutants: Vec<Mutant>,
    /// `runs.jsonl`: one line per finished run.
    journal: File,
    trials: Mutex<Vec<Trial>>,
}

impl<'a> Scorer<'a> {
    fn open(args: &'a ScoreArgs) -> Result<Self> {
        let path = args.out.join("runs.jsonl");
        let name = path.display();
        let journal = fs::create_dir_all(&args.out)
            .and_then(|()| File::options().create(true).append(true).open(&path))
            .with_context(|| format!("cannot create {name}"))?;
        ensure!(journal.try_lock().is_ok(), "{name} is in use\nhint: choose another --out");
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {name}"))?;
        ensure!(
            args.resume || text.is_empty(),
            "{name} already holds results\nhint: add --resume, or choose another --out"
        );
        let trials: Result<Vec<Trial>, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
        let trials = trials.with_context(|| format!("cannot read {name}"))?;
        let mutants = args.selection.mutants();
        for trial in &trials {
            let mutant = mutants.iter().find(|mutant| mutant.name == trial.mutant);
            ensure!(
                mutant.is_none_or(|mutant| trial.args == args.run_flags(mutant, trial.round)),
                "{name} was recorded with other seeds or run arguments\nhint: choose another --out"
            );
        }
        let harness = args.harness.clone().map_or_else(std::env::current_exe, Ok)?;
        Ok(Scorer { args, harness, mutants, journal, trials: Mutex::new(trials) })
    }

    fn trials(&self) -> MutexGuard<'_, Vec<Trial>> {
        self.trials.lock().expect("no worker panicked")
    }

    fn run_until_caught(&self, mutant: &Mutant, budget: Duration) -> Result<()> {
        let (mut seconds, mut errors) = (0.0, 0);
        for round in 0.. {
            let trial = self.trial(mutant, round)?;
            seconds += trial.seconds;
            errors = if trial.outcome == Outcome::Error { errors + 1 } else { 0 };
            if trial.outcome.is_detection() || seconds >= budget.as_secs_f64() || errors == ERRORS_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Returns the result of one run, executing and recording it unless the journal already has it.
    fn trial(&self, mutant: &Mutant, round: u32) -> Result<Trial> {
        if let Some(trial) =
            self.trials().iter().find(|trial| trial.mutant == mutant.name && trial.round == round)
        {
            return Ok(trial.clone());
        }
        let dir = self.args.out.join(format!("{}-{round}", mutant.name));
        let trial = self.execute(mutant, round, &dir).with_context(|| format!("run {}", dir.display()))?;
        let Trial { outcome, seconds, detail, .. } = &trial;
        progress(&format!("{} #{round}: {outcome} after {seconds:.0} s  {detail:.120}", mutant.name));
        let mut trials = self.trials();
        (&self.journal)
            .write_all((serde_json::to_string(&trial)? + "\n").as_bytes())
            .context("cannot write runs.jsonl")?;
        trials.push(trial.clone());
        self.save_score(&trials)?;
        if trial.outcome == Outcome::Passed && !self.args.keep {
            fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
        }
        Ok(trial)
    }

    fn execute(&self, mutant: &Mutant, round: u32, dir: &Path) -> Result<Trial> {
        fs::create_dir_all(dir)?;
        let (stdout, stderr) = (dir.join("stdout"), dir.join("stderr"));
        let args = self.args.run_flags(mutant, round);
        let mut command = Command::new(&self.harness);
        command.args(["run", "--json", "--store"]).arg(dir).args(&args).env(VARIABLE, mutant.selector());
        command.stdin(Stdio::null()).stdout(File::create(&stdout)?).stderr(File::create(&stderr)?);
        let started = Instant::now();
        let status = status_within(&mut command, self.args.run_timeout)?;
        let seconds = started.elapsed().as_secs_f64();

        let summary: Value = serde_json::from_slice(&fs::read(stdout)?).unwrap_or_default();
        let exit = status.and_then(|status| status.code());
        let stderr = String::from_utf8_lossy_owned(fs::read(stderr)?);
        let detail = summary["findings"][0]["what"]
            .as_str()
            .or(status.is_none().then_some("killed after --run-timeout"))
            .or_else(|| stderr.lines().find(|line| line.starts_with("error: ")));
        let detail = detail.unwrap_or_default().replace(char::is_control, " ");
        let outcome = Outcome::of(exit, &summary);
        let operations = summary["operations"]["completed"].as_u64();
        Ok(Trial { mutant: mutant.name.to_owned(), round, args, outcome, exit, seconds, operations, detail })
    }

    fn save_score(&self, trials: &[Trial]) -> Result<Score> {
        let score = Score::new(&self.mutants, trials, self.args.seeds, self.args.budget);
        for (name, text) in [("score.json", serde_json::to_string(&score)?), ("score.md", score.to_string())]
        {
            let path = self.args.out.join(name);
            fs::write(&path, text + "\n").with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(score)
    }
}

impl ScoreArgs {
    /// The arguments of one `ordeal run`. A flag given by the user replaces the mutant's, unless it is repeatable.
    fn run_flags(&self, mutant: &Mutant, round: u32) -> Vec<String> {
        let seed = self.first_seed.wrapping_add(mutant.position + SEED_STRIDE * u64::from(round));
        let is_replaced = |flag: &str| {
            let name = flag.split('=').next();
            name != Some("--node-arg") && self.run_args.iter().any(|arg| arg.split('=').next() == name)
        };
        let flags = mutant.flags.unwrap_or_default().split_whitespace().filter(|flag| !is_replaced(flag));
        let mut args = vec![format!("--seed={seed}")];
        args.extend(flags.map(str::to_owned).chain(self.run_args.iter().cloned()));
        args
    }
}

/// Runs `command`; kills it and returns `None` after `timeout`. A run's nodes die with it.
fn status_within(command: &mut Command, timeout: Duration) -> Result<Option<ExitStatus>> {
    let started = Instant::now();
    let mut child =
        command.spawn().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    while started.elapsed() < timeout {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    child.kill()?;
    child.wait()?;
    Ok(None)
}
