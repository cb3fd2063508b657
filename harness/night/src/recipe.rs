//! How to repeat a run of a night.
//!
//! A record stores a recipe's request as flags, which is also how users write and copy one. The night parses those once,
//! and decides by the typed [`Request`].

use std::path::Path;

use ordeal_base::units::millis;
use ordeal_history::display::shell_word;
use ordeal_lab::clocks::Speed;
use ordeal_plan::{Options, Schedule};
use ordeal_run::request::RunRequest;
use ordeal_system::file::PRESETS;
use serde::{Deserialize, Serialize};

use super::config::Settings;
use ordeal_reproduce::crash_request::CrashRequest;

/// A request apart from [`Settings::target`], and the text of its schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Recipe<R = Vec<String>> {
    #[serde(rename = "args")]
    pub(super) request: R,
    pub(super) schedule: Option<String>,
    /// The profile that has drawn it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) profile: Option<String>,
    /// The name of its profile, if it is a crash test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) crash_test: Option<String>,
    /// Whether it has a speed that a night chose, and not the user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_speed_chosen: bool,
}

/// The request of one of the two commands that test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Run(Box<RunRequest>),
    CrashTest(Box<CrashRequest>),
}

impl Request {
    pub(super) fn parse(is_crash_test: bool, flags: &[String]) -> anyhow::Result<Request> {
        Ok(match flags {
            _ if is_crash_test => Request::CrashTest(CrashRequest::parse(flags)?.into()),
            // Most recipes have only a schedule, and a report reads many.
            [] => Request::Run(Box::default()),
            _ => Request::Run(RunRequest::parse(flags)?.into()),
        })
    }

    pub fn run(&self) -> Option<&RunRequest> {
        match self {
            Request::Run(request) => Some(request),
            Request::CrashTest(_) => None,
        }
    }

    pub(super) fn run_mut(&mut self) -> Option<&mut RunRequest> {
        match self {
            Request::Run(request) => Some(request),
            Request::CrashTest(_) => None,
        }
    }

    pub(super) fn subcommand(&self) -> &'static str {
        match self {
            Request::Run(_) => "run",
            Request::CrashTest(_) => "crash-test",
        }
    }

    /// Returns the flags that ask for it on the build that `target` selects. A setting that both have is refused by the
    /// command, since neither may silently win.
    pub fn flags_on(&self, target: &Options) -> Vec<String> {
        let target = match self {
            Request::Run(_) => target.clone(),
            Request::CrashTest(request) if request.run.is_some() => Options::default(),
            Request::CrashTest(_) => Options { strategy: None, ..target.clone() },
        };
        [RunRequest::of(target).flags(), self.flags()].concat()
    }

    fn flags(&self) -> Vec<String> {
        match self {
            Request::Run(request) => request.flags(),
            Request::CrashTest(request) => request.flags(),
        }
    }

    fn masked(&self) -> Request {
        match self.clone() {
            Request::Run(request) => RunRequest { options: request.options.masked(), ..*request }.into(),
            Request::CrashTest(request) => Request::CrashTest(request.masked().into()),
        }
    }
}

impl From<RunRequest> for Request {
    fn from(request: RunRequest) -> Request {
        Request::Run(request.into())
    }
}

impl<R> Recipe<R> {
    pub(super) fn of(request: R) -> Recipe<R> {
        Recipe { request, schedule: None, profile: None, crash_test: None, is_speed_chosen: false }
    }

    /// The number of faults or episodes in the schedule.
    pub(super) fn faults(&self) -> Option<usize> {
        Some(ordeal_plan::fault_count(&self.parsed_schedule()?.entries))
    }

    /// The time that the schedule sets, or zero.
    pub(super) fn time_ms(&self) -> u64 {
        self.parsed_schedule().and_then(|schedule| schedule.options.time).map_or(0, millis)
    }

    /// The speed that the schedule sets, or 1.
    pub(super) fn scheduled_speed(&self) -> u32 {
        self.parsed_schedule().and_then(|schedule| schedule.options.speed).map_or(1, Speed::factor)
    }

    /// Returns the lines of its schedule that set a parameter of the system.
    pub(super) fn parameters(&self) -> Vec<&str> {
        let lines = self.schedule.iter().flat_map(|text| text.lines());
        lines.filter(|line| line.starts_with("set set ") || line.starts_with("set node-arg ")).collect()
    }

    pub(super) fn parsed_schedule(&self) -> Option<Schedule> {
        self.schedule.as_ref()?.parse().ok()
    }

    fn with_request<S>(&self, request: S) -> Recipe<S> {
        Recipe {
            request,
            schedule: self.schedule.clone(),
            profile: self.profile.clone(),
            crash_test: self.crash_test.clone(),
            is_speed_chosen: self.is_speed_chosen,
        }
    }
}

impl Recipe {
    /// Fails if another version has stored a flag that this one lacks.
    pub(super) fn parse(&self) -> anyhow::Result<Recipe<Request>> {
        Ok(self.with_request(Request::parse(self.crash_test.is_some(), &self.request)?))
    }

