//! The optional TOML file, and the resolved settings of a night.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Read;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, ensure};
use ordeal_base::units::millis;
use ordeal_builtin::scenario;
use ordeal_lab::clocks::Speed;
use ordeal_output::secrets;
use ordeal_plan::Options;
use ordeal_run::request::RunRequest;
use serde::{Deserialize, Serialize};

use super::known::KnownFailure;
use super::recipe::Request;
use super::shard::Shard;

const FILE_BYTES_MAX: u64 = 1 << 20;
const TIME_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// The flags that set a parameter of the system. They can be repeated.
const PARAMETER_FLAGS: [&str; 2] = ["--node-arg", "--set"];

/// The configuration file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    /// Arguments of a run that must find a violation. An empty list turns the canary off.
    pub canary: Option<Vec<String>>,
    /// A run that takes longer has hung.
    pub timeout: Option<Time>,
    /// The share of the budget that shrinking and replaying new failures may use.
    pub triage_percent: Option<u64>,
    /// The speed of the nodes' clocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub speed: Option<u32>,
    #[serde(rename = "profile", skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<Profile>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub known: Vec<KnownFailure>,
}

/// A kind of run, repeated with different seeds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    pub name: String,
    /// Whether `args` are those of `ordeal crash-test`.
    #[serde(default, rename = "crash-test", skip_serializing_if = "std::ops::Not::not")]
    pub is_crash_test: bool,
    #[serde(default = "default_weight")]
    pub weight: f64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scenarios: Vec<String>,
    pub time: Option<Time>,
    /// Whether the profile is skipped if the machine or the system does not support it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// Everything that determines a night. It is stored, so that `--resume` needs no other flag.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub system: String,
    /// The `--NAME=VALUE` arguments that select the build under test. Every run gets them.
    pub target: Vec<String>,
    pub upgrade_from: Option<String>,
    /// The value of `ORDEAL_MUTANT`.
    pub mutant: Option<String>,
    pub budget_ms: u64,
    pub run_ms: u64,
    /// The length to which runs with slow episodes may grow, or zero if the user chose the length.
    #[serde(default)]
    pub run_ms_max: u64,
    /// The system file's `start_timeout`, or zero.
    #[serde(default)]
    pub start_timeout_ms: u64,
    pub jobs: u64,
    /// The range in which `jobs` follows the room on the machine, unless it was given.
    #[serde(default)]
    pub jobs_range: Option<(u64, u64)>,
    /// Whether the night chooses the speed of its runs.
    #[serde(default)]
    pub chooses_speed: bool,
    /// Whether each run draws parameters of the system file.
    #[serde(default)]
    pub parameters_vary: bool,
    /// The fault kinds that the system is not meant to survive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub opt_in_faults: Vec<String>,
    /// The workloads of the system file, unless the night was given one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<String>,
    /// Whether a weak profile fails the night.
    #[serde(default)]
    pub require_coverage: bool,
    pub max_disk_bytes: u64,
    pub seed: u32,
    pub shard: Shard,
    /// The job of a batch system to which all shards of the night belong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch_job: Option<String>,
    pub fail_fast: bool,
    pub config: Config,
}

/// A duration in milliseconds, written with a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Time(pub u64);

impl Settings {
    /// Parses the target, and restores its secrets as far as they are known here.
    pub fn target_options(&self) -> anyhow::Result<Options> {
        Ok(RunRequest::parse(&self.target)?.options)
    }

    /// Masks the arguments of the night's runs, which get their secrets back when they start. A stored placeholder may be
    /// another machine's, and becomes this one's if its value is known here.
    pub fn mask_secrets(&mut self) {
        self.change_arguments(|_, value| secrets::restore(value).into_owned());
        self.mark_secrets();
        self.change_arguments(|flag, value| match flag {
            "--set" => secrets::mask_assignment(value),
            "--upgrade-from" if value.contains('=') => secrets::mask_assignment(value),
            "--node-arg" | "--setup" | "--run" | "--check" => secrets::mask_setting(value),
            _ => value.to_owned(),
        });
    }

    fn mark_secrets(&self) {
        let node_args = self.target.iter().filter_map(|arg| arg.strip_prefix("--node-arg="));
        secrets::mark(|marks| {
            marks.arguments(&self.target);
            marks.arguments(&Vec::from_iter(node_args));
            marks.arguments(self.config.canary());
            for profile in &self.config.profiles {
                marks.arguments(&profile.args);
            }
            if let Some(older) = &self.upgrade_from {
                marks.argument(older);
            }
        });
    }

