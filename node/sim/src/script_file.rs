//! The text form of a plan and script, for `cargo sim --script=FILE`.
//!
//! ```text
//! set nodes 3          a setting of the plan; omitted ones are 0
//! 0.500000 c3 write 1  the script
//! # a comment
//! ```
//!
//! Schedules of `ordeal run` are accepted too; see `schedule_file`.

use std::str::FromStr;

use ordeal_client::wire::NodeId;
use ordeal_plan::Schedule;

use crate::crashes::CrashMode;
use crate::plan::{Plan, SECOND_US};
use crate::schedule_file;
use crate::script::{
    AdminRequest, CallKind, CrashPoint, Directions, Fault, Line, Script, ScriptAction, Target,
};
use crate::shards::ShardCommand;

/// Formats a plan and its script.
pub fn print(plan: &Plan, script: &Script) -> String {
    let mut plan = plan.clone();
    let mut text = String::new();
    for (name, value) in plan.settings() {
        text.push_str(&format!("set {name} {value}\n"));
    }
    script.0.iter().for_each(|line| text.push_str(&format!("{line}\n")));
    text
}

/// Parses the output of [`print`], or a schedule of `ordeal run`. An error names the line.
pub fn parse(text: &str) -> Result<(Plan, Script), String> {
    if let Ok(schedule) = text.parse::<Schedule>() {
        return schedule_file::convert(&schedule);
    }
    let (mut plan, mut script) = (Plan::default(), Script::default());
    for (number, line) in text.lines().enumerate() {
        let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        let read = match words[..] {
            [] => Ok(()),
            ["set", name, value] => set(&mut plan, name, value),
            [time, ref action @ ..] => line_of(time, action)
                .map(|line| script.0.push(line))
                .ok_or_else(|| "invalid script line".to_owned()),
        };
        read.map_err(|what| format!("line {}: {what}: {line}", number + 1))?;
    }
    script.0.sort_by_key(|line| line.at_us);
    check(&plan, &script)?;
    Ok((plan, script))
}

/// Checks that the script is valid for the plan.
fn check(plan: &Plan, script: &Script) -> Result<(), String> {
    let sizes =
        [("nodes", plan.nodes), ("groups", plan.groups), ("shards", plan.shards), ("sharing", plan.sharing)];
    for (what, value) in sizes {
        if !(1..=16).contains(&value) {
            return Err(format!("set {what} must be from 1 to 16"));
        }
    }
    if plan.joiners >= plan.nodes {
        return Err("set joiners must be less than the nodes".to_owned());
    }
    let known = |line: &Line| match &line.action {
        ScriptAction::Call { client, slot, .. } => {
            (*client as u64) < plan.clients && (*slot as u64) < plan.slots
        }
        ScriptAction::ShardCommand(command) => command.fits(plan),
        ScriptAction::Fault { fault, .. } => match fault.target() {
            Target::Leader => true,
            Target::Nodes(nodes) => nodes.iter().all(|node| (1..=plan.nodes).contains(&u64::from(node.0))),
        },
    };
    match script.0.iter().find(|line| !known(line)) {
        Some(line) => Err(format!("names a node, client or slot that is not in the plan: {line}")),
        None => Ok(()),
    }
}

fn set(plan: &mut Plan, name: &str, value: &str) -> Result<(), String> {
    let value = value.parse().map_err(|_| "invalid number".to_owned())?;
    let setting = plan.settings().into_iter().find(|(known, _)| *known == name);
    *setting.ok_or_else(|| "unknown setting".to_owned())?.1 = value;
    Ok(())
}

fn line_of(time: &str, words: &[&str]) -> Option<Line> {
    let at_us = microseconds(time)?;
    let action = match words {
        [client, call, slot]
            if client.strip_prefix('c').is_some_and(|rest| rest.parse::<usize>().is_ok()) =>
        {
            ScriptAction::Call {
                client: client.strip_prefix('c')?.parse().ok()?,
                call: CallKind::ALL.into_iter().find(|kind| kind.name() == *call)?,
                slot: slot.parse().ok()?,
            }
        }
        command if ShardCommand::parse(command).is_some() => {
            ScriptAction::ShardCommand(ShardCommand::parse(command)?)
        }
        [fault @ .., "for", lasts] => {
            ScriptAction::Fault { fault: fault_of(fault)?, lasts_us: microseconds(lasts)? }
        }
        fault => ScriptAction::Fault { fault: fault_of(fault)?, lasts_us: 0 },
    };
    Some(Line { at_us, action })
}

fn fault_of(words: &[&str]) -> Option<Fault> {
    Some(match words {
        ["crash" | "power", rest @ ..] => {
            let (target, mode) = rest.split_at(rest.iter().position(|word| *word == "after")?);
            let (when, target) = match target {
                [target @ .., "writing"] => (CrashPoint::Writing, target),
                [target @ .., "voting"] => (CrashPoint::Voting, target),
                target => (CrashPoint::Now, target),
            };
            let mode = CrashMode::parse(mode).filter(|mode| mode.power.is_some() == (words[0] == "power"))?;
            Fault::Crash { target: target_of(target)?, when, mode }
        }
        ["fail", target @ .., "after", after] => {
            Fault::FailDisk { target: target_of(target)?, after: after.parse().ok()? }
        }
        ["fill", target @ ..] => Fault::Fill { target: target_of(target)? },
        ["rot", target @ ..] => Fault::Rot { target: target_of(target)? },
        ["pause", target @ ..] => Fault::Pause { target: target_of(target)? },
        ["cut", target @ .., direction, "rest"] => {
            let directions = match *direction {
                ">" => Directions::Out,
                "<" => Directions::In,
                "<>" => Directions::Both,
                _ => return None,
            };
            Fault::Cut { target: target_of(target)?, directions }
        }
        ["stall", target @ ..] => Fault::Stall { target: target_of(target)? },
        ["reset", target @ ..] => Fault::Reset { target: target_of(target)? },
        ["jump", target @ .., "ticks", ticks] => {
            Fault::Jump { target: target_of(target)?, ticks: ticks.parse().ok()? }
        }
        [command, target @ ..] if AdminRequest::ALL.iter().any(|known| known.name() == *command) => {
            let what = AdminRequest::ALL.into_iter().find(|known| known.name() == *command)?;
            Fault::Admin { target: target_of(target)?, what }
        }
        _ => return None,
    })
}

fn target_of(words: &[&str]) -> Option<Target> {
    match words {
        [] => None,
        ["leader"] => Some(Target::Leader),
        nodes => {
            nodes.iter().map(|node| NodeId::from_str(node).ok()).collect::<Option<_>>().map(Target::Nodes)
        }
    }
}

fn microseconds(text: &str) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let digits =
        (part.len() <= 6 && part.bytes().all(|byte| byte.is_ascii_digit())).then(|| format!("{part:0<6}"))?;
    let whole: u64 = whole.parse().ok()?;
    whole.checked_mul(SECOND_US)?.checked_add(digits.parse().ok()?)
}
