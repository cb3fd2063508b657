//! Small checksummed text files with one line per node, written atomically.
//!
//! ```text
//! ordeal first members
//! n1 127.0.0.1:7101
//! n2 127.0.0.1:7102
//! checksum 5d0f4c1a
//! ```

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::str::FromStr;

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::StorageError;
use super::durable::{private_file, sync_dir, write_durably};
use super::error::io_error;

/// A file's name and title line.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeList {
    pub(super) file: &'static str,
    pub(super) title: &'static str,
}

impl NodeList {
    /// Reads the file, if it exists.
    pub(super) fn read<T: FromStr + Display>(
        self,
        dir: &Path,
    ) -> Result<Option<BTreeMap<NodeId, T>>, StorageError> {
        let path = dir.join(self.file);
        let damaged =
            || StorageError::Damaged { path: path.clone(), what: "is not a valid list of nodes".to_owned() };
        match fs::read_to_string(&path) {
            Ok(text) => self.parse(&text).map(Some).ok_or_else(damaged),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(damaged()),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    /// Durably replaces the file.
    pub(super) fn write<T: Display>(
        self,
        dir: &Path,
        nodes: &BTreeMap<NodeId, T>,
    ) -> Result<(), StorageError> {
        if mutant("node-list-written-in-place") {
            let path = dir.join(self.file);
            let mut file = private_file().truncate(true).open(&path).map_err(io_error("create", &path))?;
            file.write_all(self.render(nodes).as_bytes()).map_err(io_error("write", &path))?;
            file.sync_all().map_err(io_error("sync", &path))?;
            return sync_dir(dir);
        }
        write_durably(dir, self.file, |to| to.write_all(self.render(nodes).as_bytes()))
    }

    fn render<T: Display>(self, nodes: &BTreeMap<NodeId, T>) -> String {
        let mut body = format!("{}\n", self.title);
        for (node, what) in nodes {
            writeln!(body, "{node} {what}").expect("writing to a String cannot fail");
        }
        let checksum = crc32fast::hash(body.as_bytes());
        format!("{body}checksum {checksum:08x}\n")
    }

    fn parse<T: FromStr + Display>(self, text: &str) -> Option<BTreeMap<NodeId, T>> {
        let lines = text.strip_prefix(self.title)?.strip_prefix('\n')?.lines();
        let node = |line: &str| {
            let (node, what) = line.split_once(' ')?;
            Some((node.parse().ok()?, what.parse().ok()?))
        };
        let nodes = lines.take_while(|line| !line.starts_with("checksum ")).map(node);
        let nodes: BTreeMap<NodeId, T> = nodes.collect::<Option<_>>()?;
        (self.render(&nodes) == text).then_some(nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A crash could leave a file that is overwritten in place empty.
    #[test]
    fn a_list_is_replaced_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let list = NodeList { file: "list", title: "some nodes" };
        let (old, new) = (BTreeMap::from([(NodeId(1), 1)]), BTreeMap::from([(NodeId(2), 2)]));
        list.write(dir.path(), &old).unwrap();
        let opened = fs::File::open(dir.path().join("list")).unwrap();
        list.write(dir.path(), &new).unwrap();
        assert_eq!(list.parse(&io::read_to_string(opened).unwrap()), Some(old));
        assert_eq!(list.read(dir.path()).unwrap(), Some(new));
    }

    #[test]
    fn a_file_with_any_changed_byte_is_refused() {
        let node_list = NodeList { file: "list", title: "some nodes" };
        let nodes = [(NodeId(1), "127.0.0.1:7101".to_owned()), (NodeId(2), "[::1]:7102".to_owned())].into();
        let text = node_list.render(&nodes);
        assert_eq!(node_list.parse(&text), Some(nodes));
        for at in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            let changed = String::from_utf8(bytes);
            assert!(changed.is_ok_and(|text| node_list.parse::<String>(&text).is_none()), "byte {at}");
            assert!(node_list.parse::<String>(&text[..at]).is_none(), "cut at {at}");
        }
    }
}
