//! Checks transactional isolation with a dependency graph: Adya's anomalies, inferred in the manner of Elle.
//!
//! 1. `infer` derives ww, wr and rw edges from unique values, and finds the anomalies that are not cycles.
//! 2. `cycles` decides which classes of cycle exist, and picks short examples.
//! 3. `visibility` looks for fractured reads, at the levels that allow some cycles but not these.
//! 4. If no cycle is prohibited, `version_order` orders the writes whose order no read revealed. A valid verdict
//!    therefore means that an execution exists, not merely that no anomaly was found.
//! 5. `loss` looks for committed writes that the final reads lack, at the levels that allow stale reads.
//!
//! ```
//! use ordeal_history::Budget;
//! use ordeal_history::check::isolation::{Header, Status, Transactions, check};
//!
//! // Write skew: each transaction misses the other's append.
//! let mut txns = Transactions::default();
//! let (x, y, one) = (txns.atom("x"), txns.atom("y"), txns.int(1));
//! for (id, read, written) in [(0, x, y), (1, y, x)] {
//!     txns.begin(Header { id, process: None, status: Status::Committed, invoked: Some(0), completed: 1 });
//!     txns.read_list(read, &[]);
//!     txns.append(written, one);
//! }
//! let report = check(&txns, &["serializable".parse()?], &Budget::default())?;
//! assert_eq!(report.anomaly_types, ["G2-item"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod cycles;
mod describe;
mod graph;
mod infer;
mod loss;
mod model;
mod recorded;
mod report;
mod session;
mod transactions;
mod version_order;
mod visibility;

use std::time::Instant;

pub use model::{ConsistencyModel, UnknownModel};
pub use report::{Anomaly, Dependency, IsolationReport, Participant};
pub use transactions::{Atom, Header, InputError, Status, Transactions};

use self::cycles::Cycle;
use self::describe::Describer;
use self::graph::{Label, Projection};
use self::infer::{Finding, Inferred};
use self::model::{Class, Kind, Level, Order};
use self::transactions::{SIZE_MAX, index};
use self::version_order::Solution;
use crate::check::report::Verdict;
use crate::check::{Budget, Strictness};
use crate::cold_sort::ColdSort;

/// Checks `txns` against each of `models`, or against strict serializability if there are none.
///
/// The budget limits only the search for the order of writes that no read reveals.
///
/// # Errors
/// [`InputError`] if dependencies cannot be inferred from the history.
pub fn check(
    txns: &Transactions,
    models: &[ConsistencyModel],
    budget: &Budget,
) -> Result<IsolationReport, InputError> {
    check_with(txns, models, budget, Strictness::Standard)
}

/// Like [`check`]. A Maelstrom test assumes that writes follow reads. Unless it is strict, it finds only what
/// Maelstrom does: there is no search for a version order, and registers cannot violate read uncommitted by a
/// cycle.
pub(super) fn check_with(
    txns: &Transactions,
    models: &[ConsistencyModel],
    budget: &Budget,
    strictness: Strictness,
) -> Result<IsolationReport, InputError> {
    let started = Instant::now();
    let mut models: Vec<_> = ConsistencyModel::known().filter(|model| models.contains(model)).collect();
    if models.is_empty() {
        models.push(ConsistencyModel::default());
    }
    let mut checker = Checker::new(txns, &models, strictness)?;
    let counts = txns.counts();
    let mut note = (counts.ok == 0).then(|| "the history has no committed transactions".to_owned());
    let (mut violated, mut shown) = (Vec::new(), Vec::new());
    for &model in &models {
        let budget = Budget { time: budget.time.saturating_sub(started.elapsed()), ..*budget };
        let result = match strictness {
            Strictness::Maelstrom => Ok(checker.maelstrom_examples(model)),
            Strictness::Standard | Strictness::Strict => checker.violations(model, &budget),
        };
        let lost = lost_writes(txns, model, strictness);
        let result = match result {
            _ if lost.is_empty() => result,
            Ok(violations) => Ok([violations, lost].concat()),
            Err(_) => Ok(lost),
        };
        match result {
            Ok(violations) => {
                violated.extend((!violations.is_empty()).then_some(model));
                shown.retain(|example| !violations.contains(example));
                shown.extend(violations);
            }
            Err(reason) => note = note.or(Some(format!("{model} is undecided: {reason}"))),
        }
    }
    shown.cold_sort_by_key(|example| example.kind);
    checker.observed.retain(|example| shown.iter().all(|other| other.kind != example.kind));
    Ok(IsolationReport {
        verdict: match (violated.is_empty(), &note) {
            (false, _) => Verdict::Invalid,
            (true, Some(_)) => Verdict::Unknown,
            (true, None) => Verdict::Valid,
        },
        consistency_models: models,
        violated,
        counts,
        keys: txns.keys.len(),
        anomaly_types: names(&shown),
        anomalies: shown.into_iter().map(|example| example.anomaly).collect(),
        allowed: names(&checker.observed),
        note,
        elapsed_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
    })
}

