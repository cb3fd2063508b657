//! Describes what happened to a job, and names the faults that may have caused it.
//!
//! A job that never ran leaves no trace of when it was lost. Its *neighbours*, the jobs that were submitted around it
//! and did run, show when it was due. The suspects are the faults between its submission and their completion.

use ordeal_history::display::{counted, moment, printable, times};
use ordeal_system::op::Completion;

use super::{Finding, Job, REFUSED, REPEATED, STUCK, Window};
use crate::artifacts::FaultSpan;
use crate::artifacts::jobs::{JobEffect, JobsRecord};

/// The neighbours on each side. With several workers, the very next job may overtake this one.
const NEIGHBOURS: usize = 3;
/// The faults and runs that a sentence lists, and the jobs and faults that an explanation lists.
const LISTED_MAX: usize = 4;
const EXPLAINED_MAX: usize = 20;

pub(super) struct Explainer<'a> {
    pub(super) record: &'a JobsRecord,
    /// In the order of their submission.
    pub(super) jobs: &'a [Job<'a>],
    pub(super) spans: &'a [FaultSpan],
}

pub(super) struct Explained {
    pub(super) sentence: String,
    pub(super) lines: Vec<String>,
    /// The job's submission, and then those of its neighbours.
    pub(super) operations: Vec<u64>,
    pub(super) window: Window,
}

/// The part of an explanation that depends on the anomaly.
struct Account<'a> {
    /// A sentence on what happened.
    text: String,
    /// Names the window.
    period: String,
    /// A sentence on the other jobs, or nothing. It comes last, because a terminal may cut it off.
    extent: String,
    from_ns: u64,
    until_ns: u64,
    neighbours: Vec<&'a Job<'a>>,
}

impl<'a> Explainer<'a> {
    /// Explains the first job of a finding.
    pub(super) fn explain(&self, finding: &Finding) -> Explained {
        let job = &self.jobs[finding.jobs[0]];
        let account = match finding.kind {
            REPEATED | REFUSED => self.of_runs(finding),
            _ => self.of_missing(finding),
        };
        let Account { text, period, extent, from_ns, until_ns, neighbours } = account;
        let faults = Vec::from_iter(self.spans.iter().filter(|span| span.in_force(from_ns, until_ns)));
        let suspects = match faults[..] {
            [] => format!("No fault fell {period}{}", self.nearest_faults(from_ns, until_ns)),
            [span] => format!("The only fault {period} was {}", fault(span)),
            _ => {
                let list = listed(&faults, LISTED_MAX, |span| fault(span));
                format!("Any of the {} faults {period} may be the cause: {list}", faults.len())
            }
        };

        let mut cited = [vec![job], neighbours].concat();
        let operations = cited.iter().map(|job| job.submit.id).collect();
        cited.sort_by_key(|job| job.submit.id);
        let mut lines = Vec::from_iter(cited.iter().map(|job| self.line(job)));
        if finding.jobs.len() > 1 {
            let ids = listed(&finding.jobs, EXPLAINED_MAX, |&at| self.jobs[at].id.to_string());
            lines.push(format!("the same happened to the jobs {ids}"));
        }
        if faults.len() > LISTED_MAX {
            lines.push(format!("the faults were {}", listed(&faults, EXPLAINED_MAX, |span| fault(span))));
        }
        let fault_starts_ns = faults.iter().map(|span| span.asked_ns()).collect();
        Explained {
            sentence: printable(&format!("{text} {suspects}{extent}")),
            lines: lines.iter().map(|line| printable(line)).collect(),
            operations,
            window: Window { from_ns, until_ns, fault_starts_ns, job: job.id },
        }
    }

    /// Names the faults on either side of a window that has none. The effect of one may last, and a job may be slower
    /// than its neighbours.
    fn nearest_faults(&self, from_ns: u64, until_ns: u64) -> String {
        let earlier =
            self.spans.iter().filter(|span| span.applied_ns() < from_ns).max_by_key(|span| span.undone_ns());
        let later = self.spans.iter().find(|span| span.applied_ns() > until_ns);
        let earlier = earlier.map(|span| format!("; before that came {}", fault(span)));
        let later = later.map(|span| format!("; next came {}", fault(span)));
        earlier.into_iter().chain(later).collect()
    }

