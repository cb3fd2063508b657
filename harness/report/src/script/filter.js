// Selects the operations that match a filter. `filter/mod.rs` does the same for the terminal, and a test compares the two.

import { firstWhere } from "./dom.js";
import { FilterError, OUTCOME_WORDS, integer, parse } from "./filter-syntax.js";

/** @import { Condition, Term } from "./filter-syntax.js" */
/** @import { Band, History } from "./history.js" */
/**
 * @typedef {object} Selection
 * @property {Term[]} terms
 * @property {Int32Array} ops The operations that match, in order.
 * @property {Uint8Array} matches 1 for each of those.
 * @property {[number, number] | undefined} times The interval that the filter asks for.
 * @property {number} key The one key that it asks for, or -1.
 * @property {boolean} searchesValues
 */

/** @type {WeakMap<History, string[]>} */
const lowerTexts = new WeakMap();

/**
 * @param {History} history
 * @param {string} query
 * @returns {Selection}
 */
export function select(history, query) {
  const terms = parse(query).map((term) => ({ ...term, conditions: term.conditions.map((each) => resolve(history, each)) }));
  const conditions = terms.flatMap((term) => term.conditions);
  if (!history.data.isLogical && conditions.some((each) => each.isPlain)) {
    throw new FilterError("a time needs its unit, as in 10s or 500ms");
  }
  const name = conditions.find((each) => each.field === "client" && !each.range);
  if (name && Object.keys(history.data.clients).length === 0) throw new FilterError(`client:${name.text}: expected a client, such as c7`);
  const matches = new Uint8Array(history.total).fill(1);
  for (const term of terms) {
    const passes = term.conditions.map((each) => test(history, each)).reduce((one, other) => (op) => one(op) || other(op));
    for (let op = 0; op < matches.length; op++) {
      if (matches[op] && passes(op) === term.isNegated) matches[op] = 0;
    }
  }
  const ops = new Int32Array(history.total);
  let count = 0;
  for (let op = 0; op < matches.length; op++) {
    if (matches[op]) ops[count++] = op;
  }
  const required = terms.filter((term) => !term.isNegated && term.conditions.length === 1).map((term) => term.conditions[0]);
  const time = required.find((each) => each.field === "time");
  const key = required.find((each) => each.field === "key");
  return {
    terms,
    ops: ops.subarray(0, count),
    matches,
    times: time && bounds(history, time),
    key: key ? history.data.keys.indexOf(key.text) : -1,
    searchesValues: conditions.some((each) => each.field === "value"),
  };
}

/**
 * Returns a function that gives the positions in `faults` of those that lasted into the time of an operation.
 * @param {History} history
 * @param {Band[]} faults In the order in which they began.
 * @returns {(op: number) => number[]}
 */
export function overlaps({ ops, at, end }, faults) {
  /** @type {number[]} For each fault, the latest end among those up to it. */
  const ends = [];
  for (const band of faults) ends.push(Math.max(ends.at(-1) ?? -Infinity, band.until ?? Infinity));
  return (op) => {
    const until = ops.took[op] < 0 ? Infinity : end[op];
    const found = [];
    for (let place = firstWhere(ends.length, (each) => ends[each] >= at[op]); faults[place]?.from <= until; place++) {
      if ((faults[place].until ?? Infinity) >= at[op]) found.push(place);
    }
    return found;
  };
}

/**
 * Replaces a word by the first thing in the history that it names, or else by a search for it.
 * @param {History} history
 * @param {Condition} condition
 * @returns {Condition}
 */
