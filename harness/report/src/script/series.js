// Splits the selected operations into series, and computes their rates and latency quantiles over time.

import { percentile } from "./counts.js";
import { OUTCOMES, OUTCOME_COLORS } from "./history.js";

/** @import { Selection } from "./filter.js" */
/** @import { History } from "./history.js" */
/**
 * @typedef {object} Series
 * @property {string} name
 * @property {string} value The value of the term that selects it, or empty if there is none.
 * @property {string} color
 * @property {Float64Array[]} completions The successes and the errors in each interval of rates.
 * @property {number[][]} quantiles The median and the 99th percentile in each interval of latency.
 */

/** The ways to split, by the field of the filter that each corresponds to. */
export const SPLITS = new Map([["f", "function"], ["node", "node"], ["outcome", "outcome"]]);
/** With more, the least frequent become one series. */
const SERIES_MAX = 6;
const OPERATIONS_PER_INTERVAL = 60;

/**
 * Latency is that of the successes, unless the split is by outcome.
 * @param {History} history
 * @param {Selection} selection
 * @param {string} split
 * @param {number[]} times
 */
export function seriesOf(history, selection, split, [from, until]) {
  const { ops, at, end } = history;
  const { names, column, seriesIndex } = group(history, selection, split);
  const wanted = Math.min(Math.max(10, Math.floor(selection.ops.length / OPERATIONS_PER_INTERVAL)), 150);
  const rateCount = Math.max(1, Math.min(wanted, Math.floor(until - from)));
  const latencyCount = Math.min(rateCount, 40);
  /** @type {(ns: number, count: number) => number} */
  const interval = (ns, count) => Math.min(count - 1, Math.max(0, Math.floor(((ns - from) / (until - from)) * count)));
  /** @type {Series[]} */
  const series = names.map((name) => ({
    ...name,
    completions: [new Float64Array(rateCount), new Float64Array(rateCount)],
    quantiles: [],
  }));
  // The operations whose latency counts are put in one cell for each series and interval.
  const cellOf = new Int16Array(history.total).fill(-1);
  for (let place = 0; place < selection.ops.length; place++) {
    const op = selection.ops[place];
    const index = seriesIndex[column[op]];
    const status = ops.status[op];
    if (ops.took[op] < 0) continue;
    if (end[op] <= until) series[index].completions[Math.min(status, 1)][interval(end[op], rateCount)] += history.weight(op);
    if (status === 0 || split === "outcome") cellOf[op] = index * latencyCount + interval(at[op], latencyCount);
  }
  const cells = byCell(history.byLatency(), cellOf, series.length * latencyCount);
  series.forEach((each, index) => {
    const own = cells.slice(index * latencyCount, (index + 1) * latencyCount);
    each.quantiles = [50, 99].map((percent) => own.map((cell) => percentile(history, cell, percent)));
  });
  return { series, rateCount, latencyCount, seriesOfOp: (/** @type {number} */ op) => seriesIndex[column[op]] };
}

/**
 * A name keeps its colour when the filter changes, unless there are more names than colours.
 * @param {History} history
 * @param {Selection} selection
 * @param {string} split
 */
function group({ data, ops }, selection, split) {
  const column = split === "f" ? ops.call : split === "node" ? ops.node : ops.status;
  const values = split === "f" ? data.functions : split === "node" ? data.nodes.map((node) => node.label) : OUTCOMES;
  const counts = values.map(() => 0);
  for (let place = 0; place < selection.ops.length; place++) counts[column[selection.ops[place]]]++;
  /** @type {(one: number, other: number) => number} */
  const byName = (one, other) => values[one].localeCompare(values[other], "en", { numeric: true });
  const present = [...values.keys()].filter((index) => counts[index] > 0).sort((one, other) => counts[other] - counts[one]);
  const own = present.slice(0, present.length > SERIES_MAX ? SERIES_MAX - 1 : SERIES_MAX);
  own.sort(split === "outcome" ? (one, other) => one - other : byName);
  const colored = values.length > SERIES_MAX ? own : [...values.keys()].sort(byName);
  const names = own.map((index) => ({
    name: values[index] || "not recorded",
    value: values[index],
    color: split === "outcome" ? OUTCOME_COLORS[index] : `v${colored.indexOf(index)}`,
  }));
  if (own.length < present.length) names.push({ name: `${present.length - own.length} others`, value: "", color: `v${own.length}` });
  return { names, column, seriesIndex: values.map((_, index) => (own.includes(index) ? own.indexOf(index) : own.length)) };
}

/**
 * Returns the operations of each of `count` cells, in the given order.
 * @type {(order: Int32Array, cellOf: Int16Array, count: number) => Int32Array[]}
 */
function byCell(order, cellOf, count) {
  const sizes = new Int32Array(count);
  for (let op = 0; op < cellOf.length; op++) {
    if (cellOf[op] >= 0) sizes[cellOf[op]]++;
  }
  const lists = Array.from(sizes, (size) => new Int32Array(size));
  for (let place = order.length - 1; place >= 0; place--) {
    const list = cellOf[order[place]];
    if (list >= 0) lists[list][--sizes[list]] = order[place];
  }
  return lists;
}
