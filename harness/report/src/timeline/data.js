// What the timeline derives from the history: its lanes and its counterexamples.

import { button, element, refill, scrollWithin } from "./dom.js";
import { quoted } from "./filter-syntax.js";
import { focusTab, showTimeline } from "./panes.js";
import { emit, hasTerm, on, setChosen, state, subject, toggleTerm } from "./state.js";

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
const cited = new Set(source.failing.flatMap((part) => part.operations));
const placeOf = new Map();
id.forEach((each, op) => cited.has(each) && placeOf.set(each, op));
const failing = source.failing.map((part) => {
  const ops = [...new Set(part.operations)].map((id) => placeOf.get(id)).filter((op) => op !== undefined);
  ops.sort((one, other) => one - other);
  const shows = placeOf.get(part.operations[0]);
  return { ...part, ops, shows, keys: new Set(ops.flatMap((op) => history.keysOf(op))) };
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
