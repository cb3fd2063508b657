//! Watches a key or prefix. Each change is delivered once and in its shard's order, across leader changes,
//! migrations and reconnects.
//!
//! A [`Watch`] long-polls the leader of each relevant shard over one [`Pipeline`]. Changes of different
//! shards are unordered, so a [`WatchPosition`] has one mark per shard. A key, or a prefix with a complete
//! `{tag}`, is in one shard; any other prefix spans all.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant};

use crate::caller::Caller;
use crate::client::check_length;
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::pipe::{Done, Operation, Pipeline};
use crate::retry::WATCH_TIME;
use crate::wire::{
    Change, ClusterId, Interest, KEY_BYTES_MAX, Mark, MarkError, RefusalReason, Reply, ShardId,
};

/// The position from which a watch resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchPosition {
    /// The position in a single watched shard. [`Mark::BEGINNING`] is valid for any number of shards.
    Mark(Mark),
    /// A position per shard.
    Shards(BTreeMap<ShardId, Mark>),
}

/// Follows the changes of keys. Without a position, it starts at the present. A watch that falls too far
/// behind ends with `RefusalReason::Compacted`. Open a new watch, and then reread the keys.
///
/// ```no_run
/// # use std::time::Duration;
/// # use ordeal_client::{ClientConfig, Watch, wire::Interest};
/// let config = ClientConfig::new(["127.0.0.1:7101"]);
/// let mut watch = Watch::open(config, Interest::Prefix(b"{orders}".to_vec()), None)?;
/// while let Some(event) = watch.next(Duration::from_secs(60))? {
///     println!("{:?} is {:?} since {}", event.change.key, event.change.value, event.change.mark);
/// }
/// println!("nothing for a minute; resume from {}", watch.position());
/// # Ok::<(), ordeal_client::ClientError>(())
/// ```
#[derive(Debug)]
pub struct Watch {
    pipeline: Pipeline,
    cluster: ClusterId,
    interest: Interest,
    shards: BTreeMap<ShardId, Followed>,
    /// Undelivered events, from at most one reply per shard.
    inbox: VecDeque<(ShardId, Update)>,
    /// Shards waiting to be polled.
    waiting: VecDeque<ShardId>,
}

/// Concurrent polls, just under a node's per-client limit. With more shards, changes may arrive a few seconds
/// late.
const IN_FLIGHT_MAX: usize = 900;

/// A change and its shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchEvent {
    /// The shard.
    pub shard: ShardId,
    /// The change.
    pub change: Change,
}

/// A shard that is followed.
#[derive(Debug, Default)]
struct Followed {
    /// The last delivered position; `None` until the current position is known.
    position: Option<Mark>,
}

#[derive(Debug)]
enum Update {
    Change(Change),
    /// The end of a reply: advance to this mark and poll again.
    Upto(Mark, Priority),
}

/// A shard's polling priority when not all can be polled at once.
#[derive(Debug, Clone, Copy)]
enum Priority {
    /// First, because an active shard's history expires sooner.
    First,
    Last,
}

impl Watch {
    /// Starts watching after a position. Without one, the watch sees every write made after this call
    /// returns.
    ///
    /// # Errors
    /// [`ClientError::Config`] or [`ClientError::TooLong`] for invalid arguments; others if the cluster is
    /// unreachable.
    pub fn open(
        config: ClientConfig,
        interest: Interest,
        position: Option<&WatchPosition>,
    ) -> Result<Watch, ClientError> {
        check_length("key or prefix", interest.bytes(), KEY_BYTES_MAX)?;
        config.check()?;
        let mut caller = Caller::new(config.clone());
        let (cluster, count) = caller.cluster(config.deadline)?;
        let shards =
            interest.shard(count).map_or_else(|| (0..count).map(ShardId).collect(), |shard| vec![shard]);
        let marks = marks(&shards, position)?;
        // Allow for the long poll.
        let mut pipeline =
            Pipeline::new(ClientConfig { deadline: config.deadline + WATCH_TIME, ..config }, 1)?;
        pipeline.affinity = caller.affinity.clone();
        drop(caller);
        let followed = |&shard: &ShardId| (shard, Followed { position: marks.get(&shard).copied() });
        let mut watch = Watch {
            pipeline,
            cluster,
            interest,
            shards: shards.iter().map(followed).collect(),
            inbox: VecDeque::new(),
            waiting: VecDeque::new(),
        };
        shards.into_iter().for_each(|shard| watch.enqueue(shard, Priority::Last));
        while watch.shards.values().any(|followed| followed.position.is_none()) {
            watch.priority(WATCH_TIME)?;
        }
        Ok(watch)
    }

