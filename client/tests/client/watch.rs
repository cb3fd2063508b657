//! Watches across refusals, disconnects and expired history.

use std::collections::VecDeque;
use std::time::Duration;

use ordeal_client::wire::{Change, Interest, Mark, RefusalReason, Reply, RequestBody, ShardId, Version};
use ordeal_client::{ClientError, Watch, WatchPosition};

use crate::fake::{Action, config, single_node};

fn mark(index: u64) -> Mark {
    Mark::after(Version { epoch: 1, index })
}

fn changes_reply(indices: &[u64], upto: u64) -> Reply {
    let change = |&index: &u64| Change { key: b"k".to_vec(), value: None, mark: mark(index) };
    Reply::Changes { changes: indices.iter().map(change).collect(), upto: mark(upto) }
}

fn refused(reason: RefusalReason) -> Action {
    Action::Reply(Reply::Refused(reason))
}

#[test]
fn a_watch_resumes_after_failures_until_its_changes_expire() {
    let shard = ordeal_client::wire::shard_of(b"k", 4);
    let compacted = RefusalReason::Compacted { shard, oldest: mark(20) };
    let mut script = VecDeque::from([
        Action::Reply(changes_reply(&[], 3)),
        Action::Reply(changes_reply(&[4, 6], 7)),
        Action::HangUp,
        refused(RefusalReason::Busy),
        Action::Reply(changes_reply(&[], 8)),
        refused(RefusalReason::Frozen { shard }),
        Action::Reply(changes_reply(&[9], 9)),
        refused(compacted.clone()),
    ]);
    let node = single_node(move |_| script.pop_front().unwrap_or(Action::Silence));
    let interest = || Interest::Key(b"k".to_vec());
    let mut watch = Watch::open(config(&[node.address()]), interest(), None).expect("the node answers");
    assert_eq!(watch.position(), WatchPosition::Mark(mark(3)));
    for index in [4, 6, 9] {
        let next = watch.next(Duration::from_secs(10)).expect("a change").expect("in time");
        assert_eq!((next.shard, next.change.mark), (shard, mark(index)));
        assert_eq!(
            watch.position(),
            WatchPosition::Mark(mark(index)),
            "the position covers only delivered changes"
        );
    }
    let error = watch.next(Duration::from_secs(10)).expect_err("the changes have expired");
    assert!(matches!(&error, ClientError::Refused { reason, .. } if *reason == compacted), "{error}");
    let position_of = |body: RequestBody| match body {
        RequestBody::Changes { shard: watched, behind, .. } if watched == shard => behind,
        other => panic!("unexpected request {other:?}"),
    };
    let positions: Vec<Option<Mark>> = node.seen().into_iter().map(position_of).collect();
    let marks = [3, 7, 7, 7, 8, 8, 9].map(|index| Some(mark(index)));
    assert_eq!(positions, [&[None], &marks[..]].concat());
}

#[test]
fn an_untagged_prefix_is_watched_in_every_shard() {
    let node = single_node(|request| match &request.body {
        RequestBody::Changes { behind: None, .. } => Action::Reply(changes_reply(&[], 3)),
        RequestBody::Changes { shard: ShardId(2), behind, .. } if *behind == Some(mark(3)) => {
            Action::Reply(changes_reply(&[4], 4))
        }
        _ => Action::Silence,
    });
    let mut watch = Watch::open(config(&[node.address()]), Interest::Prefix(b"k".to_vec()), None)
        .expect("the node answers");
    let next = watch.next(Duration::from_secs(10)).expect("a change").expect("in time");
    assert_eq!((next.shard, next.change.mark), (ShardId(2), mark(4)));
    let position = "s0=1.3,s1=1.3,s2=1.4,s3=1.3";
    assert_eq!(watch.position().to_string(), position);
    assert!(matches!(watch.next(Duration::from_millis(50)), Ok(None)), "there are no more changes");
}
