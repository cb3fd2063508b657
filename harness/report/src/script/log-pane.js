// The log pane. Only the rows in view are elements, so its cost does not depend on the number of lines.
//
// Long lines wrap, so rows differ in height. The scrollbar therefore counts rows and not pixels: it chooses the first row,
// and the rows are drawn from there in a box that stays in place.

import { byId, element, firstWhere, grouped, inputById, refill, toggle } from "./dom.js";
import { log } from "./log.js";
import { showLine } from "./moves.js";
import { contains } from "./range.js";
import { on, state, update, view } from "./state.js";

/** The height of a row that does not wrap, and the distance that is scrolled for each row. */
const ROW = 18;
/** The rows above the line that the pane is moved to. */
const ROWS_ABOVE = 5;

const [pane, frame, space, rows] = ["pane", "view", "space", "rows"].map((name) => byId(`log-${name}`));
const [box, only, follow] = ["search", "only", "follow"].map((name) => inputById(`log-${name}`));
const { data } = log;
const isPartial = data.isCut || data.gap.some((gap) => gap > 0);

/** @type {number[]} The lines that the filters leave. A negative entry stands for the lines left out before line `~entry`. */
let shown = [];
/** @type {number[]} */
let matches = [];
let isMatch = new Uint8Array(log.count);
/** The place in `shown` of the first row that is drawn. */
let first = 0;

/** @param {number} entry */
function lineOf(entry) {
  return entry < 0 ? ~entry : entry;
}

/**
 * Returns the place in `shown` of a line, or of the next one that is shown.
 * @param {number} line
 */
function placeOf(line) {
  return Math.max(0, Math.min(firstWhere(shown.length, (place) => lineOf(shown[place]) >= line), shown.length - 1));
}

function topLine() {
  return shown.length > 0 ? lineOf(shown[first]) : undefined;
}

/** @param {string} name */
function isShown(name) {
  return view.logs?.includes(name) ?? true;
}

function filter() {
  const wanted = view.search.toLowerCase();
  const isOnly = view.only && wanted !== "";
  let pattern;
  try {
    pattern = new RegExp(view.search.replace(/^\(\?i\)/, ""), "i");
  } catch {
    // It is searched for as plain text alone.
  }
  const isWanted = log.names.map(isShown);
  shown = [];
  matches = [];
  isMatch = new Uint8Array(log.count);
  let hasGap = false;
  for (let line = 0; line < log.count; line++) {
    hasGap ||= data.gap[line] > 0;
    if (!isWanted[data.source[line]]) continue;
    if (hasGap && !isOnly) shown.push(~line);
    hasGap = false;
    const text = data.text[line];
    if (wanted !== "" && (text.toLowerCase().includes(wanted) || pattern?.test(text))) {
      isMatch[line] = 1;
      matches.push(line);
    }
    if (isMatch[line] || !isOnly) shown.push(line);
  }
}

function drawControls() {
  refill(byId("log-sources"), ...log.names.map((name) => toggle(name, isShown(name), () => toggleSource(name))));
  if (box.value !== view.search) box.value = view.search;
  only.checked = view.only;
  follow.checked = !view.detached;
  const found = view.search === "" ? "" : `${grouped(matches.length)} found, Enter for the next · `;
  const notes = `${log.hasTimes ? "" : ", recorded without times"}${isPartial ? "; ordeal logs prints all" : ""}`;
  byId("log-status").textContent = `${found}${grouped(log.count)} lines${notes}`;
}

/** Returns the line that the pane shows unless it was scrolled: the marked one, or else that of the timeline's time. */
function followedLine() {
  const { history, range, focus } = state;
  if (view.line !== undefined) {
    const time = log.timeOf(view.line);
    if (!log.hasTimes || view.detached || time === undefined || contains(history, range, time - history.base)) return view.line;
  }
  if (!log.hasTimes) return 0;
  return log.lineAt(focus === undefined || view.detached ? data.start * 1e3 : focus + history.base);
}

