//! The rules of exposure, on records of one node and one client.

use super::{Harm, Truth};
use crate::record::{Access, Answer, Event, NodeId, Record, RequestId, Write};

const NODE: NodeId = NodeId(1);

#[derive(Clone, Copy)]
enum Step {
    /// A write that is applied, and gets this answer.
    Put(Write, Answer),
    Read(Answer),
    /// The last write is applied once more.
    Reapply,
    /// The client opens a new connection, so it may not have received the last reply.
    Reconnect,
    /// The node loses its state.
    Restart,
    Impair,
    Crash,
    /// Three seconds pass.
    Wait,
}

fn harms(steps: &[Step]) -> Vec<Harm> {
    let mut records = Vec::new();
    let mut previous = None;
    let mut last_write = None;
    let mut time_ms = 0;
    for (number, step) in (0..).zip(steps) {
        let request = RequestId(0, NODE, number);
        let mut arrival = |access| Event::Arrived { request, previous: previous.replace(request), access };
        let events = match *step {
            Step::Put(write, answer) => {
                last_write = Some(request);
                let access = Access { writes: vec![("k".to_owned(), write)], ..Access::default() };
                vec![arrival(access), Event::Applied(vec![request]), Event::Answered(request, answer)]
            }
            Step::Read(answer) => {
                let access = Access { reads: vec!["k".to_owned()], ..Access::default() };
                vec![arrival(access), Event::Answered(request, answer)]
            }
            Step::Reapply => vec![Event::Applied(Vec::from_iter(last_write))],
            Step::Reconnect => {
                previous = None;
                Vec::new()
            }
            Step::Restart => vec![Event::Started],
            Step::Impair => vec![Event::Impaired(true)],
            Step::Crash => vec![Event::Crashed],
            Step::Wait => {
                time_ms += 3_000;
                Vec::new()
            }
        };
        records.extend(events.into_iter().map(|event| Record { node: NODE, time_ms, event }));
    }
    Truth::of_records(&records).exposures.iter().map(|exposure| exposure.harm).collect()
}

#[test]
fn only_provable_harm_is_an_exposure() {
    use Harm::{Gap, ImpossibleRead, LastingImpairment, LostWrite, StaleRead};
    use Step::{Crash, Impair, Put, Read, Reapply, Reconnect, Restart, Wait};

    let acknowledged = |write| Put(write, Answer::Changed);
    let put = acknowledged(Write::Overwrite);
    let add = acknowledged(Write::Insert);
    let increment = acknowledged(Write::Increment(2));
    let enqueue = acknowledged(Write::Enqueue(7));
    let read = Read(Answer::Unchanged);
    let local = Read(Answer::Local);
    let cases: &[(&str, &[Step], &[Harm])] = &[
        ("a correct node", &[put, read, put, read, read], &[]),
        ("a lost value", &[put, read, Restart, read], &[LostWrite]),
        ("a lost value that was replaced", &[put, read, Restart, put, read], &[]),
        ("a lost element", &[add, read, Restart, add, read], &[LostWrite]),
        ("an acknowledgement that may not have arrived", &[put, Reconnect, Restart, read, read], &[]),
        ("a lost transfer", &[acknowledged(Write::Transfer), read, Restart, read, read], &[LostWrite]),
        ("a lost increment", &[increment, read, Restart, read], &[LostWrite]),
        (
            "a lost increment that an unknown one hides",
            &[increment, read, Restart, Put(Write::Increment(2), Answer::Unknown), read],
            &[],
        ),
        ("a lost message", &[enqueue, read, Restart, read], &[LostWrite]),
        ("a lost message that was consumed", &[enqueue, acknowledged(Write::Remove(7)), Restart, read], &[]),
        ("a stale read", &[put, read, Restart, local, Reapply, read], &[StaleRead]),
        (
            "a stale read that may not have arrived",
            &[put, read, Restart, local, Reconnect, Reapply, read],
            &[],
        ),
        ("a read that may have been sent early", &[put, read, Restart, Reconnect, local, Reapply, read], &[]),
        ("a short gap", &[put, read, Restart, Reconnect, read, Reconnect, read, Restart], &[]),
        ("a long gap", &[put, read, Restart, Reconnect, read, Wait, Reconnect, read, Restart], &[Gap]),
        ("a duplicate", &[add, Reapply, read, read], &[ImpossibleRead]),
        ("a refused write", &[Put(Write::Insert, Answer::Refused), read, read], &[ImpossibleRead]),
        ("a garbled read", &[Read(Answer::Impossible), read], &[ImpossibleRead]),
        ("a lasting impairment", &[put, Impair, Wait, read], &[LastingImpairment]),
        ("an impairment from the beginning", &[Impair, Wait, put, read], &[]),
        ("an impairment that a restart cures", &[put, Impair, Wait, Restart, Reapply, read], &[]),
        ("a crash", &[Crash, Wait, Restart], &[Harm::Crash]),
        ("a crash as the run ends", &[read, Crash], &[]),
    ];
    for (name, steps, expected) in cases {
        assert_eq!(harms(steps), *expected, "{name}");
    }
}