    /// Returns the arguments that set the system's parameters for all runs.
    pub(super) fn parameters(&self) -> impl Iterator<Item = &str> {
        self.target.iter().map(String::as_str).filter(|arg| PARAMETER_FLAGS.contains(&flag_name(arg)))
    }

    /// Replaces the value of each flag with what `change` makes of the flag and the value.
    fn change_arguments(&mut self, change: impl Fn(&str, &str) -> String) {
        let Config { canary, profiles, .. } = &mut self.config;
        for args in
            profiles.iter_mut().map(|profile| &mut profile.args).chain(canary).chain([&mut self.target])
        {
            // The flag that awaits its value.
            let mut open = String::new();
            for arg in args {
                let flag = std::mem::take(&mut open);
                match arg.split_once('=') {
                    _ if flag == "--node-arg" || !arg.starts_with("--") => *arg = change(&flag, arg),
                    Some((flag, value)) => *arg = format!("{flag}={}", change(flag, value)),
                    None => open.clone_from(arg),
                }
            }
        }
        if let Some(older) = &mut self.upgrade_from {
            *older = change("--upgrade-from", older);
        }
    }
}

impl Config {
    pub fn read(path: &Path) -> anyhow::Result<Config> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "the file is larger than 1 MiB");
        Config::parse(&ordeal_history::text::decode(&bytes).context("TOML files must be saved as UTF-8")?)
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Config> {
        let config: Config = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            anyhow::anyhow!("line {line}: {}", ordeal_base::text::one_line(error.message()))
        })?;
        let mut names = BTreeSet::new();
        for profile in &config.profiles {
            ensure!(names.insert(&profile.name), "two profiles are named {:?}", profile.name);
            profile.check().with_context(|| format!("profile {:?}", profile.name))?;
        }
        Request::parse(false, config.canary())
            .and_then(|request| check_request(&request))
            .context("canary")?;
        ensure!(config.triage_percent.is_none_or(|share| share <= 90), "triage-percent must be 0 to 90");
        ensure!(config.speed.is_none_or(|it| Speed::new(it).is_some()), "speed must be 1 to {}", Speed::MAX);
        for known in &config.known {
            known.check().with_context(|| format!("[[known]] {:?}", known.signature))?;
        }
        Ok(config)
    }

    pub fn canary(&self) -> &[String] {
        self.canary.as_deref().unwrap_or_default()
    }

    /// Adds the night's speed to the request for a new run. Its schedule keeps that speed for later nights.
    pub fn add_speed(&self, request: &mut RunRequest) {
        if !has_own_speed(request) {
            request.options.speed = self.speed.and_then(Speed::new);
        }
    }
}

impl Profile {
    pub fn request(&self) -> anyhow::Result<Request> {
        Request::parse(self.is_crash_test, &self.args)
    }

    /// Returns its request, if it is a run whose flags are valid.
    pub fn run_request(&self) -> Option<RunRequest> {
        self.request().ok()?.run().cloned()
    }

    /// Returns the shell command that it crashes, if it tests commands in place of the system.
    pub fn command(&self) -> Option<String> {
        match self.request() {
            Ok(Request::CrashTest(request)) => request.run,
            _ => None,
        }
    }

    fn check(&self) -> anyhow::Result<()> {
        ensure!(self.scenarios.is_empty() || !self.is_crash_test, "a crash test has no scenarios");
        ensure!(
            (1..=64).contains(&self.name.chars().count()) && !self.name.contains(char::is_control),
            "a name has 1 to 64 printable characters"
        );
        ensure!((0.0..=1e6).contains(&self.weight), "the weight must be 0 to 1000000");
        for name in &self.scenarios {
            ensure!(
                name == "all" || scenario::find(name).is_some(),
                "`ordeal catalog` has no scenario {name:?}"
            );
        }
        ensure!(self.scenarios.is_empty() || self.time.is_none(), "scenarios set their own time");
        match self.request() {
            Ok(request) => check_request(&request),
            // The night skips it, with this error.
            Err(_) if self.optional || self.weight == 0.0 => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match millis(ordeal_client::duration::parse(text)?) {
            ms @ 1_000..=TIME_MS_MAX => Ok(Time(ms)),
            _ => Err("expected a time from 1s to 720h".to_owned()),
        }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_multiple_of(1_000) {
            write!(f, "{}s", self.0 / 1_000)
        } else {
            write!(f, "{}ms", self.0)
        }
    }
}

macro_rules! stored_as_text {
    ($($name:ty),*) => {$(
        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.to_string()
            }
        }
    )*};
}
stored_as_text!(Shard, Time);