/// The number of examples kept of each kind of anomaly.
const EXAMPLES_MAX: usize = 5;

#[derive(Clone, PartialEq)]
struct Example {
    kind: Kind,
    anomaly: Anomaly,
    /// For a cycle, the number of its transactions that write nothing.
    read_only: usize,
    /// Whether it has one rw edge, from a read that follows the read through which the cycle arrives.
    is_regression: bool,
}

impl Example {
    fn of_finding(txns: &Transactions, finding: Finding) -> Self {
        let anomaly = Describer(txns).finding(finding);
        Example { kind: finding.kind(), anomaly, read_only: 0, is_regression: false }
    }

    fn of_cycle(txns: &Transactions, cycle: &Cycle) -> Self {
        let edges = &cycle.edges;
        let writes = |txn| txns.ops_of(txn).any(|op| txns.op(op).written().is_some());
        let regresses = edges
            .iter()
            .zip(edges.iter().cycle().skip(1))
            .any(|(into, out)| (into.label, out.label) == (Label::Wr, Label::Rw) && into.ops[1] < out.ops[0]);
        Example {
            kind: Kind::Cycle(cycle.class, cycle.order),
            anomaly: Describer(txns).cycle(cycle),
            read_only: edges.iter().filter(|edge| !writes(edge.from)).count(),
            is_regression: cycle.class == Class::GSingle && regresses,
        }
    }

    fn violates(&self, model: ConsistencyModel) -> bool {
        let edges = &self.anomaly.cycle;
        let is_special_case = match (model.level, self.kind) {
            (Level::Session(guarantee), Kind::Cycle(..)) => guarantee.is_broken_by(edges),
            // Adya's G-update and G-monotonic.
            (Level::UpdateSerializable, Kind::Cycle(_, Order::Data)) => self.read_only <= 1,
            (Level::MonotonicView | Level::MonotonicSnapshotRead, Kind::Cycle(_, Order::Data)) => {
                self.is_regression
            }
            (_, Kind::Cycle(Class::GSingle, Order::Data)) => {
                edges.iter().all(|edge| edge.kind != "ww") && model.prohibits_missed_cause(edges.len() - 1)
            }
            _ => false,
        };
        model.prohibits(self.kind) || is_special_case
    }
}

/// Returns the lost writes that no cycle would show. Maelstrom does not ask that replicas converge.
fn lost_writes(txns: &Transactions, model: ConsistencyModel, strictness: Strictness) -> Vec<Example> {
    if model.prohibits_stale_reads() {
        return Vec::new();
    }
    let rules = loss::Rules {
        writes_follow_reads: model.prohibited_cycles() >= Class::G1c,
        allows_divergence: strictness == Strictness::Maelstrom,
    };
    loss::find(txns, rules).into_iter().map(|finding| Example::of_finding(txns, finding)).collect()
}

fn names(examples: &[Example]) -> Vec<String> {
    let kinds: std::collections::BTreeSet<Kind> = examples.iter().map(|example| example.kind).collect();
    kinds.iter().map(Kind::to_string).collect()
}

struct Checker<'a> {
    txns: &'a Transactions,
    inferred: Inferred,
    /// The anomalies that do not depend on a choice of version order.
    observed: Vec<Example>,
}

