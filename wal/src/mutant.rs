//! The switch for injected bugs in this crate and in the node (benches/README.md).

use std::sync::LazyLock;

/// Whether `ORDEAL_MUTANT` selects the mutant `name`. Compiles to `false` without the `mutants` feature.
#[inline(always)]
#[must_use]
pub fn mutant(name: &str) -> bool {
    static SELECTED: LazyLock<String> = LazyLock::new(|| std::env::var("ORDEAL_MUTANT").unwrap_or_default());
    cfg!(feature = "mutants") && *SELECTED == name
}
