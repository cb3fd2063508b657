//! The total over several files: the last line of `ordeal check`.

use ordeal_output::exit::{Cause, code_of};
use ordeal_results::artifacts::RunVerdict;
use serde::{Deserialize, Serialize};

/// The number of files by result.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Total {
    version: u32,
    pub(super) files: usize,
    valid: usize,
    not_linearizable: usize,
    #[serde(rename = "unsafe")]
    seen_unsafe: usize,
    unknown: usize,
    not_judged: usize,
    damaged: usize,
    /// Intact files to which the flags do not apply.
    refused: usize,
    pub(super) exit: u8,
}

impl Total {
    pub(super) fn new() -> Total {
        Total { version: 1, ..Total::default() }
    }

    /// Counts a verdict.
    pub(super) fn add_verdict(&mut self, verdict: RunVerdict) {
        self.files += 1;
        *match verdict {
            RunVerdict::Valid => &mut self.valid,
            RunVerdict::NotLinearizable => &mut self.not_linearizable,
            RunVerdict::Unsafe => &mut self.seen_unsafe,
            RunVerdict::Unknown => &mut self.unknown,
            RunVerdict::NotJudged => &mut self.not_judged,
        } += 1;
    }

    /// Keeps the worst exit code.
    pub(super) fn add_causes(&mut self, mut causes: Vec<Cause>) {
        causes.extend(Cause::of_code(self.exit));
        self.exit = code_of(&causes);
    }

    /// Counts an error.
    pub(super) fn add_error(&mut self, cause: Cause) {
        self.add_causes(vec![cause]);
        self.files += 1;
        *if cause == Cause::BadInput { &mut self.damaged } else { &mut self.refused } += 1;
    }

    /// Formats the summary line.
    pub(super) fn text(&self) -> String {
        let parts = [
            (self.valid, "valid"),
            (self.not_linearizable, "not linearizable"),
            (self.seen_unsafe, "unsafe"),
            (self.unknown, "unknown"),
            (self.not_judged, "without a known outcome"),
            (self.damaged, "missing or damaged"),
            (self.refused, "not checked: see the errors"),
        ];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts: Vec<String> = parts.map(|(count, what)| format!("{count} {what}")).collect();
        format!("{} files: {}\n", self.files, parts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_key_does_not_count_as_damage() {
        let mut total = Total::new();
        total.add_verdict(RunVerdict::Valid);
        total.add_error(Cause::BadInput);
        total.add_error(Cause::Usage);
        assert_eq!(total.text(), "3 files: 1 valid, 1 missing or damaged, 1 not checked: see the errors\n");
    }
}
