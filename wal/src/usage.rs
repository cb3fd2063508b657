//! Counts the live data in each segment. A segment is kept while any piece refers to it.

use crate::group::Piece;

/// Live pieces and bytes of each segment that has any.
#[derive(Debug, Clone, Default)]
pub(crate) struct Usage {
    /// Segments, oldest first, and the pieces in each.
    segments: Vec<(u64, u64)>,
    bytes: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, piece: &Piece) {
        if let Some(location) = piece.location {
            match self.position(location.segment) {
                Ok(at) => self.segments[at].1 += 1,
                Err(at) => self.segments.insert(at, (location.segment, 1)),
            }
            self.bytes += u64::from(location.bytes);
        }
    }

    pub(crate) fn remove(&mut self, piece: &Piece) {
        let Some(location) = piece.location else { return };
        let at = self.position(location.segment).expect("removed bytes were added before");
        let (_, pieces) = &mut self.segments[at];
        *pieces -= 1;
        self.bytes -= u64::from(location.bytes);
        if *pieces == 0 {
            self.segments.remove(at);
        }
    }

    /// The oldest segment with live data.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.segments.first().map(|&(segment, _)| segment)
    }

    /// Total live bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Finds a segment, with a fast path for the newest.
    fn position(&self, segment: u64) -> Result<usize, usize> {
        match self.segments.last() {
            Some(&(newest, _)) if newest == segment => Ok(self.segments.len() - 1),
            _ => self.segments.binary_search_by_key(&segment, |&(segment, _)| segment),
        }
    }
}
