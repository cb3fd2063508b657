//! The switch for injected client bugs (benches/README.md). The WAL has its own: the two share no crate.

use std::sync::LazyLock;

/// Whether `ORDEAL_MUTANT` selects the mutant `name`. Compiles to `false` without the `mutants` feature.
#[inline(always)]
pub(crate) fn mutant(name: &str) -> bool {
    static SELECTED: LazyLock<String> = LazyLock::new(|| std::env::var("ORDEAL_MUTANT").unwrap_or_default());
    cfg!(feature = "mutants") && *SELECTED == name
}
