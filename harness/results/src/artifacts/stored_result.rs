//! Reads a [`RunResult`] from `verdict.json`, or from the output of `ordeal run --json`, which has the same form.
//!
//! That JSON has the whole result. The files beside it, such as `coverage.json`, supply only the parts that an earlier
//! release left out. The exception is `diagnosis.json`, which later runs revise while the verdict stays as it was written.

use ordeal_output::problem::Problem;
use serde::Deserialize;

use super::workload::WorkloadRecord;
use super::{Coverage, Results, RunDir, RunResult, RunVerdict, Summary, Warning};

impl RunResult {
    /// Parses the output of `ordeal run --json`.
    pub fn parse(json: &[u8]) -> serde_json::Result<RunResult> {
        Ok(Parts::of(json).complete(serde_json::from_slice(json)?))
    }

    /// Completes a summary from the files of the directory that it names.
    pub fn load(summary: Summary) -> RunResult {
        Parts::default().complete(summary)
    }

    /// Parses the `verdict.json` of a run that may have been moved to `dir`.
    pub(super) fn parse_in(dir: &RunDir, json: &[u8]) -> serde_json::Result<RunResult> {
        let mut summary: Summary = serde_json::from_slice(json)?;
        summary.dir = dir.path().display().to_string();
        Ok(Parts::of(json).complete(summary))
    }
}

impl Summary {
    /// Decodes the reason for the verdict. The format has it only in `sentence`, which may start with the verdict.
    pub(super) fn reason(&self) -> &str {
        let Some((start, rest)) = self.sentence.split_once(':') else { return &self.sentence };
        let is_verdict = start.eq_ignore_ascii_case(&self.verdict.to_string())
            || (self.verdict == RunVerdict::NotLinearizable && start.eq_ignore_ascii_case("invalid"));
        if is_verdict { rest.trim_start() } else { &self.sentence }
    }
}

/// The fields of the JSON besides those of the [`Summary`].
#[derive(Default, Deserialize)]
struct Parts {
    problems: Option<Vec<Problem>>,
    coverage: Option<Coverage>,
    workload: Option<WorkloadRecord>,
    maelstrom: Option<Results>,
    warning_details: Option<Vec<Warning>>,
}

impl Parts {
    /// Parts in a form that this release does not know count as missing, so that the verdict can still be shown.
    fn of(json: &[u8]) -> Parts {
        serde_json::from_slice(json).unwrap_or_default()
    }

    fn complete(self, summary: Summary) -> RunResult {
        let dir = summary.run_dir();
        let problems = self.problems.unwrap_or_else(|| dir.read_problems_so_far());
        let workload = match self.workload {
            Some(record) if record.validate().is_ok() => Some(record),
            _ => dir.read_workload().ok().flatten(),
        };
        let diagnosis = dir.read_diagnosis();
        RunResult {
            problems: super::problems::of_findings(&summary, problems, diagnosis.as_ref(), workload.as_ref()),
            summary,
            coverage: self.coverage.or_else(|| dir.read_coverage()),
            workload,
            diagnosis,
            maelstrom: self.maelstrom.or_else(|| dir.read_results()),
            warning_details: self.warning_details.unwrap_or_else(|| dir.read_warnings()),
            dir,
        }
    }
}

#[cfg(test)]
mod tests {
    use ordeal_output::problem::ProblemKind;
    use ordeal_plan::Options;
    use serde_json::{Value, json};

    use super::*;
    use crate::artifacts::WarningKind;

    /// Returns the JSON of an earlier release, which has only the summary.
    fn summary_json(dir: &RunDir) -> Value {
        json!({
            "version": 1, "run": "", "dir": dir.path(), "verdict": "valid", "sentence": "", "exit": 0,
            "findings": [], "system": "", "lab_reason": "",
            "settings": Options::default().settings_for(1, Vec::new()), "clients_ms": 0,
            "operations": {"completed": 0, "failed": 0, "unknown": 0}, "ok_per_s": 0,
            "latency_ms": {"p50": 0, "p99": 0, "max": 0}, "gap_longest_ms": 0, "keys": 0, "keys_unread": 0,
            "faults": [], "check_ms": 0, "anomalies": [], "anomalies_count": 0, "warnings": [],
        })
    }

    fn parse(json: &Value) -> RunResult {
        RunResult::parse(json.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn side_files_are_needed_only_for_what_the_json_lacks() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = RunDir::new(temporary.path().to_owned());
        dir.write_coverage(&Coverage { failover_ms: Some(7), ..Coverage::default() }).unwrap();
        dir.add_warning(Warning::new(WarningKind::NoWrites, Vec::new(), 1, "no writes".to_owned())).unwrap();
        let mut older = parse(&summary_json(&dir));
        older.set_problems(vec![Problem::new(ProblemKind::Crash, "n1 crashed")]).unwrap();
        let json = serde_json::to_value(older.json()).unwrap();
        assert_eq!(json["coverage"]["failover_ms"], 7);
        assert_eq!(json["warning_details"][0]["message"], "no writes");

        temporary.close().unwrap();
        let whole = parse(&json);
        assert_eq!(whole.problems[0].kind, ProblemKind::Crash);
        assert_eq!(serde_json::to_value(whole.json()).unwrap(), json);
    }

    #[test]
    fn a_workload_without_histories_is_ignored() {
        let temporary = tempfile::tempdir().unwrap();
        let mut json = summary_json(&RunDir::new(temporary.path().to_owned()));
        json["workload"] = json!({"version": 1, "histories": []});
        assert_eq!(parse(&json).workload, None);
    }
}
