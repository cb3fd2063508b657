//! Runs a golden script and prints each command's effects.
//!
//! ```text
//! group 3 [append_bytes=B] [chunk_bytes=B] [trailing=N]    creates n1 to n3 with empty logs
//! n2 remembers 1@1 x2@2 term=3 [vote=n1]    sets the initial log, term and vote; 2@2 is corrupt
//! join n4                                   adds a node with no configuration
//!
//! n1 propose x y                            proposes two commands in one batch
//! n1 read 7, n1 add n4, n1 learn n4, n1 remove n3, n1 transfer n2, n1 compact
//! n1 campaign                               ticks until n1 requests pre-votes
//! n1 tick 3                                 ticks n1 three times; `tick 3` ticks all nodes
//! n1 slow                                   leaves writes pending until `persist`
//! n1 persist [2]                            completes the oldest (two) writes, or `all`
//! n1 fast                                   completes writes immediately again
//! n1 crash, n1 restart                      drops pending writes; receives nothing in between
//!
//! deliver [n1 [n2]] [kind=append] [first=K | last=K]
//!                              delivers messages in flight [from n1 [to n2]], but not their replies
//! copy ...                     the same, and keeps a copy in flight
//! lose ...                     drops the messages
//! cut n3, cut n1 n2, heal      isolates n3; cuts the link from n1 to n2; restores all links
//! settle [hold=append]         delivers messages until none are left, without printing them
//! run 20 [hold=append]         ticks all nodes 20 times, settling after each tick
//! elect n1 [hold=append]       lets the others' leader stickiness expire, then n1 campaigns
//!
//! state                        prints all nodes and the messages in flight;
//!                              (3@2) is not durable yet, x3@2 is corrupt
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use goldenscript::{Command, Context, Runner};
use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Change, HardState, Role};

use super::format;
use super::request::{Outcome, Request, parse_node};
use crate::disk::Disk;
use crate::member::{Member, command, entry};
use crate::net::{Net, Packet};

/// `settle` fails after this many messages, as the group is livelocked.
const SETTLE_MAX: usize = 10_000;
/// `elect` gives up after this many campaigns.
const CAMPAIGNS_MAX: usize = 3;

#[derive(Debug)]
pub struct ScriptRunner {
    net: Net,
    slow: BTreeSet<NodeId>,
    down: BTreeSet<NodeId>,
    printed: BTreeMap<NodeId, Printed>,
    /// The initial membership.
    initial_membership: String,
    lines: Vec<String>,
}

/// How much of a member's events and writes has been printed.
#[derive(Debug, Default)]
struct Printed {
    events: usize,
    ticket: u64,
}

/// Whether to print messages and writes, or only the resulting events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detail {
    All,
    Outcome,
}

/// The action for the messages that a command selects.
#[derive(Debug, Clone, Copy)]
enum Disposition {
    Delivered,
    Copied,
    Lost,
}

impl Default for ScriptRunner {
    fn default() -> Self {
        ScriptRunner {
            net: Net::new(1),
            slow: BTreeSet::new(),
            down: BTreeSet::new(),
            printed: BTreeMap::new(),
            initial_membership: String::new(),
            lines: Vec::new(),
        }
    }
}

impl Runner for ScriptRunner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        self.execute(Request::new(command))?;
        Ok(std::mem::take(&mut self.lines).join("\n"))
    }
}

