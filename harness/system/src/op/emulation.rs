//! Performs the operations of a workload on plain keys, as an application of a key-value store would. A store
//! with reads, appends and compare-and-set then needs no code of its own for a set, a log or a lock.

use ordeal_history::{Answer, Call};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Op, reject, unsupported};

/// Attempts of an update that keeps losing to other clients. It then fails.
const ATTEMPTS_MAX: usize = 4;

/// Performs an operation on plain keys, and returns its result.
pub type Emulation = fn(&Op, &mut Keys<'_>) -> anyhow::Result<Value>;

/// The key-value calls of a client. An error is an unknown outcome, unless it is a `super::Rejected`.
pub struct Keys<'a>(pub &'a mut dyn FnMut(&str, &Call) -> anyhow::Result<Answer>);

impl Op {
    /// Performs the operation on plain keys, if its workload knows how.
    pub fn emulate(&self, mut keys: Keys<'_>) -> anyhow::Result<Value> {
        match self.origin {
            Some((_, Some(emulation))) => emulation(self, &mut keys),
            _ => unsupported(),
        }
    }
}

impl Keys<'_> {
    /// Reads a key. Nothing has been written if that fails, so every error is definite.
    pub fn read(&mut self, key: &str) -> anyhow::Result<Option<ordeal_history::Value>> {
        match (self.0)(key, &Call::Read) {
            Ok(Answer::Value(value)) => Ok(value),
            Ok(_) => unsupported(),
            Err(error) => reject(format!("{error:#}")),
        }
    }

    /// Reads a state that [`Keys::update`] wrote.
    pub fn state<S: DeserializeOwned + Default>(&mut self, key: &str) -> anyhow::Result<S> {
        parse(self.read(key)?.as_deref())
    }

    /// Replaces the JSON state of a key by compare-and-set. `change` returns the operation's result, and
    /// whether the state must be written.
    pub fn update<S: Serialize + DeserializeOwned + Default>(
        &mut self,
        key: &str,
        change: impl Fn(&mut S) -> (Value, bool),
    ) -> anyhow::Result<Value> {
        for _ in 0..ATTEMPTS_MAX {
            let expected = self.read(key)?;
            let mut state = parse(expected.as_deref())?;
            let (result, is_write) = change(&mut state);
            let new = serde_json::to_string(&state)?.into();
            if !is_write || (self.0)(key, &Call::Cas { expected, new })? == Answer::CasDone {
                return Ok(result);
            }
        }
        reject("conflict with another write")
    }
}

fn parse<S: DeserializeOwned + Default>(text: Option<&str>) -> anyhow::Result<S> {
    let state = text.map(serde_json::from_str).transpose();
    state.map(Option::unwrap_or_default).or_else(|error| reject(format!("the key is corrupt: {error}")))
}