    /// Returns the command for a shell. `schedule` is the path of its schedule, if it has one. Given the `directory` of its
    /// night, the command works in any other too.
    pub(super) fn command_line(
        &self,
        settings: &Settings,
        schedule: Option<&Path>,
        directory: Option<&str>,
    ) -> String {
        let mut flags = [settings.target.clone(), self.request.clone()].concat();
        // A crash test takes only a part of the target.
        if self.crash_test.is_some()
            && let (Ok(recipe), Ok(target)) = (self.parse(), settings.target_options())
        {
            flags = recipe.request.masked().flags_on(&target.masked());
        }
        flags.extend(RunRequest { schedule: schedule.map(Path::to_owned), ..RunRequest::default() }.flags());
        let mut words = Vec::new();
        if let Some(directory) = directory {
            for flag in &mut flags {
                if let Some(system) = flag.strip_prefix("--system=")
                    && PRESETS.iter().all(|(preset, _)| *preset != system)
                {
                    *flag =
                        format!("--system={}", Path::new(directory).join(system.trim_prefix("./")).display());
                }
            }
            // The commands of a crash test find their files through `$ORDEAL_HERE`.
            if self.crash_test.is_some() && flags.iter().any(|flag| flag.contains("ORDEAL_HERE")) {
                words.push(format!("env -C {}", shell_word(directory)));
            }
        }
        if let Some(name) = &settings.mutant {
            words.push(format!("ORDEAL_MUTANT={}", shell_word(name)));
        }
        words.push(if self.crash_test.is_some() { "ordeal crash-test" } else { "ordeal run" }.to_owned());
        words.extend(flags.iter().map(|flag| shell_word(flag)));
        words.join(" ")
    }
}

impl Recipe<Request> {
    /// Returns the form that a record has, without secrets.
    pub(super) fn stored(&self) -> Recipe {
        self.with_request(self.request.masked().flags())
    }

    /// Returns a recipe that runs `schedule` in place of this one's faults. The settings that came from `target`
    /// are removed, so that a later night tests its own build.
    pub(super) fn with_schedule(&self, mut schedule: Schedule, target: &Options) -> Recipe<Request> {
        remove_settings(&mut schedule.options, target);
        Recipe {
            request: self.request.run().map(RunRequest::unscheduled).unwrap_or_default().into(),
            schedule: Some(schedule.to_string()),
            profile: self.profile.clone(),
            crash_test: None,
            is_speed_chosen: self.is_speed_chosen,
        }
    }
}

/// Removes the settings that a night's target has. A parameter goes only if it has the same value.
fn remove_settings(options: &mut Options, target: &Options) {
    fn remove<T>(own: &mut Option<T>, target: Option<&T>) {
        if target.is_some() {
            *own = None;
        }
    }
    remove(&mut options.system, target.system.as_ref());
    remove(&mut options.node_bin, target.node_bin.as_ref());
    remove(&mut options.workload, target.workload.as_ref());
    remove(&mut options.test_bin, target.test_bin.as_ref());
    remove(&mut options.test, target.test.as_ref());
    remove(&mut options.strategy, target.strategy.as_ref());
    if !target.consistency_models.is_empty() {
        options.consistency_models.clear();
    }
    for (own, given) in [(&mut options.set, &target.set), (&mut options.node_args, &target.node_args)] {
        for value in given {
            if let Some(at) = own.iter().position(|other| other == value) {
                own.remove(at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recipe_forgets_the_build_and_keeps_the_requirements() {
        let flags = ["--nodes=3", "--require", "recover<5s", "--net=proxy"].map(String::from).to_vec();
        let schedule =
            "# x\nset node-bin /old\nset node-arg --a=1\nset node-arg \"--b=x y\"\n1 kill n1 for 1\n";
        let target =
            RunRequest::parse(&["--node-bin=/link", "--node-arg=--b=x y"].map(String::from)).unwrap();
        let recipe =
            Recipe::of(flags).parse().unwrap().with_schedule(schedule.parse().unwrap(), &target.options);
        assert_eq!(recipe.stored().request, ["--net=proxy", "--require=recover<5s"]);
        assert_eq!(recipe.parsed_schedule(), "set node-arg --a=1\n1 kill n1 for 1".parse().ok());
    }

    #[test]
    fn the_command_of_a_page_works_in_any_directory() {
        let command = |target: &[&str], recipe: &Recipe| {
            let settings = Settings {
                target: target.iter().map(|flag| (*flag).to_owned()).collect(),
                ..Settings::default()
            };
            recipe.command_line(&settings, None, Some("/my tests"))
        };
        assert_eq!(
            command(&["--system=./db.toml"], &Recipe::default()),
            "ordeal run '--system=/my tests/db.toml'"
        );
        assert_eq!(command(&["--system=/db.toml"], &Recipe::default()), "ordeal run --system=/db.toml");
        assert_eq!(command(&["--system=etcd"], &Recipe::default()), "ordeal run --system=etcd");
        let flags = ["--run=$ORDEAL_HERE/a", "--check=b"].map(String::from).to_vec();
        let crash_test = Recipe { crash_test: Some("a".to_owned()), ..Recipe::of(flags) };
        assert!(command(&[], &crash_test).starts_with("env -C '/my tests' ordeal crash-test "));
    }

    #[test]
    fn a_crash_test_gets_the_part_of_the_target_that_applies_to_it() {
        let settings = Settings {
            target: vec!["--system=redis".into(), "--strategy=aimed".into()],
            ..Settings::default()
        };
        let command = |flags: &[&str]| {
            let recipe = Recipe::of(flags.iter().map(|flag| (*flag).to_owned()).collect());
            Recipe { crash_test: Some("a".to_owned()), ..recipe }.command_line(&settings, None, None)
        };
        assert_eq!(
            command(&["--faults", "full,kill"]),
            "ordeal crash-test --system=redis --faults=full,kill"
        );
        assert_eq!(
            command(&["--run", "a", "--check", "b", "--fail-fast"]),
            "ordeal crash-test --run=a --check=b --fail-fast"
        );
    }
}
