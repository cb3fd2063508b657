//! The list of mutants, compiled in from `catalog.txt`.

use serde::Serialize;

/// An injected bug, or a harmless control.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Mutant {
    pub name: &'static str,
    pub area: &'static str,
    pub description: &'static str,
    /// Flags that `ordeal run` needs to execute the mutated code; `None` if no run can.
    pub flags: Option<&'static str>,
    /// A command that passes without the mutant and fails with it.
    pub proof: Option<&'static str>,
    /// Position in the catalogue. Seeds derive from it, so a name filter does not change them.
    #[serde(skip)]
    pub position: u64,
}

/// The control that changes nothing.
const UNMODIFIED: &str = "unmodified";

impl Mutant {
    pub fn is_control(&self) -> bool {
        self.area == "controls"
    }

    /// Whether this bug is in the held-out set, on which the harness is never tuned.
    pub fn is_frozen(&self) -> bool {
        self.area == "frozen"
    }

    /// The value of `ORDEAL_MUTANT` that selects this mutant.
    pub fn selector(&self) -> &'static str {
        if self.name == UNMODIFIED { "" } else { self.name }
    }
}

/// Returns the whole catalogue, in file order.
pub(super) fn all() -> Vec<Mutant> {
    let mut lines =
        include_str!("catalog.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let (mut mutants, mut area) = (Vec::new(), "");
    while let Some(line) = lines.next() {
        if line.starts_with('[') {
            area = line.trim_matches(['[', ']']);
            continue;
        }
        let fields: Vec<&str> = line.split(" | ").collect();
        let description = lines.next().and_then(|line| line.strip_prefix("    "));
        let (&[name, flags, proof], Some(description)) = (&fields[..], description) else {
            panic!("catalog.txt: malformed entry `{line}`");
        };
        let flags = match flags {
            "unreachable" => None,
            "-" => Some(""),
            flags => Some(flags),
        };
        let proof = (proof != "-").then_some(proof);
        mutants.push(Mutant { name, area, description, flags, proof, position: mutants.len() as u64 });
    }
    mutants
}

/// Returns the mutants that match any pattern: a name, a `prefix*`, an area, or `bugs`. No pattern selects all.
pub(super) fn select(patterns: &[String]) -> Vec<Mutant> {
    let selected =
        |mutant: &Mutant| patterns.is_empty() || patterns.iter().any(|pattern| matches(mutant, pattern));
    all().into_iter().filter(selected).collect()
}

/// Argument parser that rejects a pattern without a match.
pub(super) fn pattern(text: &str) -> Result<String, &'static str> {
    let found = all().iter().any(|mutant| matches(mutant, text));
    if found { Ok(text.to_owned()) } else { Err("no such mutant or area\nhint: see `ordeal mutants list`") }
}

fn matches(mutant: &Mutant, pattern: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => mutant.name.starts_with(prefix),
        None if pattern == "bugs" => !mutant.is_control(),
        None => pattern == mutant.name || pattern == mutant.area,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frozen_set_has_twenty_reachable_bugs() {
        let frozen = select(&["frozen".to_owned()]);
        assert_eq!(frozen.len(), 20);
        assert!(frozen.iter().all(|mutant| mutant.is_frozen() && mutant.flags.is_some()));
        assert_eq!(select(&["bugs".to_owned()]).iter().filter(|mutant| mutant.is_frozen()).count(), 20);
    }
}