impl ScriptRunner {
    fn execute(&mut self, mut request: Request) -> Outcome<()> {
        let word = request.word("a command")?;
        if let Some(node_id) = parse_node(&word) {
            return self.execute_on_member(node_id, request);
        }
        match word.as_str() {
            "group" => self.group(&mut request)?,
            "join" => self.net.join(request.node("a node")?.0),
            "tick" => {
                for _ in 0..request.number("a tick count")? {
                    for node_id in self.running() {
                        self.member(node_id)?.tick();
                        self.print_progress(node_id, Detail::All, "");
                    }
                }
            }
            "deliver" => self.dispatch(&mut request, Disposition::Delivered)?,
            "copy" => self.dispatch(&mut request, Disposition::Copied)?,
            "lose" => self.dispatch(&mut request, Disposition::Lost)?,
            "cut" => match (request.node("a node")?, request.node_if_any()?) {
                (from, Some(to)) => self.net.cut_one_way(from.0, to.0),
                (node_id, None) => self.net.isolate(node_id.0),
            },
            "heal" => self.net.heal(),
            "settle" => {
                let hold = request.setting("hold");
                self.settle(hold.as_deref())?;
            }
            "run" => {
                let hold = request.setting("hold");
                for _ in 0..request.number("a tick count")? {
                    self.tick_all();
                    self.settle(hold.as_deref())?;
                }
            }
            "elect" => {
                let (node_id, hold) = (request.node("a node")?, request.setting("hold"));
                self.elect(node_id, hold.as_deref())?;
            }
            "state" => self.state(),
            _ => return Err(format!("unknown command {word}").into()),
        }
        request.end()
    }

    fn execute_on_member(&mut self, node_id: NodeId, mut request: Request) -> Outcome<()> {
        let word = request.word("a node command")?;
        if self.down.contains(&node_id) && word != "restart" {
            return Err(format!("{node_id} is down").into());
        }
        let member = self.member(node_id)?;
        match word.as_str() {
            "remembers" => *member = member_with_state(member, &mut request)?,
            "propose" => {
                let mut outcome =
                    member.raft.propose(command(&request.word("a command to propose")?)).map(drop);
                while let Some(word) = request.next() {
                    outcome = outcome.and_then(|()| member.raft.propose(command(&word)).map(drop));
                }
                member.turn();
                self.refused(node_id, outcome.err());
            }
            "read" => {
                let outcome = member.raft.read(u64::from(request.number("a token")?));
                member.turn();
                self.refused(node_id, outcome.err());
            }
            "add" | "learn" | "remove" => {
                let change = change(&word, request.node("a node")?);
                let outcome = member.raft.change_members(&change);
                member.turn();
                self.refused(node_id, outcome.err());
            }
            "transfer" => {
                let outcome = member.raft.transfer(Some(request.node("a transferee")?));
                member.turn();
                self.refused(node_id, outcome.err());
            }
            "compact" => member.compact(),
            "campaign" => member.campaign(),
            "tick" => (0..request.number("a tick count")?).for_each(|_| member.tick()),
            "slow" => drop(self.slow.insert(node_id)),
            "fast" => drop(self.slow.remove(&node_id)),
            "persist" => {
                let count = request.next();
                self.persist(node_id, count.as_deref())?;
            }
            "crash" => {
                member.crash(0, None);
                self.printed.remove(&node_id);
                self.down.insert(node_id);
            }
            "restart" => drop(self.down.remove(&node_id)),
            _ => return Err(format!("unknown command {word} for {node_id}").into()),
        }
        self.print_progress(node_id, Detail::All, "");
        request.end()
    }

    fn member(&mut self, node_id: NodeId) -> Outcome<&mut Member> {
        self.net.members.get_mut(&node_id).ok_or_else(|| format!("there is no {node_id}").into())
    }

    fn running(&self) -> Vec<NodeId> {
        self.net.members.keys().copied().filter(|node_id| !self.down.contains(node_id)).collect()
    }

    fn group(&mut self, request: &mut Request) -> Outcome<()> {
        let count = request.number("the group size")?;
        let append_bytes = request.number_if_set("append_bytes")?;
        let chunk_bytes = request.number_if_set("chunk_bytes")?;
        let trailing = request.number_if_set("trailing")?;
        self.net = Net::with(count, |config| {
            config.append_bytes_max = append_bytes.unwrap_or(config.append_bytes_max);
            config.chunk_bytes = chunk_bytes.unwrap_or(config.chunk_bytes);
            config.trailing_entries = trailing.unwrap_or(config.trailing_entries);
        });
        self.initial_membership = crate::member::voters(count).to_string();
        Ok(())
    }

