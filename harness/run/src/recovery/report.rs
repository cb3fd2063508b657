//! Says what the check of recovery waits for, and turns what has outlasted the wait into problems.

use std::time::Duration;

use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_output::checks;
use ordeal_output::problem::signature::normalize;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_results::artifacts::Event;

use super::flaws::Flaw;
use super::{Ability, Check, LONG_WAIT, Missing, must_serve};

impl Check<'_> {
    /// Reports what is stuck. A node that other programs have crowded out may merely be unable to keep up.
    pub(super) fn report(&mut self, missing: &Missing, limit: Duration, was_crowded_out: bool) {
        let session = &self.run.session;
        if let Some(Flaw { text, doubt: Some(doubt), .. }) = self.flaws.first() {
            session.report_missed(checks::Check::Recovery, format!("{text}; {doubt}"));
            self.state.doubts_failover = true;
            return;
        }
        if self.survey.takes_writes || must_serve(self.cluster) {
            for problem in self.problems(missing, limit) {
                if was_crowded_out {
                    let text = format!("the machine was too busy to tell why {}", problem.message);
                    session.report_missed(checks::Check::Recovery, text);
                    continue;
                }
                let since_ns = session.ns_of(self.since);
                let reason = problem.message.clone();
                session.report_stuck(problem);
                let event = Event::NotRecovered { at_ns: session.now_ns(), since_ns, reason };
                session.report_error(session.events.write(&event).map_err(Into::into));
            }
        }
        self.write_off(missing);
        // Another fault could cure a flaw, or would only show it again.
        if self.survey.takes_writes && (self.state.has_flaw || !self.cluster.supervisor().has_quorum()) {
            session.stop.set();
        }
    }

    /// Stops expecting what is missing. The other nodes still get their final reads.
    pub(super) fn write_off(&mut self, missing: &Missing) {
        self.state.has_flaw |= !self.flaws.is_empty();
        if !self.survey.takes_writes {
            self.state.is_down = true;
            return;
        }
        for &node in missing.keys() {
            self.cluster.supervisor().mark_lost(node);
        }
    }

    /// Returns the problems that the run has if nothing gets better within `limit`.
    pub(super) fn problems(&self, missing: &Missing, limit: Duration) -> Vec<Problem> {
        let seconds = limit.as_secs();
        if !self.survey.takes_writes {
            let mut reason = format!("the cluster did not serve again within {seconds} s");
            for (node, ability) in missing.iter().filter(|(_, ability)| **ability <= Ability::ReportsStatus) {
                reason += &format!("\n({node} {})", ability.lack());
            }
            return vec![Problem::new(ProblemKind::NotRecovered, reason)];
        }
        let mut problems = Vec::new();
        for Flaw { text, symptom, error, node, .. } in &self.flaws {
            let problem =
                Problem::new(ProblemKind::NotRecovered, format!("after a wait of {seconds} s, {text}"));
            problems.push(Problem { node: *node, ..problem.with_symptom(symptom).quoting(error) });
        }
        for (&node, &ability) in missing {
            problems.push(Problem { node: Some(node), ..self.stuck_node(node, ability, seconds) });
        }
        problems
    }

    /// Says what the check waits for.
    pub(super) fn obstacle(&self, missing: &Missing) -> String {
        let is_cause = |ability: Ability| self.survey.takes_writes || ability <= Ability::ReportsStatus;
        match (missing.iter().find(|(_, ability)| is_cause(**ability)), self.flaws.first()) {
            (Some((&node, ability)), _) => {
                format!("{} {}", self.run.session.names.label(node), ability.lack())
            }
            (None, Some(flaw)) => flaw.text.clone(),
            (None, None) => "the cluster takes no writes".to_owned(),
        }
    }

    pub(super) fn announce(&self, missing: &Missing, stall: Duration, limit: Duration) {
        if self.since.elapsed() < LONG_WAIT {
            return;
        }
        let limit = self.wait_after_violation(missing).map_or(limit, |wait| wait.min(limit));
        let stall = stall.as_secs();
        let limit = limit.as_secs();
        let is_starved = self.survey.progress.elapsed().as_secs() > stall + LONG_WAIT.as_secs();
        let starved = if is_starved { ", not counting waits for a processor" } else { "" };
        let obstacle = self.obstacle(missing);
        let line =
            format!("waiting, because {obstacle} ({stall} of at most {limit} s without progress{starved})");
        // Until then, another thread shows the progress.
        if self.run.session.stop.is_set() {
            self.run.session.screen.progress(|| self.run.monitor.noting_violation(line.clone()));
        }
        *self.run.recovery.waiting_for.locked() = Some(line);
    }

    fn stuck_node(&self, node: NodeId, ability: Ability, seconds: u64) -> Problem {
        let mut reason =
            format!("{node} did not recover within {seconds} s without faults: it {}", ability.lack());
        // The signature does not depend on whether the system names its groups.
        let mut symptom = reason.clone();
        if ability == Ability::Applies
            && let Some((group, index, target)) = self.survey.lag(node)
        {
            symptom += &format!(" (g{group}: index {index} of {target})");
            let place = self.run.session.system.capabilities().group_phrase(" in ", group);
            reason += &format!(" (index {index} of {target}{place})");
        }
        let (subject, error) = self.evidence(node, ability);
        let subject = subject.map(|subject| printable(&format!(" (`{subject}`)"))).unwrap_or_default();
        let problem = Problem::new(ProblemKind::NotRecovered, format!("{reason}{subject}"));
        let problem = match ability {
            Ability::TakesWrites | Ability::ServesOldKeys => {
                problem.with_symptom(&format!("a node {}", ability.lack()))
            }
            _ => problem.with_symptom(&normalize(&format!("{symptom}{subject}"))),
        };
        problem.quoting(error.strip_prefix(&format!("{node}: ")).unwrap_or(&error))
    }
}
