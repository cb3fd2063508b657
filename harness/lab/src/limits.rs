//! The resource limits that can be imposed on a node without root.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A resource limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "short_of")]
pub enum ResourceLimit {
    /// Throttles the CPU by stopping the node 20 times per second.
    Cpu {
        /// The share of time for which it runs, from 1 to 99.
        percent: u32,
    },
    /// Limits the address space.
    Memory {
        /// The allowed growth, in MiB.
        more_mb: u32,
    },
    /// Limits file descriptors.
    Files {
        /// The number of additional descriptors allowed.
        more: u32,
    },
}

impl ResourceLimit {
    /// The expected syntax, for error messages.
    pub const EXPECTED: &str = "a resource limit, like cpu=20%, files=6 or memory=64mb";
}

impl fmt::Display for ResourceLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ResourceLimit::Cpu { percent } => write!(f, "cpu={percent}%"),
            ResourceLimit::Files { more } => write!(f, "files={more}"),
            ResourceLimit::Memory { more_mb } => write!(f, "memory={more_mb}mb"),
        }
    }
}

impl FromStr for ResourceLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = |(name, value): (&str, &str)| match name {
            "cpu" => {
                let percent = value.strip_suffix('%')?.parse().ok()?;
                (1..100).contains(&percent).then_some(ResourceLimit::Cpu { percent })
            }
            "files" => Some(ResourceLimit::Files { more: value.parse().ok()? }),
            "memory" => Some(ResourceLimit::Memory { more_mb: value.strip_suffix("mb")?.parse().ok()? }),
            _ => None,
        };
        text.split_once('=').and_then(read).ok_or(Self::EXPECTED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_round_trips() {
        for text in ["cpu=1%", "cpu=99%", "files=0", "memory=64mb"] {
            assert_eq!(text.parse::<ResourceLimit>().map(|limit| limit.to_string()).as_deref(), Ok(text));
        }
        for text in ["", "cpu=0%", "cpu=100%", "cpu=7", "files=-1", "memory=64", "time=1%"] {
            assert_eq!(text.parse::<ResourceLimit>(), Err(ResourceLimit::EXPECTED), "{text}");
        }
    }
}
