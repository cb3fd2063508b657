//! Chooses crash points and their faults: the least struck first, and of those the rarest.

use std::collections::BTreeSet;
use std::time::Instant;

use ordeal_cluster::observe::memory::{Class, Memory};
use ordeal_cluster::observe::{Hit, Hub, Kind, Pattern};
use ordeal_lab::disk::call::{CallKind, Side};
use ordeal_lab::disk::{DiskFault, Loss};
use ordeal_plan::{Fault, FaultKind, Role, Victims};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::super::context::Context;
use super::super::context::faults::draw_loss;
use super::super::context::names::STEADY;
use super::strikes::{Filter, class_fraction, fraction};

/// The share of the rare points of the lowest promise at which a trap aims.
const RARE_SHARE: f64 = 0.1;
/// The same for a walk, on each side of a rename. That usually commits a change, after many other calls that could win.
const RENAME_SHARE: f64 = 0.5;
/// The same before each other call of an action or of the installation of a snapshot.
const BEFORE_RARE_WORK_SHARE: f64 = 0.2;
/// The share of the files at which a walk aims while a node catches up.
const FILE_SHARE: f64 = 0.5;
/// The share of the unsynced renames at which a trap aims before any was struck, and the same for other changes of names.
/// Those are mostly temporary files, or the clean-up of old ones.
const UNSYNCED_RENAME_SHARE: f64 = 3.0;
const UNSYNCED_SHARE: f64 = 0.15;
/// A class is common if it has at least one in this many of the events of the most frequent one.
const COMMON_DIVISOR: u64 = 8;
/// The share of all calls at which a step aims once it has waited for an uncommon one in vain.
const LATE_SHARE: f64 = 0.5;
/// The share of the other events at which a walk aims, so that the first does not always win.
const UNUSUAL_SHARE: f64 = 0.2;

/// One side of a class of calls, either while a node starts or afterwards.
#[derive(Debug, Clone)]
pub(crate) struct Point {
    pub pattern: Pattern,
    pub is_starting: bool,
    /// Whether it can be relied on to come: in most starts, or in most phases.
    pub is_regular: bool,
}

/// The points that a trap aims at besides the rare ones, which it always does.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Aim {
    /// The number of regular points after a start, and during one.
    pub regular: usize,
    /// `None` leaves a start alone, even at its rare points.
    pub starting: Option<usize>,
}

/// The kind of step of a walk that aims at a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It waits for any uncommon call, and after `patience` also for a common one.
    Watch {
        patience: Instant,
    },
    /// It runs an action or installs a snapshot. That takes time to bring about, so it should not go without a strike.
    RareWork,
    Other,
}

/// The crashes that a run can inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Crashes {
    KillsOnly,
    PowerLosses,
}

impl Crashes {
    pub fn of(cx: &Context<'_>) -> Crashes {
        if cx.allows(FaultKind::Power) { Crashes::PowerLosses } else { Crashes::KillsOnly }
    }
}

/// Returns the known points, best first.
pub fn ranked(memory: &Memory, crashes: Crashes, rng: &mut Pcg64Mcg) -> Vec<Point> {
    let starts = memory.class(&Kind::Start.to_string()).and_then(|it| it.seen.get(Hub::START_UP)).copied();
    let situations = |class: &Class| {
        class.seen.keys().filter(|name| ![Hub::BOOT, Hub::START_UP].contains(&&***name)).count()
    };
    let most = memory.events.values().map(situations).max().unwrap_or(0);
    let mut points = Vec::new();
    for (name, class) in &memory.events {
        let at_start = class.seen.get(Hub::START_UP).map(|&count| (true, count >= starts.unwrap_or(0) / 2));
        let later = (situations(class) > 0).then(|| (false, 2 * situations(class) >= most));
        for pattern in Pattern::of_class(name) {
            let Kind::Call(side, call) = pattern.kind else { continue };
            for (is_starting, is_regular) in at_start.into_iter().chain(later) {
                let tries = class.times_struck(&Hit::moment(pattern.kind, is_starting)) + class.missed;
                // Rarity and weight only tilt the order, so that runs without a memory differ.
                let weight = point_weight(side, call, crashes) / (class.times_seen() as f64 + 1.0).powf(0.15);
                let rank = (tries as f64 + rng.random::<f64>()) / weight;
                points.push((rank, Point { pattern: pattern.clone(), is_starting, is_regular }));
            }
        }
    }
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    points.into_iter().map(|(_, point)| point).collect()
}

