//! Turns the clients of a table into processes, each of which has one pending operation at a time.
//!
//! A client whose operations overlap becomes several processes, and so does the unnamed client of a file without clients.
//! Nothing is known of the order within such a client, so operations whose times touch go to different processes.
//! For a check that relies on the order of each client, all of them do.
//!
//! The times give the order of a client's rows, unless several begin and end at one time. Those are reported as
//! [`Instants::Unordered`], so that no checker relies on the order of the file.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::Schema;
use super::operation::Operation;
use crate::formats::Form;
use crate::formats::jepsen::line::Kind;
use crate::history::Instants;

pub(super) struct Clients {
    /// The name of each process, by its number.
    pub(super) processes: Vec<Form>,
    /// The client that each process stands for.
    pub(super) owners: Vec<u32>,
    pub(super) instants: Instants,
    pub(super) warning: Option<String>,
}

/// Sorts operations by their calls, and each client's into an order that is possible.
pub(super) fn sort(operations: &mut [Operation], schema: &Schema) {
    // An operation without a reply precedes nothing, so among unordered ones it loses no freedom by coming first.
    let is_free = |operation: &Operation| {
        !schema.has_ordered_rows && operation.call_ns == operation.return_ns && operation.kind != Kind::Ok
    };
    let key = |operation: &Operation| (operation.call_ns, operation.return_ns, !is_free(operation));
    if !operations.is_sorted_by_key(key) {
        operations.sort_by_cached_key(key);
    }
}

/// A process with its latest operation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Busy {
    until_ns: u64,
    process: u32,
}

impl Clients {
    /// Replaces the client of each operation by a process. The operations are in the order of their calls.
    pub(super) fn assign(
        operations: &mut [Operation],
        names: &[Form],
        schema: &Schema,
        is_porcupine: bool,
    ) -> Clients {
        // Porcupine does not need `ClientId`, so many programs leave it at 0.
        let are_named = !(names == [Form::Nil] || (is_porcupine && names == [Form::Int(0)]));
        let mut is_concurrent: Vec<bool> = names.iter().map(|name| name.is_nil() || !are_named).collect();
        let mut previous: Vec<Option<usize>> = vec![None; names.len()];
        let mut has_twins = vec![false; names.len()];
        for at in 0..operations.len() {
            let client = operations[at].client as usize;
            let Operation { call_ns, return_ns, .. } = operations[at];
            let Some(earlier) = previous[client].replace(at) else { continue };
            let earlier = &mut operations[earlier];
            // The return time of an unknown outcome means nothing. Some programs write the end of the test there.
            if earlier.kind == Kind::Info {
                earlier.return_ns = earlier.return_ns.min(call_ns);
            }
            is_concurrent[client] |= earlier.return_ns > call_ns;
            has_twins[client] |= earlier.call_ns == return_ns;
        }
        let is_unordered = |client: usize| has_twins[client] && !is_concurrent[client];
        let instants = if !schema.has_ordered_rows && (0..names.len()).any(is_unordered) {
            Instants::Unordered
        } else {
            Instants::Ordered
        };

        let mut processes = names.to_vec();
        let mut owners = Vec::from_iter((0..).take(names.len()));
        let mut fresh = names.iter().filter_map(Form::integer).max().unwrap_or(-1);
        let mut next_name = || {
            fresh = fresh.wrapping_add(1);
            Form::Int(fresh)
        };
        for name in processes.iter_mut().filter(|name| name.is_nil()) {
            *name = next_name();
        }
        let mut busy: Vec<BinaryHeap<Reverse<Busy>>> = names.iter().map(|_| BinaryHeap::new()).collect();
        for operation in operations.iter_mut().filter(|operation| is_concurrent[operation.client as usize]) {
            let busy = &mut busy[operation.client as usize];
            match busy.peek() {
                None => {}
                Some(Reverse(first)) if first.until_ns < operation.call_ns && !schema.needs_client_order => {
                    operation.client = first.process;
                    busy.pop();
                }
                Some(_) => {
                    owners.push(operation.client);
                    operation.client = u32::try_from(processes.len()).unwrap_or(u32::MAX);
                    processes.push(next_name());
                }
            }
            busy.push(Reverse(Busy { until_ns: operation.return_ns, process: operation.client }));
        }

        let divided =
            names.iter().zip(&busy).find(|(name, busy)| are_named && !name.is_nil() && busy.len() > 1);
        let warning = divided.map(|(name, _)| {
            format!("client {name} has overlapping operations, so it counts as several clients")
        });
        Clients { processes, owners, instants, warning }
    }
}
