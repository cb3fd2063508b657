//! Keeps drawn faults within what a system has declared that it tolerates.

use crate::lab::clocks::ClockFault;
use crate::plan::Fault;
use crate::system::Capabilities;

/// Replaces a variant that the system rules out with a similar one of the same kind.
pub fn make_tolerated(fault: &mut Fault, capabilities: &Capabilities) {
    match fault {
        // TCP's checksum would have turned these packets into losses.
        Fault::Packets { treatment: impairment, .. } if !capabilities.tolerates_corrupt_packets => {
            let corrupted = std::mem::take(&mut impairment.corrupt_per_mille);
            if corrupted > 0 {
                impairment.loss_per_mille = impairment.loss_per_mille.max(2 * corrupted);
            }
        }
        // The wall clock jumps by what the monotonic clock would have gained, at that pace within ten seconds.
        Fault::Clocks { wrong: clock_fault, .. } if !capabilities.allows_clock_drift => match *clock_fault {
            ClockFault::Leap { ms } => *clock_fault = ClockFault::Jump { ms: ms.into() },
            ClockFault::Pace { percent } => {
                *clock_fault = ClockFault::Jump { ms: 100 * (i64::from(percent) - 100) }
            }
            ClockFault::Jump { .. } | ClockFault::Strobe { .. } => {}
        },
        _ => {}
    }
}