impl<'a> Checker<'a> {
    fn new(
        txns: &'a Transactions,
        models: &[ConsistencyModel],
        strictness: Strictness,
    ) -> Result<Self, InputError> {
        if txns.headers.len() + txns.ops.len() > SIZE_MAX {
            return Err(InputError::TooLarge);
        }
        // At every other level, a wr edge already orders the two transactions.
        let ignores_reads = models.iter().any(|model| model.suspect_cycles() == Class::G0);
        let mut inferred = infer::infer(txns, ignores_reads && strictness != Strictness::Standard)?;
        let order = models.iter().map(|model| model.order).max().unwrap_or(Order::Data);
        if order >= Order::Process {
            inferred.graph.add_process_order(txns);
        }
        if order == Order::Realtime {
            inferred.graph.add_realtime_order(txns);
        }
        let decide_g_single = models
            .iter()
            .any(|model| [model.suspect_cycles(), model.prohibited_cycles()].contains(&Class::GSingle));
        let cycles = cycles::find(&inferred.graph, index(txns.headers.len()), order, decide_g_single);
        let findings = inferred.findings.values().flatten();
        let observed = findings
            .map(|&finding| Example::of_finding(txns, finding))
            .chain(cycles.iter().map(|cycle| Example::of_cycle(txns, cycle)))
            .collect();
        Ok(Checker { txns, inferred, observed })
    }

    /// Returns the counterexamples to `model` that Maelstrom would find too.
    fn maelstrom_examples(&self, model: ConsistencyModel) -> Vec<Example> {
        let misses_cycles =
            model.suspect_cycles() == Class::G0 && self.txns.keys.iter().all(|key| !key.is_list);
        let is_missed = |example: &Example| misses_cycles && matches!(example.kind, Kind::Cycle(..));
        self.observed
            .iter()
            .filter(|example| example.violates(model) && !is_missed(example))
            .cloned()
            .collect()
    }

    /// Returns the counterexamples to `model`, none if it holds, or the reason why it is undecided.
    fn violations(&self, model: ConsistencyModel, budget: &Budget) -> Result<Vec<Example>, &'static str> {
        let partial = match model.level {
            Level::Session(_) => {
                "the history violates strong-session-snapshot-isolation, and the check for this weaker model is incomplete"
            }
            Level::UpdateSerializable => {
                "the history violates serializable, and the check for this weaker model is incomplete"
            }
            _ => "the history violates snapshot-isolation, and the check for this weaker model is incomplete",
        };
        let Inferred { graph, unordered, .. } = &self.inferred;
        let found: Vec<Example> =
            self.observed.iter().filter(|example| example.violates(model)).cloned().collect();
        // Where rw edges do not count, any topological order is a version order.
        if !found.is_empty() || model.suspect_cycles() <= Class::G1c {
            return Ok(found);
        }
        let has_finding = self.observed.iter().any(|example| !matches!(example.kind, Kind::Cycle(..)));
        if has_finding && matches!(model.level, Level::Session(_)) {
            return Err(partial);
        }
        let is_suspect = self.has_cycle(model.suspect_cycles(), model.order);
        // Otherwise a fractured read would have shown as a cycle.
        let may_fracture = is_suspect || has_finding || self.txns.keys.iter().any(|key| key.is_register);
        if let Some(required) = model.visibility().filter(|_| may_fracture) {
            let cycles = visibility::fractured_reads(self.txns, graph, required);
            if !cycles.is_empty() {
                return Ok(cycles.iter().map(|cycle| Example::of_cycle(self.txns, cycle)).collect());
            }
        }
        let is_decided = matches!(model.level, Level::MonotonicAtomicView | Level::ReadAtomic);
        if is_decided || (unordered.iter().all(Vec::is_empty) && !is_suspect) {
            return Ok(found);
        }
        // A model without a projection of its own holds if the next stronger one with a projection does.
        let class = model.suspect_cycles().max(Class::GNonadjacent);
        if self.has_cycle(class, model.order) {
            return Err(partial);
        }
        match version_order::solve(
            self.txns,
            graph,
            unordered,
            Projection { class, order: model.order },
            budget,
        ) {
            Solution::Exists => Ok(found),
            Solution::GaveUp => {
                Err("no anomaly was found, but the budget ran out while ordering blind writes")
            }
            Solution::Impossible(_) if class != model.prohibited_cycles() => Err(partial),
            Solution::Impossible(edges) => {
                let mut graph = graph.clone();
                graph.edges.extend(edges);
                let cycles = cycles::find(&graph, index(self.txns.headers.len()), model.order, false);
                let cycle = cycles.iter().find(|cycle| cycle.class <= class);
                Ok(vec![Example::of_cycle(self.txns, cycle.expect("the deduced edges close a cycle"))])
            }
        }
    }

    fn has_cycle(&self, class_max: Class, order_max: Order) -> bool {
        self.observed.iter().any(|example| {
            matches!(example.kind, Kind::Cycle(class, order) if class <= class_max && order <= order_max)
        })
    }
}
