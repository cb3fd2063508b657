//! Golden scripts of nights. Each line is an event, and the expected output has the commands that follow from it.
//! `UPDATE_GOLDENFILES=1` rewrites that output.
//!
//! | Line | Meaning |
//! | --- | --- |
//! | `config TOML` | Adds a line to the configuration file of the next night |
//! | `start budget=T run=T [jobs=N] [fail-fast] [chooses-speed] [again]` | Starts a night, with `again` in the same results directory |
//! | `wait T` | Lets time pass |
//! | `end JOB RESULT... [after=T] [failover=T]` | A job ends, by default when its time is up |
//! | `interrupt`, `kill`, `resume` | SIGTERM, SIGKILL, and `--resume` after either |
//! | `verdict` | Prints the exit code, the counts and the groups |
//!
//! The results are `passed`, `weak`, `refused`, `not-started`, `killed`, `cut-short`, `unknown`, `violation=S`, `crash=S`
//! and `shrunk`, which may be `measured`. `hides=S` adds a lesser anomaly, `replay=S` a replay with that crash, and `recurs` a failing replay at speed 1.

use std::error::Error;
use std::path::Path;

use goldenscript::{Argument, Context, Runner};
use ordeal_base::units::millis;
use ordeal_lab::clocks::Speed;
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_plan::{Options, Schedule};
use ordeal_reproduce::shrink::Rate;
use ordeal_results::artifacts::{RealTimeReplay, Recurrence};

use super::{broken_off, crash, interruption, record, resumed, run, start, violation};
use crate::config::{Config, Settings};
use crate::outcome::{Failure, Outcome};
use crate::policy::{Command, CpuTime, Event, JobResult, Night, Stop, Work};
use crate::record::{Record, State};
use crate::report::exit_of_night;

const SCHEDULE: &str = "set read-level stale\nset time 10s\n1 kill n1 for 1\n2 kill n2 for 1";

#[derive(Default)]
struct Script {
    config: String,
    night: Option<Night>,
    /// The saved records, while no night is running.
    records: Vec<Record>,
    lines: Vec<String>,
}

/// The words of a line, and the values of those that have one.
struct Words(Vec<(String, String)>);