    fn of_runs(&self, finding: &Finding) -> Account<'a> {
        let job = &self.jobs[finding.jobs[0]];
        let (what, total) = match finding.kind {
            REFUSED => {
                ("although the client reported that its submission had failed".to_owned(), "refused and ran")
            }
            _ => (format!("although the promise is {}", self.record.promise), "repeated"),
        };
        let extent = match finding.jobs.len() {
            1 => String::new(),
            count => format!(". In all, {count} jobs were {total}"),
        };
        Account {
            text: format!("job {} {}, {what}.", job.id, self.describe_runs(job)),
            period: "between its submission and its last run".to_owned(),
            extent,
            from_ns: job.submit.invoked_ns,
            until_ns: job.runs.last().map_or(job.submit.invoked_ns, |run| run.at_ns),
            neighbours: Vec::new(),
        }
    }

    fn of_missing(&self, finding: &Finding) -> Account<'a> {
        let at = finding.jobs[0];
        let job = &self.jobs[at];
        let has_run = |job: &&Job<'_>| !job.runs.is_empty();
        let before = self.jobs[..at].iter().rev().filter(has_run).take(NEIGHBOURS);
        let accepted_ns = job.submit.returned_ns.unwrap_or(job.submit.invoked_ns);
        // A job that was submitted at the same time may be ahead of it in the queue.
        let later = self.jobs[at..].iter().filter(|job| job.submit.invoked_ns >= accepted_ns);
        let after = Vec::from_iter(later.filter(has_run).take(NEIGHBOURS));
        let is_last = after.is_empty();
        let neighbours = Vec::from_iter(before.chain(after));
        let completed_ns = neighbours.iter().map(|job| job.runs[0].at_ns).max().unwrap_or(accepted_ns);

        let mut nodes = Vec::from_iter(neighbours.iter().map(|job| self.name(&job.runs[0].node)));
        nodes.sort_unstable();
        nodes.dedup();
        let receiver = job.submit.node.as_ref().map_or("the system", |node| self.name(node));
        let text =
            format!("job {} never ran, although {receiver} accepted it at {}.", job.id, moment(accepted_ns));
        let (period, until_ns) = match self.record.wait.filter(|_| is_last) {
            Some(wait) => ("after its submission".to_owned(), wait.from_ns),
            None => {
                let place = format!(
                    "on {} at {}",
                    listed(&nodes, LISTED_MAX, ToString::to_string),
                    moment(completed_ns)
                );
                (
                    format!("between its submission and its neighbours' completion ({place})"),
                    completed_ns.max(accepted_ns),
                )
            }
        };

        let accepted = counted(self.jobs.iter().filter(|job| job.is_accepted()).count(), "accepted job");
        let which = if finding.kind == STUCK { "The last" } else { "In all," };
        let idle_s = self.record.wait.map_or(0, |wait| wait.idle_timeout_ms / 1_000);
        let extent = format!(
            ". {which} {} of {accepted} never ran, and none finished for {idle_s} s (`idle_timeout` in [jobs], or else `recovery_timeout`)",
            finding.jobs.len()
        );
        Account { text, period, extent, from_ns: job.submit.invoked_ns, until_ns, neighbours }
    }

    fn line(&self, job: &Job<'_>) -> String {
        let outcome = match job.submit.completion {
            Completion::Failed(_) => "refused",
            Completion::Unknown(_) => "outcome unknown",
            _ => "accepted",
        };
        let submitted = moment(job.submit.invoked_ns);
        format!(
            "#{} job {} was submitted at {submitted} ({outcome}), and {}",
            job.submit.id,
            job.id,
            self.describe_runs(job)
        )
    }

    fn describe_runs(&self, job: &Job<'_>) -> String {
        let place = |run: &&JobEffect| format!("on {} at {}", self.name(&run.node), moment(run.at_ns));
        match &job.runs[..] {
            [] => "never ran".to_owned(),
            [run] => format!("ran {}", place(run)),
            runs => format!("ran {}, {}", times(runs.len()), listed(runs, LISTED_MAX, place)),
        }
    }

    fn name(&self, node: &'a str) -> &'a str {
        self.record.hostnames.get(node).map_or(node, String::as_str)
    }
}

fn fault(span: &FaultSpan) -> String {
    format!("{} at {}", span.name, moment(span.asked_ns()))
}

/// Lists at most `max` items, as in `a, b and 3 more`.
fn listed<T>(items: &[T], max: usize, describe: impl Fn(&T) -> String) -> String {
    let mut words = Vec::from_iter(items.iter().take(max).map(describe));
    if items.len() > max {
        words.push(format!("{} more", items.len() - max));
    }
    match words.split_last() {
        Some((last, rest @ [_, ..])) => format!("{} and {last}", rest.join(", ")),
        _ => words.concat(),
    }
}