    /// Like [`Watch::open`], for a position that was saved together with [`Watch::cluster`].
    ///
    /// # Errors
    /// [`ClientError::Strangers`] if the endpoints belong to another cluster, such as a restored or copied
    /// one, in which the position has no meaning.
    pub fn resume(
        config: ClientConfig,
        interest: Interest,
        cluster: ClusterId,
        position: &WatchPosition,
    ) -> Result<Watch, ClientError> {
        let watch = Watch::open(config, interest, Some(position))?;
        if watch.cluster == cluster {
            return Ok(watch);
        }
        let found = watch.cluster;
        Err(ClientError::Strangers(format!("is in cluster {found}, but the position is from {cluster}")))
    }

    /// The cluster to which this watch's positions belong.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the next change, or `None` after `timeout`.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with [`RefusalReason::Compacted`] ends the watch: undelivered changes are no
    /// longer retained. So does [`RefusalReason::Unfit`], for a position in the future. Other errors mean
    /// that a shard was unreachable; calling again misses nothing.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent>, ClientError> {
        let until = Instant::now() + timeout;
        loop {
            while let Some((shard, update)) = self.inbox.pop_front() {
                match update {
                    Update::Change(change) => {
                        self.follow(shard).position = Some(change.mark);
                        return Ok(Some(WatchEvent { shard, change }));
                    }
                    Update::Upto(upto, priority) => self.advance(shard, upto, priority),
                }
            }
            let left = until.saturating_duration_since(Instant::now());
            self.priority(left)?;
            if left.is_zero() && self.inbox.is_empty() {
                return Ok(None);
            }
        }
    }

    /// The position after all delivered changes, from which another watch can resume.
    #[must_use]
    pub fn position(&self) -> WatchPosition {
        let marks =
            self.shards.iter().map(|(&shard, followed)| (shard, followed.position.unwrap_or_default()));
        let marks: BTreeMap<ShardId, Mark> = marks.collect();
        match marks.first_key_value() {
            Some((_, &mark)) if marks.len() == 1 => WatchPosition::Mark(mark),
            Some(_) | None => WatchPosition::Shards(marks),
        }
    }

    /// That position with one shard's mark replaced.
    pub(crate) fn position_with(&self, shard: ShardId, mark: Mark) -> WatchPosition {
        match self.position() {
            WatchPosition::Mark(_) => WatchPosition::Mark(mark),
            WatchPosition::Shards(mut marks) => {
                marks.insert(shard, mark);
                WatchPosition::Shards(marks)
            }
        }
    }

    /// Whether changes come from more than one shard.
    #[must_use]
    pub fn is_of_many(&self) -> bool {
        self.shards.len() > 1
    }

    fn follow(&mut self, shard: ShardId) -> &mut Followed {
        self.shards.get_mut(&shard).expect("replies are for watched shards")
    }

    fn advance(&mut self, shard: ShardId, upto: Mark, priority: Priority) {
        let followed = self.follow(shard);
        followed.position = followed.position.max(Some(upto));
        self.enqueue(shard, priority);
    }

    fn enqueue(&mut self, shard: ShardId, priority: Priority) {
        match priority {
            Priority::First => self.waiting.push_front(shard),
            Priority::Last => self.waiting.push_back(shard),
        }
        while self.pipeline.in_flight() < IN_FLIGHT_MAX
            && let Some(shard) = self.waiting.pop_front()
        {
            let position = self.follow(shard).position;
            let operation = Operation::Watch { shard, of: self.interest.clone(), behind: position };
            let taken = self.pipeline.submit(u64::from(shard.0), operation);
            assert!(taken.is_ok(), "{IN_FLIGHT_MAX} operations are far below the limit");
        }
    }

    /// Waits for replies and queues their events.
    fn priority(&mut self, timeout: Duration) -> Result<(), ClientError> {
        let failed = |error| ClientError::Config(format!("event queue: {error}"));
        self.pipeline.turn(timeout).map_err(failed)?;
        while let Some(Done { operation, outcome, .. }) = self.pipeline.done() {
            let Operation::Watch { shard, behind, .. } = operation else {
                unreachable!("nothing else was submitted")
            };
            match outcome {
                // The first reply only gives the current position.
                Ok((_, Reply::Changes { upto, .. })) if behind.is_none() => {
                    self.advance(shard, upto, Priority::Last);
                }
                Ok((_, Reply::Changes { changes, upto })) => {
                    let priority = if changes.is_empty() { Priority::Last } else { Priority::First };
                    self.inbox.extend(changes.into_iter().map(|change| (shard, Update::Change(change))));
                    self.inbox.push_back((shard, Update::Upto(upto, priority)));
                }
                Ok(_) => unreachable!("the reply's type matches the request"),
                Err(error) => {
                    if !is_final(&error) {
                        self.enqueue(shard, Priority::First);
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

/// Whether the error is permanent.
fn is_final(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused { reason: RefusalReason::Compacted { .. } | RefusalReason::Unfit(_), .. }
            | ClientError::Config(_)
            | ClientError::TooLong { .. }
            | ClientError::Strangers(_)
    )
}

/// Each shard's starting mark; empty to start from now.
fn marks(
    shards: &[ShardId],
    position: Option<&WatchPosition>,
) -> Result<BTreeMap<ShardId, Mark>, ClientError> {
    match position {
        None => Ok(BTreeMap::new()),
        Some(WatchPosition::Mark(mark)) if shards.len() == 1 || *mark == Mark::BEGINNING => {
            Ok(shards.iter().map(|&shard| (shard, *mark)).collect())
        }
        Some(WatchPosition::Mark(mark)) => Err(ClientError::Config(format!(
            "{mark} is a position in one shard, but the keys span {}: expected one for each, as s0=1.42,s1=…",
            shards.len()
        ))),
        Some(WatchPosition::Shards(marks)) => {
            let missing = shards.iter().find(|shard| !marks.contains_key(shard));
            match missing {
                None => Ok(shards.iter().map(|shard| (*shard, marks[shard])).collect()),
                Some(shard) => Err(ClientError::Config(format!(
                    "no position is given for {shard}, one of the keys' shards"
                ))),
            }
        }
    }
}

impl fmt::Display for WatchPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WatchPosition::Mark(mark) => write!(f, "{mark}"),
            WatchPosition::Shards(marks) => marks.iter().enumerate().try_for_each(|(at, (shard, mark))| {
                write!(f, "{}{shard}={mark}", if at == 0 { "" } else { "," })
            }),
        }
    }
}

impl FromStr for WatchPosition {
    type Err = MarkError;

    /// Parses the [`fmt::Display`] form.
    fn from_str(text: &str) -> Result<Self, MarkError> {
        if !text.contains('=') {
            return text.parse().map(WatchPosition::Mark);
        }
        let invalid = |part: &str| MarkError(part.to_owned());
        let one = |part: &str| {
            let (shard, mark) = part.split_once('=').ok_or_else(|| invalid(part))?;
            Ok((shard.parse().map_err(|_| invalid(part))?, mark.parse()?))
        };
        text.split(',').map(one).collect::<Result<_, _>>().map(WatchPosition::Shards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip_through_text() {
        for text in ["1.42", "0.0", "s0=1.42,s7=2.9+3"] {
            assert_eq!(text.parse::<WatchPosition>().expect("a valid position").to_string(), text);
        }
        for invalid in ["", "x", "s0=", "s0=1.2,", "0=1.2", "s0=1.2,1.3"] {
            assert!(invalid.parse::<WatchPosition>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_position_must_match_the_watched_shards() {
        let position = |text: &str| text.parse::<WatchPosition>().expect("a valid position");
        let (one, two) = ([ShardId(3)], [ShardId(0), ShardId(1)]);
        let begin = |shards: &[ShardId], text: &str| {
            marks(shards, Some(&position(text))).map(|marks| marks.len()).ok()
        };
        assert_eq!(marks(&two, None).expect("now").len(), 0);
        assert_eq!((begin(&one, "1.4"), begin(&two, "1.4"), begin(&two, "0.0")), (Some(1), None, Some(2)));
        assert_eq!(
            (begin(&two, "s0=1.4,s1=1.5"), begin(&two, "s0=1.4"), begin(&one, "s3=1.1")),
            (Some(2), None, Some(1))
        );
    }
}
