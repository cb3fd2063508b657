//! Writes typed settings as flags, for the command line of a child process and for the commands that a user can copy.
//!
//! This is the inverse of clap's parser, and takes the name and the form of each flag from the same definition.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Command, ValueEnum};
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_lab::NetChoice;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::DiskModel;

use crate::run_setting::{Recurrence, RunSetting};
use crate::{ActionInterval, FaultSelection, Goal, Mix, ReadLevel, Strategy, Variation, WorkloadName};

/// A field of a struct that clap parses.
pub struct Field {
    pub id: &'static str,
    /// It has none if its flag is absent.
    pub values: Vec<String>,
}

/// The type of such a field.
pub trait FlagValue {
    /// Returns the texts from which clap would parse it.
    fn values(&self) -> Vec<String>;
}

/// Returns the [`Field`]s of some variables, which have the names of the fields.
#[macro_export]
macro_rules! fields {
    ($($name:ident),* $(,)?) => {
        vec![$($crate::flags::Field { id: stringify!($name), values: $crate::flags::FlagValue::values($name) }),*]
    };
}

/// Returns the flags of `command` that set these fields. A field without a flag, or with its default, needs none.
pub fn write(command: &Command, fields: Vec<Field>) -> Vec<String> {
    let mut flags = Vec::new();
    for Field { id, values } in fields {
        let Some(arg) = command.get_arguments().find(|arg| arg.get_id() == id) else { continue };
        let name = arg.get_long().expect("each flag has a long name");
        if values.is_empty() || arg.get_default_values().iter().eq(values.iter().map(String::as_str)) {
            continue;
        }
        if !arg.get_action().takes_values() {
            if values == ["true"] {
                flags.push(format!("--{name}"));
            }
        } else if let Some(delimiter) = arg.get_value_delimiter() {
            flags.push(format!("--{name}={}", values.join(&delimiter.to_string())));
        } else {
            flags.extend(values.iter().map(|value| format!("--{name}={value}")));
        }
    }
    flags
}

/// Returns the value of a flag that chooses a variant.
pub fn variant(value: &impl ValueEnum) -> Vec<String> {
    Vec::from_iter(value.to_possible_value().map(|value| value.get_name().to_owned()))
}

impl<T: FlagValue> FlagValue for Option<T> {
    fn values(&self) -> Vec<String> {
        self.iter().flat_map(T::values).collect()
    }
}

impl<T: FlagValue> FlagValue for Vec<T> {
    fn values(&self) -> Vec<String> {
        self.iter().flat_map(T::values).collect()
    }
}

impl FlagValue for Duration {
    fn values(&self) -> Vec<String> {
        let nanos = self.as_nanos();
        vec![if self.subsec_nanos() == 0 {
            format!("{}s", self.as_secs())
        } else if nanos.is_multiple_of(1_000_000) {
            format!("{}ms", self.as_millis())
        } else {
            format!("{nanos}ns")
        }]
    }
}

impl FlagValue for PathBuf {
    fn values(&self) -> Vec<String> {
        vec![self.display().to_string()]
    }
}

macro_rules! flag_values {
    ($write:expr => $($name:ty),*) => {$(
        impl FlagValue for $name {
            fn values(&self) -> Vec<String> {
                $write(self)
            }
        }
    )*};
}
flag_values!(variant => DiskModel, NetChoice, ReadLevel, Strategy, Variation);
flag_values!(displayed => Recurrence, RunSetting);
flag_values!(displayed => bool, u16, u32, u64, usize, String);
flag_values!(displayed => ActionInterval, ConsistencyModel, FaultSelection, Goal, Mix, Speed, WorkloadName);

fn displayed(value: &impl ToString) -> Vec<String> {
    vec![value.to_string()]
}