/// Parses a size such as `500MB` or `1.5GiB`. A bare number would be taken for bytes, which nobody means here.
pub fn parse_size(text: &str) -> Result<u64, String> {
    if !text.ends_with(char::is_alphabetic) {
        return Err("expected a size with its unit, like 500MB or 2GiB".to_owned());
    }
    ordeal_client::size::parse(text, 1..=u64::MAX)
}

/// Whether a name can be used unescaped as a file name and in a URL.
pub(super) fn is_plain_name(name: &str) -> bool {
    (1..=64).contains(&name.len()) && name.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c))
}

/// Whether a run does not get the night's speed: it has its own, or needs real time.
pub(super) fn has_own_speed(request: &RunRequest) -> bool {
    request.options.speed.is_some()
        || request.schedule.is_some()
        || !request.scenario.is_empty()
        || !request.require.is_empty()
}

fn flag_name(arg: &str) -> &str {
    arg.split_once('=').map_or(arg, |(name, _)| name)
}

/// Refuses the settings that a night makes itself.
fn check_request(request: &Request) -> anyhow::Result<()> {
    let reserved = match request {
        Request::Run(run) => [
            ("--seed", run.options.seed.is_some()),
            ("--time", run.options.time.is_some() || run.options.auto_time),
            ("--system", run.options.system.is_some()),
            ("--scenario", !run.scenario.is_empty()),
        ],
        Request::CrashTest(test) => [
            ("--seed", test.seed.is_some()),
            ("--time", test.time.is_some()),
            ("--system", test.system.is_some()),
            ("--recheck", test.recheck.is_some()),
        ],
    };
    for (flag, is_set) in reserved {
        ensure!(!is_set, "nightly sets {flag} itself (profiles have the keys `time` and `scenarios`)");
    }
    Ok(())
}

fn default_weight() -> f64 {
    1.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_files_are_refused_with_the_cause() {
        for (text, expected) in [
            ("\n[[profiles]]", "line 2: unknown field `profiles`"),
            ("timeout = 'soon'", "line 1"),
            ("triage-percent = 100", "0 to 90"),
            ("speed = 0", "1 to 100"),
            ("profile = [{name='a'}, {name='a'}]", "two profiles"),
            ("profile = [{name=''}]", "1 to 64"),
            ("profile = [{name='a', weight=nan}]", "weight"),
            ("profile = [{name='a', args=['--store=/']}]", "--store"),
            ("profile = [{name='a', optional=true, args=['--seed', '1']}]", "sets --seed itself"),
            ("canary = ['--compose=file']", "sets --system itself"),
            ("profile = [{name='a', scenarios=['figure9']}]", "figure9"),
            ("known = [{signature=' ', reason=''}]", "is empty"),
            ("known = [{signature='a', reason='', faults=['pauses']}]", "no fault kind"),
            ("known = [{signature='a', reason='', log=''}]", "one line"),
        ] {
            let error = format!("{:#}", Config::parse(text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_file_saved_on_windows_reads_the_same() {
        let text = "[[profile]]\nname = 'réseau'\nweight = 2\nargs = ['--node-arg', '''--seed=1\n''']\n";
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, windows).unwrap();
        assert_eq!(Config::read(file.path()).unwrap(), Config::parse(text).unwrap());
    }

    #[test]
    fn runs_that_need_their_own_speed_keep_it() {
        let config = Config::parse("speed = 5").unwrap();
        let with_speed = |flag: &str| {
            let mut request = RunRequest::parse(&[flag.to_owned()]).unwrap();
            config.add_speed(&mut request);
            request.flags()
        };
        assert_eq!(with_speed("--nodes=3"), ["--speed=5", "--nodes=3"]);
        for flag in ["--speed=2", "--scenario=backup", "--require=gap<1s"] {
            assert_eq!(with_speed(flag), [flag]);
        }
    }

    #[test]
    fn sizes_need_a_unit() {
        assert_eq!(["1.5GiB", "500 MB", "2g"].map(parse_size), [3 << 29, 500_000_000, 2 << 30].map(Ok));
        assert!(["", "500", "-1G", "nanG", "1e30G", "1ä"].iter().all(|text| parse_size(text).is_err()));
    }
}
