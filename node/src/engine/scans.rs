//! Serves pages of a shard. A page is a linearizable read, unless it comes from a *pinned* view that an earlier
//! such read took. A view is local soft state: it outlives leadership and ownership, but not the process.

use std::collections::BTreeMap;

use ordeal_client::wire::{KEY_BYTES_MAX, Pin, RefusalReason, Reply, Scan, ShardId};

use super::garbage::{Garbage, Item};
use super::io::ClientKey;
use super::node::Engine;
use super::requests::check_length;
use super::waiters::{Awaited, Waiter};
use crate::raft::Raft;
use crate::shard::{Machine, ShardView};

/// Concurrent pinned views per node. Each may come to hold a full copy of its shard.
const PINS_MAX: usize = 8;
/// An unused view is dropped after 10 s.
const PIN_TICKS: u64 = 1_000;

/// The pinned views.
#[derive(Debug, Default)]
pub(super) struct Pins {
    by_reader: BTreeMap<u64, Pinned>,
    released: Vec<Pinned>,
}

#[derive(Debug)]
struct Pinned {
    shard: ShardId,
    view: ShardView,
    idle_ticks: u64,
}

impl Pins {
    /// Expires unused views, and hands over those that have been released.
    pub(super) fn tick(&mut self, garbage: &mut Garbage) {
        let expired = self.by_reader.extract_if(.., |_, pinned| {
            pinned.idle_ticks += 1;
            pinned.idle_ticks >= PIN_TICKS
        });
        for pinned in expired.map(|(_, pinned)| pinned).chain(self.released.drain(..)) {
            garbage.add(Item::View(pinned.view));
        }
    }

    fn release(&mut self, reader: u64) {
        self.released.extend(self.by_reader.remove(&reader));
    }

    /// Serves a confirmed read, and pins its state if the reader needs more pages of it.
    pub(super) fn read(&mut self, machine: &Machine, scan: &Scan) -> Reply {
        let page = match machine.page(scan) {
            Ok(page) => page,
            Err(reason) => return Reply::Refused(reason),
        };
        if let Some(Pin { reader, .. }) = scan.pin {
            self.release(reader);
            if page.next.is_some() {
                if self.by_reader.len() >= PINS_MAX {
                    return Reply::Refused(RefusalReason::Busy);
                }
                let view = machine.view(scan.shard).expect("the shard has just been read");
                self.by_reader.insert(reader, Pinned { shard: scan.shard, view, idle_ticks: 0 });
            }
        }
        Reply::Page(Box::new(page))
    }
}

impl Engine {
    pub(super) fn scan(&mut self, client: ClientKey, request: u64, scan: Box<Scan>) -> Result<(), Reply> {
        check_length("prefix", &scan.prefix, KEY_BYTES_MAX)?;
        check_length("key", scan.after.as_deref().unwrap_or_default(), KEY_BYTES_MAX)?;
        if scan.shard.0 >= self.config.shards {
            return Err(Reply::Refused(RefusalReason::WrongGroup { shard: scan.shard }));
        }
        if let Some(Pin { reader, at }) = scan.pin
            && let Some(pinned) = self.pins.by_reader.get_mut(&reader)
            && (pinned.shard, Some(pinned.view.at())) == (scan.shard, at)
        {
            pinned.idle_ticks = 0;
            let reply = self.turn.read(|| Reply::Page(Box::new(pinned.view.page(&scan))));
            if matches!(&reply, Reply::Page(page) if page.next.is_none()) {
                self.pins.release(reader);
            }
            return Err(reply);
        }
        let group = self.serving(scan.shard);
        self.start_read(group, Raft::read, Waiter { client, request, awaited: Awaited::Page(scan) })
    }
}
