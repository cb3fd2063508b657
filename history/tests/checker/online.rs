//! The online checker agrees with the final check, and reports a violation at the first return that proves
//! it.

use ordeal_history::check::online::Online;
use ordeal_history::{Budget, Event, History, Verdict, check};

use crate::checker::generator::{Config, Mix, make_stale, mutate, valid};

/// Returns the events in time order, with calls before returns at equal times.
fn events_of(history: &History) -> Vec<Event> {
    let mut events = Vec::new();
    for operation in &history.operations {
        let op = operation.id;
        let (client, key, call) = (operation.client, operation.key.clone(), operation.call.clone());
        let time_ns = operation.invoked_ns;
        events.push((time_ns, false, op, Event::Invoke { op, client, key, call, time_ns }));
        if let Some((time_ns, outcome)) = operation.returned.clone() {
            let event = Event::Return { op, time_ns, outcome, node: None };
            events.push((time_ns, true, op, event));
        }
    }
    events.sort_by_key(|&(time_ns, is_return, op, _)| (time_ns, is_return, op));
    events.into_iter().map(|(.., event)| event).collect()
}

/// Returns the history that consists of these events.
fn prefix(events: &[Event], history: &History) -> History {
    let mut operations = Vec::new();
    for event in events {
        match event {
            Event::Invoke { op, .. } => {
                let mut operation = history.operation(*op).expect("it exists").clone();
                operation.returned = None;
                operations.push(operation);
            }
            Event::Return { op, time_ns, outcome, .. } => {
                let open = operations.iter_mut().find(|operation| operation.id == *op).expect("a call");
                open.returned = Some((*time_ns, outcome.clone()));
            }
        }
    }
    History::new(operations)
}

fn is_valid(history: &History) -> bool {
    check(history, &Budget::default(), &|_| {}).verdict == Verdict::Valid
}

#[test]
fn a_violation_is_found_at_the_first_return_that_proves_it() {
    test_support::check_on_this_thread();
    let (mut violations, mut clean) = (0, 0);
    for seed in 0..1500 {
        let crashed_of_ten = u32::try_from(seed % 4).expect("below 4");
        let operations = 4 + seed % 12;
        let config = Config {
            mix: Mix::UniqueWrites,
            clients: 3,
            operations,
            crashed_of_ten,
            pause_max: 1 + seed % 9,
            think_time_min: 1,
        };
        let mut history = valid(&config, seed);
        if !seed.is_multiple_of(3) {
            (0..3).for_each(|offset| mutate(&mut history, seed * 10 + offset));
        }
        let events = events_of(&history);
        let mut online = Online::default();
        let found = events.iter().position(|event| online.push(event).is_some());
        assert!(online.left_out().is_empty(), "{seed}");
        match found {
            Some(at) => {
                violations += 1;
                assert!(
                    !is_valid(&prefix(&events[..=at], &history)),
                    "seed {seed}, event {at}: {history:#?}"
                );
                assert!(is_valid(&prefix(&events[..at], &history)), "seed {seed}, event {at}: {history:#?}");
            }
            None => {
                clean += 1;
                assert!(is_valid(&history), "seed {seed}: {history:#?}");
            }
        }
    }
    assert!(violations > 100 && clean > 200, "{violations} invalid, {clean} clean");
}

#[test]
fn memory_does_not_grow_with_the_run() {
    for (seed, is_stale) in [(1, false), (2, true), (3, true)] {
        let config = Config {
            mix: Mix::UniqueWrites,
            clients: 20,
            operations: 20_000,
            crashed_of_ten: 0,
            pause_max: 40,
            think_time_min: 0,
        };
        let mut history = valid(&config, seed);
        if is_stale {
            make_stale(&mut history);
        }
        let mut online = Online::default();
        let mut peak = 0;
        let mut found = false;
        for event in events_of(&history) {
            found |= online.push(&event).is_some();
            peak = peak.max(online.remembered());
        }
        assert_eq!(found, is_stale, "seed {seed}");
        assert!(peak < 400, "{peak} at once");
    }
}

/// The value of a pending compare-and-set may be read before it returns.
#[test]
fn reading_the_value_of_a_pending_cas_is_valid() {
    let mut online = Online::default();
    for event in
        events_of(&crate::checker::script::history("c1 0-10 write a\nc1 20-50 cas a b\nc2 25-30 read b"))
    {
        assert_eq!(online.push(&event), None, "{event:?}");
    }
}

#[test]
fn unsupported_keys_are_left_to_the_final_check() {
    for mix in [Mix::UniqueCas, Mix::Words, Mix::FewValues] {
        let config =
            Config { mix, clients: 3, operations: 60, crashed_of_ten: 1, pause_max: 9, think_time_min: 0 };
        let mut online = Online::default();
        for event in events_of(&valid(&config, 5)) {
            assert_eq!(online.push(&event), None, "{mix:?}");
        }
        assert_eq!(online.left_out().len(), 1, "{mix:?}");
    }
}