#[test]
fn nights_follow_their_scripts() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/policy/tests/scripts");
    let scripts = Vec::from_iter(dir.read_dir().unwrap().map(|entry| entry.unwrap().path()));
    assert!(!scripts.is_empty());
    for path in scripts {
        goldenscript::run(&mut Script::default(), &path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

impl Runner for Script {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &goldenscript::Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let words = Words::of(&command.args);
        match command.name.as_str() {
            "config" => self.config += &format!("{}\n", words.first()),
            "start" => self.start(&words)?,
            "wait" => self.step(Event::Tick, self.now_ms() + time_ms(words.first())),
            "end" => self.end(&words),
            "interrupt" => self.step(Event::Interrupted, self.now_ms()),
            "kill" => self.records = self.night.take().unwrap().records().to_vec(),
            "resume" => {
                self.night = Some(resumed(&self.records));
                // The script must first say what has become of the jobs.
                if self.night().running().is_empty() {
                    self.step(Event::Tick, self.now_ms());
                }
            }
            "verdict" => self.print_verdict(),
            name => return Err(format!("unknown command {name}").into()),
        }
        Ok(std::mem::take(&mut self.lines).join("\n"))
    }
}

impl Script {
    fn start(&mut self, words: &Words) -> anyhow::Result<()> {
        let mut config = Config::parse(&std::mem::take(&mut self.config))?;
        if config.profiles.is_empty() {
            config.profiles = Config::parse("profile = [{name = 'default'}]")?.profiles;
        }
        let settings = Settings {
            budget_ms: words.time_ms("budget").unwrap(),
            run_ms: words.time_ms("run").unwrap(),
            jobs: words.get("jobs").map_or(Ok(1), str::parse)?,
            fail_fast: words.has("fail-fast"),
            chooses_speed: words.has("chooses-speed"),
            config,
            ..Settings::default()
        };
        anyhow::ensure!(self.night.is_none(), "the last night has not ended");
        let mut records = std::mem::take(&mut self.records);
        if !words.has("again") {
            records.clear();
        }
        let previous = records.last().map(|record| record.id.clone());
        records.push(Record { previous, ..record(&format!("n{}", records.len() + 1), settings) });
        self.night = Some(start(records));
        self.step(Event::Tick, 0);
        Ok(())
    }

    fn end(&mut self, words: &Words) {
        let id = format!("{}-{}", self.night().tonight().id, words.first());
        let reading = self.night().reading(&id);
        let job = self.night().jobs.find_mut(&id).unwrap();
        let recipe = job.task.recipe_as_run();
        let given = recipe.request.run().and_then(|request| request.options.speed);
        let speed = given.or(Speed::new(recipe.scheduled_speed())).filter(|speed| speed.is_fast());
        let load_ms = words.time_ms("after").unwrap_or(job.task.time_ms);
        let ends_ms = job.started_ms + load_ms;
        let mut schedule: Schedule = SCHEDULE.parse().unwrap();
        schedule.options.speed = speed;
        let replays = Vec::from_iter(words.all("replay").map(|it| run(vec![crash(it)], 1_000, &schedule)));
        let mut problems =
            Vec::from_iter(words.all("violation").map(violation).chain(words.all("crash").map(crash)));
        if words.has("cut-short") {
            problems.push(interruption());
        } else if words.has("unknown") {
            problems.push(Problem::of(Cause::Undecided, "too few operations"));
        }
        let mut outcome = run(problems, load_ms, &schedule);
        outcome.lesser_anomalies.extend(words.all("hides").map(violation).map(Failure::of));
        let details = outcome.run.as_mut().unwrap();
        details.speed = speed.map(|speed| speed.factor());
        details.failover_ms = words.time_ms("failover");
        details.has_few_operations = words.has("weak");
        if words.has("recurs") {
            details.at_speed_1 =
                Some(RealTimeReplay { result: Recurrence::Recurred, ..RealTimeReplay::default() });
        }
        if let Some(sought) = &reading.sought {
            let has_recurred =
                outcome.problems().any(|problem| Some(&problem.signature) == sought.signature.as_ref());
            outcome.has_recurred = (has_recurred || outcome.code == 0).then_some(has_recurred);
        }
        if words.has("refused") || words.has("not-started") {
            let problem = Problem::of(Cause::SetUp, "it cannot start");
            outcome = Outcome { is_refused: words.has("refused"), ..broken_off(problem) };
        } else if words.has("killed") {
            outcome = broken_off(match reading.stop.unwrap() {
                Stop::Limit(reason) => Problem::of(Cause::SetUp, reason),
                Stop::Interrupted | Stop::Overtime => interruption(),
            });
        }
        let result = if reading.is_shrink {
            schedule.entries.truncate(1);
            let runs = if words.has("measured") { 4 } else { 0 };
            let schedule = words.has("shrunk").then_some(schedule);
            JobResult::Shrink { schedule, rate: Rate { failed: runs, runs }, failures: None, replays }
        } else {
            JobResult::Test { outcome, replays }
        };
        let event = Event::Ended { job: id, result: result.into(), cpu_time: CpuTime::default() };
        self.step(event, ends_ms.max(self.now_ms()));
    }

    /// Passes an event, and then a tick, as the executor does.
    fn step(&mut self, event: Event, now_ms: u64) {
        let mut commands = self.night().step(event, now_ms);
        commands.extend(self.night().step(Event::Tick, now_ms));
        self.lines.extend(commands.iter().filter_map(describe));
        if let Some(state) = self.night().final_state().cloned() {
            self.lines.push(if state == State::Finished { "finished" } else { "stopped" }.to_owned());
            self.records = self.night.take().unwrap().close(state);
        }
    }

    fn print_verdict(&mut self) {
        if let Some(night) = &mut self.night {
            self.records = night.records().to_vec();
        }
        let night = &self.records[self.records.len() - 1..];
        let tonight = &night[0];
        self.lines.push(format!("exit code {}", exit_of_night(night)));
        for (name, stats) in &tonight.profiles {
            let counts = stats.counts;
            let skipped =
                stats.skipped.as_ref().map(|reason| format!("; skipped: {reason}")).unwrap_or_default();
            self.lines.push(format!(
                "{name}: {counts}; {} operations in {} ms{skipped}",
                counts.operations, counts.time_ms
            ));
        }
        for (signature, group) in &tonight.groups {
            let rate =
                group.triage.as_ref().map(|it| format!(", {} of {} replays", it.rate.failed, it.rate.runs));
            let (runs, transient, accepted) = (group.runs, group.transient, group.accepted_runs);
            self.lines.push(format!(
                "{signature}: {runs} runs, {transient} transient, {accepted} accepted{}",
                rate.unwrap_or_default()
            ));
        }
        for (signature, rate) in &tonight.replays {
            self.lines.push(format!("stored {signature}: {} of {} replays", rate.failed, rate.runs));
        }
        self.lines.extend(
            tonight.not_replayed.iter().map(|(signature, why)| format!("not replayed {signature}: {why}")),
        );
        self.lines.extend(tonight.warnings.values().map(|warning| format!("warning: {}", warning.text)));
    }

    fn night(&mut self) -> &mut Night {
        self.night.as_mut().expect("a night is running")
    }

    fn now_ms(&self) -> u64 {
        self.night.as_ref().expect("a night is running").tonight().elapsed_ms
    }
}

impl Words {
    fn of(arguments: &[Argument]) -> Words {
        let word = |argument: &Argument| match argument {
            Argument::KeyValue(key, value) => (key.clone(), value.clone()),
            Argument::Positional(word) => (word.clone(), String::new()),
            other => panic!("unknown argument {other}"),
        };
        Words(arguments.iter().map(word).collect())
    }

    fn first(&self) -> &str {
        &self.0[0].0
    }

    fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(word, _)| word == name).map(|(_, value)| value.as_str())
    }

    fn get<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next()
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    fn time_ms(&self, name: &str) -> Option<u64> {
        self.get(name).map(time_ms)
    }
}

