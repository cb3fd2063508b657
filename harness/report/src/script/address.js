// Keeps the view in the fragment of the page's address, so that a link, a reload and the Back button restore it:
// `#where=f:cas&zoom=12.5s..13s&op=57&at=12.75s&line=812&logs=faults,n2&pane=log-pane`.
//
// A field that has its default is left out, and one that cannot be read gets it. A fragment without `=` is an anchor, such
// as `#log-pane`, and opens the pane of that element.

import { duration, durations } from "./filter-syntax.js";
import { log } from "./log.js";
import { firstId, paneOf, showTimeline } from "./panes.js";
import { clipped, whole } from "./range.js";
import { DEFAULTS, on, state, update, view } from "./state.js";

/** @import { Range } from "./range.js" */
/** @import { View } from "./state.js" */
/**
 * @template T
 * @typedef {{ write: (value: T) => string, read: (text: string) => T | undefined }} Format
 */

/** Browsers limit how often a page may change its address, and a drag changes the zoom in every frame. */
const DELAY_MS = 150;

/** @type {Format<string>} */
const TEXT = { write: (text) => text, read: (text) => text };
/** @type {Format<boolean>} */
const FLAG = { write: () => "yes", read: (text) => text === "yes" };
/** @type {Format<number>} */
const NUMBER = { write: String, read: (text) => (/^-?\d+(\.\d+)?$/.test(text) ? Number(text) : undefined) };
/** @type {Format<string[]>} */
const NAMES = {
  write: (names) => names.map((name) => name.replaceAll("%", "%25").replaceAll(",", "%2C") || "%").join(),
  read: (text) => text.split(",").filter(Boolean).map((name) => name.replace(/^%$/, "").replaceAll("%2C", ",").replaceAll("%25", "%")),
};
/** @type {Format<number>} */
const TIME = { write: (ns) => state.history.exact(ns), read: readTime };
/** @type {Format<number>} */
const LINE = { write: (line) => String(log.positions[line] + 1), read: (text) => log.lineFrom(Number(text) - 1) };

/** @type {{ [Name in keyof View]: Format<NonNullable<View[Name]>> }} */
const FORMATS = {
  where: TEXT,
  zoom: { write: (range) => range.map(TIME.write).join(".."), read: readRange },
  op: NUMBER,
  anomaly: ordinal(() => state.history.culprits.length),
  plain: FLAG,
  at: TIME,
  lane: NUMBER,
  line: LINE,
  top: LINE,
  logs: NAMES,
  search: TEXT,
  only: FLAG,
  detached: FLAG,
  by: TEXT,
  count: NAMES,
  sort: TEXT,
  page: ordinal(() => Infinity),
  values: TEXT,
  reasons: FLAG,
  hide: NAMES,
  parties: TEXT,
  shift: NUMBER,
  pane: { write: TEXT.write, read: (id) => paneOf(document.getElementById(id)) },
  share: NUMBER,
  enlarged: FLAG,
  theme: { write: TEXT.write, read: (name) => (name === "dark" || name === "light" ? name : undefined) },
};
const FIELDS = /** @type {(keyof View)[]} */ (Object.keys(FORMATS));

/** @type {number | undefined} */
let timer;

/**
 * Makes a change that the Back button undoes.
 * @param {Partial<View>} changes
 */
export function go(changes) {
  write();
  const before = currentAddress();
  update(changes);
  if (currentAddress() !== before) history.pushState(null, "", currentAddress());
}

/** @param {Readonly<View>} wanted */
export function addressOf(wanted) {
  const fields = new URLSearchParams();
  const pane = wanted.pane || firstId();
  for (const name of FIELDS) {
    const value = name === "pane" ? pane : wanted[name];
    const usual = name === "pane" ? impliedPane(wanted) || firstId() : DEFAULTS[name];
    if (value !== usual) fields.set(name, /** @type {Format<unknown>} */ (FORMATS[name]).write(value ?? ""));
  }
  return `#${fields.toString().replaceAll("%3A", ":").replaceAll("%2C", ",")}`;
}

/**
 * Returns the view of the current address.
 * @returns {View}
 */
function read() {
  const fragment = location.hash.slice(1);
  if (fragment !== "" && !fragment.includes("=")) {
    const pane = paneOf(document.getElementById(fragment));
    return pane ? { ...view, pane } : { ...view, enlarged: false };
  }
  const fields = new URLSearchParams(fragment);
  const wanted = { ...DEFAULTS };
  for (const name of FIELDS) {
    const text = fields.get(name);
    if (text !== null) Object.assign(wanted, { [name]: FORMATS[name].read(text) ?? DEFAULTS[name] });
  }
  return { ...wanted, pane: wanted.pane || impliedPane(wanted) };
}

/** While a filter is half typed, the page shows what the last valid one selects, and so must a link to it. */
function currentAddress() {
  return addressOf({ ...view, where: state.query });
}

function write() {
  clearTimeout(timer);
  const address = currentAddress();
  if (address !== (location.hash || "#")) history.replaceState(null, "", address);
}

function writeSoon() {
  clearTimeout(timer);
  timer = setTimeout(write, DELAY_MS);
}

/**
 * Returns the pane of an address that names none: the one whose option it sets.
 * @param {Readonly<View>} wanted
 */
function impliedPane({ by, count, sort, values }) {
  if (count) return "counts";
  if (sort) return "operations";
  if (values) return "values";
  return by ? "plots" : "";
}

/**
 * Returns the format of an index below `count()`, which an address counts from 1.
 * @param {() => number} count
 * @returns {Format<number>}
 */
function ordinal(count) {
  return {
    write: (index) => String(index + 1),
    read: (text) => (/^[1-9]\d*$/.test(text) && Number(text) <= count() ? Number(text) - 1 : undefined),
  };
}

/**
 * Reads a time as a filter has it. The margin of the timeline may also be negative, and may split a logical step.
 * @param {string} text
 */
function readTime(text) {
  const [, minus, magnitude, fraction = ""] = /^(-?)(.*?)(\.\d+)?$/.exec(text) ?? [];
  const ns = duration(magnitude ?? "");
  if (ns === undefined) return undefined;
  const sign = minus ? -1 : 1;
  return Number(BigInt(sign) * ns - BigInt(state.history.data.base)) + sign * Number(fraction);
}

/**
 * @param {string} text
 * @returns {Range | undefined}
 */
function readRange(text) {
  const { history } = state;
  const [from, until] = text.split("..").map(readTime);
  if (from !== undefined && until !== undefined) {
    // A range that this page wrote must not be rounded again.
    const [low, high] = whole(history);
    const isShowable = from < until && from >= low - history.length / 1e3 && until <= high + history.length / 1e3;
    return isShowable ? [from, until] : clipped(history, [from, until]);
  }
  // One end may be open, as in a filter.
  const open = durations(text);
  const base = BigInt(history.data.base);
  return open && clipped(history, [Number(open.from - base), Number(open.until - base)]);
}

update(read());
on(FIELDS, writeSoon);
addEventListener("hashchange", () => {
  const isTimeline = document.getElementById("picture")?.contains(document.getElementById(location.hash.slice(1)));
  // The theme is the reader's choice for all views, so the Back button does not undo it.
  const wanted = read();
  update({ ...wanted, theme: view.theme || wanted.theme });
  if (isTimeline) showTimeline();
  writeSoon();
});
