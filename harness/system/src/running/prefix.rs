//! Keeps a run's keys apart from all others. The prefix is added below the history, which has the plain keys.

use std::time::Instant;

use ordeal_client::wire::NodeId;
use ordeal_history::{Call, Outcome};

use crate::SystemClient;
use crate::op::{Client, Completion, Op, Value};

/// A client whose keys all begin with `prefix`.
pub(super) struct Prefixed<C> {
    pub(super) client: C,
    pub(super) prefix: String,
    /// Whether all operations are of built-in workloads. Ordeal does not know where any other has its keys.
    pub(super) knows_operations: bool,
}

impl SystemClient for Prefixed<Box<dyn SystemClient>> {
    fn call(&mut self, key: &str, call: &Call) -> (Outcome, Option<NodeId>) {
        self.client.call(&format!("{}{key}", self.prefix), call)
    }
}

impl Client for Prefixed<Box<dyn Client>> {
    fn invoke(&mut self, op: &Op, deadline: Instant) -> Completion {
        let prefix = &self.prefix;
        // An operation without a key gets the prefix alone.
        let key = format!("{prefix}{}", op.key_str());
        if let Some(call) = op.call() {
            return self.client.invoke(&Op::of_call(&key, call.clone()), deadline);
        }
        if !self.knows_operations {
            return self.client.invoke(op, deadline);
        }
        if op.f != "txn" {
            return self.client.invoke(&op.clone().on(key), deadline);
        }
        let mut sent = op.clone();
        rename_keys(&mut sent.value, |key| format!("{prefix}{key}"));
        let mut completion = self.client.invoke(&sent, deadline);
        if let Completion::Ok(result) = &mut completion {
            rename_keys(result, |key| key.strip_prefix(prefix).unwrap_or(key).to_owned());
        }
        completion
    }

    fn node(&self) -> Option<NodeId> {
        self.client.node()
    }

    fn next_node(&self) -> Option<NodeId> {
        self.client.next_node()
    }

    fn return_to_first_node(&mut self) -> bool {
        self.client.return_to_first_node()
    }

    fn set_paused(&mut self, is_paused: bool) {
        self.client.set_paused(is_paused);
    }
}

/// Changes the keys of a transaction, which is a list of `[function, key, value]`.
fn rename_keys(transaction: &mut Value, rename: impl Fn(&str) -> String) {
    for micro_op in transaction.as_array_mut().into_iter().flatten() {
        if let Some(Value::String(key)) = micro_op.get_mut(1) {
            *key = rename(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::op::json;

    struct Echo(mpsc::Sender<(Value, Value)>);

    impl Client for Echo {
        fn invoke(&mut self, op: &Op, _: Instant) -> Completion {
            self.0.send((op.key.clone(), op.value.clone())).unwrap();
            Completion::Ok(op.value.clone())
        }
    }

    #[test]
    fn each_form_of_key_gets_the_prefix_and_no_result_has_it() {
        for (op, knows_operations, sent) in [
            (Op::of_call("k0", Call::Read), false, (json!("p-k0"), json!(null))),
            (Op::new("add", 7).on("s0"), true, (json!("p-s0"), json!(7))),
            (Op::new("generate", ()), true, (json!("p-"), json!(null))),
            (Op::new("txn", json!([["w", "{t}k", 1]])), true, (json!(null), json!([["w", "p-{t}k", 1]]))),
            (Op::new("buy", 1).on(4), false, (json!(4), json!(1))),
        ] {
            let (sender, requests) = mpsc::channel();
            let client: Box<dyn Client> = Box::new(Echo(sender));
            let mut client = Prefixed { client, prefix: "p-".to_owned(), knows_operations };
            assert_eq!(client.invoke(&op, Instant::now()), Completion::Ok(op.value.clone()));
            assert_eq!(requests.recv().unwrap(), sent);
        }
    }
}
