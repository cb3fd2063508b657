// Counts the selected operations by node, function, outcome, error or fault, with their latency. `counts.rs` does the same
// for the terminal, and a test compares the two.

import { overlaps } from "./filter.js";

/** @import { Selection } from "./filter.js" */
/** @import { Band, History } from "./history.js" */
/**
 * The operations that agree in the chosen dimensions.
 * @typedef {object} Count
 * @property {string[]} values One for each dimension, as a filter names it. Empty is an unknown node, no error or no fault.
 * @property {Band | undefined} fault
 * @property {number[]} outcomes The operations with each outcome.
 * @property {number[]} latency The median, the 99th percentile and the maximum, or nothing.
 */
/** @typedef {{ indices: number[], outcomes: number[], successes: number[], errors: number[] }} Group */

/** The dimensions, each with the field of the filter that selects one of its values. */
export const DIMENSIONS = new Map([["node", "node"], ["function", "f"], ["outcome", "outcome"], ["error", "reason"], ["fault", "fault"]]);
/** The values of the column `status`, as a filter names them. */
const OUTCOME_VALUES = ["ok", "fail", "unknown"];

/**
 * Returns a row for each combination that occurs, sorted by the first dimension, then by the second, and so on.
 * @param {History} history
 * @param {Selection} selection
 * @param {string[]} by
 * @returns {Count[]}
 */
export function countsOf(history, selection, by) {
  const { data } = history;
  const faults = history.faults.toSorted((one, other) => one.from - other.from);
  const groups = groupsOf(history, selection, by, faults);
  /** @type {Record<string, string[]>} */
  const names = {
    node: data.nodes.map((node) => node.label),
    function: data.functions,
    outcome: OUTCOME_VALUES,
    error: data.reasons,
    fault: faults.map((band) => band.id),
  };
  /** @type {Map<number, number>} */
  const totals = new Map();
  for (const { indices, outcomes } of groups) {
    const reason = indices[by.indexOf("error")];
    totals.set(reason, (totals.get(reason) ?? 0) + outcomes[1] + outcomes[2]);
  }

  // Faults and outcomes have an order of their own. The most frequent error comes first, and n2 before n10.
  /** @type {(dimension: string, index: number) => (string | number)[]} */
  const rank = (dimension, index) => {
    const value = names[dimension][index] ?? "";
    /** @type {Record<string, number>} */
    const numbers = { node: value.length, function: 0, error: -(totals.get(index) ?? 0) };
    return [Number(value === ""), numbers[dimension] ?? index, value];
  };
  const ranked = groups.map((group) => ({ group, ranks: by.flatMap((dimension, place) => rank(dimension, group.indices[place])) }));
  ranked.sort((one, other) => {
    const place = one.ranks.findIndex((each, at) => each !== other.ranks[at]);
    return one.ranks[place] < other.ranks[place] ? -1 : 1;
  });
  return ranked.map(({ group: { indices, outcomes, successes, errors } }) => {
    const timed = successes.length > 0 ? successes : errors;
    return {
      values: by.map((dimension, place) => names[dimension][indices[place]] ?? ""),
      fault: faults[indices[by.indexOf("fault")]],
      outcomes,
      latency: timed.length > 0 ? [50, 99, 100].map((percent) => percentile(history, timed, percent)) : [],
    };
  });
}

/**
 * Returns the latency below which a share of some operations lie, or NaN without any.
 * @param {History} history
 * @param {ArrayLike<number>} sorted The operations, by latency.
 * @param {number} percent
 */
export function percentile(history, sorted, percent) {
  return history.ops.took[sorted[Math.min(sorted.length - 1, Math.floor((sorted.length * percent) / 100))]] ?? NaN;
}

/**
 * Returns the groups, each with its operations by latency. An operation counts under each fault that overlaps it.
 * @param {History} history
 * @param {Selection} selection
 * @param {string[]} by
 * @param {Band[]} faults In the order in which they began.
 * @returns {Group[]}
 */
function groupsOf(history, selection, by, faults) {
  const { ops } = history;
  /** @type {Record<string, number[] | undefined>} */
  const columns = { node: ops.node, function: ops.call, outcome: ops.status, error: ops.reason };
  const overlapping = overlaps(history, faults);
  /** @type {Map<string, Group>} */
  const groups = new Map();
  for (const op of history.byLatency()) {
    if (!selection.matches[op]) continue;
    const found = by.includes("fault") ? overlapping(op) : [];
    for (const fault of found.length > 0 ? found : [-1]) {
      const indices = by.map((dimension) => columns[dimension]?.[op] ?? fault);
      const key = indices.join();
      const group = groups.get(key) ?? { indices, outcomes: [0, 0, 0], successes: [], errors: [] };
      groups.set(key, group);
      group.outcomes[ops.status[op]] += history.weight(op);
      if (ops.took[op] >= 0) (ops.status[op] === 0 ? group.successes : group.errors).push(op);
    }
  }
  return [...groups.values()];
}