/// Weighs a point by how much can be wrong there. Just before a sync, the most has been built on data that is not
/// durable. Just after a removal or a rename, the old data is gone. A kill loses nothing that was written, so
/// it finds the same files before a call as after the previous one, and a sync makes no difference to it.
fn point_weight(side: Side, call: CallKind, crashes: Crashes) -> f64 {
    match (side, call) {
        (Side::Unsynced, _) if crashes == Crashes::KillsOnly => 0.0,
        (Side::Unsynced, _) => 8.0,
        (Side::Before, _) | (_, CallKind::Sync) if crashes == Crashes::KillsOnly => 0.2,
        (Side::Before, CallKind::Sync) => 8.0,
        (Side::After, CallKind::Rename | CallKind::Remove) => 5.0,
        (Side::After, CallKind::Truncate | CallKind::Write | CallKind::Sync | CallKind::Link) => 1.5,
        _ => 1.0,
    }
}

/// Returns a filter for the best regular points, and for some of those that are rare or new.
pub fn filter(
    memory: Memory,
    aim: Aim,
    crashes: Crashes,
    extra: Option<&Point>,
    rng: &mut Pcg64Mcg,
) -> Filter {
    let (points, salt): (_, u64) = (ranked(&memory, crashes, rng), rng.random());
    let key = |point: &Point| (point.pattern.kind, point.pattern.text.clone(), point.is_starting);
    let regular =
        |is_starting| points.iter().filter(move |it| it.is_regular && it.is_starting == is_starting);
    let best = regular(false).take(aim.regular).chain(regular(true).take(aim.starting.unwrap_or(0)));
    let aimed = BTreeSet::from_iter(best.chain(extra).map(key));
    let regular = BTreeSet::from_iter(points.iter().filter(|point| point.is_regular).map(key));
    // Until a node has restarted, every call of a start is new.
    let watches_starts = aim.starting.is_some() && points.iter().any(|point| point.is_starting);
    Box::new(move |seen| {
        let Kind::Call(side, call) = seen.kind else { return false };
        let point = (seen.kind, seen.texts[1].to_owned(), seen.is_starting);
        let tries = || {
            memory
                .class(seen.class)
                .map_or(0, |it| it.times_struck(&Hit::moment(seen.kind, seen.is_starting)))
        };
        let is_rare = !regular.contains(&point) && (watches_starts || !seen.is_starting);
        aimed.contains(&point)
            || (is_rare
                && class_fraction(salt, seen)
                    < RARE_SHARE * point_weight(side, call, crashes) / (1.0 + tries() as f64))
    })
}

/// Returns a filter for some of the calls that a node makes only now and then.
/// A point that was struck before still counts, because a walk reaches it with another past.
pub(crate) fn uncommon_calls(
    memory: Memory,
    crashes: Crashes,
    purpose: Purpose,
    rng: &mut Pcg64Mcg,
) -> Filter {
    let salt = rng.random();
    let calls = memory.events.iter().filter(|(name, _)| {
        Pattern::of_class(name).iter().any(|pattern| matches!(pattern.kind, Kind::Call(..)))
    });
    let most = calls.map(|(_, class)| class.times_seen()).max().unwrap_or(0);
    Box::new(move |seen| {
        let Kind::Call(side @ (Side::Before | Side::After), call) = seen.kind else { return false };
        let mut share = match call {
            CallKind::Rename => RENAME_SHARE,
            // Only before a call can a disk fault make it fail.
            _ if purpose == Purpose::RareWork && side == Side::Before => BEFORE_RARE_WORK_SHARE,
            _ => RARE_SHARE * point_weight(side, call, crashes).sqrt(),
        };
        if let Some(class) = memory.class(seen.class) {
            if class.times_seen() > most / COMMON_DIVISOR {
                share = 0.0;
            }
            if let Purpose::Watch { patience } = purpose
                && Instant::now() >= patience
            {
                share = share.max(LATE_SHARE);
            }
        }
        // A start has many calls, which would leave none of the strikes for the catch-up after it. But some nodes
        // fetch their snapshot before they count as started, with calls that they also make at other times.
        let is_seen_later =
            |class: &Class| class.seen.keys().any(|phase| phase != Hub::BOOT && phase != Hub::START_UP);
        let may_be_rare_work =
            purpose == Purpose::RareWork && memory.class(seen.class).is_none_or(is_seen_later);
        if seen.is_starting && !may_be_rare_work {
            share /= 10.0;
        }
        class_fraction(salt, seen) < share
    })
}

