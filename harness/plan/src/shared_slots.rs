//! Lets the other kinds of a family take turns with its base kind in a uniform plan.
//!
//! The uniform strategy draws one track of time slots for each family, with faults of the base kind. Sharing those slots
//! keeps the plan's guarantees: faults of one family never overlap, and a seed keeps the faults of all other families.

use ordeal_base::rng::{Stream, derive, generator};
use ordeal_system::NodeRole;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;

use super::definition::Draw;
use super::slot::GAP_MS;
use super::{Definition, Entry, Fault, FaultKind, Item, KindSet, Settings};
use crate::can_attack;

/// The length of a fault that takes the slot of an instant one. It ends before the next slot.
const SHORT_FAULT_MS: u64 = GAP_MS * 3 / 4;

/// Deals the slots of each family out to its members in `kinds`, in turn.
pub fn share_slots(entries: &mut Vec<Entry>, kinds: KindSet, settings: &Settings, roles: &[NodeRole]) {
    let mut rng = generator(derive(settings.seed, Stream::Episodes), Stream::Faults);
    for &family in &settings.faults {
        let members: Vec<FaultKind> = kinds.iter().filter(|kind| kind.family() == family).collect();
        if members.is_empty() || members == [family] {
            continue;
        }
        let is_slot = |entry: &mut Entry| entry.fault().is_some_and(|fault| fault.kind.family() == family);
        let mut slots: Vec<Entry> = entries.extract_if(.., is_slot).collect();
        split_last(&mut slots, members.len());
        for (slot, kind) in slots.iter_mut().zip(members.into_iter().cycle()) {
            let Item::Fault(fault) = &mut slot.item else { continue };
            if kind.is_graceful() {
                // It takes the same nodes down, so it keeps the victims that leave another node running.
                *fault = fault.graceful();
            } else if let Some(drawn) = draw(kind, settings, roles, &mut rng) {
                *fault = drawn;
                if slot.for_ms == 0 {
                    slot.for_ms = SHORT_FAULT_MS;
                }
            }
        }
        entries.append(&mut slots);
    }
    entries.sort_by_key(|entry| entry.at_ms);
}

/// Halves the last slot until there are `count`, so that each kind has a turn in a short run too.
fn split_last(slots: &mut Vec<Entry>, count: usize) {
    while slots.len() < count
        && let Some(last) = slots.last_mut()
    {
        last.for_ms /= 2;
        let second_half = last.moved_to(last.until_ms());
        slots.push(second_half);
    }
}

/// Draws a fault on one of the roles that suit its kind. Returns `None` for a base kind, whose fault is in the slot.
fn draw(kind: FaultKind, settings: &Settings, roles: &[NodeRole], rng: &mut Pcg64Mcg) -> Option<Fault> {
    let episode = Definition::of(kind).episode.as_ref()?;
    let suitable: Vec<&NodeRole> = roles.iter().filter(|role| can_attack(kind, role)).collect();
    let role = suitable.choose(rng)?;
    let mut nodes = role.nodes.clone();
    nodes.shuffle(rng);
    // No leader is known before the run.
    let leader = *nodes.last()?;
    Some((episode.draw)(&mut Draw { role, leader, nodes: &nodes, clients: settings.clients, rng }))
}
