//! `ordeal kv member` and `ordeal kv transfer`. A change of members is planned as a whole, and then made in one group
//! at a time. An interrupted command can be repeated.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;

use super::outcome::{Printer, line_without_key, outcome_of};
use super::status::{addresses, names};
use super::{Exit, STATUS_TIMEOUT_DEFAULT, planning, with_codes};
use crate::client::Client;
use crate::config::{ClientConfig, Prefer};
use crate::error::ClientError;
use crate::survey::{Survey, SurveyError, freshest_groups, query_cluster};
use crate::topology::{GroupState, Membership, Plan, Refusal, Topology};
use crate::wire::address::resolve_member;
use crate::wire::{GroupId, GroupStatus, MemberChange, NodeId};

/// Default timeout per group. A new voter must first receive the whole state.
pub(super) const CHANGE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// Timeout for a group that has left, which has no data and must not hold up a change.
const LEFT_GROUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The hint after an unknown outcome.
const RETRY_HINT: &str = "it is safe to repeat the command, which reports when the change is done";

/// `ordeal kv member`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  ordeal kv member list --endpoints 127.0.0.1:7101
  ordeal kv member add n4=127.0.0.1:7104 --endpoints 127.0.0.1:7101")]
pub(super) struct MemberArgs {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum MemberCommand {
    /// Show each group's members, as its leader sees them
    #[command(after_help = with_codes("\
Examples:
  ordeal kv member list --endpoints 127.0.0.1:7101
  ordeal kv member list --json --endpoints 127.0.0.1:7101,127.0.0.1:7102"))]
    List,
    /// Add a node to all groups, or to the named ones; safe to repeat
    #[command(after_help = with_codes("\
Examples:
  ordeal kv member add n4=127.0.0.1:7104 --endpoints 127.0.0.1:7101
  ordeal kv member add n5=127.0.0.1:7105 --learner --endpoints 127.0.0.1:7101
  ordeal kv member add n6=127.0.0.1:7106 --group g0 --endpoints 127.0.0.1:7101

First start the node with `ordeal node start --join`, at an address that the others can reach. Nodes of
`ordeal cluster up` reach the host only with `--net proxy`. The node votes once it has caught up. To change
a node's address, add it again."))]
    Add {
        /// The node and its address
        #[arg(value_name = "NODE=HOST:PORT", value_parser = resolve_member)]
        member: (NodeId, SocketAddr),
        /// Add it as a non-voting learner
        #[arg(long)]
        learner: bool,
        /// Only this group; may be repeated. g0 holds no data, and every node is at least a learner there
        #[arg(long = "group", value_name = "GROUP", value_delimiter = ',')]
        groups: Vec<GroupId>,
    },
    /// Remove a node from all groups; safe to repeat
    #[command(after_help = with_codes("\
Examples:
  ordeal kv member remove n4 --endpoints 127.0.0.1:7101
  ordeal kv member remove n1 --timeout 10s --endpoints 127.0.0.1:7102

Its leaderships are transferred at once. Stop its process afterwards. Keep its data if it may return:
without the data, it needs a new id. Nothing changes if it is a group's last voter, or if the other voters that
are up would be no majority. If it votes in g0, a learner there is promoted."))]
    Remove {
        /// The node
        node: NodeId,
    },
    /// Give a node's place in each of its groups to another node; safe to repeat
    #[command(after_help = with_codes("\
Examples:
  ordeal kv member replace n1 n7=127.0.0.1:7107 --endpoints 127.0.0.1:7102
  ordeal kv member replace n1 n7=127.0.0.1:7107 --json

First start the new node with `ordeal node start --join`. The old one may be up or down. In each group, its vote
passes to the new one once that has caught up."))]
    Replace {
        /// The node that leaves
        old: NodeId,
        /// The new node and its address
        #[arg(value_name = "NODE=HOST:PORT", value_parser = resolve_member)]
        member: (NodeId, SocketAddr),
    },
}

/// `ordeal kv transfer`.
#[derive(Debug, Clone, Args)]
#[command(after_help = with_codes("\
Examples:
  ordeal kv transfer --endpoints 127.0.0.1:7101
  ordeal kv transfer --group g1 --to n2 --endpoints 127.0.0.1:7101"))]
pub(super) struct TransferArgs {
    /// Only this group [default: all of them]
    #[arg(long)]
    group: Option<GroupId>,
    /// The new leader [default: the most up-to-date voter]
    #[arg(long, value_name = "NODE")]
    to: Option<NodeId>,
}

/// A command's name and flags.
#[derive(Clone, Copy)]
struct Context<'a> {
    command: &'static str,
    endpoints: &'a [String],
    timeout: Option<Duration>,
}

