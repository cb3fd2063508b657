// The state of the page, in one place.
//
// `view` has everything that the reader has chosen, and `address.js` keeps it in the address, field by field. `state` has
// the history, and what follows from the two. Input calls `update`, and every part of the page draws itself from these
// objects alone. So a view looks the same whether it was reached by a click, by a link or by the Back button.

import { embedded } from "./dom.js";
import { select } from "./filter.js";
import { FilterError } from "./filter-syntax.js";
import { History } from "./history.js";
import { log } from "./log.js";
import { clipped, contains, ofOperations, showing } from "./range.js";

/** @import { Data } from "./history.js" */
/** @import { Range } from "./range.js" */
/**
 * Times count as the history's do. A position that is `undefined` follows from the other fields.
 * @typedef {object} View
 * @property {string} where The filter as it was typed, which may be invalid.
 * @property {Range | undefined} zoom The range of the timeline.
 * @property {number | undefined} op The id of the selected operation.
 * @property {number} anomaly The current counterexample, from 0.
 * @property {boolean} plain Whether the timeline does not highlight that counterexample.
 * @property {number | undefined} at The marked moment.
 * @property {number | undefined} lane How many lanes the timeline is scrolled down.
 * @property {number | undefined} line The marked log line.
 * @property {number | undefined} top The first log line in view.
 * @property {string[] | undefined} logs The sources whose lines are shown, unless all are.
 * @property {string} search The search in the logs.
 * @property {boolean} only Whether the logs show only its matches.
 * @property {boolean} detached Whether the logs stay in place when the timeline moves.
 * @property {string} by How the plots are split.
 * @property {string[] | undefined} count The dimensions by which the operations are counted.
 * @property {string} sort The column by which the table is sorted.
 * @property {number | undefined} page The page of the table, from 0.
 * @property {string} values The key whose values are plotted.
 * @property {boolean} reasons Whether the rare reasons of errors are listed too.
 * @property {string[] | undefined} hide The kinds of message that are hidden.
 * @property {string} parties Whose messages are shown: `all`, or those `related` to the operation.
 * @property {number | undefined} shift How many rows the messages are paged away from the moment.
 * @property {string} pane The id of the open pane. Empty means the first.
 * @property {number | undefined} share The timeline's share of the height, in percent.
 * @property {boolean} enlarged Whether the panes have the timeline's place.
 * @property {string} theme
 */
/** @typedef {keyof View | keyof typeof state | "paint"} Topic `paint` means that the size or the colours have changed. */

/** @type {Readonly<View>} */
export const DEFAULTS = {
  where: "", zoom: undefined, op: undefined, anomaly: 0, plain: false, at: undefined, lane: undefined,
  line: undefined, top: undefined, logs: undefined, search: "", only: false, detached: false,
  by: "", count: undefined, sort: "", page: undefined, values: "", reasons: false,
  hide: undefined, parties: "", shift: undefined,
  pane: "", share: undefined, enlarged: false, theme: "",
};

/** @type {Readonly<View>} */
export const view = { ...DEFAULTS };

const first = new History(/** @type {Data} */ (embedded("picture-data")));

export const state = {
  history: first,
  /** The last valid filter, and what it selects. */
  query: "",
  selection: select(first, ""),
  /** Why `view.where` is invalid. */
  problem: "",
  /** The selected operation, or -1. */
  chosen: -1,
  /** @type {Range} What the timeline shows. */
  range: [0, first.length],
  /** @type {number | undefined} The time that the logs and the messages show, unless they are where they start. */
  focus: undefined,
};

/** @type {{ topics: Topic[], listener: () => void }[]} */
const listeners = [];

/**
 * Calls `listener` once after each update that changes any of `topics`. It must only draw.
 * @param {Topic[]} topics
 * @param {() => void} listener
 */
export function on(topics, listener) {
  listeners.push({ topics, listener });
}

/** @param {Partial<View>} changes */
export function update(changes) {
  const before = { ...view, ...state };
  Object.assign(view, changes);
  if (view.where !== before.where) applyFilter(view.where);
  derive();

  // A position that the reader scrolled to gives way when what it follows has moved.
  /** @type {Partial<View>} */
  const released = {};
  const doLogsFollow = log.hasTimes && !view.detached;
  if (state.focus !== before.focus) {
    released.shift = undefined;
    if (doLogsFollow) released.top = undefined;
  }
  // The marked line belongs to the marked moment.
  if (doLogsFollow && (view.at !== before.at || view.op !== before.op)) released.line = undefined;
  if (state.query !== before.query || view.sort !== before.sort || view.op !== before.op) released.page = undefined;
  Object.assign(view, released, changes);
  notifyOfChanges(before);
}

/**
 * Replaces the history by a longer one. The view stays as it is.
 * @param {Data} data
 */
export function setHistory(data) {
  const before = { ...view, ...state };
  state.history = new History(data);
  for (const query of new Set(["", state.query, view.where])) applyFilter(query);
  derive();
  notifyOfChanges(before);
}

/** @param {string} source */
export function hasTerm(source) {
  return state.selection.terms.some((term) => term.source === source);
}

/** Returns the selected operation, or else the culprit of the current counterexample, or -1. */
export function subject() {
  return state.chosen >= 0 ? state.chosen : (state.history.culprits[view.anomaly] ?? -1);
}

/**
 * An invalid filter leaves the selection as it is.
 * @param {string} query
 */
function applyFilter(query) {
  try {
    Object.assign(state, { selection: select(state.history, query), query, problem: "" });
  } catch (error) {
    if (!(error instanceof FilterError)) throw error;
    state.problem = error.message;
  }
}

function derive() {
  state.chosen = view.op === undefined ? -1 : state.history.id.indexOf(view.op);
  state.range = view.zoom ?? defaultRange();
  state.focus = focus();
}

/** Returns the time that the filter asks for, or else that of the counterexample or of the selected operation. */
function defaultRange() {
  const { history, selection, chosen } = state;
  if (selection.times) return clipped(history, selection.times);
  const range = ofOperations(history, history.pinned(view.anomaly));
  return chosen >= 0 ? showing(history, range, chosen) : range;
}

/** Returns the marked moment or the operation of interest, if the timeline shows it, and otherwise its left end. */
function focus() {
  const { history, selection, chosen, range } = state;
  if (view.at !== undefined && contains(history, range, view.at)) return view.at;
  if (!view.zoom && !selection.times && chosen < 0 && view.anomaly === 0) return undefined;
  const op = chosen >= 0 || view.zoom || !selection.times ? subject() : -1;
  return op >= 0 && history.end[op] >= range[0] && history.at[op] <= range[1] ? history.at[op] : range[0];
}

/** @param {Record<string, unknown>} before */
function notifyOfChanges(before) {
  /** @type {(one: unknown, other: unknown) => boolean} */
  const isSame = (one, other) => one === other || (Array.isArray(one) && JSON.stringify(one) === JSON.stringify(other));
  const changed = Object.entries({ ...view, ...state }).filter(([name, value]) => !isSame(value, before[name]));
  const topics = changed.map(([name]) => name);
  if (view.theme !== before.theme) {
    document.documentElement.dataset.theme = view.theme;
    topics.push("paint");
  }
  notify(topics);
}

/** @param {string[]} changed */
function notify(changed) {
  for (const { topics, listener } of listeners) {
    if (topics.some((topic) => changed.includes(topic))) listener();
  }
}

derive();
let width = document.body.clientWidth;
new ResizeObserver(() => {
  if (width === document.body.clientWidth) return;
  width = document.body.clientWidth;
  notify(["paint"]);
}).observe(document.body);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => notify(["paint"]));
