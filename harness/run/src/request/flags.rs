//! A request as the flags of `ordeal run`, in both directions.

use std::ffi::OsStr;
use std::sync::LazyLock;

use anyhow::anyhow;
use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Id};
use ordeal_base::text::one_line;
use ordeal_client::duration::parse as span;
use ordeal_plan::flags::{self, Field};
use ordeal_plan::headings::FAULTS;
use ordeal_plan::{Options, WorkloadName, fields};
use ordeal_workload::registry;

use super::RunRequest;

const WORKLOAD: &str = "workload";
const TIME: &str = "time";
const AUTO: &str = "auto";
/// The settings that a scenario takes from the command line. It defines all others itself.
const SCENARIO_SETTINGS: [&str; 3] = ["seed", "node_bin", "node_args"];
/// The flags besides the settings that do not apply to a scenario.
const SCENARIO_CONFLICTS: [&str; 7] =
    ["faults", "schedule", "net", "require_ops", "require", "stop_at_violation", "pcap"];

static COMMAND: LazyLock<Command> = LazyLock::new(|| RunFlags::augment_args(Command::new("run")));

/// A request on a command line. This adds `--time auto`, and the built-in workloads to the help.
#[derive(Debug, Clone)]
pub struct RunFlags(pub RunRequest);

/// Accepts any name, since a system file or a test may define further workloads.
#[derive(Clone)]
struct AnyName;

impl RunRequest {
    /// Parses the flags that a user has written in a file.
    pub fn parse(flags: &[String]) -> anyhow::Result<RunRequest> {
        // It changes only what a run prints.
        let verbose = Arg::new("verbose").short('v').long("verbose").action(ArgAction::SetTrue);
        parse_flags::<RunFlags>(COMMAND.clone().arg(verbose), flags).map(|flags| flags.0)
    }

    /// Returns the flags that ask for it. They have its secrets, unless its options are masked.
    pub fn flags(&self) -> Vec<String> {
        let RunRequest {
            options,
            faults,
            schedule,
            scenario,
            net,
            check_time,
            check_memory,
            require_ops,
            require,
            stop_at_violation,
            pcap,
            guidance,
        } = self;
        let mut fields = options.fields();
        if options.auto_time {
            fields.push(Field { id: TIME, values: vec![AUTO.to_owned()] });
        }
        let require = &Vec::from_iter(require.iter().map(ToString::to_string));
        fields.extend(fields![faults, schedule, scenario, net, check_time, check_memory]);
        fields.extend(fields![require_ops, require, stop_at_violation, pcap, guidance]);
        flags::write(&COMMAND, fields)
    }
}

/// Parses flags that do not come from this process's command line. An error is one line.
pub fn parse_flags<T: FromArgMatches>(command: Command, flags: &[String]) -> anyhow::Result<T> {
    let matches = command.no_binary_name(true).disable_help_flag(true).try_get_matches_from(flags);
    matches.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| {
        let text = error.to_string();
        anyhow!(one_line(text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ")))
    })
}

/// Parses a number of MiB, or a size with a unit.
pub fn parse_mebibytes(text: &str) -> Result<usize, String> {
    text.parse().or_else(|_| Ok(ordeal_client::size::parse::<usize>(text, 1 << 20..=u64::MAX)? >> 20))
}

/// Returns the flags that a scenario would ignore. A new setting is one of them without being listed.
pub(super) fn scenario_conflicts() -> Vec<Id> {
    let settings = Options::augment_args(Command::new("settings"));
    let ids = settings.get_arguments().map(|arg| arg.get_id().clone());
    let mut conflicts = Vec::from_iter(ids.filter(|id| !SCENARIO_SETTINGS.contains(&id.as_str())));
    conflicts.extend(SCENARIO_CONFLICTS.map(Id::from));
    conflicts
}

impl Args for RunFlags {
    fn augment_args(command: Command) -> Command {
        let command = RunRequest::augment_args(command.next_help_heading(FAULTS)).mut_arg(TIME, |arg| {
            let help = format!(
                "Duration of the run, or auto. That lasts until each episode has had a turn, at most {}m. The default \
                 is longer for several roles, or while a fault kind is untried [default: 30s]",
                Options::AUTO_TIME_MAX.as_secs() / 60
            );
            arg.value_parser(|text: &str| if text == AUTO { Ok(Options::AUTO_TIME_MAX) } else { span(text) }).help(help)
        });
        command.mut_arg(WORKLOAD, |arg| arg.value_parser(AnyName))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RunFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut request = RunRequest::from_arg_matches(matches)?;
        if matches.get_raw(TIME).and_then(|mut values| values.next_back()).is_some_and(|it| it == AUTO) {
            request.options.time = None;
            request.options.auto_time = true;
        }
        Ok(RunFlags(request))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|flags| *self = flags)
    }
}

impl TypedValueParser for AnyName {
    type Value = WorkloadName;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<WorkloadName, clap::Error> {
        let name = StringValueParser::new().parse_ref(command, arg, value)?;
        Ok(WorkloadName::from(name.as_str()))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            registry::general()
                .chain(registry::OF_FILES)
                .map(|builtin| PossibleValue::new(builtin.name).help(builtin.about)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn every_flag_is_written_as_it_was_parsed() {
        let lines = [
            "--system=etcd --set=a=1 --set=b=2 --test-bin=t --test=name#2 --upgrade-from=old --disk-model=ext4 \
             --repeat=true --tls=false --require-coverage=true --strategy=uniform --stall-at=a --stall-at=b \
             --consistency-models=serializable,snapshot-isolation --failover=1500ms --speed=4 --nemesis=a,b --first=c,d \
             --vary=load,waits --action-interval=0s --action=compact=500ms --mix=writes=80% --audit=false \
             --audit-time=15s --memory=m --node-bin=n --node-arg=--x=1 --node-arg=-y --seed=1 --nodes=3 --groups=2 \
             --replicas=3 --shards=4 --clients=5 --keys=6 --rate=7 --workload=bank --read-level=stale --op-timeout=1500ns \
             --time=90s --until=ops=500,faults=3,kill=1 --faults=all,stalls,-power --net=proxy --check-time=5s --check-memory=64 --require-ops=9 \
             --require=recover<5s,kill.lost<30% --stop-at-violation --pcap",
            "--time=auto --schedule=file",
            "--cluster=/dir --permitted-faults=kill",
            "--scenario=backup --scenario=all",
            "",
        ];
        for line in lines {
            assert_eq!(RunRequest::parse(&words(line)).unwrap().flags(), words(line));
        }
        let guided =
            RunRequest { guidance: Some(crate::request::Guidance::default()), ..RunRequest::default() };
        assert_eq!(RunRequest::parse(&guided.flags()).unwrap(), guided);
        let all = format!("{} {}", lines.join(" "), guided.flags()[0]);
        for name in COMMAND.get_arguments().filter_map(Arg::get_long) {
            assert!(all.contains(&format!("--{name}")), "add --{name} to this test");
        }
    }

    #[test]
    fn a_request_replaces_the_faults_of_the_one_below_as_a_whole() {
        let request = |line| RunRequest::parse(&words(line)).unwrap();
        let below = request("--nodes=5 --time=auto --schedule=file --require=gap<1s");
        let above = request("--time=5s --faults=kill --require=recover<5s");
        assert_eq!(
            above.over(below.clone()),
            request("--nodes=5 --time=5s --faults=kill --require=gap<1s,recover<5s")
        );
        assert_eq!(RunRequest::default().over(below.clone()), below);
    }
}