impl Context<'_> {
    fn timeout(self) -> Duration {
        self.timeout.unwrap_or(CHANGE_TIMEOUT_DEFAULT)
    }

    fn client(self) -> Result<Client, ClientError> {
        Client::new(ClientConfig {
            deadline: self.timeout(),
            seed: u64::from(std::process::id()),
            prefer: Some(Prefer::Endpoint(0)),
            ..ClientConfig::new(self.endpoints)
        })
    }
}

pub(super) fn member(
    endpoints: &[String],
    timeout: Option<Duration>,
    args: &MemberArgs,
    printer: &mut Printer<'_>,
) -> Exit {
    let context = |command| Context { command, endpoints, timeout };
    match &args.command {
        MemberCommand::List => list(endpoints, timeout.unwrap_or(STATUS_TIMEOUT_DEFAULT), printer),
        MemberCommand::Add { member, learner, groups } => {
            let membership = if *learner { Membership::Learner } else { Membership::Voter };
            let address = member.1.to_string();
            change(context("member add"), Some(&address), printer, |topology| {
                topology.add((member.0, &address), membership, groups)
            })
        }
        MemberCommand::Remove { node } => {
            change(context("member remove"), None, printer, |topology| topology.remove(*node))
        }
        MemberCommand::Replace { old, member } if *old == member.0 => printer
            .usage(&format!("{old} cannot replace itself"), "the new node needs an id that was never used"),
        MemberCommand::Replace { old, member } => {
            let address = member.1.to_string();
            change(context("member replace"), Some(&address), printer, |topology| {
                topology.replace(*old, (member.0, &address))
            })
        }
    }
}

/// Plans a change and takes its steps, up to the first failure.
fn change(
    context: Context<'_>,
    newcomer: Option<&str>,
    printer: &mut Printer<'_>,
    plan: impl Fn(&mut Topology) -> Result<Plan, Refusal>,
) -> Exit {
    let command = context.command;
    let decide = |survey: &Survey| {
        let plan = plan(&mut survey.topology.clone())?;
        if plan.steps.iter().any(|(_, change)| matches!(change, MemberChange::Replace { .. })) {
            survey.check_replace_is_supported()?;
        }
        Ok(plan)
    };
    let (plan, survey) = match planning::plan(context.endpoints, newcomer, context.timeout(), printer, decide)
    {
        Ok(planned) => planned,
        Err(SurveyError::Client(error)) => return failed(command, None, &error, RETRY_HINT, printer),
        Err(SurveyError::Refused(refusal)) => {
            return printer.not_done(command, &refusal.to_string(), &planning::hint(&refusal));
        }
    };
    let endpoints = survey.endpoints();
    for (group, change) in &plan.steps {
        let has_left = survey.topology.groups[group].state == GroupState::Left;
        let timeout = if has_left { context.timeout().min(LEFT_GROUP_TIMEOUT) } else { context.timeout() };
        let goal = goal_of(change);
        let on_delay = |obstacle: Option<&str>| print_waiting(*group, &goal, obstacle, printer);
        // A new client for each step, because it learns of the members that the last one added only by a handshake.
        let client = Context { endpoints: &endpoints, timeout: Some(timeout), ..context }.client();
        match client.and_then(|mut client| client.change_members_with_progress(*group, change, on_delay)) {
            Ok(_) => print_done(command, *group, &goal, printer),
            Err(error) if has_left => print_skipped(*group, &error.to_string(), printer),
            Err(error) => {
                return failed(command, Some(*group), &error, &hint_if_unknown(change), printer);
            }
        }
    }
    for (group, refusal) in &plan.skipped {
        print_skipped(*group, &refusal.to_string(), printer);
    }
    Exit::Done
}

fn goal_of(change: &MemberChange) -> String {
    match change {
        MemberChange::Add { node, .. } => format!("{node} is a voter"),
        MemberChange::AddLearner { node, .. } => format!("{node} is a learner"),
        MemberChange::Remove { node } => format!("{node} is not a member"),
        MemberChange::Replace { old, new } => format!("{new} is a voter in place of {old}"),
    }
}

/// An unreachable or rejected node never catches up, and only its own log says why.
fn hint_if_unknown(change: &MemberChange) -> String {
    let check = |node| {
        format!(
            "check in its log that {node} runs with this cluster's id and is reachable, then repeat the command"
        )
    };
    match change {
        MemberChange::Add { node, .. } => {
            format!("{}; to undo it: ordeal kv member remove {node}", check(node))
        }
        MemberChange::Replace { new, .. } => check(new),
        MemberChange::AddLearner { .. } | MemberChange::Remove { .. } => RETRY_HINT.to_owned(),
    }
}

