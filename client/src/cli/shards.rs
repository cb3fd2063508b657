//! `ordeal kv shards` and `ordeal kv groups`. A change is conditional on the configuration that was read, so
//! concurrent administrators cannot overwrite each other. The command then waits for the migrations.
//! A join or a leave that was made before only waits, so an interrupted command can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;

use super::bar::bar;
use super::configuration::{as_json, as_text, members_as_json};
use super::joining::{Joining, NewGroups, split_new_and_rejoining};
use super::outcome::{Printer, line_without_key, outcome_of};
use super::{Exit, planning, with_codes};
use crate::client::Client;
use crate::config::{ClientConfig, DEADLINE_DEFAULT, Prefer};
use crate::error::ClientError;
use crate::shards::{creation_among, members_among};
use crate::survey::{Survey, SurveyError};
use crate::table::align;
use crate::topology::{GroupState, Refusal};
use crate::wire::{AdminChange, CommandId, Configuration, Decision, GroupId, RejectReason, ShardId};

/// Default timeout for a change's migrations. A group exports about 980 MB per minute.
const MOVES_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// The progress bar's refresh interval.
const BAR_INTERVAL: Duration = Duration::from_millis(100);

/// The hint when migrations outlast the command.
const BACKGROUND_HINT: &str = "the migrations continue in the background: ordeal kv shards show";

/// `ordeal kv shards`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  ordeal kv shards show --endpoints 127.0.0.1:7101
  ordeal kv shards move s7 g2 --endpoints 127.0.0.1:7101")]
