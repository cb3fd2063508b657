//! Node ids are the one wire type that every system shares, so general modules import them from here.

pub use ordeal_client::wire::NodeId;
