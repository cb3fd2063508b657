//! Keeps the programs of a run from changing files outside it, if the run is the crash test of a cluster.

use std::path::Path;

use ordeal_base::text::printable;
use ordeal_lab::machine::{Confinement, Outside};
use ordeal_output::secrets;
use ordeal_results::artifacts::{Warning, WarningKind};

/// The paths that a warning names.
const PATHS_SHOWN: usize = 20;

/// Calls `work`. Given `outside`, its programs can change only what is in `dir`.
pub(super) fn confine<T: Send>(
    outside: Option<&Outside>,
    dir: Option<&Path>,
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    match (outside.map(Confinement::new), dir) {
        (None, _) => work(),
        (Some(confinement), None) => confinement.run(work),
        (Some(confinement), Some(dir)) => confinement.with_own_dir(dir)?.run(work),
    }
}

/// Returns the warning that names the paths, if there are any.
pub(super) fn warning(outside: &Outside) -> Option<Warning> {
    let paths = outside.paths();
    let mut names =
        Vec::from_iter(paths.iter().take(PATHS_SHOWN).map(|path| printable(&secrets::mask(path)))).join(", ");
    if paths.len() > PATHS_SHOWN {
        names += &format!(" and {} more", paths.len() - PATHS_SHOWN);
    }
    let text =
        format!("a crash test changes no real file and reaches no real socket; it left untouched: {names}");
    (!paths.is_empty()).then(|| Warning::new(WarningKind::OutsideWrites, Vec::new(), 0, text))
}