fn time_ms(text: &str) -> u64 {
    millis(ordeal_client::duration::parse(text).unwrap())
}

fn describe(command: &Command) -> Option<String> {
    Some(match command {
        Command::Start { job, work } => format!("start {job}: {}", describe_work(work)),
        Command::Terminate { job } => format!("terminate {job}"),
        Command::Kill { job } => format!("kill {job}"),
        Command::Keep { id, .. } => format!("keep {id}"),
        Command::KeepShrunk { example, .. } => format!("keep the shrunk run of {example}"),
        Command::Say(line) => line.clone(),
        Command::Report => return None,
    })
}

/// Leaves out what the scheduler draws, which has tests of its own.
fn describe_work(work: &Work) -> String {
    match work {
        Work::Shrink { example, budget, .. } => format!("shrink {example} for {budget:?}"),
        Work::Test { recipe, guidance, .. } => {
            let mut request = recipe.request.clone();
            if let Some(run) = request.run_mut() {
                run.options =
                    Options { vary: Vec::new(), first: Vec::new(), audit_time: None, ..run.options.clone() };
            }
            let mut words = vec![request.subcommand().to_owned()];
            words.extend(request.flags_on(&Options::default()));
            words.extend(recipe.schedule.iter().map(|text| format!("[{}]", text.trim().replace('\n', "; "))));
            words.extend(guidance.known_failures.iter().map(|signature| format!("(knows {signature})")));
            words.join(" ")
        }
    }
}
