//! The flags of `ordeal run` that are settings. Two take more values than [`Overrides`] can hold: any `--workload`,
//! and `--time auto`.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use ordeal_harness_core::internal::registry;
use ordeal_harness_core::internal::spec::Layer;

use crate::plan::{Options, Overrides, WorkloadKind, span};

const FLAG: &str = "workload";
const TIME_FLAG: &str = "time";
const AUTO: &str = "auto";

/// The settings on a command line.
#[derive(Debug, Clone)]
pub(super) struct Flags(pub(super) Layer);

#[derive(Clone)]
struct AnyName;

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        let command = Overrides::augment_args(command).mut_arg(TIME_FLAG, |arg| {
            let help = format!(
                "Duration of the workload and the faults, or auto: until each episode has had a turn, at most {}m \
                 [default: 30s; longer for several roles, or while a fault kind is untried]",
                Options::AUTO_TIME_MAX.as_secs() / 60
            );
            arg.value_parser(|text: &str| if text == AUTO { Ok(Options::AUTO_TIME_MAX) } else { span(text) }).help(help)
        });
        let command = command.mut_arg(FLAG, |arg| {
            let help = "Operations that clients send. A system file or a test may add others \
                        [default: mixed; uniform: register]";
            arg.value_parser(AnyName).help(help)
        });
        Options::augment_args(command.next_help_heading("Faults"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let name = matches.get_raw(FLAG).and_then(|mut values| values.next_back()?.to_str());
        let workload = name.filter(|name| WorkloadKind::from_str(name, false).is_err()).map(str::to_owned);
        let auto_time =
            matches.get_raw(TIME_FLAG).and_then(|mut values| values.next_back()).is_some_and(|it| it == AUTO);
        let mut overrides = Overrides::from_arg_matches(matches)?;
        overrides.time.take_if(|_| auto_time);
        let mut options = Options::from_arg_matches(matches)?;
        (options.workload, options.auto_time) = (workload, auto_time);
        Ok(Flags(Layer { overrides, options }))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|name| *self = name)
    }
}

impl TypedValueParser for AnyName {
    type Value = WorkloadKind;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<WorkloadKind, clap::Error> {
        let name = StringValueParser::new().parse_ref(command, arg, value)?;
        Ok(WorkloadKind::from_str(&name, false).unwrap_or(WorkloadKind::PLACEHOLDER))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            registry::general()
                .chain(registry::OF_FILES)
                .map(|builtin| PossibleValue::new(builtin.name).help(builtin.about)),
        ))
    }
}
