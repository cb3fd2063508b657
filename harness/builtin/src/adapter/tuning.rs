//! Node settings that vary with the seed. With production settings a 30 s run would have few elections, and
//! no snapshot, compaction or partly replicated batch.

use std::path::Path;

use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

/// One alternative of each row is drawn.
const CHOICES: &[&[&str]] = &[
    &["--heartbeat=20ms --election-timeout=100ms", "--heartbeat=20ms --election-timeout=120ms"],
    // A snapshot can overwrite a diverged replica, so some seeds take few.
    &["--snapshot-entries=60", "--snapshot-entries=100", "--snapshot-entries=150"],
    &["--kept-changes=1", "--kept-changes=16"],
];
/// Replaces the first row at a speed above 1, where even the default timeout would be within scheduling delays.
const FAST_TIMEOUTS: &[&str] = &["--heartbeat=100ms --election-timeout=1000ms"];
/// Rows with flags that the first release does not have.
const NEWER_CHOICES: &[&[&str]] = &[
    &["--append-bytes=1", "--append-bytes=200", "--append-bytes=300"],
    &["--trailing-entries=10", "--trailing-entries=40"],
    &["--snapshot-chunk-bytes=4096", "--snapshot-chunk-bytes=16384"],
    &["--segment-bytes=262144", "--segment-bytes=1048576"],
];

/// Draws node arguments. A row is skipped if the user has `given` one of its flags.
pub(super) fn draw(
    rng: &mut Pcg64Mcg,
    node_bin: Option<&Path>,
    given: &[String],
    is_fast: bool,
) -> Vec<String> {
    let name = |arg: &str| arg.split('=').next().unwrap_or_default().to_owned();
    // Another binary may be older. It is searched for the flag's name, because a dry run must not execute it.
    let binary = node_bin
        .map(|path| if path.is_file() { std::fs::read(path).unwrap_or_default() } else { Vec::new() });
    let binary = binary.as_deref().map(String::from_utf8_lossy);
    let is_supported =
        |row: &&&[&str]| binary.as_ref().is_none_or(|binary| binary.contains(&name(row[0])[2..]));
    let timeouts = if is_fast { FAST_TIMEOUTS } else { CHOICES[0] };
    let rows = [&timeouts].into_iter().chain(&CHOICES[1..]).chain(NEWER_CHOICES.iter().filter(is_supported));
    // A lease does not fit into the short election timeouts of the first row.
    let rows = rows.skip(usize::from(!is_fast && given.iter().any(|arg| name(arg) == "--reads")));
    let drawn = rows.map(|row| row.choose(rng).expect("rows are not empty").split(' '));
    let free =
        drawn.filter(|args| args.clone().all(|arg| given.iter().all(|other| name(other) != name(arg))));
    free.flatten().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn the_users_flags_win_and_an_older_binary_gets_no_new_ones() {
        let args = |node_bin, given: &str| {
            draw(&mut Pcg64Mcg::seed_from_u64(1), node_bin, &[given.to_owned()], false).join(" ")
        };
        assert!(args(None, "--sync=never").contains("--election-timeout="));
        assert!(!args(None, "--heartbeat").contains("--election-timeout="));
        assert!(args(None, "").contains("--append-bytes="));
        assert!(!args(Some(Path::new("/bin/sh")), "").contains("--append-bytes="));
    }
}
