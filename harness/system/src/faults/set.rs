//! A set of fault kinds, such as those that a run or a role allows.

use std::fmt;
use std::sync::LazyLock;

use super::FaultKind;

/// The order in which kinds are shown: family by family, and the opt-in kinds last.
static DISPLAY_ORDER: LazyLock<Vec<FaultKind>> = LazyLock::new(|| {
    let mut kinds = FaultKind::ALL.to_vec();
    kinds.sort_by_key(|kind| (kind.is_opt_in(), kind.family()));
    kinds
});

/// A set of kinds. It prints as their names, separated by commas.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct KindSet {
    /// One bit for each kind.
    bits: u64,
}

impl KindSet {
    pub const EMPTY: KindSet = KindSet { bits: 0 };

    /// Returns every kind.
    pub fn all() -> KindSet {
        KindSet { bits: u64::MAX >> (u64::BITS as usize - FaultKind::ALL.len()) }
    }

    /// Returns the base kinds of these families.
    pub fn bases_of(families: &[FaultKind]) -> KindSet {
        KindSet::all().filter(|kind| kind.is_base() && families.contains(&kind.family()))
    }

    pub fn contains(self, kind: FaultKind) -> bool {
        self.bits & bit(kind) != 0
    }

    pub fn is_empty(self) -> bool {
        self.bits == 0
    }

    pub fn insert(&mut self, kind: FaultKind) {
        self.bits |= bit(kind);
    }

    pub fn remove(&mut self, kind: FaultKind) {
        self.bits &= !bit(kind);
    }

    /// Returns the kinds that are in either set.
    #[must_use]
    pub fn union(self, other: KindSet) -> KindSet {
        KindSet { bits: self.bits | other.bits }
    }

    pub fn intersection(self, other: KindSet) -> KindSet {
        KindSet { bits: self.bits & other.bits }
    }

    pub fn difference(self, other: KindSet) -> KindSet {
        KindSet { bits: self.bits & !other.bits }
    }

    pub fn filter(self, is_kept: impl Fn(FaultKind) -> bool) -> KindSet {
        self.iter().filter(|kind| is_kept(*kind)).collect()
    }

    /// Returns the kinds in the order in which they are shown.
    pub fn iter(self) -> impl Iterator<Item = FaultKind> {
        DISPLAY_ORDER.iter().copied().filter(move |&kind| self.contains(kind))
    }

    pub fn names(self) -> Vec<&'static str> {
        self.iter().map(|kind| kind.name()).collect()
    }

    /// Adds the whole family of each base kind.
    pub(crate) fn with_families(self) -> KindSet {
        self.union(KindSet::all().filter(|kind| self.contains(kind.family())))
    }

    /// Adds the kinds that its base kinds include in a run: their families without the opt-in kinds.
    pub fn with_included(self) -> KindSet {
        self.union(self.with_families().filter(|kind| !kind.is_opt_in()))
    }

    /// Returns the families for which a cluster must be prepared, sorted. A background fault prepares it on its own.
    pub fn families(self) -> Vec<FaultKind> {
        let mut families = Vec::new();
        for kind in self.iter() {
            if !kind.is_background() && !families.contains(&kind.family()) {
                families.push(kind.family());
            }
        }
        families.sort_unstable();
        families
    }

    /// Returns the members of these families, without background faults.
    pub fn within(self, families: &[FaultKind]) -> KindSet {
        self.filter(|kind| families.contains(&kind.family()) && !kind.is_background())
    }

    /// Returns whether a fault of a kind can be injected, either as it is or in its graceful form.
    pub fn can_inject(self, kind: FaultKind) -> bool {
        self.contains(kind) || kind.graceful_form().is_some_and(|graceful| self.contains(graceful))
    }

    /// Returns whether a fault of a kind has to take its graceful form.
    pub fn needs_graceful(self, kind: FaultKind) -> bool {
        !self.contains(kind) && self.can_inject(kind)
    }
}

impl FromIterator<FaultKind> for KindSet {
    fn from_iter<I: IntoIterator<Item = FaultKind>>(kinds: I) -> KindSet {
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

fn bit(kind: FaultKind) -> u64 {
    const { assert!(FaultKind::ALL.len() <= u64::BITS as usize, "a set has a bit for each kind") };
    1 << kind as u32
}
