//! Operations on keys: calls, results and events.

use std::fmt;
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::models::{Txn, TxnRet};

/// An operation id, unique in a history and ascending by invocation. Displays as `#17`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId(pub u64);

/// A logical client thread, which has at most one pending operation. Displays as `c4`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId(pub u32);

impl ClientId {
    /// The pseudo-client that writes the initial value of each key. Prints `init`.
    pub const INITIAL: ClientId = ClientId(u32::MAX);
}

impl fmt::Display for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == ClientId::INITIAL { f.write_str("init") } else { write!(f, "c{}", self.0) }
    }
}

/// A text value that is cheap to clone. Serialized as a string.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub Arc<str>);

impl Value {
    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Deref for Value {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value(Arc::from(text))
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Value(Arc::from(text))
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Value::from)
    }
}

/// A server-assigned version of a key. Versions of one key strictly increase. Displayed and serialized as
/// `1.42`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// The number of times that the key has changed owner.
    pub epoch: u64,
    /// Position in the owner's order of writes.
    pub index: u64,
}

/// An invalid version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a version, expected one like `1.42`")]
pub struct VersionError(String);

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        let parsed = text.split_once('.').and_then(|(epoch, index)| {
            Some(Version { epoch: epoch.parse().ok()?, index: index.parse().ok()? })
        });
        parsed.ok_or_else(|| VersionError(text.to_owned()))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.index)
    }
}

impl Serialize for Version {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Version {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

macro_rules! debug_as_display {
    ($($name:ident),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )*};
}
debug_as_display!(OpId, ClientId, Version);

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

/// A request on one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Call {
    /// Reads the value. Returns [`Answer::Value`].
    Read,
    /// Sets the value. Returns [`Answer::Done`].
    Write(Value),
    /// Appends text to the value; an absent key counts as empty. Returns [`Answer::Done`].
    Append(Value),
    /// Sets the value if the current one is as expected. Returns [`Answer::CasDone`], [`Answer::CasFailed`]
    /// or [`Answer::CasFailedAbsent`].
    Cas {
        /// The expected value, or `None` if the key must be absent.
        expected: Option<Value>,
        /// The value to set.
        new: Value,
    },
    /// Removes the key if it exists. Returns [`Answer::Done`].
    Delete,
    /// An atomic, guarded transaction. The operation's key is a tag that prefixes the transaction's keys:
    /// under `{b3}`, `a0` is the key `{b3}a0`. Returns [`Answer::Txn`].
    Txn(Box<KeyTxn>),
}

/// A transaction on keys that share a tag.
pub type KeyTxn = Txn<Value, Value>;

/// The result of a [`KeyTxn`].
pub type KeyTxnRet = TxnRet<Value>;

/// A server's reply.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The value that a read returned, or `None` if the key is absent.
    Value(Option<Value>),
    /// A write, an append or a delete succeeded.
    Done,
    /// A compare-and-set succeeded.
    CasDone,
    /// A compare-and-set found another value, which is `None` if not reported. For an absent key,
    /// [`Answer::CasFailedAbsent`] allows a stricter check.
    CasFailed(Option<Value>),
    /// A compare-and-set expected a value and found the key absent.
    CasFailedAbsent,
    /// The result of a transaction.
    Txn(Box<KeyTxnRet>),
}

impl Answer {
    /// Whether this kind of reply matches the call.
    #[must_use]
    pub fn fits(&self, call: &Call) -> bool {
        match call {
            Call::Read => matches!(self, Answer::Value(_)),
            Call::Write(_) | Call::Append(_) | Call::Delete => matches!(self, Answer::Done),
            Call::Cas { .. } => {
                matches!(self, Answer::CasDone | Answer::CasFailed(_) | Answer::CasFailedAbsent)
            }
            Call::Txn(txn) => matches!(self, Answer::Txn(ret) if txn.takes(ret)),
        }
    }
}

/// The [`Versions`] that a server reported with its reply. An empty claim allocates nothing.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(from = "Versions", into = "Versions")]
pub struct Claim(Option<Box<Versions>>);

impl Claim {
    /// Returns the claim of a write: the version that it created and the one that it replaced.
    #[must_use]
    pub fn created(created: Option<Version>, replaced: Option<Version>) -> Self {
        Versions { created, replaced, seen: None }.into()
    }

