//! A workload in Rust, with a model of its own. `cargo test` runs it; `ordeal` must be on the `PATH`.

use std::path::Path;
use std::time::Duration;

use ordeal_harness::{
    Checker, Context, FaultKind, Generator, Linearizable, Model, Nemesis, NemesisContext, Op, Setup, Step,
    Test, Workload,
};

/// The model of one desk: its last ticket.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Desk(u64);

impl Model for Desk {
    /// The number of tickets taken: 1, or 0 for a read.
    type Op = u64;
    type Ret = Option<u64>;

    fn step(&self, taken: &u64, result: Option<&Option<u64>>) -> Option<Desk> {
        let last = self.0 + taken;
        result.is_none_or(|ticket| *ticket == Some(last)).then_some(Desk(last))
    }
}

struct Tickets;

impl Generator for Tickets {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let function = if context.read_only || context.below(5) == 0 { "read" } else { "take" };
        // Short-lived keys keep the search short.
        Ok(Op::new(function, ()).on(format!("desk{}", context.unique() / 100)))
    }
}

impl Workload for Tickets {
    fn name(&self) -> &str {
        "linearizable-tickets"
    }

    fn generator(&self, _setup: &Setup) -> anyhow::Result<Box<dyn Generator>> {
        Ok(Box::new(Tickets))
    }

    fn checker(&self) -> Box<dyn Checker> {
        Box::new(Linearizable::new(Desk(0), |op| u64::from(op.f == "take"), |_, result| result.as_u64()))
    }
}

/// Cuts off one node after another.
struct IsolateEach;

impl Nemesis for IsolateEach {
    fn name(&self) -> &str {
        "isolate-each"
    }

    fn needs(&self) -> &[&[FaultKind]] {
        &[&[FaultKind::Partition]]
    }

    fn run(&self, cluster: &mut NemesisContext<'_>) -> Step {
        for node in cluster.nodes() {
            cluster.isolate(&[node])?;
            cluster.wait(2.0)?;
        }
        Ok(())
    }
}

fn test() -> Test {
    let system = Path::new(env!("CARGO_MANIFEST_DIR")).join(file!()).with_file_name("../system.toml");
    let store = Path::new(env!("CARGO_TARGET_TMPDIR")).join("ordeal-runs");
    Test::new(system)
        .workload(Tickets)
        .fault_kinds([FaultKind::Partition])
        .time(Duration::from_secs(5))
        .store(store)
}

#[test]
fn the_service_is_linearizable() {
    test().execute().assert_valid();
}

#[test]
fn the_fallback_is_not() {
    test().nemesis(IsolateEach).set("fallback", "on").execute().assert_violation();
}
