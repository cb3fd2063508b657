//! Losses of power, troubles of disks and damaged files: drawn, each from a stream of its own, so that the other faults of a seed stay as they are; and
//! as text.
//!
//! ```text
//! power n1 n2 n3                               what was not synced is lost
//! power leader n2 keep 40 torn 512 draw 17     40 of a hundred pieces of 512 bytes stay, which ones 17 decides
//! disk n3 full                                 also `disk leader slow 120`, in milliseconds, and `disk n3 fails 7`: from the 7th sync on
//! damage n2 rot draw 17                       killed, bits of its log changed, started; also sector, block, astray, torn, short
//! ```

use std::fmt;
use std::num::NonZeroU64;

use ordeal_client::wire::NodeId;
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::lab::corruption::Harm;
use crate::lab::disk::{Loss, Torn, Trouble};
use crate::plan::generate::times;
use crate::plan::lexer::{Unread, Words};
use crate::plan::{Fault, FaultKind, PlannedFault, Settings, Victims};
use crate::rng::{Stream, generator};

/// The first syncs of which one is refused: between them a node writes, votes and answers.
const SYNCS_MAX: u64 = 20;
/// A sync of a disk that is slow, in milliseconds: from one that is felt to one at which a leader steps down.
const SLOW_MS: std::ops::RangeInclusive<u64> = 20..=300;

/// Whom it befalls.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Whose {
    All,
    Majority,
    Leader,
    One,
}

/// So many of each kind that is asked for.
pub(crate) fn draw(settings: &Settings, count: usize) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    if settings.faults.contains(&FaultKind::Power) {
        faults.extend(losses_of_power(settings, count));
    }
    if settings.faults.contains(&FaultKind::Disk) {
        faults.extend(troubles(settings, count));
    }
    if settings.faults.contains(&FaultKind::Damage) {
        faults.extend(damages(settings, count));
    }
    faults
}

/// Each is a moment: the power is back at once, so that the other faults find somebody.
fn losses_of_power(settings: &Settings, count: usize) -> Vec<PlannedFault> {
    let mut rng = generator(settings.seed, Stream::Power);
    let mut others = [Whose::Majority, Whose::Leader, Whose::One, Whose::All, Whose::Leader];
    others.shuffle(&mut rng);
    let cards = std::iter::once(Whose::All).chain(others).cycle();
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for (at, ((at_ms, _), whose)) in times.into_iter().zip(cards).enumerate() {
        let mut nodes = settings.node_ids();
        nodes.shuffle(&mut rng);
        // What nobody synced is lost by the first one, whatever else chance has in mind.
        let keep_percent = if at == 0 { 0 } else { rng.random_range(0..=90) };
        let torn = if rng.random_bool(0.5) { Torn::Sector } else { Torn::Block };
        let part = Loss { keep_percent, torn, seed: u64::from(rng.random::<u32>()) };
        let loss = if keep_percent == 0 { Loss::ALL } else { part };
        let fault = Fault::Power { victims: victims(whose, nodes), loss };
        faults.push(PlannedFault { at_ms, for_ms: 0, anchor: None, fault });
    }
    faults
}

/// One disk at a time: what all others have is not in danger.
fn troubles(settings: &Settings, count: usize) -> Vec<PlannedFault> {
    let mut rng = generator(settings.seed, Stream::Disk);
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for (at, (at_ms, for_ms)) in times.into_iter().enumerate() {
        let mut nodes = settings.node_ids();
        nodes.shuffle(&mut rng);
        let whose = if rng.random_bool(0.5) { Whose::Leader } else { Whose::One };
        let trouble = match at % 3 {
            0 => Trouble::Errors { from: rng.random_range(1..=SYNCS_MAX) },
            1 => Trouble::Full,
            _ => Trouble::Slow { ms: rng.random_range(SLOW_MS) },
        };
        let fault = Fault::Disk { victims: victims(whose, nodes), trouble };
        // A node ends itself with the first error, and is started again at once.
        let for_ms = if fault.is_moment() { 0 } else { for_ms };
        faults.push(PlannedFault { at_ms, for_ms, anchor: None, fault });
    }
    faults
}