pub(super) fn transfer(
    endpoints: &[String],
    timeout: Option<Duration>,
    args: &TransferArgs,
    printer: &mut Printer<'_>,
) -> Exit {
    let context = Context { command: "transfer", endpoints, timeout };
    let mut client = match context.client() {
        Ok(client) => client,
        Err(error) => return failed(context.command, None, &error, RETRY_HINT, printer),
    };
    let groups = match args.group.map_or_else(|| client.groups(), |group| Ok(vec![group])) {
        Ok(groups) => groups,
        Err(error) => return failed(context.command, None, &error, RETRY_HINT, printer),
    };
    for group in groups {
        let on_delay =
            |obstacle: Option<&str>| print_waiting(group, "the leadership has moved", obstacle, printer);
        match client.transfer_with_progress(group, args.to, on_delay) {
            Ok(leader) => print_done(context.command, group, &format!("{leader} leads"), printer),
            Err(error) => return failed(context.command, Some(group), &error, RETRY_HINT, printer),
        }
    }
    Exit::Done
}

fn print_waiting(group: GroupId, goal: &str, obstacle: Option<&str>, printer: &mut Printer<'_>) {
    let suffix = obstacle.map_or_else(String::new, |obstacle| format!(" ({obstacle})"));
    printer.diagnostic(&format!("{group}: waiting until {goal}{suffix}"), Exit::Done);
}

fn print_done(command: &str, group: GroupId, message: &str, printer: &mut Printer<'_>) {
    if printer.json {
        let mut line = line_without_key(command, "done");
        line.insert("group".into(), json!(group.to_string()));
        line.insert("what".into(), json!(message));
        printer.line(&line, Exit::Done);
    } else {
        printer.result(format!("{group}: {message}\n").as_bytes(), Exit::Done);
    }
}

/// Only a warning, because the group is not needed unless it rejoins.
fn print_skipped(group: GroupId, reason: &str, printer: &mut Printer<'_>) {
    printer.diagnostic(
        &format!("warning: {group} has left the cluster and was not changed: {reason}"),
        Exit::Done,
    );
}

fn failed(
    command: &str,
    group: Option<GroupId>,
    error: &ClientError,
    hint_if_unknown: &str,
    printer: &mut Printer<'_>,
) -> Exit {
    let (name, exit) = outcome_of(error);
    if printer.json {
        let mut line = line_without_key(command, name);
        line.extend(group.map(|group| ("group".to_owned(), json!(group.to_string()))));
        line.insert("error".into(), json!(error.to_string()));
        printer.line(&line, exit);
    }
    let suffix = group.map_or_else(String::new, |group| format!(" {group}"));
    let hint = match error {
        ClientError::Unknown(_) => hint_if_unknown,
        ClientError::Config(_) => "an endpoint is host:port, like 127.0.0.1:7101",
        ClientError::Refused { .. } => "see: ordeal kv member list",
        ClientError::TooLong { .. }
        | ClientError::Txn(_)
        | ClientError::Strangers(_)
        | ClientError::Unavailable(_)
        | ClientError::Node { .. } => "`ordeal kv status` with the same endpoints shows which nodes answer",
    };
    printer.diagnostic(&format!("error: {command}{suffix}: {error}\nhint: {hint}"), exit)
}

fn list(endpoints: &[String], timeout: Duration, printer: &mut Printer<'_>) -> Exit {
    let (statuses, _) = query_cluster(endpoints, None, timeout);
    let groups = freshest_groups(&statuses);
    if groups.is_empty() {
        return printer.not_done(
            "member list",
            "no node answers",
            "is the cluster up? `ordeal cluster up` starts one",
        );
    }
    if printer.json {
        for group in groups.values() {
            let mut line = line_without_key("member list", "done");
            line.insert("group".into(), json!(group.group.to_string()));
            line.insert("leader".into(), json!(group.leader.map(|leader| leader.to_string())));
            line.insert("voters".into(), json!(names(&group.voters)));
            line.insert("outgoing".into(), json!(names(&group.outgoing)));
            line.insert("learners".into(), json!(names(&group.learners)));
            line.insert("addresses".into(), json!(addresses(group)));
            printer.line(&line, Exit::Done);
        }
        return Exit::Done;
    }
    let text: String = groups.into_values().flat_map(rows).collect();
    printer.result(text.as_bytes(), Exit::Done)
}

fn rows(group: &GroupStatus) -> impl Iterator<Item = String> {
    group.members.iter().map(|(node, address)| {
        let (voter, old) = (group.voters.contains(node), group.outgoing.contains(node));
        let role = match (voter, old) {
            (true, true) => "voter",
            (true, false) if !group.outgoing.is_empty() => "voter, coming",
            (true, false) => "voter",
            (false, true) => "voter, going",
            (false, false) => "learner",
        };
        let leader_mark = if group.leader == Some(*node) { "  leader" } else { "" };
        format!("{}  {node}  {address}  {role}{leader_mark}\n", group.group)
    })
}
