//! Message-level fault profiles, with the rates of the MIT suite's `labrpc`. They apply to frames, because
//! TCP turns a lost packet into a late one.

use std::time::Duration;

use ordeal_client::wire::{Kind, Message};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// The exclusive upper bound of a request's delay on an unreliable network.
const REQUEST_WAIT_MS_MAX: u64 = 27;
/// The loss rate of requests and of replies on an unreliable network.
const LOST_PER_MILLE: u32 = 100;
/// The number of replies in nine that long reordering delays.
const HELD_OF_NINE: u32 = 6;
/// Long reordering delays by `HELD_MS_MIN` plus up to `HELD_MS_MORE`. The extra delay is drawn below a random
/// bound, so short delays are more likely.
const HELD_MS_MIN: u64 = 200;
const HELD_MS_MORE: u64 = 2_000;

/// The faults that a framed proxy applies to frames.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FaultProfile {
    /// Delays requests by up to 26 ms, and drops 10% of requests and of replies.
    pub unreliable: bool,
    /// Delays two thirds of replies by 0.2 to 2.2 s, while later ones pass.
    pub long_reordering: bool,
    /// Applies the faults to client connections as well as to those between nodes.
    pub clients_too: bool,
    /// Delays two thirds of migration messages by 0.2 to 2.2 s, while later ones pass.
    pub late_letters: bool,
}

/// The behaviour of a cut link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CutMode {
    /// Leaves bytes unread, and forwards them after healing.
    #[default]
    Hold,
    /// Reads and discards every frame, like a real network. Connections stay open.
    Swallow,
    /// Resets every connection, and refuses new ones.
    Reset,
}

/// The role of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// Handshakes and pings, which `labrpc` does not have. They are never dropped or delayed.
    Control,
    Request,
    Reply,
    /// A migration message between two groups' leaders. On an unreliable network it counts as a request.
    Migration,
}

/// The decision for one frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameDecision {
    Passes,
    Lost,
    Waits(Duration),
}

/// Classifies a frame. One that mixes replies with other messages counts as a request.
pub(super) fn class_of(messages: &[Message]) -> Class {
    if messages.iter().all(|message| is_control(message.kind)) {
        Class::Control
    } else if messages.iter().all(|message| message.kind.is_reply()) {
        Class::Reply
    } else if messages.iter().any(|message| message.kind == Kind::Move) {
        Class::Migration
    } else {
        Class::Request
    }
}

fn is_control(kind: Kind) -> bool {
    matches!(kind, Kind::Hello | Kind::Welcome | Kind::Refused | Kind::Ping | Kind::Pong)
}

/// The random stream of one direction. The same seed and frames give the same fates.
#[derive(Debug)]
pub(super) struct FaultRng(Pcg64Mcg);

impl FaultRng {
    pub(super) fn new(seed: u64) -> FaultRng {
        FaultRng(Pcg64Mcg::seed_from_u64(seed))
    }

    /// Decides what happens to the next frame. Every frame consumes the same number of draws, so the result depends
    /// only on its position.
    pub(super) fn roll(&mut self, profile: FaultProfile, class: Class) -> FrameDecision {
        let wait_ms = self.0.random_range(0..REQUEST_WAIT_MS_MAX);
        let is_lost = self.0.random_range(0..1_000) < LOST_PER_MILLE;
        let is_held = self.0.random_range(0..9) < HELD_OF_NINE;
        let more_ms = self.0.random_range(0..=HELD_MS_MORE);
        let more_ms = self.0.random_range(0..=more_ms);
        match class {
            Class::Control => FrameDecision::Passes,
            Class::Request | Class::Reply | Class::Migration if profile.unreliable && is_lost => {
                FrameDecision::Lost
            }
            Class::Migration if profile.late_letters && is_held => {
                FrameDecision::Waits(Duration::from_millis(HELD_MS_MIN + more_ms))
            }
            Class::Request | Class::Migration if profile.unreliable => {
                FrameDecision::Waits(Duration::from_millis(wait_ms))
            }
            Class::Reply if profile.long_reordering && is_held => {
                FrameDecision::Waits(Duration::from_millis(HELD_MS_MIN + more_ms))
            }
            Class::Request | Class::Reply | Class::Migration => FrameDecision::Passes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_FAULTS: FaultProfile =
        FaultProfile { unreliable: true, long_reordering: true, clients_too: true, late_letters: false };

    fn decisions(seed: u64, profile: FaultProfile, class: Class) -> Vec<FrameDecision> {
        let mut rng = FaultRng::new(seed);
        (0..10_000).map(|_| rng.roll(profile, class)).collect()
    }

    #[test]
    fn decisions_have_the_expected_rates_and_depend_on_the_seed() {
        let lost = |decisions: &[FrameDecision]| {
            decisions.iter().filter(|decision| **decision == FrameDecision::Lost).count()
        };
        for class in [Class::Request, Class::Reply] {
            let rolled = decisions(7, ALL_FAULTS, class);
            assert!((900..1_100).contains(&lost(&rolled)), "{class:?}: {} lost", lost(&rolled));
            assert_eq!(rolled, decisions(7, ALL_FAULTS, class), "the same seed, the same fates");
            assert_ne!(rolled, decisions(8, ALL_FAULTS, class));
        }
        let waits = |decision: &FrameDecision| match decision {
            FrameDecision::Waits(time) => Some(*time),
            FrameDecision::Passes | FrameDecision::Lost => None,
        };
        let held: Vec<Duration> = decisions(7, ALL_FAULTS, Class::Reply).iter().filter_map(waits).collect();
        assert!((5_700..6_300).contains(&held.len()), "{} of 9000 are held back", held.len());
        assert!(held.iter().all(|time| (200..=2_200).contains(&time.as_millis())));
        let waited: Vec<Duration> =
            decisions(7, ALL_FAULTS, Class::Request).iter().filter_map(waits).collect();
        assert!(waited.iter().all(|time| time.as_millis() < 27));
    }

    #[test]
    fn the_default_profile_and_control_frames_pass() {
        for class in [Class::Request, Class::Reply] {
            assert!(
                decisions(7, FaultProfile::default(), class)
                    .iter()
                    .all(|decision| *decision == FrameDecision::Passes)
            );
        }
        assert!(
            decisions(7, ALL_FAULTS, Class::Control)
                .iter()
                .all(|decision| *decision == FrameDecision::Passes)
        );
    }
}
