//! The command line, which `system.toml` writes.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use reference::record::NodeId;
use reference::{Defect, Quirk};

pub struct Config {
    pub id: NodeId,
    /// The address of each node, in the order of their ids.
    pub addresses: Vec<IpAddr>,
    pub data_dir: PathBuf,
    pub truth_file: PathBuf,
    pub defects: Vec<Defect>,
    pub quirks: Vec<Quirk>,
}

impl Config {
    pub fn parse(args: impl Iterator<Item = String>) -> io::Result<Config> {
        let mut config = Config {
            id: NodeId(0),
            addresses: Vec::new(),
            data_dir: PathBuf::new(),
            truth_file: PathBuf::new(),
            defects: Vec::new(),
            quirks: Vec::new(),
        };
        for arg in args {
            config.set(&arg).ok_or_else(|| io::Error::other(format!("invalid argument {arg}")))?;
        }
        if !(1..=config.addresses.len()).contains(&config.id.0) {
            return Err(io::Error::other("--id must be the number of a --node"));
        }
        Ok(config)
    }

    pub fn address(&self, node: NodeId) -> IpAddr {
        self.addresses[node.0 - 1]
    }

    fn set(&mut self, arg: &str) -> Option<()> {
        match arg.split_once('=')? {
            ("--id", id) => self.id = NodeId(id.parse().ok()?),
            ("--node", address) => self.addresses.push(address.parse().ok()?),
            ("--data", path) => self.data_dir = path.into(),
            ("--truth", path) => self.truth_file = path.into(),
            ("--defects", names) => self.defects = look_up(names, Defect::ALL, Defect::name)?,
            ("--quirks", names) => self.quirks = look_up(names, Quirk::ALL, Quirk::name)?,
            _ => return None,
        }
        Some(())
    }
}

fn look_up<T: Copy>(names: &str, table: &[T], name_of: fn(T) -> &'static str) -> Option<Vec<T>> {
    names.split_terminator(',').map(|name| table.iter().copied().find(|row| name_of(*row) == name)).collect()
}
