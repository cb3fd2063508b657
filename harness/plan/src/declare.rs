//! Declares a setting in one place: its flag, how two sources of it merge, and its `set` line in a schedule.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;

/// Declares a struct of settings with its `merge` and `Display`. After a field's type come the function that merges it
/// and, if a schedule stores it, the name of its `set` lines and the function that returns their values. If those
/// depend on other fields too, a comma takes the place of the arrow, and the function gets the whole struct.
macro_rules! settings {
    ($(#[$meta:meta])* pub struct $name:ident {
        $($(#[$flag:meta])* $field:ident: $type:ty = $merge:expr $(=> $line:literal $values:expr)?
            $(, $shared_line:literal $shared_values:expr)?;)*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
        pub struct $name {
            $($(#[$flag])* pub $field: $type,)*
        }

        impl $name {
            /// Returns the values of all fields, from which their flags are written.
            pub fn fields(&self) -> Vec<$crate::flags::Field> {
                let $name { $($field),* } = self;
                $crate::fields![$($field),*]
            }

            fn merge(self, other: $name) -> $name {
                $name { $($field: $merge(self.$field, other.$field),)* }
            }
        }

        /// The `set` lines of a schedule.
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                $($(for value in Vec::from_iter($values(&self.$field)) {
                    writeln!(f, "set {} {}", $line, super::lexer::quoted(&value))?;
                })?
                $(for value in Vec::from_iter($shared_values(self)) {
                    writeln!(f, "set {} {}", $shared_line, super::lexer::quoted(&value))?;
                })?)*
                Ok(())
            }
        }
    };
}
pub(super) use settings;

pub(super) fn text<T: ToString>(value: &Option<T>) -> Option<String> {
    value.as_ref().map(T::to_string)
}

pub(super) fn name<T: ValueEnum>(value: &Option<T>) -> Option<String> {
    Some(value.as_ref()?.to_possible_value()?.get_name().to_owned())
}

pub(super) fn millis(value: &Option<Duration>) -> Option<String> {
    value.map(|value| format!("{}ms", value.as_millis()))
}

pub(super) fn path(value: &Option<PathBuf>) -> Option<String> {
    value.as_ref().map(|path| path.display().to_string())
}
