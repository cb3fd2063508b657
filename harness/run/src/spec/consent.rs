//! Decides what a run may do to a cluster that is already running. It has no I/O.
//!
//! * A fault needs its kind's name on a command line. Neither a default, nor `all`, nor a file stands for that name.
//! * The kinds are those that cannot cost a node its data, and that end by themselves.
//! * A setting that needs the lab is an error, and is never ignored.

use anyhow::{bail, ensure};
use ordeal_cluster::observe::Kind;
use ordeal_lab::NetChoice;
use ordeal_plan::FaultKind::{Kill, Partition, Pause, PauseClients};
use ordeal_plan::{Entry, FaultKind, FaultSelection, KindSet, Options, Start, has_episodes, kinds_of};

use super::LoadedRequest;

const POSSIBLE: [FaultKind; 4] = [Kill, Pause, Partition, PauseClients];
const EXAMPLE: &str = "--faults kill,pause,partition";

/// Returns the kinds that a list permits.
pub fn permitted_kinds(list: Option<FaultSelection>) -> anyhow::Result<KindSet> {
    let Some(list) = list else { return Ok(KindSet::EMPTY) };
    ensure!(
        list.start == Start::Nothing,
        "--faults {list}: a running cluster gets only the kinds that you name\nhint: list them, as in {EXAMPLE}"
    );
    let possible: KindSet = POSSIBLE.into_iter().collect();
    if let Some(kind) = list.named.difference(possible).iter().next() {
        bail!("fault `{kind}` needs nodes that Ordeal starts\nhint: a running cluster takes {EXAMPLE}");
    }
    Ok(list.kinds().intersection(possible))
}

/// Narrows a request to what the user has asked for, and returns the kinds that the run may have. `written` are the entries
/// of its schedule.
pub(super) fn restrict(
    request: &mut LoadedRequest,
    options: &mut Options,
    written: Option<&[Entry]>,
) -> anyhow::Result<KindSet> {
    check_settings(request, options)?;
    let permitted = permitted_kinds(request.flags.permitted_faults.or(request.named_faults))?;
    let wanted = match (written, options.episode_faults) {
        (Some(entries), _) if !has_episodes(entries) => kinds_of(entries),
        (Some(_), Some(stored)) if stored.start == Start::Nothing => permitted_kinds(Some(stored))?,
        (Some(_), _) => {
            ensure!(
                !permitted.is_empty(),
                "the schedule has episodes, but no fault is permitted\nhint: add {EXAMPLE}"
            );
            permitted
        }
        (None, _) => permitted_kinds(request.named_faults.or(request.flags.permitted_faults))?,
    };
    permitted_kinds(Some(FaultSelection::of(wanted.iter())))?;
    let missing = wanted.difference(permitted);
    ensure!(
        missing.is_empty(),
        "a running cluster gets only the faults that the command line names, and it lacks {missing}\nhint: add --faults {}",
        KindSet::bases_of(&wanted.families()).names().join(",")
    );
    for trigger in written.unwrap_or_default().iter().flat_map(Entry::event_triggers) {
        let is_of_network =
            matches!(trigger.pattern.kind, Kind::Connect | Kind::Disconnect | Kind::Send | Kind::Receive);
        ensure!(
            !is_of_network && !trigger.is_of_disks(),
            "the trigger `{}` needs nodes that Ordeal starts\nhint: wait for a log line or a change of leader",
            trigger.to_string().trim_end_matches(':')
        );
    }
    request.faults = FaultSelection::exactly(wanted);
    if written.is_some_and(has_episodes) {
        options.episode_faults = Some(request.faults);
    }
    // Planning asks the machine nothing about this backend, and finds that it has no disks and no packets.
    request.environment.net = NetChoice::Proxy;
    request.flags.audit = Some(false);
    options.audit = Some(false);
    options.action_interval.get_or_insert_default();
    Ok(wanted)
}

fn check_settings(request: &LoadedRequest, options: &Options) -> anyhow::Result<()> {
    let settings = [
        ("--speed", options.speed().is_fast()),
        ("--upgrade-from", options.upgrade_from.is_some()),
        ("--audit", options.audit == Some(true)),
        ("--disk-model", options.disk_model.is_some()),
        ("--stall-at", options.has_stalls()),
        ("--node-bin", options.node_bin.is_some()),
        ("--node-arg", !options.node_args.is_empty()),
        ("--groups", options.groups.is_some_and(|groups| groups != 1)),
        ("--replicas", options.replicas.is_some()),
        ("--tls", options.tls == Some(true)),
        ("--net", request.environment.net != NetChoice::Auto),
        ("--pcap", request.environment.pcap),
        ("--stop-at-violation", request.checks.stop_at_violation),
    ];
    if let Some((flag, _)) = settings.iter().find(|(_, is_set)| *is_set) {
        bail!(
            "{flag} needs nodes that Ordeal starts, and this cluster is already running\nhint: leave it out"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ordeal_plan::Schedule;

    use super::*;
    use crate::request::RunRequest;

    /// Returns the kinds of a run with these flags and this schedule, or the error.
    fn decide(flags: &str, schedule: Option<&str>) -> String {
        let flags = Vec::from_iter(flags.split_whitespace().map(str::to_owned));
        let mut request = RunRequest::parse(&flags).unwrap().load("runs".into()).ok().unwrap();
        let schedule = schedule.map(|text| text.parse::<Schedule>().unwrap());
        let mut options = request.options().over(schedule.clone().unwrap_or_default().options);
        match restrict(&mut request, &mut options, schedule.as_ref().map(|it| &it.entries[..])) {
            Ok(kinds) => format!("[{}]", kinds.names().join(",")),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn only_a_name_on_the_command_line_permits_a_fault() {
        let (kill, episode) = (Some("1 kill n1 for 1"), "0 episode walk seed 1 for 1");
        for (flags, schedule, expected) in [
            ("", None, "[]"),
            ("--faults none", None, "[]"),
            ("--faults kill,partition", None, "[kill,partition]"),
            ("--faults all", None, "only the kinds that you name"),
            ("--faults -power", None, "only the kinds that you name"),
            ("--faults kill,power", None, "`power` needs nodes that Ordeal starts"),
            ("--faults stop", None, "`stop` needs nodes that Ordeal starts"),
            ("", kill, "add --faults kill"),
            ("--faults pause", kill, "it lacks kill"),
            ("--faults pause,kill", kill, "[kill]"),
            ("--faults kill", Some("1 damage n1 rot for 1"), "`damage` needs nodes"),
            ("", Some(episode), "no fault is permitted"),
            ("--faults kill", Some(episode), "[kill]"),
            ("--faults kill", Some(&format!("set faults kill,partition\n{episode}")), "it lacks partition"),
            ("", Some("set permitted-faults kill\n1 kill n1 for 1"), "add --faults kill"),
            // A night passes on its own list, which its profiles can only narrow.
            ("--permitted-faults kill,partition", None, "[kill,partition]"),
            ("--permitted-faults kill,partition --faults kill", None, "[kill]"),
            ("--permitted-faults none --faults kill", None, "it lacks kill"),
            ("--speed 2", None, "--speed needs nodes"),
        ] {
            let decision = decide(flags, schedule);
            assert!(decision.contains(expected), "{flags} with {schedule:?}: {decision}");
        }
    }
}