    /// Returns the claim of a read or a failed compare-and-set: the version that it observed.
    #[must_use]
    pub fn seen(seen: Option<Version>) -> Self {
        Versions { created: None, replaced: None, seen }.into()
    }
}

impl From<Versions> for Claim {
    fn from(versions: Versions) -> Self {
        Claim((versions != Versions::NONE).then(|| Box::new(versions)))
    }
}

impl From<Claim> for Versions {
    fn from(claim: Claim) -> Self {
        *claim
    }
}

impl Deref for Claim {
    type Target = Versions;

    fn deref(&self) -> &Versions {
        self.0.as_deref().unwrap_or(&Versions::NONE)
    }
}

/// The versions that a server reported; all `None` if it reported none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Versions {
    /// The version that this write created.
    #[serde(rename = "made")]
    pub created: Option<Version>,
    /// The version that this write replaced. If `created` is set, `None` means that the key was absent.
    pub replaced: Option<Version>,
    /// The version that a read or a failed compare-and-set observed, or `None` if the key was absent.
    pub seen: Option<Version>,
}

impl Versions {
    const NONE: Versions = Versions { created: None, replaced: None, seen: None };
}

/// The outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It completed with a reply.
    Ok(Answer, Claim),
    /// It had no effect and never will. Holds the reason.
    Failed(String),
    /// It may have taken effect, or may do so at any later time. Holds the reason.
    Unknown(String),
}

/// One operation of one client on one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The id.
    pub id: OpId,
    /// The client.
    pub client: ClientId,
    /// The key.
    pub key: Arc<str>,
    /// The request.
    pub call: Call,
    /// The time of the invocation, in nanoseconds since the start of the recording.
    pub invoked_ns: u64,
    /// The time and outcome of its return. `None` is treated like [`Outcome::Unknown`].
    pub returned: Option<(u64, Outcome)>,
    /// The node that replied, if known, such as `n3`.
    pub node: Option<Arc<str>>,
}

impl Operation {
    /// Returns the reply, if there was one.
    #[must_use]
    pub fn answer(&self) -> Option<&Answer> {
        match &self.returned {
            Some((_, Outcome::Ok(answer, _))) => Some(answer),
            Some((_, Outcome::Failed(_) | Outcome::Unknown(_))) | None => None,
        }
    }

    /// Returns the time of the reply, if there was one.
    #[must_use]
    pub fn answered_ns(&self) -> Option<u64> {
        match &self.returned {
            Some((time_ns, Outcome::Ok(..))) => Some(*time_ns),
            Some((_, Outcome::Failed(_) | Outcome::Unknown(_))) | None => None,
        }
    }

    /// Returns the versions reported with the reply.
    #[must_use]
    pub fn claim(&self) -> Option<&Claim> {
        match &self.returned {
            Some((_, Outcome::Ok(_, claim))) => Some(claim),
            Some((_, Outcome::Failed(_) | Outcome::Unknown(_))) | None => None,
        }
    }

    /// Whether it definitely had no effect.
    #[must_use]
    pub fn is_failed(&self) -> bool {
        matches!(&self.returned, Some((_, Outcome::Failed(_))))
    }

    /// Whether its outcome is unknown, so that it may take effect at any time.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(&self.returned, None | Some((_, Outcome::Unknown(_))))
    }

    /// Compares the keys. Operations usually share the text of theirs, which `==` would still read.
    pub(crate) fn has_key_of(&self, other: &Operation) -> bool {
        Arc::ptr_eq(&self.key, &other.key) || self.key == other.key
    }
}

/// A recorded invocation or completion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A client invokes an operation.
    Invoke {
        /// The operation that begins.
        op: OpId,
        /// The client.
        client: ClientId,
        /// The key.
        key: Arc<str>,
        /// The request.
        call: Call,
        /// The time, in nanoseconds since the start of the recording.
        time_ns: u64,
    },
    /// An operation returns.
    Return {
        /// The operation that ends.
        op: OpId,
        /// The time, in nanoseconds since the start of the recording.
        time_ns: u64,
        /// The outcome.
        outcome: Outcome,
        /// The node that replied, if known.
        node: Option<Arc<str>>,
    },
}
