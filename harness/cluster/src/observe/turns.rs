//! Makes events of the turns that the network sees, and has their bytes held for the traps that want them.

use std::sync::Arc;
use std::time::Instant;

use ordeal_client::wire::NodeId;
use ordeal_lab::net::kernel::turns::{Claim, Disposition, TurnPoint, TurnWatcher};

use super::Hub;
use super::hub::HOLD_TIME_MAX;

/// Passes the turns on to a hub.
pub(crate) struct HubWatcher(pub(crate) Arc<Hub>);

/// The bytes of a turn stay held until their trap is dropped.
struct HeldTurn {
    hub: Arc<Hub>,
    trap: u64,
    sender: NodeId,
    /// The sender's exits before this turn.
    exits: u64,
    reached: Option<Instant>,
}

impl TurnWatcher for HubWatcher {
    fn offer(&self, point: TurnPoint) -> Option<Box<dyn Claim>> {
        let hub = Arc::clone(&self.0);
        let sender = point.link.from;
        let exits = hub.exits(sender);
        let trap = hub.offer_turn(point.link, &point.to_string())?;
        Some(Box::new(HeldTurn { hub, trap, sender, exits, reached: None }))
    }
}

impl Claim for HeldTurn {
    fn reach(&mut self) {
        self.reached = Some(Instant::now());
        self.hub.reach_turn(self.trap);
    }

    fn disposition(&self) -> Disposition {
        // The trap of a crash is dropped after the exit, so this order misses none.
        let is_wanted =
            self.hub.is_armed(self.trap) && self.reached.is_none_or(|at| at.elapsed() < HOLD_TIME_MAX);
        if self.hub.exits(self.sender) > self.exits {
            Disposition::Sever
        } else if is_wanted {
            Disposition::Hold
        } else {
            Disposition::Release
        }
    }
}
