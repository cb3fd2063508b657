//! Generates random histories of any model: simulates an object with random linearization points, and then
//! corrupts some results.

use std::fmt::Debug;

use ordeal_history::linear::{Entry, Model};
use ordeal_history::models::key::KeyModel;
use ordeal_history::models::*;
use ordeal_history::{Answer, Call, Value, Version};
use rand::RngExt;
use rand_pcg::Pcg64;
use stateright::semantics::SequentialSpec;

/// A model for which random histories can be generated.
pub trait Generate:
    Model + SequentialSpec<Op = <Self as Model>::Op, Ret = <Self as Model>::Ret> + Debug
{
    const NAME: &'static str;

    fn initial() -> Self;

    /// Returns a random operation. `number` is unique within the history.
    fn op(rng: &mut Pcg64, number: usize) -> <Self as Model>::Op;

    /// Returns a random result of the right kind, which is usually wrong.
    fn wrong_result(rng: &mut Pcg64, op: &<Self as Model>::Op, count: usize) -> <Self as Model>::Ret;
}

pub type TraceOf<M> = Vec<Entry<<M as Model>::Op, <M as Model>::Ret>>;

/// Generates `count` operations, of which some crash and some get corrupted results.
pub fn trace<M: Generate>(rng: &mut Pcg64, count: usize) -> TraceOf<M> {
    let span = [4, 10, 30, 100][rng.random_range(0..4)];
    let length = [2, 8, 20][rng.random_range(0..3)];
    let crashed_of_ten = rng.random_range(0..6);
    let mut drafts = Vec::new();
    let mut return_times = Vec::new();
    for number in 0..count {
        let called = rng.random_range(0..span);
        let effect = called + rng.random_range(0..length);
        let returned = effect + rng.random_range(0..length);
        let is_crashed = rng.random_range(0..10) < crashed_of_ten;
        let effect = match rng.random_range(0..3) {
            0 if is_crashed => None,
            1 if is_crashed => Some(effect + rng.random_range(0..span)),
            _ => Some(effect),
        };
        let entry: Entry<<M as Model>::Op, <M as Model>::Ret> =
            Entry { op: M::op(rng, number), called, returned: None };
        drafts.push((effect, entry));
        return_times.push((!is_crashed).then_some(returned));
    }
    let mut order: Vec<(u64, u32, usize)> = drafts
        .iter()
        .enumerate()
        .filter_map(|(at, (effect, _))| Some(((*effect)?, rng.random(), at)))
        .collect();
    order.sort_unstable();
    let mut state = M::initial();
    for (_, _, at) in order {
        let ret = state.invoke(&drafts[at].1.op);
        drafts[at].1.returned = return_times[at].map(|time| (time, ret));
    }
    let mut trace: TraceOf<M> = drafts.into_iter().map(|(_, entry)| entry).collect();
    for _ in 0..rng.random_range(0..4) {
        let at = rng.random_range(0..count);
        let wrong_result = M::wrong_result(rng, &trace[at].op, count);
        if let Some((_, ret)) = &mut trace[at].returned {
            *ret = wrong_result;
        }
    }
    trace
}

impl Generate for Register<u8> {
    const NAME: &'static str = "register";

    fn initial() -> Self {
        Register(0)
    }

    fn op(rng: &mut Pcg64, _number: usize) -> RegisterOp<u8> {
        if rng.random_bool(0.5) { RegisterOp::Read } else { RegisterOp::Write(rng.random_range(0..4)) }
    }

    fn wrong_result(rng: &mut Pcg64, op: &RegisterOp<u8>, _count: usize) -> RegisterRet<u8> {
        match op {
            RegisterOp::Read => RegisterRet::Value(rng.random_range(0..4)),
            RegisterOp::Write(_) | RegisterOp::Cas(..) => RegisterRet::Done,
        }
    }
}

/// A register with compare-and-set. The different value type allows a second mix of operations.
impl Generate for Register<u16> {
    const NAME: &'static str = "cas-register";

    fn initial() -> Self {
        Register(0)
    }

    fn op(rng: &mut Pcg64, _number: usize) -> RegisterOp<u16> {
        match rng.random_range(0..3) {
            0 => RegisterOp::Read,
            1 => RegisterOp::Write(rng.random_range(0..4)),
            _ => RegisterOp::Cas(rng.random_range(0..4), rng.random_range(0..4)),
        }
    }

    fn wrong_result(rng: &mut Pcg64, op: &RegisterOp<u16>, _count: usize) -> RegisterRet<u16> {
        match op {
            RegisterOp::Read => RegisterRet::Value(rng.random_range(0..4)),
            RegisterOp::Cas(..) if rng.random_bool(0.5) => RegisterRet::Refused,
            RegisterOp::Write(_) | RegisterOp::Cas(..) => RegisterRet::Done,
        }
    }
}

