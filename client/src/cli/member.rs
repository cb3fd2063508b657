//! `ordeal kv member` and `ordeal kv transfer`. Groups are changed one at a time, and an interrupted command
//! can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;

use super::memberships::{Membership, Memberships, Survey};
use super::outcome::{Printer, line_without_key, outcome_of};
use super::status::{addresses, names, query_statuses};
use super::{Exit, STATUS_TIMEOUT_DEFAULT, with_codes};
use crate::client::Client;
use crate::config::{ClientConfig, Prefer};
use crate::error::ClientError;
use crate::shards::CONTROLLER;
use crate::wire::address::resolve_member;
use crate::wire::{GroupId, GroupStatus, MemberChange, NodeId, NodeStatus, RoleName};

/// Default timeout per group. A new voter must first receive the whole state.
pub(super) const CHANGE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// How long a node may take to report its groups before a change.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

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
without the data, it needs a new id. A group refuses if the other voters that are up would be no majority."))]
    Remove {
        /// The node
        node: NodeId,
    },
    /// Give a node's place in each of its groups to another node; safe to repeat
    #[command(after_help = with_codes("\
Examples:
  ordeal kv member replace n1 n7=127.0.0.1:7107 --endpoints 127.0.0.1:7102
  ordeal kv member replace n1 n7=127.0.0.1:7107 --json

First start the new node with `ordeal node start --join`. The old one may be up or down, and is removed once the
new one has caught up."))]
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
    fn config(self) -> ClientConfig {
        ClientConfig {
            deadline: self.timeout.unwrap_or(CHANGE_TIMEOUT_DEFAULT),
            seed: u64::from(std::process::id()),
            prefer: Some(Prefer::Endpoint(0)),
            ..ClientConfig::new(self.endpoints)
        }
    }
}

/// The groups that a command changes.
#[derive(PartialEq, Eq)]
enum Scope {
    Only(Vec<GroupId>),
    /// Those that have not left the cluster.
    Active,
    /// All, in the order for a node that comes.
    Adding,
    /// All, in the order for a node that goes.
    Removing(NodeId),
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
            let context = context("member add");
            let membership = if *learner { Membership::Learner } else { Membership::Voter };
            if groups.is_empty() {
                return add(context, *member, Scope::Adding, |_| membership, printer);
            }
            add_to_some(
                context,
                *member,
                |survey| survey.memberships_in(groups, member.0, membership),
                printer,
            )
        }
        MemberCommand::Remove { node } => remove(context("member remove"), *node, printer),
        MemberCommand::Replace { old, member } if *old == member.0 => printer
            .usage(&format!("{old} cannot replace itself"), "the new node needs an id that was never used"),
        // The old node goes last, so that a repeated command still finds its groups.
        MemberCommand::Replace { old, member } => {
            let context = context("member replace");
            match add_to_some(context, *member, |survey| survey.memberships_of(*old, member.0), printer) {
                Exit::Done => remove(context, *old, printer),
                failure => failure,
            }
        }
    }
}

/// Adds a node to the groups that `choose` finds in a survey of the cluster.
fn add_to_some(
    context: Context<'_>,
    member: (NodeId, SocketAddr),
    choose: impl FnOnce(&Survey) -> Result<Memberships, String>,
    printer: &mut Printer<'_>,
) -> Exit {
    let active = match Client::new(context.config()).and_then(|mut client| client.groups()) {
        Ok(active) => active,
        Err(error) => return failed(context.command, None, &error, RETRY_HINT, printer),
    };
    match choose(&Survey { active, groups: freshest_groups(context.endpoints, SURVEY_TIMEOUT) }) {
        Ok(memberships) => add(
            context,
            member,
            Scope::Only(memberships.keys().copied().collect()),
            |group| memberships[&group],
            printer,
        ),
        Err(error) => printer.not_done(context.command, &error, "see: ordeal kv member list"),
    }
}