pub(super) struct ShardsArgs {
    #[command(subcommand)]
    command: ShardsCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum ShardsCommand {
    /// Show the shards' owners and the migrations in progress
    #[command(after_help = with_codes("\
Examples:
  ordeal kv shards show --endpoints 127.0.0.1:7101
  ordeal kv shards show --number 3 --json --endpoints 127.0.0.1:7101"))]
    Show {
        /// Show this configuration [default: the latest]
        #[arg(long)]
        number: Option<u64>,
        /// Keep printing new configurations until interrupted
        #[arg(long, conflicts_with = "number")]
        watch: bool,
    },
    /// Migrate a shard to another group while it stays online, and wait for completion
    #[command(after_help = with_codes("\
Examples:
  ordeal kv shards move s7 g2 --endpoints 127.0.0.1:7101
  ordeal kv shards move s7 g2 --no-wait --endpoints 127.0.0.1:7101

It stays there until the next `groups join` or `groups leave` rebalances the shards."))]
    Move {
        /// The shard
        shard: ShardId,
        /// The target group
        to: GroupId,
        /// Do not wait for the migration
        #[arg(long)]
        no_wait: bool,
    },
    /// Cancel a shard's migration, moving it back if necessary
    #[command(after_help = with_codes("\
Examples:
  ordeal kv shards cancel s7 --endpoints 127.0.0.1:7101
  ordeal kv shards cancel s7 --no-wait --endpoints 127.0.0.1:7101"))]
    Cancel {
        /// The shard
        shard: ShardId,
        /// Do not wait for the migration
        #[arg(long)]
        no_wait: bool,
    },
}

/// `ordeal kv groups`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  ordeal kv groups list --endpoints 127.0.0.1:7101
  ordeal kv groups leave g2 --endpoints 127.0.0.1:7101")]
pub(super) struct GroupsArgs {
    #[command(subcommand)]
    command: GroupsCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum GroupsCommand {
    /// Show the data groups with their members and shard counts
    #[command(after_help = with_codes("\
Examples:
  ordeal kv groups list --endpoints 127.0.0.1:7101
  ordeal kv groups list --json --endpoints 127.0.0.1:7101"))]
    List,
    /// Create or rejoin groups, and wait for the shards to be rebalanced; safe to repeat
    #[command(after_help = with_codes("\
Examples:
  ordeal kv groups join g2=n4,n5,n6 --endpoints 127.0.0.1:7101
  ordeal kv groups join g3=n4,n5,n6 g4=n1,n2,n3 --endpoints 127.0.0.1:7101
  ordeal kv groups join g2 --no-wait --endpoints 127.0.0.1:7101

All groups join in one step, with as few migrations as possible. Their members must be reachable.
`g2=n4,n5,n6` creates a group on existing nodes (see g0 in `ordeal kv member list`); `g2` rejoins one that left.
Add nodes to the cluster first with `ordeal kv member add --group g0`, which gives them no data."))]
    Join {
        /// g3=n4,n5,n6 creates a group on these nodes; g3 rejoins one that left
        #[arg(required = true, value_name = "GROUP[=NODE,…]")]
        groups: Vec<Joining>,
        /// Do not wait for the migrations
        #[arg(long)]
        no_wait: bool,
    },
    /// Move these groups' shards to the others, and wait for completion; safe to repeat
    #[command(after_help = with_codes("\
Examples:
  ordeal kv groups leave g2 --endpoints 127.0.0.1:7101
  ordeal kv groups leave g2 g3 --no-wait --endpoints 127.0.0.1:7101"))]
    Leave {
        /// The groups
        #[arg(required = true)]
        groups: Vec<GroupId>,
        /// Do not wait for the migrations
        #[arg(long)]
        no_wait: bool,
    },
}

/// One command's client, deadline and output.
struct AdminContext<'a, 'p> {
    command: &'static str,
    client: Client,
    /// Time for one request.
    request_timeout: Duration,
    endpoints: Vec<String>,
    until: Instant,
    watched: bool,
    printer: &'a mut Printer<'p>,
}

pub(super) fn shards(
    endpoints: Vec<String>,
    timeout: Option<Duration>,
    args: &ShardsArgs,
    watched: bool,
    printer: &mut Printer<'_>,
) -> Exit {
    let (command, no_wait, change) = match args.command {
        ShardsCommand::Show { number, watch } => {
            return match AdminContext::new("shards show", endpoints, timeout, watched, printer) {
                Ok(mut admin) => admin.show(number, watch),
                Err(exit) => exit,
            };
        }
        ShardsCommand::Move { shard, to, no_wait } => {
            ("shards move", no_wait, AdminChange::Move { shard, to })
        }
        ShardsCommand::Cancel { shard, no_wait } => {
            ("shards cancel", no_wait, AdminChange::CancelMove { shard })
        }
    };
    match AdminContext::new(command, endpoints, timeout, watched, printer) {
        Ok(mut admin) => admin.change(&change, no_wait),
        Err(exit) => exit,
    }
}

pub(super) fn groups(
    endpoints: Vec<String>,
    timeout: Option<Duration>,
    args: &GroupsArgs,
    watched: bool,
    printer: &mut Printer<'_>,
) -> Exit {
    let command = match args.command {
        GroupsCommand::List => "groups list",
        GroupsCommand::Join { .. } => "groups join",
        GroupsCommand::Leave { .. } => "groups leave",
    };
    let mut admin = match AdminContext::new(command, endpoints, timeout, watched, printer) {
        Ok(admin) => admin,
        Err(exit) => return exit,
    };
    match &args.command {
        GroupsCommand::List => admin.list(),
        GroupsCommand::Join { groups, no_wait } => admin.join(groups, *no_wait),
        GroupsCommand::Leave { groups, no_wait } => admin.leave(groups, *no_wait),
    }
}

impl<'a, 'p> AdminContext<'a, 'p> {
    fn new(
        command: &'static str,
        endpoints: Vec<String>,
        timeout: Option<Duration>,
        watched: bool,
        printer: &'a mut Printer<'p>,
    ) -> Result<Self, Exit> {
        let request_timeout = timeout.unwrap_or(DEADLINE_DEFAULT);
        let config = ClientConfig {
            deadline: request_timeout,
            seed: u64::from(std::process::id()),
            prefer: Some(Prefer::Endpoint(0)),
            ..ClientConfig::new(endpoints.clone())
        };
        let until = Instant::now() + timeout.unwrap_or(MOVES_TIMEOUT_DEFAULT);
        match Client::new(config) {
            Ok(client) => {
                Ok(AdminContext { command, client, request_timeout, endpoints, until, watched, printer })
            }
            Err(error) => {
                Err(printer.usage(&error.to_string(), "an endpoint is host:port, like 127.0.0.1:7101"))
            }
        }
    }