function draw() {
  const height = frame.clientHeight;
  const place = placeOf(view.top ?? followedLine());
  first = view.top === undefined ? Math.max(0, place - ROWS_ABOVE) : place;
  rows.style.height = `${height}px`;
  space.style.height = `${Math.max(0, shown.length - 1) * ROW + height}px`;
  rows.replaceChildren(...shown.slice(first, place + Math.ceil(height / ROW)).map(row));
  // Long rows above it must not push that line out of view.
  for (; first < place && !isInView(rows.children[place - first]); first++) rows.firstChild?.remove();
  if (scrolledLine() !== topLine()) frame.scrollTop = first * ROW;
  pane.dataset.top = String(topLine());
}

/** Returns the line that the scrollbar is at. */
function scrolledLine() {
  return shown.length > 0 ? lineOf(shown[Math.min(Math.max(Math.round(frame.scrollTop / ROW), 0), shown.length - 1)]) : undefined;
}

/** @param {Element | undefined} drawn */
function isInView(drawn) {
  return drawn !== undefined && drawn.getBoundingClientRect().bottom <= rows.getBoundingClientRect().bottom;
}

/** @param {number} entry */
function row(entry) {
  if (entry < 0) return element("div", "dim", "… lines are left out here");
  const { history, range } = state;
  const ns = log.timeOf(entry);
  const source = data.source[entry];
  const time = ns === undefined ? "?" : `${(Math.floor(ns / 1e6) / 1e3).toFixed(3)} s`;
  const name = element("b", "", data.sources[source]);
  if (source > 0) name.style.color = `var(--v${(source + 5) % 6})`;
  const made = element("div", "", `${time.padStart(9)}  `, name, `  ${data.text[entry]}`);
  made.classList.toggle("own", source === 0);
  made.classList.toggle("outside", ns !== undefined && history.total > 0 && !contains(history, range, ns - history.base));
  made.classList.toggle("rare", log.cited[view.anomaly]?.includes(entry) ?? false);
  made.classList.toggle("match", isMatch[entry] === 1);
  made.classList.toggle("chosen", entry === view.line);
  made.addEventListener("click", () => getSelection()?.isCollapsed && showLine(entry, topLine()));
  return made;
}

/** @param {string} toggled */
function toggleSource(toggled) {
  const names = log.names.filter((name) => isShown(name) !== (name === toggled));
  update({ logs: names.length === log.names.length ? undefined : names });
}

/**
 * Marks the line above or below the marked one, or the top line if that one is out of view.
 * @param {number} by
 */
function step(by) {
  const marked = view.line === undefined ? -1 : shown.indexOf(view.line);
  let place = marked === first || isInView(rows.children[marked - first]) ? marked + by : first;
  if (shown[place] < 0) place += by;
  if (shown[place] >= 0) showLine(shown[place], isInView(rows.children[place - first]) ? topLine() : undefined);
}

/** @param {number} by */
function findNext(by) {
  if (matches.length === 0) return;
  const from = view.line ?? (topLine() ?? 0) - 1;
  const next = by > 0 ? firstWhere(matches.length, (at) => matches[at] > from) : firstWhere(matches.length, (at) => matches[at] >= from) - 1;
  showLine(matches[(next + matches.length) % matches.length], undefined);
}

frame.addEventListener("scroll", () => scrolledLine() !== topLine() && update({ top: scrolledLine() }));
frame.addEventListener("keydown", (event) => {
  if (event.key !== "ArrowUp" && event.key !== "ArrowDown") return;
  event.preventDefault();
  step(event.key === "ArrowUp" ? -1 : 1);
});
box.addEventListener("input", () => update({ search: box.value }));
box.addEventListener("keydown", (event) => event.key === "Enter" && findNext(event.shiftKey ? -1 : 1));
only.addEventListener("change", () => update({ only: only.checked }));
follow.addEventListener("change", () => update({ detached: !follow.checked, top: follow.checked ? undefined : topLine() }));

on(["logs", "search", "only"], filter);
on(["logs", "search", "only", "detached"], drawControls);
on(["logs", "search", "only", "detached", "line", "top", "range", "focus", "anomaly"], draw);
new ResizeObserver(draw).observe(frame);
pane.hidden = false;
filter();
drawControls();
draw();
pane.dataset.lines = String(log.count);