impl Generate for KeyModel {
    const NAME: &'static str = "key-value";

    fn initial() -> Self {
        KeyModel::default()
    }

    fn op(rng: &mut Pcg64, _number: usize) -> Call {
        let value = |rng: &mut Pcg64| Value::from(["a", "b", "ab"][rng.random_range(0..3)]);
        match rng.random_range(0..10) {
            0..4 => Call::Read,
            4..6 => Call::Write(value(rng)),
            6..8 => Call::Append(value(rng)),
            8 => Call::Delete,
            _ => Call::Cas { expected: rng.random_bool(0.8).then(|| value(rng)), new: value(rng) },
        }
    }

    fn wrong_result(rng: &mut Pcg64, op: &Call, _count: usize) -> Answer {
        let value = ["a", "b", "ab", "ba", "aab"][rng.random_range(0..5)];
        let value = rng.random_bool(0.8).then(|| Value::from(value));
        match op {
            Call::Read => Answer::Value(value),
            Call::Write(_) | Call::Append(_) | Call::Delete => Answer::Done,
            Call::Cas { .. } => match rng.random_range(0..3) {
                0 => Answer::CasDone,
                1 => Answer::CasFailedAbsent,
                _ => Answer::CasFailed(value),
            },
            Call::Txn(_) => panic!("no transactions are generated"),
        }
    }
}

impl Generate for List<u8> {
    const NAME: &'static str = "list";

    fn initial() -> Self {
        List::default()
    }

    fn op(rng: &mut Pcg64, _number: usize) -> ListOp<u8> {
        if rng.random_bool(0.5) { ListOp::Read } else { ListOp::Append(rng.random_range(0..4)) }
    }

    fn wrong_result(rng: &mut Pcg64, op: &ListOp<u8>, _count: usize) -> ListRet<u8> {
        match op {
            ListOp::Read => {
                let count = rng.random_range(0..4);
                ListRet::All((0..count).map(|_| rng.random_range(0..4)).collect())
            }
            ListOp::Append(_) => ListRet::Done,
        }
    }
}

impl Generate for Set<u8> {
    const NAME: &'static str = "set";

    fn initial() -> Self {
        Set::default()
    }

    fn op(rng: &mut Pcg64, _number: usize) -> SetOp<u8> {
        let element = rng.random_range(0..3);
        match rng.random_range(0..5) {
            0 | 1 => SetOp::Add(element),
            2 => SetOp::Remove(element),
            3 => SetOp::Contains(element),
            _ => SetOp::Read,
        }
    }

    fn wrong_result(rng: &mut Pcg64, op: &SetOp<u8>, _count: usize) -> SetRet<u8> {
        match op {
            SetOp::Add(_) | SetOp::Remove(_) => SetRet::Done,
            SetOp::Contains(_) => SetRet::Has(rng.random_bool(0.5)),
            SetOp::Read => SetRet::All((0..3).filter(|_| rng.random_bool(0.5)).collect()),
        }
    }
}

/// A grow-only set, to which each element is added once.
impl Generate for Set<u16> {
    const NAME: &'static str = "growing-set";

    fn initial() -> Self {
        Set::default()
    }

    fn op(rng: &mut Pcg64, number: usize) -> SetOp<u16> {
        let element = u16::try_from(number).expect("a small history");
        if rng.random_bool(0.5) { SetOp::Read } else { SetOp::Add(element) }
    }

    fn wrong_result(rng: &mut Pcg64, op: &SetOp<u16>, count: usize) -> SetRet<u16> {
        let count = u16::try_from(count).expect("a small history");
        match op {
            SetOp::Read => SetRet::All((0..=count).filter(|_| rng.random_bool(0.3)).collect()),
            SetOp::Add(_) | SetOp::Remove(_) | SetOp::Contains(_) => SetRet::Done,
        }
    }
}

impl Generate for Counter {
    const NAME: &'static str = "counter";

    fn initial() -> Self {
        Counter(0)
    }

    fn op(rng: &mut Pcg64, _number: usize) -> CounterOp {
        match rng.random_range(0..10) {
            0..5 => CounterOp::Read,
            // Mostly equal increments, for which there is a fast path.
            5..9 => CounterOp::Add(1),
            _ => CounterOp::Add(rng.random_range(-1..3)),
        }
    }

    fn wrong_result(rng: &mut Pcg64, op: &CounterOp, _count: usize) -> CounterRet {
        match op {
            CounterOp::Read => CounterRet::Sum(rng.random_range(-1..6)),
            CounterOp::Add(_) => CounterRet::Done,
        }
    }
}

impl Generate for Queue<u8> {
    const NAME: &'static str = "queue";

