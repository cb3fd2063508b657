// Computes ranges of time for the timeline. Each result lies within the run, and is round enough for an address to hold
// it exactly.

/** @import { History } from "./history.js" */
/** @typedef {[number, number]} Range */

/** The space before and after the run, as a share of its length. */
export const MARGIN = 0.02;
/** The nanoseconds on the whole width, at the closest zoom. */
const WIDTH_MIN = 200;
/** The ends of a range are rounded to this many digits of its width, which is less than a pixel. */
const DIGITS = 4;

/**
 * Returns the nearest range that the timeline can show.
 * @type {(history: History, from: number, until: number) => Range}
 */
export function fitted(history, from, until) {
  const { length } = history;
  const margin = MARGIN * length;
  const width = Math.min(Math.max(until - from, Math.min(WIDTH_MIN, length / 10)), length + 2 * margin);
  const low = Math.min(Math.max((from + until - width) / 2, -margin), length + margin - width);
  const unit = 10 ** (Math.floor(Math.log10(width)) - DIGITS);
  return [history.rounded(low, unit), history.rounded(low + width, unit)];
}

/**
 * Returns the part of an interval that lies within the run. Its ends may be infinite.
 * @type {(history: History, interval: Range) => Range}
 */
export function clipped(history, [from, until]) {
  return fitted(history, Math.max(from, -MARGIN * history.length), Math.min(until, (1 + MARGIN) * history.length));
}

/** @param {History} history */
export function whole(history) {
  return clipped(history, [-Infinity, Infinity]);
}

/** @type {(history: History, middle: number, width: number) => Range} */
export function centered(history, middle, width) {
  return fitted(history, middle - width / 2, middle + width / 2);
}

/**
 * Returns the range of some operations, with space for their labels. Without any, it is the whole run.
 * @type {(history: History, ops: number[]) => Range}
 */
export function ofOperations(history, ops) {
  if (ops.length === 0) return whole(history);
  const from = Math.min(...ops.map((op) => history.at[op]));
  const until = Math.max(...ops.map((op) => history.end[op]));
  const width = Math.max(until - from, history.data.isLogical ? 1 : 1000);
  return fitted(history, from - width * 0.1, until + width * 0.7);
}

/**
 * Returns `range` if an operation can be seen in it, and otherwise one around the operation.
 * @type {(history: History, range: Range, op: number) => Range}
 */
export function showing(history, range, op) {
  const { at, end, length } = history;
  const middle = (at[op] + end[op]) / 2;
  const width = range[1] - range[0];
  const widthMax = Math.max(100 * (end[op] - at[op]), length / 100);
  return contains(history, range, middle) && width <= 1.01 * widthMax ? range : centered(history, middle, Math.min(width, widthMax));
}

/**
 * A time before or after the run counts as its nearer end.
 * @type {(history: History, range: Range, ns: number) => boolean}
 */
export function contains(history, [from, until], ns) {
  const within = Math.min(Math.max(ns, 0), history.length);
  return (ns >= from && ns <= until) || (within >= from && within <= until);
}