    fn refused(&mut self, node_id: NodeId, error: Option<impl std::fmt::Display>) {
        self.lines.extend(error.map(|error| format!("{node_id} refuses: {error}")));
    }

    fn persist(&mut self, node_id: NodeId, count: Option<&str>) -> Outcome<()> {
        let pending_count = self.member(node_id)?.pending.len();
        let count = match count {
            None => 1,
            Some("all") => pending_count,
            Some(number) => number.parse()?,
        };
        if count > pending_count {
            return Err(format!("{node_id} has only {pending_count} pending writes").into());
        }
        for _ in 0..count {
            let member = self.member(node_id)?;
            let write =
                member.pending.front().map(|pending| format::persist(&pending.persist)).unwrap_or_default();
            member.persist();
            self.lines.push(format!("{node_id} has written {write}"));
            self.print_progress(node_id, Detail::All, "  ");
        }
        Ok(())
    }

    /// Completes the member's writes unless its disk is slow, and prints its new events, writes and messages.
    fn print_progress(&mut self, node_id: NodeId, detail: Detail, indent: &str) {
        let printed = self.printed.entry(node_id).or_default();
        let Some(member) = self.net.members.get_mut(&node_id) else { return };
        let slow = self.slow.contains(&node_id);
        let verb = if slow { "begins to write" } else { "writes" };
        loop {
            for line in format::events(&member.events[printed.events..]) {
                self.lines.push(format!("{indent}{node_id} {line}"));
            }
            printed.events = member.events.len();
            for pending in &member.pending {
                if pending.persist.ticket.0 > printed.ticket {
                    printed.ticket = pending.persist.ticket.0;
                    if detail == Detail::All {
                        self.lines
                            .push(format!("{indent}{node_id} {verb} {}", format::persist(&pending.persist)));
                    }
                }
            }
            if slow || member.pending.is_empty() {
                break;
            }
            member.persist();
        }
        let before = self.net.in_flight.len();
        self.net.collect_from(node_id);
        if detail == Detail::All {
            let sent = self.net.in_flight.iter().skip(before);
            self.lines.extend(sent.map(|packet| format!("{indent}{}", format::packet(packet))));
        }
    }

    /// Delivers, copies or drops the messages in flight that match the line's sender, receiver and kind,
    /// optionally only the first or last few.
    fn dispatch(&mut self, request: &mut Request, disposition: Disposition) -> Outcome<()> {
        let (from, to) = (request.node_if_any()?, request.node_if_any()?);
        let kind = request.setting("kind");
        let is_selected = |packet: &Packet| {
            from.is_none_or(|from| from == packet.from)
                && to.is_none_or(|to| to == packet.to)
                && kind.as_deref().is_none_or(|kind| kind == format::kind(&packet.message))
        };
        let selected = self.net.in_flight.iter().enumerate().filter(|(_, packet)| is_selected(packet));
        let mut positions: Vec<usize> = selected.map(|(position, _)| position).collect();
        if let Some(first) = request.number_if_set("first")? {
            positions.truncate(first);
        }
        if let Some(last) = request.number_if_set("last")? {
            positions.drain(..positions.len().saturating_sub(last));
        }
        if positions.is_empty() {
            return Err("no matching message is in flight".into());
        }
        let packets: Vec<Packet> = match disposition {
            Disposition::Copied => {
                positions.iter().map(|&position| self.net.in_flight[position].clone()).collect()
            }
            Disposition::Delivered | Disposition::Lost => {
                let taken =
                    positions.iter().rev().filter_map(|&position| self.net.in_flight.remove(position));
                let mut packets: Vec<Packet> = taken.collect();
                packets.reverse();
                packets
            }
        };
        for packet in packets {
            match disposition {
                Disposition::Lost => self.lines.push(format!("lost: {}", format::packet(&packet))),
                Disposition::Delivered | Disposition::Copied => self.deliver(packet, Detail::All),
            }
        }
        Ok(())
    }