fn add(
    context: Context<'_>,
    member: (NodeId, SocketAddr),
    scope: Scope,
    membership_in: impl Fn(GroupId) -> Membership,
    printer: &mut Printer<'_>,
) -> Exit {
    let (node, address) = member;
    for_groups(context, scope, &hint_for_new_member(node), printer, |client, group, printer| {
        let address = address.to_string();
        let (change, goal) = match membership_in(group) {
            Membership::Voter => (MemberChange::Add { node, address }, format!("{node} is a voter")),
            Membership::Learner => {
                (MemberChange::AddLearner { node, address }, format!("{node} is a learner"))
            }
        };
        change_group(client, group, &change, goal, printer)
    })
}

fn remove(context: Context<'_>, node: NodeId, printer: &mut Printer<'_>) -> Exit {
    for_groups(context, Scope::Removing(node), RETRY_HINT, printer, |client, group, printer| {
        change_group(
            client,
            group,
            &MemberChange::Remove { node },
            format!("{node} is not a member"),
            printer,
        )
    })
}

fn change_group(
    client: &mut Client,
    group: GroupId,
    change: &MemberChange,
    goal: String,
    printer: &mut Printer<'_>,
) -> Result<String, ClientError> {
    let on_delay = |obstacle: Option<&str>| print_waiting(group, &goal, obstacle, printer);
    client.change_members_with_progress(group, change, on_delay)?;
    Ok(goal)
}

/// An unreachable or rejected node never catches up, and only its own log says why.
fn hint_for_new_member(node: NodeId) -> String {
    format!(
        "check in its log that {node} runs with this cluster's id and is reachable, then repeat the \
         command; to undo it: ordeal kv member remove {node}"
    )
}

pub(super) fn transfer(
    endpoints: &[String],
    timeout: Option<Duration>,
    args: &TransferArgs,
    printer: &mut Printer<'_>,
) -> Exit {
    let context = Context { command: "transfer", endpoints, timeout };
    let scope = args.group.map_or(Scope::Active, |group| Scope::Only(vec![group]));
    for_groups(context, scope, RETRY_HINT, printer, |client, group, printer| {
        let on_delay =
            |obstacle: Option<&str>| print_waiting(group, "the leadership has moved", obstacle, printer);
        client.transfer_with_progress(group, args.to, on_delay).map(|leader| format!("{leader} leads"))
    })
}

