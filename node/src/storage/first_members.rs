//! The initial members of a data directory, written once so that later flags cannot bootstrap a different
//! cluster. Empty for a node that joined.

use std::collections::BTreeMap;
use std::path::Path;

use ordeal_client::wire::NodeId;

use super::StorageError;
use super::node_list::NodeList;

const MEMBERS: NodeList = NodeList { file: "members", title: "ordeal first members" };

/// The initial members, if they have been recorded.
pub(crate) fn recorded(dir: &Path) -> Result<Option<BTreeMap<NodeId, String>>, StorageError> {
    MEMBERS.read(dir)
}

/// Returns the initial members, recording `ours` in a new directory.
pub(super) fn remember(
    dir: &Path,
    ours: &BTreeMap<NodeId, String>,
) -> Result<BTreeMap<NodeId, String>, StorageError> {
    if let Some(recorded) = recorded(dir)? {
        return Ok(recorded);
    }
    MEMBERS.write(dir, ours)?;
    Ok(ours.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_initial_members_are_never_overwritten() {
        for first in [[(NodeId(1), "127.0.0.1:7101".to_owned())].into(), BTreeMap::new()] {
            let dir = tempfile::tempdir().unwrap();
            assert_eq!(remember(dir.path(), &first).unwrap(), first);
            let others = [(NodeId(9), "127.0.0.1:9".to_owned())].into();
            assert_eq!(remember(dir.path(), &others).unwrap(), first);
        }
    }
}
