//! The state of a framed proxy: fault profile, random streams and counters.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_base::rng::{Stream, derive};
use ordeal_client::wire::frame::HEADER_BYTES;
use ordeal_client::wire::{Message, NodeId};

use super::profile::{Class, CutMode, FaultProfile, FaultRng, FrameDecision, class_of};
use super::traffic::{Direction, Frames, Traffic};
use crate::Link;

/// Decides what happens to every frame, and counts it.
#[derive(Debug, Default)]
pub(super) struct FrameFaults {
    seed: u64,
    pub(super) profile: FaultProfile,
    pub(super) cut_mode: CutMode,
    /// Nodes whose replies to clients are dropped.
    pub(super) mute: BTreeSet<NodeId>,
    rng: BTreeMap<Direction, FaultRng>,
    pub(super) traffic: Traffic,
}

impl FrameFaults {
    pub(super) fn new(seed: u64) -> FrameFaults {
        FrameFaults { seed, cut_mode: CutMode::Swallow, ..FrameFaults::default() }
    }

    /// Counts a frame and decides what happens to it.
    pub(super) fn decide(
        &mut self,
        direction: Direction,
        messages: &[Message],
        is_cut: bool,
    ) -> FrameDecision {
        let tally = self.traffic.ways.entry(direction).or_default();
        tally.frames.sent += 1;
        for message in messages {
            let count = tally.kinds.entry(message.kind).or_default();
            count.messages += 1;
            count.bytes += u64::try_from(HEADER_BYTES + message.body.len()).expect("a frame is short");
        }
        let seed = derive(self.seed, Stream::Way(stream_id(direction)));
        let rng = self.rng.entry(direction).or_insert_with(|| FaultRng::new(seed));
        let profile = match direction {
            Direction::Peers(_) => self.profile,
            Direction::ToNode(_) | Direction::FromNode(_) if self.profile.clients_too => self.profile,
            Direction::ToNode(_) | Direction::FromNode(_) => FaultProfile::default(),
        };
        let class = class_of(messages);
        let mut decision = rng.roll(profile, class);
        if matches!(direction, Direction::FromNode(node) if self.mute.contains(&node))
            && class == Class::Reply
        {
            decision = FrameDecision::Lost;
        }
        if is_cut {
            tally.frames.swallowed += 1;
            return FrameDecision::Lost;
        }
        match decision {
            FrameDecision::Passes => {}
            FrameDecision::Lost => tally.frames.lost += 1,
            FrameDecision::Waits(_) => tally.frames.delayed += 1,
        }
        decision
    }

    pub(super) fn frames(&mut self, direction: Direction) -> &mut Frames {
        &mut self.traffic.ways.entry(direction).or_default().frames
    }
}

/// Returns the id of a direction's random stream.
fn stream_id(direction: Direction) -> u32 {
    // 12 bits per node id are enough for a test cluster.
    match direction {
        Direction::Peers(Link { from, to }) => (from.0 << 12) | to.0,
        Direction::ToNode(node) => (1 << 24) | node.0,
        Direction::FromNode(node) => (2 << 24) | node.0,
    }
}