/// One node at a time loses what disks lose by themselves: the others have it.
fn damages(settings: &Settings, count: usize) -> Vec<PlannedFault> {
    let mut rng = generator(settings.seed, Stream::Damage);
    let mut harms = Harm::ALL.to_vec();
    harms.retain(|harm| harm.spares_the_last());
    harms.shuffle(&mut rng);
    let times = times(settings.time_ms, count, &mut rng).into_iter().zip(harms.into_iter().cycle());
    times
        .map(|((at_ms, _), harm)| {
            let mut nodes = settings.node_ids();
            nodes.shuffle(&mut rng);
            let whose = if rng.random_bool(0.5) { Whose::Leader } else { Whose::One };
            let seed = u64::from(rng.random::<u32>());
            let fault = Fault::Damage { victims: victims(whose, nodes), harm, seed };
            PlannedFault { at_ms, for_ms: 0, anchor: None, fault }
        })
        .collect()
}

fn victims(whose: Whose, mut nodes: Vec<NodeId>) -> Victims {
    match whose {
        Whose::Leader => return Victims::leader(nodes[0]),
        Whose::All => {}
        Whose::Majority => nodes.truncate(nodes.len() / 2 + 1),
        Whose::One => nodes.truncate(1),
    }
    nodes.sort_unstable();
    Victims::Nodes(nodes)
}

pub(crate) fn write_power(f: &mut fmt::Formatter<'_>, victims: &Victims, loss: &Loss) -> fmt::Result {
    write!(f, "power {victims}")?;
    if *loss == Loss::ALL {
        return Ok(());
    }
    write!(f, " keep {} torn {} draw {}", loss.keep_percent, loss.torn.bytes(), loss.seed)
}

pub(crate) fn read_power(words: &mut Words<'_>) -> Result<Fault, Unread> {
    let victims = Victims::read(words)?;
    let mut loss = Loss::ALL;
    if words.take("keep") {
        let percent = words.peek().and_then(|word| word.parse().ok()).filter(|&percent| percent <= 100);
        loss.keep_percent = percent.ok_or_else(|| words.wrong("how many of a hundred, like 40"))?;
        words.next("it was seen a moment ago")?;
        words.must("torn")?;
        loss.torn =
            if words.take("512") { Torn::Sector } else { words.must("4096").map(|()| Torn::Block)? };
        words.must("draw")?;
        loss.seed = words.read("a number like 17")?;
    }
    Ok(Fault::Power { victims, loss })
}

pub(crate) fn write_disk(f: &mut fmt::Formatter<'_>, victims: &Victims, trouble: Trouble) -> fmt::Result {
    match trouble {
        Trouble::Errors { from } => write!(f, "disk {victims} fails {from}"),
        Trouble::Full => write!(f, "disk {victims} full"),
        Trouble::Slow { ms } => write!(f, "disk {victims} slow {ms}"),
    }
}

pub(crate) fn read_disk(words: &mut Words<'_>) -> Result<Fault, Unread> {
    let victims = Victims::read(words)?;
    let trouble = if words.take("full") {
        Trouble::Full
    } else if words.take("slow") {
        Trouble::Slow { ms: words.read("milliseconds like 120")? }
    } else if words.take("fails") {
        Trouble::Errors { from: words.read::<NonZeroU64>("which sync, like 1")?.get() }
    } else {
        return Err(words.wrong("`full`, `slow` or `fails`"));
    };
    Ok(Fault::Disk { victims, trouble })
}

pub(crate) fn read_damage(words: &mut Words<'_>) -> Result<Fault, Unread> {
    let (victims, harm) = (Victims::read(words)?, words.one_of(&Harm::ALL)?);
    let seed = if words.take("draw") { words.read("a number like 17")? } else { 0 };
    Ok(Fault::Damage { victims, harm, seed })
}