/// Returns a filter for the calls that a later write has overtaken. `factor` scales their share.
pub(crate) fn unsynced_calls(memory: Memory, factor: f64, rng: &mut Pcg64Mcg) -> Filter {
    let salt = rng.random();
    Box::new(move |seen| {
        let share = match seen.kind {
            Kind::Call(Side::Unsynced, CallKind::Rename) => UNSYNCED_RENAME_SHARE,
            Kind::Call(Side::Unsynced, _) => UNSYNCED_SHARE,
            _ => return false,
        };
        let moment = Hit::moment(seen.kind, seen.is_starting);
        let strikes = memory.class(seen.class).map_or(0, |class| class.times_struck(&moment));
        class_fraction(salt, seen) < factor * share / (1.0 + strikes as f64).sqrt()
    })
}

/// Narrows a filter to the calls on some of the files. A node that catches up writes several files in a fixed order, and
/// the calls on the first would otherwise take nearly all strikes.
pub(crate) fn on_some_files(mut filter: Filter, rng: &mut Pcg64Mcg) -> Filter {
    let salt = rng.random();
    Box::new(move |seen| {
        // The last text is the masked path, and for a rename the old one.
        let is_chosen = |path: &&str| fraction(salt, path) < FILE_SHARE;
        filter(seen) && seen.texts.last().is_some_and(is_chosen)
    })
}

/// Returns a filter for some of the log lines and other events that a cluster without faults does not have.
pub(crate) fn unusual_events(memory: Memory, rng: &mut Pcg64Mcg) -> Filter {
    let salt = rng.random();
    Box::new(move |seen| {
        let share = match memory.class(seen.class) {
            _ if matches!(seen.kind, Kind::Call(..) | Kind::Send | Kind::Receive) || seen.is_starting => {
                return false;
            }
            Some(class) if class.seen.contains_key(STEADY) => UNUSUAL_SHARE / 6.0,
            Some(class) => UNUSUAL_SHARE / (1.0 + (class.times_struck("") as f64).ln_1p()),
            None => UNUSUAL_SHARE,
        };
        class_fraction(salt, seen) < share
    })
}

/// Returns a filter for the point before the commonest class of writes, which is usually that of a log.
pub(crate) fn commonest_write(memory: &Memory) -> Filter {
    let before_write = Kind::Call(Side::Before, CallKind::Write);
    let writes = memory.events.iter().filter_map(|(name, class)| {
        let pattern = Pattern::of_class(name).into_iter().find(|it| it.kind == before_write)?;
        Some((class.times_seen(), pattern.text))
    });
    let text = writes.max().map(|(_, text)| text);
    Box::new(move |seen| seen.kind == before_write && text.as_deref() == Some(seen.texts[1]))
}

/// Chooses a fault for a point, and whether it hits one node, a majority or all.
pub fn fault(cx: &mut Context<'_>, hit: &Hit, rng: &mut Pcg64Mcg) -> Fault {
    // Only a loss of everything that is unsynced is sure to undo the call.
    if hit.pattern.kind.is_unsynced() {
        return Fault::power(Victims::IT, Loss::ALL);
    }
    let mut extents = vec![Victims::IT; 3];
    if cx.nodes.len() > 1 && !hit.is_starting {
        extents.extend([Role::Majority, Role::All].map(|role| Victims::Role { role, otherwise: Vec::new() }));
    }
    let victims = extents.choose(rng).expect("there are extents").clone();
    let disk = |disk_fault| Fault::disk(Victims::IT, disk_fault);
    // A power loss after a call undoes it unless it was synced, and a kill does not.
    let kill = if matches!(hit.pattern.kind, Kind::Call(Side::After, _)) { 2.0 } else { 0.7 };
    let mut faults = vec![(Fault::power(victims.clone(), draw_loss(rng)), 4.0), (Fault::kill(victims), kill)];
    if let Kind::Call(Side::Before, call) = hit.pattern.kind {
        faults.push((disk(DiskFault::Errors { from: 1 }), if call == CallKind::Sync { 1.5 } else { 8.0 }));
        if call.needs_space() {
            faults.push((disk(DiskFault::Full), 4.0));
        }
    }
    faults.retain(|(fault, _)| cx.allows(fault.kind));
    least_tried(cx, hit, faults, rng)
}