    fn show(&mut self, number: Option<u64>, watch: bool) -> Exit {
        let mut shown = match self.client.configuration(number) {
            Ok(configuration) => configuration,
            Err(error) => return self.failed(&error),
        };
        loop {
            if self.printer.json {
                let line = as_json(self.command, &shown);
                self.printer.line(&line, Exit::Done);
            } else {
                self.printer.result(as_text(&shown).as_bytes(), Exit::Done);
            }
            if !watch || self.printer.is_closed() {
                return Exit::Done;
            }
            shown = loop {
                match self.client.watch(shown.number) {
                    Ok(next) if next.number > shown.number => break next,
                    Ok(_) => {}
                    Err(error) => return self.failed(&error),
                }
            };
        }
    }

    fn list(&mut self) -> Exit {
        let configuration = match self.client.configuration(None) {
            Ok(configuration) => configuration,
            Err(error) => return self.failed(&error),
        };
        let owned = |group| configuration.owners.iter().filter(|owner| owner.group == group).count();
        if self.printer.json {
            for (&group, info) in &configuration.groups {
                let mut line = line_without_key(self.command, "done");
                line.insert("group".into(), json!(group.to_string()));
                line.insert("shards".into(), json!(owned(group)));
                line.insert("leaving".into(), json!(info.leaving));
                line.insert("members".into(), members_as_json(&info.members));
                self.printer.line(&line, Exit::Done);
            }
            return Exit::Done;
        }
        let mut rows = vec![["group", "shards", "members"].map(str::to_owned)];
        for (&group, info) in &configuration.groups {
            let members: Vec<String> =
                info.members.iter().map(|(node, address)| format!("{node}={address}")).collect();
            let leaves = if info.leaving { ", leaving" } else { "" };
            rows.push([group.to_string(), format!("{}{leaves}", owned(group)), members.join(" ")]);
        }
        self.printer.result(align(&rows, 0..0).as_bytes(), Exit::Done)
    }

    /// The client, with its deadline capped at the command's.
    fn client(&mut self) -> &mut Client {
        let left = self.until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        self.client.set_deadline(self.request_timeout.min(left));
        &mut self.client
    }

    /// Makes a change and waits for the resulting migrations.
    fn change(&mut self, change: &AdminChange, no_wait: bool) -> Exit {
        let before = match self.client().configuration(None) {
            Ok(configuration) => configuration,
            Err(error) => return self.failed(&error),
        };
        let id = CommandId::new();
        let number = match self.client().reconfigure(id, before.number, change) {
            Ok(Decision::Done { number }) => number,
            Ok(Decision::Conflict { current }) => {
                let message = format!(
                    "the shard map was changed concurrently: configuration {current} is newer than {}",
                    before.number
                );
                return self.not_done(&message, "check `ordeal kv shards show`, then repeat the command");
            }
            Ok(Decision::Refused(reason)) => {
                return self.not_done(&reason.to_string(), &hint(&reason));
            }
            Err(error) => return self.failed(&error),
        };
        self.wait(number, change, no_wait)
    }

