//! Parses a script line's positional and named arguments.

use std::collections::BTreeMap;
use std::error::Error;

use goldenscript::{Argument, Command};
use ordeal_client::wire::NodeId;

use crate::member::n;

pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// The unconsumed arguments of a script line.
#[derive(Debug)]
pub struct Request {
    words: std::vec::IntoIter<String>,
    settings: BTreeMap<String, String>,
}

impl Request {
    /// The command name counts as the first word.
    pub fn new(command: &Command) -> Request {
        let mut words = vec![command.name.clone()];
        let mut settings = BTreeMap::new();
        for argument in &command.args {
            match argument {
                Argument::Positional(word) => words.push(word.clone()),
                Argument::KeyValue(key, value) => {
                    settings.insert(key.clone(), value.clone());
                }
                other => words.push(other.to_string()),
            }
        }
        Request { words: words.into_iter(), settings }
    }

    pub fn next(&mut self) -> Option<String> {
        self.words.next()
    }

    pub fn word(&mut self, what: &str) -> Outcome<String> {
        self.next().ok_or_else(|| format!("{what} is missing").into())
    }

    pub fn number(&mut self, what: &str) -> Outcome<u32> {
        Ok(self.word(what)?.parse()?)
    }

    /// Consumes a node id such as `n3`.
    pub fn node(&mut self, what: &str) -> Outcome<NodeId> {
        let word = self.word(what)?;
        parse_node(&word).ok_or_else(|| format!("invalid node {word}").into())
    }

    /// Consumes a node id, if any word is left.
    pub fn node_if_any(&mut self) -> Outcome<Option<NodeId>> {
        match self.next() {
            None => Ok(None),
            Some(word) => parse_node(&word).map(Some).ok_or_else(|| format!("invalid node {word}").into()),
        }
    }

    /// Consumes a `key=value` argument.
    pub fn setting(&mut self, key: &str) -> Option<String> {
        self.settings.remove(key)
    }

    pub fn number_if_set<T: std::str::FromStr<Err = std::num::ParseIntError>>(
        &mut self,
        key: &str,
    ) -> Outcome<Option<T>> {
        Ok(self.setting(key).map(|text| text.parse()).transpose()?)
    }

    /// Rejects leftover arguments, which would otherwise be silently ignored.
    pub fn end(mut self) -> Outcome<()> {
        if let Some(word) = self.next() {
            return Err(format!("unexpected argument {word}").into());
        }
        match self.settings.pop_first() {
            Some((key, _)) => Err(format!("unexpected argument {key}=").into()),
            None => Ok(()),
        }
    }
}

/// Parses a node id such as `n3`.
pub fn parse_node(word: &str) -> Option<NodeId> {
    word.strip_prefix('n')?.parse().ok().map(n)
}
