//! Chooses the next task, and starts its process.
//!
//! A free job takes the first of: a follow-up (the canary, a retry, a replay), a stored failure, a group to
//! shrink if its time has come, a new run.

use std::collections::BTreeMap;
use std::fs;

use ordeal_crash::JOBS_VARIABLE;
use ordeal_output::exit::Cause;
use ordeal_output::secrets;
use ordeal_run::request::{AfterFailure, Guidance, RunRequest, SkippedReplays};

use super::Runner;
use super::job::{Job, Purpose, Task};
use crate::nightly::config::{Time, flag_name, has_own_speed};
use crate::nightly::record::{Example, ProfileStats, Record, STORED};
use crate::nightly::report::duration;
use crate::nightly::scheduler::Draw;
use crate::nightly::store::{MEMORY, WORK, at};
use crate::nightly::triage::{self, RATE_REPLAYS, Stored};
use crate::nightly::{retention, skipped_replays};
use crate::run::child::{self, Process};

/// A run with one of these flags decides itself how long it restarts crash states.
const OWN_AUDIT: [&str; 3] = ["--audit-time", "--schedule", "--scenario"];
const NO_CRASH_STATES: &str = "--audit-time=0s";

impl Runner<'_> {
    pub(super) fn next_task(&mut self) -> Option<Task> {
        let Some(task) = self.follow_ups.pop_front().or_else(|| self.next_stored()) else {
            return self.next_triage_or_run();
        };
        Some(self.at_trusted_speed(task))
    }

    /// The recipe of a failure keeps the speed at which it was found. `shrink` takes that from the run itself.
    fn at_trusted_speed(&self, task: Task) -> Task {
        match task.purpose {
            Purpose::Stored { .. } | Purpose::Replay { .. } if self.speed.has_given_up() => {
                task.without_chosen_speed()
            }
            _ => task,
        }
    }

    /// A short night triages one group at a time: at its end, or earlier on cores that its search cannot use.
    fn next_triage_or_run(&mut self) -> Option<Task> {
        let left_ms = self.left_ms();
        let has_spare_cores = self.settings.jobs_range.is_some()
            && self.settings.jobs >= self.jobs_max()
            && self.load.has_spare_cores();
        if let Some(start_ms) = triage::start_ms(&self.settings) {
            if self.jobs.iter().any(|job| job.task.is_triage()) || self.group_to_triage().is_none() {
                return self.next_run(left_ms);
            }
            if self.now_ms() < start_ms && !has_spare_cores {
                // One job must be free by then.
                let has_other = self.jobs.iter().any(|job| job.started_ms + job.task.time_ms <= start_ms);
                let reserved_ms = if has_other { 0 } else { self.settings.budget_ms - start_ms };
                if let Some(task) = self.next_run(left_ms.saturating_sub(reserved_ms)) {
                    return Some(task);
                }
            }
        }
        match self.next_triage() {
            Some(task) => Some(self.at_trusted_speed(task)),
            None => self.next_run(left_ms),
        }
    }

    /// Draws a run of a profile that takes at most `left_ms`.
    fn next_run(&mut self, left_ms: u64) -> Option<Task> {
        let running_ms = |profile: &str| {
            self.jobs.iter().filter(|job| job.task.label() == profile).map(|job| job.task.time_ms).sum()
        };
        let Draw { profile, mut recipe, time_ms } =
            self.scheduler.draw(self.records.last()?, left_ms, running_ms)?;
        if recipe.crash_test.is_some() {
            return Some(Task {
                purpose: Purpose::Explore { profile, speed: None, retry_of: None },
                recipe,
                time_ms,
            });
        }
        let Record { usage, job_ms, triage_ms, profiles, .. } = self.records.last()?;
        let has_own_audit = recipe.args.iter().any(|arg| OWN_AUDIT.contains(&flag_name(arg)));
        let search_ms = job_ms.saturating_sub(*triage_ms);
        if usage.has_overspent_on_audits(search_ms, self.pending_audits_ms()) && !has_own_audit {
            recipe.args.push(NO_CRASH_STATES.to_owned());
        }
        self.repeats.avoid_kinds(&mut recipe.args, &ProfileStats::sum(profiles.values()).by_role);
        let speed = Some(self.speed.factor()).filter(|speed| *speed > 1 && gains_from_speed(&recipe.args));
        Some(Task { purpose: Purpose::Explore { profile, speed, retry_of: None }, recipe, time_ms })
    }

    /// Returns the length of the profiles' runs in progress that may restart crash states.
    fn pending_audits_ms(&self) -> u64 {
        let has_crash_states = |task: &&Task| {
            matches!(task.purpose, Purpose::Explore { .. })
                && !task.is_crash_test()
                && task.recipe.args.iter().all(|arg| arg != NO_CRASH_STATES)
        };
        self.jobs.iter().map(|job| &job.task).filter(has_crash_states).map(|task| task.time_ms).sum()
    }

    /// Stored failures get up to a quarter of the budget.
    fn next_stored(&mut self) -> Option<Task> {
        let spent_ms = self.tonight().profiles.get(STORED).map_or(0, |stats| stats.counts.time_ms);
        while spent_ms < self.settings.budget_ms * self.settings.jobs / 4 {
            let Stored { signature, code, recipe, time_ms } = self.stored.pop_front()?;
            if self.tonight().replays.get(&signature).is_none_or(|rate| rate.failed == 0) {
                let time_ms = time_ms.max(recipe.time_ms());
                return Some(Task { purpose: Purpose::Stored { signature, code }, recipe, time_ms });
            }
        }
        None
    }

    /// Returns the signature of the next group that fits into the time for triage, and that time.
    fn group_to_triage(&self) -> Option<(String, u64)> {
        let (tonight, past) = self.records.split_last()?;
        let active = BTreeMap::from_iter(self.jobs.iter().filter_map(|job| match &job.task.purpose {
            Purpose::Shrink { signature, until_ms, .. } | Purpose::Replay { signature, until_ms } => {
                Some((signature, until_ms.saturating_sub(job.started_ms)))
            }
            _ => None,
        }));
        let allowed_ms = triage::allowance_ms(tonight, active.values().sum()).min(self.left_ms());
        let (signature, _) = triage::pending(past, tonight).into_iter().find(|(signature, group)| {
            !active.contains_key(signature) && group.examples[0].time_ms < allowed_ms
        })?;
        Some((signature.clone(), allowed_ms))
    }

    fn next_triage(&mut self) -> Option<Task> {
        let (signature, allowed_ms) = self.group_to_triage()?;
        let until_ms = self.now_ms() + allowed_ms;
        let Example { id, recipe, time_ms, .. } = self.tonight().groups[&signature].examples[0].clone();
        // `shrink` needs several replays before it finds anything.
        if recipe.schedule.is_some() && allowed_ms >= 8 * time_ms {
            self.tonight_mut().groups.get_mut(&signature)?.examples[0].is_triaged = true;
            let time_ms = allowed_ms - (allowed_ms / 5).min(RATE_REPLAYS * time_ms);
            return Some(Task {
                purpose: Purpose::Shrink { signature, example: id, until_ms },
                recipe,
                time_ms,
            });
        }
        self.tonight_mut().groups.get_mut(&signature)?.set_shrunk(recipe, None);
        self.next_replay(&signature, until_ms)
    }

    pub(super) fn next_replay(&self, signature: &str, until_ms: u64) -> Option<Task> {
        let group = self.tonight().groups.get(signature)?;
        let triage = group.triage.as_ref()?;
        (triage.rate.runs < RATE_REPLAYS && self.now_ms() < until_ms).then(|| Task {
            purpose: Purpose::Replay { signature: signature.to_owned(), until_ms },
            recipe: triage.recipe.clone(),
            time_ms: group.examples[0].time_ms.max(triage.recipe.time_ms()),
        })
    }

    /// Returns a name for a run that no other run of the night has.
    pub(super) fn next_id(&mut self) -> String {
        self.tonight_mut().launched += 1;
        format!("{}-{}", self.tonight().id, self.tonight().launched)
    }

    pub(super) fn launch(&mut self, task: Task) -> anyhow::Result<()> {
        self.store.check_space()?;
        let id = self.next_id();
        if matches!(task.purpose, Purpose::Canary) {
            self.tonight_mut().canary.last_started = Some(id.clone());
        }
        self.store.save(self.tonight())?;
        let dir = std::path::absolute(self.store.dir.join(WORK).join(&id))?;
        fs::create_dir(&dir).map_err(at(&dir))?;
        let mut command;
        if let Purpose::Shrink { signature, example, .. } = &task.purpose {
            self.log(&task, &format!("for up to {}", duration(task.time_ms)));
            // A lack of space may remove the example meanwhile, so `shrink` works on a copy.
            retention::copy(&self.store.failure(example), &dir, |path| !retention::is_bulky(path))
                .map_err(at(&dir))?;
            command = child::command("shrink");
            command.arg(&dir).arg("--jobs=1").arg(format!("--budget={}", Time(task.time_ms)));
            command.args(task.recipe.args.iter().filter(|arg| arg.starts_with("--net=")));
            // By itself, `shrink` looks for the run's most serious problem, and takes any crash for the same one.
            let group = &self.tonight().groups[signature];
            if group.code == Cause::Cluster.code() || group.examples[0].is_secondary {
                command.arg(format!("--signature={signature}"));
            }
        } else {
            let (subcommand, args) = task.recipe_as_run().command(&self.settings.target);
            command = child::command(subcommand);
            let args = args.iter().map(|arg| secrets::restore(arg).into_owned());
            command.arg("--json").args(args).env(JOBS_VARIABLE, self.settings.jobs.to_string());
            let is_canary = matches!(task.purpose, Purpose::Canary);
            let after_failure = if is_canary { AfterFailure::Stop } else { AfterFailure::Finish };
            let mut guidance = Guidance {
                after_failure,
                skipped_replays: SkippedReplays::All,
                cpu_time_file: Some(dir.join(child::CPU_FILE)),
                ..Guidance::default()
            };
            if matches!(task.purpose, Purpose::Explore { .. } | Purpose::Stored { .. }) {
                guidance.skipped_replays = skipped_replays::list(self.tonight());
            }
            // Replays and retries must be able to show the failure.
            if matches!(task.purpose, Purpose::Explore { retry_of: None, .. }) {
                let run = self.tonight().launched;
                guidance.known_failures = self.repeats.known(run).into_iter().map(str::to_owned).collect();
                guidance.avoided_events =
                    self.repeats.avoided_events(run).into_iter().map(str::to_owned).collect();
            }
            if !task.is_crash_test() {
                command.args(RunRequest { guidance: Some(guidance), ..RunRequest::default() }.flags());
            }
            if let Some(schedule) = &task.recipe.schedule {
                let path = dir.join("schedule");
                // Its placeholders may be those of another machine, whose values only tonight's settings have.
                let renewed = secrets::renew(schedule);
                fs::write(&path, renewed).map_err(at(&path))?;
                command.arg("--schedule").arg(path);
            } else if matches!(task.purpose, Purpose::Explore { .. })
                && !task.is_crash_test()
                && !task
                    .recipe
                    .args
                    .iter()
                    .any(|arg| arg.starts_with("--scenario") || arg.starts_with("--memory"))
            {
                command.arg("--memory").arg(std::path::absolute(self.store.dir.join(MEMORY))?);
            }
        }
        let process = Process::spawn(command, &dir, &dir)?;
        self.jobs.push(Job {
            id,
            is_waiting: matches!(task.purpose, Purpose::Canary),
            task,
            process,
            started_ms: self.now_ms(),
            terminated_ms: None,
            killed: None,
        });
        Ok(())
    }
}

/// Whether a run may get a speed that the night chose. One without faults waits for no timeouts.
fn gains_from_speed(args: &[String]) -> bool {
    let is_calm = args.iter().any(|arg| arg == "--faults=none")
        || args.windows(2).any(|pair| pair == ["--faults", "none"]);
    !has_own_speed(args) && !is_calm && args.iter().all(|arg| flag_name(arg) != "--require-ops")
}
