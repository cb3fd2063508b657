//! The bank workload of a system without guarded transactions: its client makes each transfer itself.

use ordeal_history::models::ModelKind;
use ordeal_system::op::{Completion, Op, Shape, Value, json};

use super::builtin::Builtin;
use super::{Context, Generator};

const KEY: &str = "bank";
const ACCOUNTS: u64 = 5;
const BALANCE: u64 = 20;
const BALANCES: Shape = Shape::new("a map from accounts to balances", |it, _| it.is_object() || it.is_null());

pub(super) const WORKLOAD: Builtin = Builtin::new(
    "bank",
    "Transfers money between accounts, and reads all balances",
    || ModelKind::BankTotal { total: None, accounts: Vec::new() },
    |_| Box::new(Bank { is_open: false }),
);

struct Bank {
    is_open: bool,
}

impl Generator for Bank {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        if !self.is_open {
            let balances = Value::from_iter((0..ACCOUNTS).map(|number| (account(number), BALANCE)));
            return Ok(Op::write("open", balances).on(KEY));
        }
        if context.reads(40) {
            return Ok(read());
        }
        let from = context.below(ACCOUNTS);
        let (to, amount) =
            ((from + 1 + context.below(ACCOUNTS - 1)) % ACCOUNTS, 1 + context.below(BALANCE / 2));
        Ok(Op::write("transfer", json!({"from": account(from), "to": account(to), "amount": amount})).on(KEY))
    }

    fn complete(&mut self, _client: usize, _op: &Op, completion: &Completion) -> Option<Op> {
        self.is_open |= completion.is_ok();
        None
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(Vec::from_iter(self.is_open.then(read)))
    }
}

fn read() -> Op {
    Op::new("read", ()).returning(BALANCES).on(KEY)
}

fn account(number: u64) -> String {
    format!("a{number}")
}
