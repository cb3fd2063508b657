// What the timeline derives from the history: its lanes and its counterexamples.

import { button, element, refill, scrollWithin } from "./dom.js";
import { quoted } from "./filter-syntax.js";
import { showAnomaly, showOperation, toggleTerm, zoomTo } from "./moves.js";
import { focusTab, showTimeline } from "./panes.js";
import { countText } from "./proof.js";
import { MARGIN, ofOperations } from "./range.js";
import { hasTerm, on, state, subject, update, view } from "./state.js";

const { history } = state;
const { data: source, ops: columns, total, at, end, id, length } = history;
const { bands } = source;
const [OK, FAILED] = [0, 1];

const isOpen = (op) => columns.status[op] > FAILED;
// Returns the lanes that have an operation of the filter, each with those in order of invocation.
function filteredLanes() {
  const all = Array.from({ length: source.lanes }, (_, lane) => ({ lane, ops: [] }));
  for (const op of state.selection.ops) all[columns.lane[op]].ops.push(op);
  return all.filter((lane) => lane.ops.length > 0);
}

// The counterexamples, with column indices instead of operation ids.
const failing = source.failing.map((part, anomaly) => {
  const ops = history.proofs[anomaly];
  return { ...part, ops, shows: history.culprits[anomaly], keys: new Set(ops.flatMap((op) => history.keysOf(op))) };
});

const byRow = (one, other) => one.isFault - other.isFault || one.kind.localeCompare(other.kind);
const bandKinds = [...new Set([...bands].sort(byRow).map((band) => band.kind))];
const groups = [...new Set(source.leaders.map((lead) => lead.group))].sort((a, b) => a - b);

const callText = (op) => history.call(op);
const resultText = (op) => history.result(op);
// The value that an operation read, or else the one that it wrote.
const valueOf = (op) => (/^[=≠] /.test(resultText(op)) ? resultText(op).slice(2) : history.argument(op).split(" → ").pop());
const span = (ns) => history.span(ns);
const moment = (ns, digits) => history.moment(ns, digits);