    fn deliver(&mut self, packet: Packet, detail: Detail) {
        let (to, down) = (packet.to, self.down.contains(&packet.to));
        if detail == Detail::All {
            let suffix = if down { " (nobody hears it)" } else { "" };
            self.lines.push(format!("{}{suffix}", format::packet(&packet)));
        }
        if !down {
            self.net.deliver(packet);
            self.print_progress(to, detail, if detail == Detail::All { "  " } else { "" });
        }
    }

    fn tick_all(&mut self) {
        for node_id in self.running() {
            if let Some(member) = self.net.members.get_mut(&node_id) {
                member.tick();
            }
            self.print_progress(node_id, Detail::Outcome, "");
        }
    }

    fn settle(&mut self, hold: Option<&str>) -> Outcome<()> {
        for _ in 0..SETTLE_MAX {
            let is_held = |packet: &Packet| hold.is_some_and(|kind| kind == format::kind(&packet.message));
            let Some(next) = self.net.in_flight.iter().position(|packet| !is_held(packet)) else {
                return Ok(());
            };
            if let Some(packet) = self.net.in_flight.remove(next) {
                self.deliver(packet, Detail::Outcome);
            }
        }
        Err("the network does not settle".into())
    }

    fn elect(&mut self, node_id: NodeId, hold: Option<&str>) -> Outcome<()> {
        let election_ticks = self.member(node_id)?.config.election_ticks;
        for other in self.running().into_iter().filter(|&other| other != node_id) {
            let member = self.member(other)?;
            if member.status().role == Role::Follower {
                (0..election_ticks).for_each(|_| member.tick());
                member.take_sent(); // Discard any campaign that it started, and omit it from the transcript.
                self.printed.entry(other).or_default().events = self.member(other)?.events.len();
            }
        }
        for _ in 0..CAMPAIGNS_MAX {
            self.member(node_id)?.campaign();
            self.print_progress(node_id, Detail::Outcome, "");
            self.settle(hold)?;
            if self.member(node_id)?.status().role == Role::Leader {
                return Ok(());
            }
        }
        self.lines.push(format!("{node_id} is not elected"));
        Ok(())
    }

    fn state(&mut self) {
        let changed =
            self.net.members.values().any(|m| m.raft.membership().to_string() != self.initial_membership);
        let rows: Vec<Vec<String>> = self
            .net
            .members
            .values()
            .map(|member| {
                let mut row = format::state(member, self.down.contains(&member.config.id)).to_vec();
                row.truncate(if changed { row.len() } else { row.len() - 1 });
                row
            })
            .collect();
        self.lines.extend(format::table(&rows));
        if !self.net.in_flight.is_empty() {
            self.lines.push("under way:".to_owned());
            self.lines
                .extend(self.net.in_flight.iter().map(|packet| format!("  {}", format::packet(packet))));
        }
    }
}

fn member_with_state(member: &Member, request: &mut Request) -> Outcome<Member> {
    let term = request.number_if_set("term")?.ok_or("term= is missing")?;
    let vote = request.setting("vote").and_then(|word| parse_node(&word));
    let mut disk = Disk { hard_state: HardState { term, vote }, ..Disk::default() };
    while let Some(word) = request.next() {
        let (word, is_lost) = word.strip_prefix('x').map_or((&*word, false), |word| (word, true));
        let (index, term) = format::parse_id(word).ok_or_else(|| format!("invalid entry {word}"))?;
        if is_lost {
            disk.lost.insert(index);
        }
        disk.entries.push(entry(index, term));
    }
    Ok(Member::new(member.config.clone(), disk))
}

fn change(word: &str, node: NodeId) -> Change {
    let address = format!("{node}:1");
    match word {
        "add" => Change::Add { node, address },
        "learn" => Change::AddLearner { node, address },
        _ => Change::Remove { node },
    }
}
