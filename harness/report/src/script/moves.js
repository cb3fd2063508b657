// The changes of the view that involve several of its fields, or that several parts of the page can make.

import { log } from "./log.js";
import { centered, clipped, contains, fitted, ofOperations, showing, whole } from "./range.js";
import { hasTerm, state, update, view } from "./state.js";

/** @import { Range } from "./range.js" */
/** @import { View } from "./state.js" */

/** The page of a run in progress has no timeline. */
const hasTimeline = document.getElementById("picture") !== null;
/** The least that the timeline shows around a log line, in nanoseconds. */
const AROUND_LINE = 5e8;

/**
 * @param {number} from
 * @param {number} until
 */
export function zoomTo(from, until) {
  update(zoom(fitted(state.history, from, until)));
}

/**
 * Applies a filter. The timeline moves only if that asks for another time, or leaves nothing in view.
 * @param {string} where
 */
export function setFilter(where) {
  const { history, range, query, selection: before } = state;
  update({ where });
  if (state.query === query) return;
  const { ops, times, key } = state.selection;
  /** @type {Partial<View>} */
  const changes = { lane: undefined };
  if (String(times) !== String(before.times)) {
    changes.zoom = times || !hasTimeline ? undefined : whole(history);
  } else if (ops.length > 0 && !ops.some((op) => history.end[op] >= range[0] && history.at[op] <= range[1])) {
    Object.assign(changes, zoom(ofOperations(history, [ops[0], ops[ops.length - 1]])));
  }
  // A key in the filter takes over from one that was picked.
  if (key >= 0) changes.values = "";
  update(changes);
}

/**
 * Puts a term in place of those on its field, or removes it if the filter has it.
 * @param {string} field
 * @param {string} values
 */
export function toggleTerm(field, values) {
  const source = `${field}:${values}`;
  const others = state.selection.terms.filter((term) => term.isNegated || term.field !== field).map((term) => term.source);
  setFilter((hasTerm(source) ? others : [...others, source]).join(" "));
}

/**
 * Selects an operation, and moves the timeline to it.
 * @param {number} op
 */
export function showOperation(op) {
  const { history, range } = state;
  update({ op: history.id[op], at: undefined, lane: undefined, ...zoom(showing(history, range, op)) });
}

/** @param {number} place The position of a counterexample. It wraps around. */
export function showAnomaly(place) {
  const { history } = state;
  const count = history.culprits.length;
  if (count === 0) return;
  const anomaly = (place + count) % count;
  const range = ofOperations(history, history.pinned(anomaly));
  // The node and the line that were chosen in the logs belong to the previous anomaly.
  const logs = anomaly === view.anomaly ? {} : { logs: undefined, line: undefined };
  update({ anomaly, plain: false, op: undefined, at: undefined, lane: undefined, ...logs, ...zoom(range) });
}

/**
 * Marks a moment, and zooms in on it.
 * @param {number} ns
 */
export function showMoment(ns) {
  const { history, range } = state;
  const width = Math.min(range[1] - range[0], history.length / 20);
  update({ at: history.rounded(ns, width / 1e4), ...zoom(centered(history, ns, width)) });
}

/**
 * Marks a log line and its moment.
 * @param {number} line
 * @param {number | undefined} top The first line in view. By default it lies just above.
 */
export function showLine(line, top) {
  const { history, range } = state;
  const time = log.timeOf(line);
  if (time === undefined) return update({ line, top });
  const at = time - history.base;
  const width = Math.max(range[1] - range[0], AROUND_LINE);
  update({ line, top, at, ...(contains(history, range, at) ? {} : zoom(centered(history, at, width))) });
}

/**
 * Returns the view of an entry of the Cause: its operation, its moment, and its line in the log of its node. Nothing that
 * could hide those is kept.
 * @param {{ anomaly: number, line?: number, ns?: number, id?: number, node?: string }} entry Its time counts from the start of the run.
 * @returns {Partial<View>}
 */
export function viewOfEntry({ anomaly, line, ns, id, node }) {
  const { history } = state;
  const op = id === undefined ? -1 : history.id.indexOf(id);
  const at = ns === undefined ? undefined : ns - history.base;
  const source = op >= 0 ? history.node(op) : (node ?? "");
  /** @type {Partial<View>} */
  const wanted = {
    where: "", op: op >= 0 ? id : undefined, anomaly, plain: false, at, zoom: undefined, lane: undefined,
    line, top: undefined, search: "", only: false, detached: false, shift: undefined, enlarged: false,
    logs: log.names.includes(source) ? [log.names[0], source] : undefined,
    pane: log.count > 0 ? "log-pane" : view.pane,
  };
  if (at === undefined) return wanted;
  if (op < 0) return { ...wanted, ...zoom(centered(history, at, history.length / 20)) };
  const [from, until] = [Math.min(at, history.at[op]), Math.max(at, history.end[op])];
  const space = Math.max(4 * (until - from), history.length / 2000);
  return { ...wanted, ...zoom(clipped(history, [from - space, until + space])) };
}

/**
 * @param {Range} range
 * @returns {Partial<View>}
 */
function zoom(range) {
  return hasTimeline ? { zoom: range } : {};
}