    /// Waits for the migrations of configuration `number`, which has the change.
    fn wait(&mut self, number: u64, change: &AdminChange, no_wait: bool) -> Exit {
        if no_wait {
            return self.done(number, "requested, not waiting");
        }
        let mut now = match self.client().configuration(Some(number)) {
            Ok(configuration) => configuration,
            Err(error) => return self.progress_unknown(number, &error),
        };
        let affected: BTreeSet<ShardId> = match change {
            AdminChange::Move { shard, .. } | AdminChange::CancelMove { shard } => BTreeSet::from([*shard]),
            AdminChange::Join(_) | AdminChange::Leave(_) | AdminChange::Create { .. } => {
                now.moves.keys().copied().collect()
            }
        };
        let moving = |now: &Configuration| affected.iter().filter(|s| now.moves.contains_key(s)).count();
        let all = moving(&now);
        while moving(&now) > 0 {
            if self.watched {
                self.printer.progress(&bar(&now, &affected, all));
            }
            if Instant::now() >= self.until {
                let left = moving(&now);
                let message = format!(
                    "configuration {number} is committed; timed out with {left} of {all} shards still migrating"
                );
                return self.report("unknown", &message, BACKGROUND_HINT, Exit::Unknown);
            }
            let next = if self.watched {
                std::thread::sleep(BAR_INTERVAL);
                self.client().configuration(None)
            } else {
                self.client().watch(now.number)
            };
            match next {
                Ok(next) if next.number > now.number => now = next,
                Ok(_) => {}
                // The next iteration reports the timeout.
                Err(_) if Instant::now() >= self.until => {}
                Err(error) => return self.progress_unknown(number, &error),
            }
        }
        if self.watched {
            self.printer.progress("");
        }
        match change {
            AdminChange::Move { shard, to } if now.owner(*shard).is_none_or(|owner| owner.group != *to) => {
                let message = format!("{shard} was moved elsewhere by a later change");
                self.not_done(&message, "see: ordeal kv shards show")
            }
            AdminChange::Leave(groups) if groups.iter().any(|group| now.groups.contains_key(group)) => {
                self.not_done("a later change has kept a group from leaving", "see: ordeal kv groups list")
            }
            AdminChange::CancelMove { shard } => {
                let owner =
                    now.owner(*shard).map_or_else(String::new, |owner| format!(" in {}", owner.group));
                self.done(number, &format!("{shard} stays{owner}"))
            }
            _ if all == 0 => self.done(number, "no shard had to move"),
            _ if all == 1 => self.done(number, "1 shard moved"),
            _ => self.done(number, &format!("{all} shards moved")),
        }
    }

    /// Rejoins groups with their own current members, or creates new ones. All members must be reachable.
    fn join(&mut self, groups: &[Joining], no_wait: bool) -> Exit {
        let (created, rejoining) = match split_new_and_rejoining(groups) {
            Ok(sorted) => sorted,
            Err((message, hint)) => return self.printer.usage(&message, hint),
        };
        let survey = match self.survey() {
            Ok(survey) => survey,
            Err(exit) => return exit,
        };
        if have_joined(&survey, &created, &rejoining) {
            return self.wait(survey.configuration.number, &AdminChange::Join([].into()), no_wait);
        }
        let change = if rejoining.is_empty() {
            creation_among(&survey.statuses, &created)
        } else {
            rejoin(&survey, &rejoining)
        };
        match change {
            Ok(change) => self.change(&change, no_wait),
            Err(message) => self.not_done(&message, "see: ordeal kv member list"),
        }
    }

    fn leave(&mut self, groups: &[GroupId], no_wait: bool) -> Exit {
        let survey = match self.survey() {
            Ok(survey) => survey,
            Err(exit) => return exit,
        };
        // The controller refuses a group that has never existed.
        let mut to_leave: BTreeSet<GroupId> = groups.iter().copied().collect();
        to_leave.retain(|id| {
            survey.topology.groups.get(id).is_none_or(|group| group.state == GroupState::Active)
        });
        if to_leave.is_empty() {
            let leave = AdminChange::Leave(groups.iter().copied().collect());
            return self.wait(survey.configuration.number, &leave, no_wait);
        }
        self.change(&AdminChange::Leave(to_leave), no_wait)
    }

