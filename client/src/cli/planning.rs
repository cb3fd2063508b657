//! Surveys the cluster and plans a change, for the commands that change members or groups. Nodes that do not answer get
//! some time before they cause a refusal.

use std::thread;
use std::time::{Duration, Instant};

use super::Exit;
use super::outcome::Printer;
use crate::survey::{Survey, SurveyError};
use crate::topology::Refusal;

/// How long a change waits for a node that may just be restarting.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the first survey that `decide` accepts, and its result. A group without a majority is awaited for `timeout`.
pub(super) fn plan<T>(
    endpoints: &[String],
    newcomer: Option<&str>,
    timeout: Duration,
    printer: &mut Printer<'_>,
    decide: impl Fn(&Survey) -> Result<T, Refusal>,
) -> Result<(T, Survey), SurveyError> {
    let started = Instant::now();
    let mut is_announced = false;
    loop {
        let survey =
            Survey::take(endpoints, newcomer, timeout.saturating_sub(started.elapsed()).max(RETRY_INTERVAL));
        let refusal = match survey.and_then(|survey| Ok((decide(&survey)?, survey))) {
            Err(SurveyError::Refused(refusal)) if refusal.is_for_lack_of_nodes() => refusal,
            outcome => return outcome,
        };
        let waited = started.elapsed();
        if waited + RETRY_INTERVAL >= timeout {
            return Err(refusal.into());
        }
        if waited >= GRACE_PERIOD {
            let Refusal::NoMajority { group, down } = &refusal else { return Err(refusal.into()) };
            if !is_announced {
                printer.diagnostic(&format!("{group}: waiting until it has a majority ({down})"), Exit::Done);
                is_announced = true;
            }
        }
        thread::sleep(RETRY_INTERVAL);
    }
}

/// Returns the remedy for a refusal.
pub(super) fn hint(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Unreachable(_) => {
            "first start it with `ordeal node start --join` and this cluster's id".to_owned()
        }
        Refusal::NoMajority { .. } => {
            "nothing has changed; start those nodes, and repeat the command".to_owned()
        }
        Refusal::LosesMajority { .. } | Refusal::NoSuccessor { .. } => {
            "nothing has changed; first start, replace or remove the unreachable nodes".to_owned()
        }
        Refusal::LastVoter { group, .. } => {
            format!("replace the node, or first move the shards away: ordeal kv groups leave {group}")
        }
        Refusal::LosesReplica { .. } => {
            "name a new node; `ordeal kv member remove` removes one without a replacement".to_owned()
        }
        Refusal::TooOld(_) => {
            "nothing has changed; upgrade all nodes, or run `kv member add` and then `kv member remove`"
                .to_owned()
        }
        Refusal::UnknownGroup(_)
        | Refusal::UnknownNode(_)
        | Refusal::IsVoter { .. }
        | Refusal::TooManyMembers(_) => "see: ordeal kv member list".to_owned(),
    }
}