/// Runs the action on each group, and stops at the first failure.
fn for_groups(
    context: Context<'_>,
    scope: Scope,
    hint: &str,
    printer: &mut Printer<'_>,
    action: impl Fn(&mut Client, GroupId, &mut Printer<'_>) -> Result<String, ClientError>,
) -> Exit {
    let command = context.command;
    let config = context.config();
    let mut client = match Client::new(config.clone()) {
        Ok(client) => client,
        Err(error) => return failed(command, None, &error, hint, printer),
    };
    let removed = if let Scope::Removing(node) = scope { Some(node) } else { None };
    let is_removal = removed.is_some();
    let includes_left = is_removal || scope == Scope::Adding;
    let groups = match scope {
        Scope::Only(groups) => Ok(groups),
        Scope::Active | Scope::Adding | Scope::Removing(_) => client.groups(),
    };
    let mut groups = match groups {
        Ok(groups) => groups,
        Err(error) => return failed(command, None, &error, hint, printer),
    };
    // Include groups that have left, since they may rejoin. Only their members know them.
    let left = if includes_left { others(&config, &groups, removed) } else { BTreeMap::new() };
    // A node joins the controller group first and leaves it last.
    if is_removal && groups.first() == Some(&CONTROLLER) {
        groups.rotate_left(1);
    }
    let mut done: Vec<String> = Vec::new();
    for group in groups {
        match action(&mut client, group, printer) {
            Err(error) => {
                let exit = failed(command, Some(group), &error, hint, printer);
                if !done.is_empty() {
                    printer
                        .diagnostic(&format!("the change is already complete in {}", done.join(" ")), exit);
                }
                return exit;
            }
            Ok(message) => print_done(command, group, &message, printer),
        }
        done.push(group.to_string());
    }
    for (group, mut client) in left {
        match action(&mut client, group, printer) {
            Ok(message) => print_done(command, group, &message, printer),
            // Only a warning: this group is not needed unless it rejoins.
            Err(error) => {
                let message = format!("warning: {group} has left the cluster and was not changed: {error}");
                printer.diagnostic(&message, Exit::Done);
            }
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

/// The groups not in `known`, each with a client for its members. A group ends with its last member, so one that
/// has only the `removed` node needs no change.
fn others(config: &ClientConfig, known: &[GroupId], removed: Option<NodeId>) -> BTreeMap<GroupId, Client> {
    let mut members: BTreeMap<GroupId, BTreeSet<String>> = BTreeMap::new();
    for group in freshest_groups(&config.endpoints, STATUS_TIMEOUT_DEFAULT) {
        if group.members.iter().all(|(node, _)| Some(*node) == removed) {
            continue;
        }
        let addresses = group.members.into_iter().map(|(_, address)| address);
        members.entry(group.group).or_default().extend(addresses);
    }
    members.retain(|group, members| !members.is_empty() && !known.contains(group));
    let client = |(group, members): (GroupId, BTreeSet<String>)| {
        let endpoints = members.into_iter().collect();
        Some((group, Client::new(ClientConfig { endpoints, prefer: None, ..config.clone() }).ok()?))
    };
    members.into_iter().filter_map(client).collect()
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

/// The status of all reachable nodes, including those that the endpoints name.
fn cluster_statuses(endpoints: &[String], timeout: Duration) -> Vec<NodeStatus> {
    let statuses = query_statuses(endpoints, timeout);
    let mut nodes: Vec<_> = statuses.iter().filter_map(|(_, answer)| answer.as_ref().ok()).cloned().collect();
    // The leader may not be among the endpoints.
    let members = nodes.iter().flat_map(|node| &node.groups).flat_map(|group| &group.members);
    let mut others: Vec<String> = members.map(|(_, address)| address.clone()).collect();
    others.sort_unstable();
    others.dedup();
    others.retain(|address| !endpoints.contains(address));
    nodes.extend(query_statuses(&others, timeout).into_iter().filter_map(|(_, answer)| answer.ok()));
    nodes
}

/// Each group as seen by its leader, or else by its most up-to-date replica.
fn freshest_groups(endpoints: &[String], timeout: Duration) -> Vec<GroupStatus> {
    let mut groups: Vec<GroupStatus> = Vec::new();
    for group in cluster_statuses(endpoints, timeout).into_iter().flat_map(|node| node.groups) {
        let freshness = |group: &GroupStatus| (group.term, group.role == RoleName::Leader, group.commit);
        match groups.iter_mut().find(|known| known.group == group.group) {
            Some(known) if freshness(known) < freshness(&group) => *known = group,
            Some(_) => {}
            None => groups.push(group),
        }
    }
    groups.sort_by_key(|group| group.group);
    groups
}

fn list(endpoints: &[String], timeout: Duration, printer: &mut Printer<'_>) -> Exit {
    let groups = freshest_groups(endpoints, timeout);
    if groups.is_empty() {
        if printer.json {
            let mut line = line_without_key("member list", "not_done");
            line.insert("error".into(), json!("no node answers"));
            printer.line(&line, Exit::NotDone);
        }
        let hint = "is the cluster up? `ordeal cluster up` starts one";
        return printer
            .diagnostic(&format!("error: member list: no node answers\nhint: {hint}"), Exit::NotDone);
    }
    if printer.json {
        for group in &groups {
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
    let text: String = groups.iter().flat_map(rows).collect();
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
