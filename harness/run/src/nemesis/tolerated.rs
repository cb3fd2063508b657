//! Keeps drawn faults within what a system has declared that it tolerates.

use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::ClockFault;
use ordeal_plan::faults::packets::Packets;
use ordeal_plan::{AdminChange, Fault, Victims};
use ordeal_system::Capabilities;

/// Replaces a fault that the system rules out with a similar one of the same kind.
pub(crate) fn make_tolerated(fault: &mut Fault, capabilities: &Capabilities) {
    let victims = fault.victims_or_empty().clone();
    if let Some(&Packets { reach, mut impairment, seed, .. }) = fault.parameters()
        && impairment.corrupt_per_mille > 0
        && !capabilities.tolerates_corrupt_packets
    {
        // TCP's checksum would have turned these packets into losses.
        let corrupted = std::mem::take(&mut impairment.corrupt_per_mille);
        impairment.loss_per_mille = impairment.loss_per_mille.max(2 * corrupted);
        *fault = Fault::packets(reach, victims, impairment, seed);
    } else if let Some(&AdminChange::Add { node: spare }) = fault.parameters() {
        if !capabilities.admits_spares {
            *fault = Fault::remove(Victims::Nodes(vec![NodeId(spare.0 - 1)]));
        }
    } else if !capabilities.allows_clock_drift {
        // The wall clock jumps by what the monotonic clock would have gained, at that pace within ten seconds.
        let ms = match fault.parameters() {
            Some(&ClockFault::Leap { ms }) => ms.into(),
            Some(&ClockFault::Pace { percent }) => 100 * (i64::from(percent) - 100),
            _ => return,
        };
        *fault = Fault::clocks(victims, ClockFault::Jump { ms });
    }
}
