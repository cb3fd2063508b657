//! A set of fault kinds, such as those that a run or a role allows.

use std::fmt;
use std::sync::LazyLock;

use super::faults::KINDS;
use super::{FaultKind, Kind};

/// The order in which kinds are shown: family by family, and the opt-in kinds last.
static DISPLAY_ORDER: LazyLock<Vec<&Kind>> = LazyLock::new(|| {
    let mut kinds = KINDS.to_vec();
    kinds.sort_by_key(|kind| (kind.is_opt_in(), kind.family));
    kinds
});

/// A set of kinds. It prints as their names, separated by commas.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct KindSet {
    /// One bit for each row of the table.
    bits: u64,
}

impl KindSet {
    /// Returns every kind of the table.
    pub fn all() -> KindSet {
        KindSet { bits: u64::MAX >> (u64::BITS as usize - KINDS.len()) }
    }

    /// Returns the base kinds of these families.
    pub(crate) fn bases_of(families: &[FaultKind]) -> KindSet {
        KindSet::all().filter(|kind| kind.is_base() && families.contains(&kind.family))
    }

    pub(crate) fn contains(self, kind: &Kind) -> bool {
        self.bits & bit(kind) != 0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.bits == 0
    }

    pub(crate) fn insert(&mut self, kind: &Kind) {
        self.bits |= bit(kind);
    }

    pub(crate) fn remove(&mut self, kind: &Kind) {
        self.bits &= !bit(kind);
    }

    /// Returns the kinds that are in either set.
    #[must_use]
    pub fn union(self, other: KindSet) -> KindSet {
        KindSet { bits: self.bits | other.bits }
    }

    pub(crate) fn intersection(self, other: KindSet) -> KindSet {
        KindSet { bits: self.bits & other.bits }
    }

    pub(crate) fn difference(self, other: KindSet) -> KindSet {
        KindSet { bits: self.bits & !other.bits }
    }

    pub(crate) fn filter(self, is_kept: impl Fn(&Kind) -> bool) -> KindSet {
        self.iter().filter(|kind| is_kept(kind)).collect()
    }

    /// Returns the kinds in the order in which they are shown.
    pub(crate) fn iter(self) -> impl Iterator<Item = &'static Kind> {
        DISPLAY_ORDER.iter().copied().filter(move |kind| self.contains(kind))
    }

    pub(crate) fn names(self) -> Vec<&'static str> {
        self.iter().map(|kind| kind.name).collect()
    }

    /// Adds the whole family of each base kind.
    pub(crate) fn with_families(self) -> KindSet {
        self.union(KindSet::all().filter(|kind| self.contains(kind.family.base())))
    }

    /// Adds the kinds that its base kinds include in a run: their families without the opt-in kinds.
    pub(crate) fn with_included(self) -> KindSet {
        self.union(self.with_families().filter(|kind| !kind.is_opt_in()))
    }

    /// Returns the families for which a cluster must be prepared, sorted. A background fault prepares it on its own.
    pub(crate) fn families(self) -> Vec<FaultKind> {
        let mut families = Vec::new();
        for kind in self.iter() {
            if !kind.is_background() && !families.contains(&kind.family) {
                families.push(kind.family);
            }
        }
        families.sort_unstable();
        families
    }

    /// Returns the members of these families, without background faults.
    pub(crate) fn within(self, families: &[FaultKind]) -> KindSet {
        self.filter(|kind| families.contains(&kind.family) && !kind.is_background())
    }

    /// Returns whether a fault of a kind can be injected, either as it is or in its graceful form.
    pub(crate) fn can_inject(self, kind: &Kind) -> bool {
        self.contains(kind) || kind.graceful_form().is_some_and(|graceful| self.contains(graceful))
    }

    /// Returns whether a fault of a kind has to take its graceful form.
    pub(crate) fn needs_graceful(self, kind: &Kind) -> bool {
        !self.contains(kind) && self.can_inject(kind)
    }
}

impl<'a> FromIterator<&'a Kind> for KindSet {
    fn from_iter<I: IntoIterator<Item = &'a Kind>>(kinds: I) -> KindSet {
        let mut set = KindSet::default();
        for kind in kinds {
            set.insert(kind);
        }
        set
    }
}

impl fmt::Display for KindSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("none");
        }
        f.write_str(&self.names().join(", "))
    }
}

impl fmt::Debug for KindSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// Returns the bit of a kind. The placeholder of episodes is not in the table, and has none.
fn bit(kind: &Kind) -> u64 {
    assert!(KINDS.len() <= u64::BITS as usize, "a set has a bit for each kind");
    match KINDS.iter().position(|row| *row == kind) {
        Some(position) => 1 << position,
        None => 0,
    }
}
