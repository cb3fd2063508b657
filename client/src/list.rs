//! Lists keys in pages, shard by shard and in no particular order.
//!
//! Each part of a page is a linearizable read, but the listing as a whole is not a snapshot. A key that
//! exists throughout appears exactly once, across leader changes and migrations. Any other appears at most
//! once.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant};

use crate::client::{Client, check_length};
use crate::error::ClientError;
use crate::wire::scan::{PAGE_BYTES, PAGE_ENTRIES_MAX};
use crate::wire::{KEY_BYTES_MAX, KeyValue, Reply, RequestBody, Scan, ScanPage, ShardId, shard_of_prefix};

/// Requests per page, which bounds the work for a prefix that matches few keys.
const REQUESTS_MAX: usize = 128;

/// The parameters of [`Client::list`]. Start from the default and set the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListOptions {
    /// Only keys with this prefix. With a complete `{tag}` in it, only one shard is read.
    pub prefix: Vec<u8>,
    /// Maximum entries per page, clamped to 1 to 4,096. The default is 1,000.
    pub limit: u32,
    /// Whether to return values. The default is keys only.
    pub values: bool,
}

impl Default for ListOptions {
    fn default() -> Self {
        ListOptions { prefix: Vec::new(), limit: 1_000, values: false }
    }
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListPage {
    /// The keys. Only `next` shows whether more follow: a page may be short or empty.
    pub entries: Vec<KeyValue>,
    /// The cursor for the next page; `None` after the last.
    pub next: Option<ListCursor>,
}

/// A position in a listing. It never expires and works with any client of the cluster. Its text form needs
/// no escaping in a URL, and has up to 8,200 characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListCursor {
    shard: ShardId,
    after: Option<Vec<u8>>,
}

/// The text is not a [`ListCursor`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid cursor, expected one that an earlier page returned")]
pub struct InvalidCursor;

impl Client {
    /// Returns the page at `cursor`, or the first one. A page holds less than 2 MiB.
    ///
    /// ```no_run
    /// # use ordeal_client::{Client, ClientConfig, ListOptions};
    /// let mut client = Client::new(ClientConfig::new(["127.0.0.1:7101"]))?;
    /// let mut cursor = None;
    /// loop {
    ///     let page = client.list(&ListOptions::default(), cursor.as_ref())?;
    ///     page.entries.iter().for_each(|entry| println!("{}", entry.key.escape_ascii()));
    ///     cursor = page.next;
    ///     if cursor.is_none() {
    ///         break;
    ///     }
    /// }
    /// # Ok::<(), ordeal_client::ClientError>(())
    /// ```
    ///
    /// # Errors
    /// [`ClientError::Config`] for a cursor of another listing; otherwise as [`Client::get`]. The same cursor
    /// may be retried.
    pub fn list(
        &mut self,
        options: &ListOptions,
        cursor: Option<&ListCursor>,
    ) -> Result<ListPage, ClientError> {
        let ListOptions { prefix, limit, values } = options;
        check_length("prefix", prefix, KEY_BYTES_MAX)?;
        let started = Instant::now();
        let (_, count) = self.caller.cluster(self.deadline)?;
        let shards = shard_of_prefix(prefix, count).map_or(0..count, |shard| shard.0..shard.0 + 1);
        let start = |shard| ListCursor { shard: ShardId(shard), after: None };
        let first = cursor.cloned().unwrap_or_else(|| start(shards.start));
        if !shards.contains(&first.shard.0) {
            return Err(ClientError::Config("the cursor belongs to another prefix or cluster".to_owned()));
        }
        let mut page = ListPage { entries: Vec::new(), next: Some(first) };
        let (mut limit, mut bytes) = ((*limit).clamp(1, PAGE_ENTRIES_MAX), 0);
        for _ in 0..REQUESTS_MAX {
            let Some(ListCursor { shard, after }) = page.next else { break };
            let scan = Scan { shard, prefix: prefix.clone(), after, limit, values: *values, pin: None };
            let ScanPage { entries, next, .. } =
                self.scan(scan, self.deadline.saturating_sub(started.elapsed()))?;
            limit = limit.saturating_sub(u32::try_from(entries.len()).unwrap_or(u32::MAX));
            bytes += entries.iter().map(|entry| entry.key.len() + entry.value.len()).sum::<usize>();
            page.entries.extend(entries);
            page.next = match next {
                Some(key) => Some(ListCursor { shard, after: Some(key) }),
                None => Some(shard.0 + 1).filter(|next| shards.contains(next)).map(start),
            };
            // Return a short page rather than start a request with little time left.
            if limit == 0 || bytes >= PAGE_BYTES || started.elapsed() > self.deadline / 4 {
                break;
            }
        }
        Ok(page)
    }

    /// Reads one page of one shard.
    pub(crate) fn scan(&mut self, scan: Scan, time: Duration) -> Result<ScanPage, ClientError> {
        match self.caller.query(scan.shard, RequestBody::Scan(Box::new(scan)), time)? {
            (_, Reply::Page(page)) => Ok(*page),
            _ => unreachable!("the reply's type matches the request"),
        }
    }
}

impl fmt::Display for ListCursor {
    /// Formats the cursor as `s7` or, within a shard, as `s7-` and the key in hexadecimal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.shard)?;
        let Some(key) = &self.after else { return Ok(()) };
        f.write_str("-")?;
        key.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for ListCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let (shard, hex) = text.split_once('-').map_or((text, None), |(shard, hex)| (shard, Some(hex)));
        let digit = |digit: u8| char::from(digit).to_digit(16);
        let byte = |&[high, low]: &[u8; 2]| u8::try_from(digit(high)? * 16 + digit(low)?).ok();
        let key = |hex: &str| match hex.as_bytes().as_chunks() {
            (pairs, []) if pairs.len() <= KEY_BYTES_MAX => pairs.iter().map(byte).collect(),
            _ => None,
        };
        let after = hex.map(|hex| key(hex).ok_or(InvalidCursor)).transpose()?;
        Ok(ListCursor { shard: shard.parse().map_err(|_| InvalidCursor)?, after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_survive_their_text_form() {
        for after in [None, Some(vec![]), Some(vec![0, 0xff, b'/'])] {
            let cursor = ListCursor { shard: ShardId(7), after };
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        for text in ["", "7", "s7-f", "s7-+f", "s7-é", &format!("s7-{}", "00".repeat(KEY_BYTES_MAX + 1))] {
            assert_eq!(text.parse::<ListCursor>(), Err(InvalidCursor), "{text}");
        }
    }
}
