//! Names from earlier releases, kept so that programs written against them still compile.
//!
//! Each submodule holds the aliases that the public module of the same name re-exports. The workspace itself
//! must not use these names.

use crate::wire::{AdminChange, CommandId, Decision, FrameReader, Mark, Version};
use crate::{Client, ClientError, Pipeline, Watch, WatchPosition};

/// Aliases at the crate root.
pub(crate) mod root {
    pub use crate::{WatchEvent as Told, WatchPosition as Behind};
}

pub(crate) mod wire {
    pub use crate::wire::RejectReason as Objection;
}

pub(crate) mod shards {
    pub use crate::wire::shards::RejectReason as Objection;
}

#[doc(hidden)]
impl Pipeline {
    #[must_use]
    pub fn under_way(&self) -> usize {
        self.in_flight()
    }
}

#[doc(hidden)]
impl Client {
    pub fn reshape(
        &mut self,
        id: CommandId,
        base: u64,
        change: &AdminChange,
    ) -> Result<Decision, ClientError> {
        self.reconfigure(id, base, change)
    }
}

#[doc(hidden)]
impl Watch {
    #[must_use]
    pub fn behind(&self) -> WatchPosition {
        self.position()
    }
}

#[doc(hidden)]
impl Mark {
    #[must_use]
    pub const fn behind(version: Version) -> Mark {
        Mark::after(version)
    }
}

#[doc(hidden)]
impl FrameReader {
    pub fn rest(&mut self) {
        self.shrink();
    }

    #[must_use]
    pub fn is_amid_frame(&self) -> bool {
        self.has_partial_frame()
    }
}
