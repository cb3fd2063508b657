//! The TCP protocol that clients and peers use to talk to a node.
//!
//! ```text
//! connection  :=  frame*                        the first frame each way is the handshake
//! frame       :=  length u32 | crc32 u32 | message+      length counts the bytes after the checksum
//! message     :=  kind u8 | group u32 | length u32 | body    the public header: 9 bytes, little-endian
//! body        :=  bincode of the type that `kind` names
//! ```
//!
//! Message headers are public, so an observer can count messages by kind and group. The bodies of peer
//! messages are private to the node. All integers are little-endian.
//!
//! * [`ids`]: identifiers (`n3`, `g1`, `s7`) and versions.
//! * [`frame`] and [`writer`]: framing, limits and batching.
//! * [`codec`]: the encoding of bodies.
//! * [`handshake`]: identity and compatibility checks.
//! * [`protocol`], [`txn`] and [`changes`]: client requests, transactions and watches.
//! * [`shards`]: the shard map and controller commands.
//! * [`scan`] and [`backup`]: paged reads of a shard, and the backup file.
//! * [`usage`]: quotas and alarms; [`vitals`]: timings; [`address`]: host names.

pub mod address;
pub mod backup;
pub mod changes;
pub mod codec;
pub mod frame;
pub mod handshake;
pub mod ids;
pub mod protocol;
pub mod scan;
pub mod shards;
pub mod txn;
pub mod usage;
pub mod vitals;
pub mod writer;

pub use changes::{CHANGES_BYTES_MAX, Change, Interest, Mark, MarkError};
pub use codec::{
    DecodeError, decode, decode_front, decode_record_front, encode, encode_into, encode_record_into,
};
pub use frame::{
    FRAME_BYTES_MAX, FrameBuilder, FrameError, FrameReader, Kind, Message, MessageRef, Messages,
};
pub use handshake::{Hello, Layout, MAGIC, PROTOCOL_VERSION, Refusal as HandshakeRefusal, Role, Welcome};
pub use ids::{
    ClusterId, CommandId, DirectoryId, GroupId, MoveId, NodeId, SessionId, ShardId, Version, shard_of,
    shard_of_prefix,
};
pub use protocol::{
    Answer, GroupStatus, KEY_BYTES_MAX, MemberChange, MoveStage, MoveStatus, NodeStatus, PeerMode,
    PeerStatus, ReadLevel, RefusalReason, Reply, Request, RequestBody, RoleName, SESSION_WINDOW_MAX,
    VALUE_BYTES_MAX, WriteOp,
};
pub use scan::{KeyValue, Pin, Scan, ScanPage};
pub use shards::{
    ADDRESS_BYTES_MAX, AdminChange, Cause, Configuration, Decision, EPOCH_FIRST, GROUPS_MAX, GroupInfo,
    MEMBERS_MAX, Members, Move, MoveEnd, NUMBER_FIRST, Owner, RejectReason, SHARDS_MAX,
};
pub use usage::{Alarm, Usage};
pub use vitals::{Vitals, WANTS_VITALS};
pub use writer::FrameWriter;