    fn initial() -> Self {
        Queue::default()
    }

    fn op(rng: &mut Pcg64, _number: usize) -> QueueOp<u8> {
        if rng.random_bool(0.5) { QueueOp::Dequeue } else { QueueOp::Enqueue(rng.random_range(0..4)) }
    }

    fn wrong_result(rng: &mut Pcg64, op: &QueueOp<u8>, _count: usize) -> QueueRet<u8> {
        match op {
            QueueOp::Dequeue => QueueRet::Taken(rng.random_bool(0.8).then(|| rng.random_range(0..4))),
            QueueOp::Enqueue(_) => QueueRet::Done,
        }
    }
}

impl Generate for Lock {
    const NAME: &'static str = "lock";

    fn initial() -> Self {
        Lock::default()
    }

    fn op(rng: &mut Pcg64, _number: usize) -> LockOp {
        let client = rng.random_range(0..2);
        if rng.random_bool(0.5) { LockOp::Acquire(client) } else { LockOp::Release(client) }
    }

    fn wrong_result(rng: &mut Pcg64, op: &LockOp, _count: usize) -> LockRet {
        match op {
            LockOp::Acquire(_) => match rng.random_range(0..4) {
                0 => LockRet::Refused,
                1 => LockRet::Done,
                _ => LockRet::Granted(rng.random_range(0..6)),
            },
            LockOp::Release(_) if rng.random_bool(0.5) => LockRet::Refused,
            LockOp::Release(_) => LockRet::Done,
        }
    }
}

impl Generate for Bank {
    const NAME: &'static str = "bank";

    fn initial() -> Self {
        Bank(vec![2, 1])
    }

    fn op(rng: &mut Pcg64, _number: usize) -> BankOp {
        if rng.random_bool(0.5) {
            return BankOp::Read;
        }
        let from = rng.random_range(0..2);
        BankOp::Transfer { from, to: 1 - from, amount: rng.random_range(0..3) }
    }

    fn wrong_result(rng: &mut Pcg64, op: &BankOp, _count: usize) -> BankRet {
        match op {
            BankOp::Read => {
                let first = rng.random_range(0..4);
                BankRet::Balances(vec![first, 3 - first])
            }
            BankOp::Transfer { .. } if rng.random_bool(0.5) => BankRet::Refused,
            BankOp::Transfer { .. } => BankRet::Done,
        }
    }
}

impl Generate for Store<u8, u8> {
    const NAME: &'static str = "store";

    fn initial() -> Self {
        Store::default()
    }

    fn op(rng: &mut Pcg64, _number: usize) -> Txn<u8, u8> {
        let op = |rng: &mut Pcg64| {
            let key = rng.random_range(0..2);
            match rng.random_range(0..7) {
                0 | 1 => TxnOp::Get(key),
                2 => TxnOp::Delete(key),
                3 => TxnOp::Append(key, rng.random_range(0..2)),
                _ => TxnOp::Put(key, rng.random_range(0..2)),
            }
        };
        let compare = |rng: &mut Pcg64| {
            let value = rng.random_bool(0.7).then(|| rng.random_range(0..2));
            let test = match rng.random_range(0..3) {
                0 => Test::Is(value),
                1 => Test::IsNot(value),
                _ => Test::HasVersion(Version { epoch: 0, index: rng.random_range(1..5) }),
            };
            Compare { key: rng.random_range(0..2), test }
        };
        let some = |rng: &mut Pcg64, max_len: usize| rng.random_range(0..=max_len);
        Txn {
            compares: (0..some(rng, 2)).map(|_| compare(rng)).collect(),
            then: (0..some(rng, 2)).map(|_| op(rng)).collect(),
            or_else: (0..some(rng, 1)).map(|_| op(rng)).collect(),
        }
    }

    /// Half of the results report no versions, as with some stores.
    fn wrong_result(rng: &mut Pcg64, txn: &Txn<u8, u8>, _count: usize) -> TxnRet<u8> {
        let succeeded = rng.random_bool(0.5);
        let reports_versions = rng.random_bool(0.5);
        let version =
            |rng: &mut Pcg64| reports_versions.then(|| Version { epoch: 0, index: rng.random_range(1..5) });
        let ops = if succeeded { &txn.then } else { &txn.or_else };
        let results = ops.iter().map(|op| match op {
            TxnOp::Get(_) => {
                OpResult::Value(rng.random_bool(0.7).then(|| (rng.random_range(0..2), version(rng))))
            }
            TxnOp::Put(..) | TxnOp::Append(..) => OpResult::Created(version(rng)),
            TxnOp::Delete(_) => OpResult::Created(None),
        });
        let results = results.collect();
        TxnRet { succeeded, results }
    }
}