/// Chooses the fault that a point has had least often for its weight.
pub(super) fn least_tried(
    cx: &Context<'_>,
    hit: &Hit,
    faults: Vec<(Fault, f64)>,
    rng: &mut Pcg64Mcg,
) -> Fault {
    let (memory, moment) = (cx.cluster.hub().memory(), Hit::moment(hit.pattern.kind, hit.is_starting));
    let class = memory.class(&hit.pattern.class());
    let tries =
        |fault: &Fault| class.map_or(0, |class| class.times_struck(&format!("{moment} {}", fault.label())));
    let mut ranked = Vec::new();
    for (fault, weight) in faults {
        ranked.push(((tries(&fault) as f64 + rng.random::<f64>()) / weight, fault));
    }
    ranked
        .into_iter()
        .min_by(|a, b| a.0.total_cmp(&b.0))
        .expect("a trap is armed only if the run has a fault for it")
        .1
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::NodeId;
    use ordeal_cluster::observe::Seen;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn the_last_of_several_files_gets_strikes_too() {
        let mut strikes = [0; 3];
        for seed in 0..200 {
            let mut filter = on_some_files(Box::new(|_| true), &mut Pcg64Mcg::seed_from_u64(seed));
            let first = ["vote", "snapshot", "epoch"].iter().position(|path| {
                let kind = Kind::Call(Side::Before, CallKind::Sync);
                let texts = &[*path, *path];
                filter(&Seen { node: NodeId(1), kind, class: "", texts, is_starting: false, leads: None })
            });
            if let Some(position) = first {
                strikes[position] += 1;
            }
        }
        assert!(strikes.iter().all(|count| *count > 10), "{strikes:?}");
    }

    #[test]
    fn rare_and_untried_points_come_first_and_those_of_the_boot_never() {
        let mut memory = Memory::default();
        for (name, situation, seen, struck) in [
            ("rename often", "steady", 100_000, 0),
            ("rename rare", "steady", 3, 0),
            ("rename tried", "steady", 3, 20),
            ("rename once", Hub::BOOT, 1, 0),
        ] {
            let class = memory.class_mut(name).unwrap();
            class.seen.insert(situation.to_owned(), seen);
            class.struck.extend(["before power", "after power"].map(|label| (label.to_owned(), struck)));
        }
        let first = |seed| {
            ranked(&memory, Crashes::PowerLosses, &mut Pcg64Mcg::seed_from_u64(seed)).remove(0).pattern.text
        };
        let count = |text: &str| (0..200).filter(|&seed| first(seed) == text).count();
        assert!(count("rare") > 150 && count("often") > 0, "{} and {}", count("rare"), count("often"));
        assert_eq!(count("tried"), 0);
        assert_eq!(ranked(&memory, Crashes::PowerLosses, &mut Pcg64Mcg::seed_from_u64(0)).len(), 6);
    }

    #[test]
    fn a_sync_comes_first_only_if_the_power_can_fail() {
        let mut memory = Memory::default();
        for name in ["sync log", "rename snapshot"] {
            memory.class_mut(name).unwrap().seen.insert("steady".to_owned(), 10);
        }
        let syncs = |crashes| {
            let first = |seed| ranked(&memory, crashes, &mut Pcg64Mcg::seed_from_u64(seed)).remove(0);
            (0..200).filter(|&seed| first(seed).pattern.text == "log").count()
        };
        assert!(syncs(Crashes::PowerLosses) > 100 && syncs(Crashes::KillsOnly) < 20);
    }
}