    /// Surveys a cluster whose shards can be rebalanced. A migration that one of its groups cannot finish may block the
    /// shard's writes.
    fn survey(&mut self) -> Result<Survey, Exit> {
        let timeout = self.until.saturating_duration_since(Instant::now());
        let check = |survey: &Survey| survey.topology.check_migrations();
        match planning::plan(&self.endpoints, None, timeout, self.printer, check) {
            Ok(((), survey)) => Ok(survey),
            Err(SurveyError::Client(error)) => Err(self.failed(&error)),
            Err(SurveyError::Refused(refusal)) => {
                Err(self.not_done(&refusal.to_string(), &planning::hint(&refusal)))
            }
        }
    }

    fn done(&mut self, number: u64, message: &str) -> Exit {
        if self.printer.json {
            let mut line = line_without_key(self.command, "done");
            line.insert("number".into(), json!(number));
            line.insert("what".into(), json!(message));
            return self.printer.line(&line, Exit::Done);
        }
        self.printer.result(format!("configuration {number}: {message}\n").as_bytes(), Exit::Done)
    }

    fn not_done(&mut self, message: &str, hint: &str) -> Exit {
        self.report("not_done", message, hint, Exit::NotDone)
    }

    /// Reports a committed change whose migrations can no longer be observed.
    fn progress_unknown(&mut self, number: u64, error: &ClientError) -> Exit {
        let message = format!(
            "configuration {number} is committed, but the progress of its migrations is unknown: {error}"
        );
        self.report("unknown", &message, BACKGROUND_HINT, Exit::Unknown)
    }

    fn failed(&mut self, error: &ClientError) -> Exit {
        let (name, exit) = outcome_of(error);
        let hint = match error {
            ClientError::Unknown(_) => "check `ordeal kv shards show` before repeating the command",
            ClientError::Refused { .. } => "see: ordeal kv shards show",
            _ => "`ordeal kv status` with the same endpoints shows which nodes answer",
        };
        self.report(name, &error.to_string(), hint, exit)
    }

    fn report(&mut self, outcome: &str, message: &str, hint: &str, exit: Exit) -> Exit {
        if self.watched {
            self.printer.progress("");
        }
        if self.printer.json {
            let mut line = line_without_key(self.command, outcome);
            line.insert("error".into(), json!(message));
            self.printer.line(&line, exit);
        }
        self.printer.diagnostic(&format!("error: {}: {message}\nhint: {hint}", self.command), exit)
    }
}

/// Whether all these groups are in the cluster, the created ones with the named nodes.
fn have_joined(survey: &Survey, created: &NewGroups, rejoining: &BTreeSet<GroupId>) -> bool {
    let active = survey.topology.data_groups(GroupState::Active);
    let joined =
        active.filter(|(id, group)| rejoining.contains(id) || created.get(id) == Some(&group.voters));
    joined.count() == created.len() + rejoining.len()
}

/// Builds the command that lets groups rejoin. A removed node would never hear of the shards that it gets.
fn rejoin(survey: &Survey, groups: &BTreeSet<GroupId>) -> Result<AdminChange, String> {
    let mut joining = BTreeMap::new();
    for &group in groups {
        let members = members_among(&survey.statuses, group)?;
        if let Some(&removed) = members.keys().find(|&&node| !survey.topology.has_member(node)) {
            return Err(Refusal::UnknownNode(removed).to_string());
        }
        joining.insert(group, members);
    }
    Ok(AdminChange::Join(joining))
}

fn hint(reason: &RejectReason) -> String {
    match reason {
        RejectReason::GroupThere { .. }
        | RejectReason::GroupUnknown { .. }
        | RejectReason::GroupLeaving { .. } => "see: ordeal kv groups list".to_owned(),
        RejectReason::GroupWasThere { group } => {
            format!("name it without nodes: ordeal kv groups join {group}")
        }
        RejectReason::LastGroup => {
            "let another group join first; see: ordeal kv groups join --help".to_owned()
        }
        _ => "see: ordeal kv shards show".to_owned(),
    }
}
