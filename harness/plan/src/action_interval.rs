//! The interval of one of a system's actions, as in `--action compact=500ms`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// How often one action runs in the background.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionInterval {
    /// The action's name in the system file.
    pub name: String,
    /// The mean time between two turns, or zero for never.
    pub interval: Duration,
}

impl FromStr for ActionInterval {
    type Err = String;

    fn from_str(text: &str) -> Result<ActionInterval, String> {
        let (name, time) = text.rsplit_once('=').ok_or("expected NAME=TIME, like compact=500ms")?;
        Ok(ActionInterval { name: name.to_owned(), interval: ordeal_client::duration::parse(time)? })
    }
}

impl fmt::Display for ActionInterval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}ms", self.name, self.interval.as_millis())
    }
}
