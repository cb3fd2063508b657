//! Identifies the build of a system, so that a comparison or a night can tell which one a failure came with.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use ring::digest;

/// A larger file is data rather than a program.
const FILE_BYTES_MAX: u64 = 2 << 30;
const HASH_BYTES: usize = 6;

/// Returns the start of the SHA-256 of those paths that are regular files, as in `sha256 5e7d84f01c2a`.
pub fn hash_files(paths: impl IntoIterator<Item = PathBuf>) -> Option<String> {
    let mut paths = BTreeSet::from_iter(paths);
    paths.retain(|path| path.metadata().is_ok_and(|it| it.is_file() && it.len() <= FILE_BYTES_MAX));
    let (mut hash, mut buffer) = (digest::Context::new(&digest::SHA256), vec![0; 1 << 16]);
    for mut file in paths.iter().filter_map(|path| File::open(path).ok()) {
        while let Ok(length @ 1..) = file.read(&mut buffer) {
            hash.update(&buffer[..length]);
        }
    }
    let hex =
        String::from_iter(hash.finish().as_ref()[..HASH_BYTES].iter().map(|byte| format!("{byte:02x}")));
    (!paths.is_empty()).then(|| format!("sha256 {hex}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_file_has_the_hash_that_sha256sum_prints() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "abc").unwrap();
        let hash = |names: &[&str]| hash_files(names.iter().map(|name| dir.path().join(name)));
        assert_eq!(hash(&["a", "missing", ".", "a"]).unwrap(), "sha256 ba7816bf8f01");
        assert_eq!(hash(&["missing"]), None);
    }
}
