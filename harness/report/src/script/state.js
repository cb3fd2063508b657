// What the views share: the history, the filter, the selected operation and the zoom. They tell each other of changes
// through topics:
//
//   filter   the filter or the history has changed     reveal   the timeline is to show the selected operation
//   choice   another operation was selected            cursor   the timeline is to show the time `cursor`
//   view     the zoom or an option has changed         paint    the size or the theme has changed
//   address  the state was read from a new address

import { embedded } from "./dom.js";
import { select } from "./filter.js";
import { FilterError } from "./filter-syntax.js";
import { History } from "./history.js";

/** @import { Data } from "./history.js" */
/** @typedef {"filter" | "choice" | "view" | "reveal" | "cursor" | "paint" | "address"} Topic */

const topics = new EventTarget();
const first = new History(/** @type {Data} */ (embedded("picture-data")));

export const state = {
  history: first,
  /** The last valid filter, and what it selects. */
  query: "",
  selection: select(first, ""),
  /** Why the filter that was given last is invalid. */
  problem: "",
  chosen: -1,
  /** The counterexample that the timeline shows. */
  anomaly: 0,
  /** @type {[number, number] | undefined} The timeline's range, once it differs from the one that it starts with. */
  zoom: undefined,
  cursor: 0,
  /** The options of the plots, the table and the values. Empty means the default. */
  options: { by: "", sort: "", values: "" },
};

/**
 * @param {Topic[]} names
 * @param {() => void} listener
 */
export function on(names, listener) {
  for (const name of names) topics.addEventListener(name, listener);
}

/** @param {Topic} name */
export function emit(name) {
  topics.dispatchEvent(new Event(name));
}

/**
 * Applies a filter. An invalid one leaves the selection as it is.
 * @param {string} query
 */
export function setFilter(query) {
  try {
    Object.assign(state, { selection: select(state.history, query), query, problem: "" });
  } catch (error) {
    if (!(error instanceof FilterError)) throw error;
    state.problem = error.message;
  }
  emit("filter");
}

/** @param {string} source */
export function hasTerm(source) {
  return state.selection.terms.some((term) => term.source === source);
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

/** @param {number} op */
export function setChosen(op) {
  if (op === state.chosen) return;
  state.chosen = op;
  emit("choice");
}

/**
 * Selects an operation, and moves the timeline to it.
 * @param {number} op
 */
export function reveal(op) {
  setChosen(op);
  emit("reveal");
}

/**
 * @param {keyof typeof state.options} name
 * @param {string} value
 */
export function setOption(name, value) {
  state.options[name] = value;
  emit("view");
}

/**
 * Replaces the history by a longer one.
 * @param {Data} data
 */
export function setHistory(data) {
  const id = state.history.id[state.chosen];
  state.history = new History(data);
  state.chosen = state.history.id.indexOf(id);
  state.selection = select(state.history, "");
  setFilter(state.query);
}

/** Returns the selected operation, or else the culprit of the current counterexample, or -1. */
export function subject() {
  return state.chosen >= 0 ? state.chosen : (state.history.culprits[state.anomaly] ?? -1);
}

let width = document.body.clientWidth;
new ResizeObserver(() => {
  if (width === document.body.clientWidth) return;
  width = document.body.clientWidth;
  emit("paint");
}).observe(document.body);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => emit("paint"));