function resolve({ data }, condition) {
  const { field, text } = condition;
  if (field !== "") return condition;
  const number = integer(text.slice(1));
  const range = number === undefined ? undefined : { from: number, until: number };
  if (range && text[0] === "#") return { field: "id", text, range };
  if (OUTCOME_WORDS.has(text)) return { field: "outcome", text };
  if (data.functions.includes(text)) return { field: "f", text };
  if (data.nodes.some((node) => node.names.includes(text))) return { field: "node", text };
  if (data.keys.includes(text)) return { field: "key", text };
  if (range && text[0] === "c" && data.ops.client.some((client) => clientNumber(data, client) === Number(number))) {
    return { field: "client", text, range };
  }
  if (integer(text) === undefined && Object.values(data.clients).some((client) => client.name === text)) return { field: "client", text };
  return { field: "value", text: text.toLowerCase() };
}

/**
 * @param {History} history
 * @param {Condition} condition
 * @returns {(op: number) => boolean}
 */
function test(history, condition) {
  const { data, ops, at, firstAccess } = history;
  const { field, text } = condition;
  const [low, high] = bounds(history, condition);
  /** @param {number} number */
  const isInRange = (number) => number >= low && number <= high;
  /** @param {number} op */
  const until = (op) => (ops.took[op] < 0 ? Infinity : history.end[op]);
  /** @type {(column: number[], wanted: number) => (op: number) => boolean} */
  const equal = (column, wanted) => (op) => wanted >= 0 && column[op] === wanted;
  switch (field) {
    case "f": return equal(ops.call, data.functions.indexOf(text));
    case "reason": return equal(ops.reason, data.reasons.indexOf(text));
    case "outcome": return equal(ops.status, OUTCOME_WORDS.get(text) ?? -1);
    case "client":
      return (op) => data.clients[ops.client[op]]?.name === text || (!!condition.range && isInRange(clientNumber(data, ops.client[op])));
    case "id": return (op) => isInRange(history.id[op]);
    case "index": return (op) => isInRange(ops.invocation[op]) || isInRange(ops.completion[op]);
    case "latency": return (op) => isInRange(ops.took[op]);
    case "time": return (op) => at[op] <= high && until(op) >= low;
    case "node": {
      const found = data.nodes.map((node) => node.names.includes(text));
      return (op) => found[ops.node[op]];
    }
    case "key": {
      const key = data.keys.indexOf(text);
      return (op) => {
        for (let access = firstAccess[op]; access < firstAccess[op + 1]; access++) {
          if (data.accesses.key[access] === key) return true;
        }
        return false;
      };
    }
    case "fault": {
      /** @param {Band} band */
      const isNamed = (band) => `${band.kind} ${band.name}`.toLowerCase().includes(text) || band.id.toLowerCase() === text;
      const overlapping = overlaps(history, history.faults.filter(isNamed).sort((one, other) => one.from - other.from));
      return (op) => overlapping(op).length > 0;
    }
    case "anomaly": {
      const culprits = new Set(Object.entries(data.anomalies).flatMap(([kind, all]) => (kind.toLowerCase().includes(text) ? all : [])));
      return (op) => culprits.has(op);
    }
    default: {
      const texts = lowerTexts.get(history) ?? data.texts.map((each) => each.toLowerCase());
      lowerTexts.set(history, texts);
      const found = texts.map((each) => each.includes(text));
      if (field === "error") return (op) => ops.reason[op] >= 0 && found[ops.error[op]];
      return (op) => found[ops.argument[op]] || found[ops.result[op]] || found[ops.error[op]];
    }
  }
}

/**
 * Returns the number of a client, or NaN. Where the file names the clients, only a name that is a number counts.
 * @param {History["data"]} data
 * @param {number} client
 */
function clientNumber({ clients }, client) {
  return client in clients ? Number(integer(clients[client].name) ?? NaN) : client;
}

/**
 * Returns the range of a condition as numbers, with times counted as the history counts them.
 * @param {History} history
 * @param {Condition} condition
 * @returns {[number, number]}
 */
function bounds(history, { field, range = { from: 0n, until: 0n } }) {
  const origin = field === "time" ? BigInt(history.data.base) : 0n;
  return [Number(range.from - origin), Number(range.until - origin)];
}
