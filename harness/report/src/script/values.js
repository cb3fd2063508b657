// Plots the values that were written to one key and read from it.
//
// Numbers are placed by their value, and collections by their size. Any other value is placed by when it first appeared,
// so a stale read always lies below the line.

import { Chart } from "./chart.js";
import { byId, color, element, inputById } from "./dom.js";
import { showOperation } from "./moves.js";
import { on, state, subject, update, view } from "./state.js";

/** @typedef {{ op: number, kind: number, text: string, size: number, level: number }} Point */

/** The values of the column `kind`. */
const [READ, WRITE, UPDATE] = [1, 2, 3];
const [TOP, HEIGHT, TICKS] = [24, 150, 5];
const KEYS_MAX = 300;
const NOTHING = "nothing";
const byName = new Intl.Collator("en", { numeric: true }).compare;

const canvas = byId("value-plot");
const picker = inputById("value-key");
/** @type {{ x: number, y: number, point: Point }[]} */
let placed = [];

/** Returns the keys that have values, the busiest first. */
function plottableKeys() {
  const { keys, accesses } = state.history.data;
  const counts = new Uint32Array(keys.length);
  accesses.kind.forEach((kind, access) => {
    if (kind === READ || kind === WRITE) counts[accesses.key[access]]++;
  });
  return [...counts.keys()].filter((key) => counts[key] > 0).sort((one, other) => counts[other] - counts[one]);
}

let plottable = plottableKeys();

function currentKey() {
  const { history, selection } = state;
  const picked = view.values === "" ? -1 : history.data.keys.indexOf(view.values);
  const wanted = [picked, selection.key, ...(subject() >= 0 ? history.keysOf(subject()) : [])];
  return wanted.find((key) => key >= 0 && plottable.includes(key)) ?? plottable[0];
}

/** @param {number} key */
function pointsOf(key) {
  const { data, firstAccess, total } = state.history;
  const { kind, value, size } = data.accesses;
  /** @type {Point[]} */
  const points = [];
  for (let op = 0; op < total; op++) {
    for (let at = firstAccess[op]; at < firstAccess[op + 1]; at++) {
      if (data.accesses.key[at] !== key || kind[at] === 0) continue;
      points.push({ op, kind: kind[at], text: data.texts[value[at]], size: size[at], level: 0 });
    }
  }
  return points;
}

/**
 * Gives each point its level. Returns what the levels mean, and their labels.
 * @param {Point[]} points
 * @returns {{ scale: string, label: (level: number) => string }}
 */
function assignLevels(points) {
  const present = points.filter((point) => point.text !== NOTHING);
  if (present.length > 0 && present.every((point) => point.size >= 0) && present.some((point) => point.size !== present[0].size)) {
    for (const point of present) point.level = point.size;
    return { scale: "by their number of elements", label: String };
  }
  if (present.length > 0 && present.every((point) => /^-?\d{1,15}$/.test(point.text))) {
    const least = present.reduce((low, point) => Math.min(low, Number(point.text)), Infinity);
    for (const point of points) point.level = point.text === NOTHING ? least - 1 : Number(point.text);
    return { scale: "by their number", label: (level) => (level < least ? NOTHING : String(level)) };
  }
  // A read that waits may be invoked long before its value is written.
  const { at, end } = state.history;
  /** @param {Point} point */
  const appeared = ({ op, kind }) => (kind === READ ? end[op] : at[op]);
  const ordered = [...points].sort((one, other) => appeared(one) - appeared(other));
  const texts = [...new Set(ordered.map((point) => point.text))].sort((one, other) => Number(other === NOTHING) - Number(one === NOTHING));
  const levels = new Map(texts.map((text, level) => [text, level]));
  for (const point of points) point.level = levels.get(point.text) ?? 0;
  return { scale: "in the order in which they appeared", label: (level) => texts[level].replace(/^.{2,}(.{10})$/su, "…$1") };
}

function draw() {
  const { history, selection } = state;
  const key = currentKey();
  byId("values").hidden = key === undefined;
  if (key === undefined) return;
  const all = pointsOf(key);
  const points = all.filter((point) => point.kind !== UPDATE);
  const { scale, label } = assignLevels(points);
  const low = points.reduce((least, point) => Math.min(least, point.level), Infinity);
  const high = points.reduce((most, point) => Math.max(most, point.level), low);
  const first = history.at[all[0].op];
  const last = all.reduce((latest, point) => Math.max(latest, history.end[point.op]), first + 1);
  const [from, until] = selection.times ?? [first, last];
  const overlaps = Math.max(from, first) < Math.min(until, last);
  const chart = new Chart(canvas, TOP + HEIGHT + 42, overlaps ? [Math.max(from, first), Math.min(until, last)] : [first, last]);
  /** @param {number} level */
  const y = (level) => TOP + HEIGHT * (high > low ? (high - level) / (high - low) : 0.5);
  chart.shadeFaults(TOP - 6, TOP + HEIGHT + 16);
  chart.axis(TOP - 6, TOP + HEIGHT + 16);
  for (const level of new Set(Array.from({ length: TICKS }, (_, tick) => low + Math.round(((high - low) * tick) / (TICKS - 1))))) {
    chart.rule(y(level), label(level));
  }
  const visible = all.filter(({ op }) => history.end[op] >= chart.from && history.at[op] <= chart.until);
  placed = visible.map((point) => {
    const x = chart.x(point.kind === READ ? history.end[point.op] : history.at[point.op]);
    return { x, y: point.kind === UPDATE ? TOP + HEIGHT + 12 : y(point.level), point };
  });
  drawPoints(chart);
  showPicker(key);
  const updates = all.length > points.length ? " · | added to it" : "";
  const anomalies = all.some((point) => history.culprits.includes(point.op)) ? " · pink: anomaly" : "";
  byId("value-legend").textContent = `■ written (orange: perhaps) · ○ read${updates}${anomalies} · values are placed ${scale}`;
}

/** @param {Chart} chart */
function drawPoints(chart) {
  const { history, selection, chosen } = state;
  const { pen } = chart;
  const [written, perhaps, read, wrong, plain] = ["ok", "unknown", "v2", "fail", "fg"].map(color);
  const culprits = new Set(history.culprits);
  const painted = new Set();
  for (const { x, y, point } of placed) {
    const { op, kind } = point;
    const cell = ((Math.round(x) * 1024 + Math.round(y)) * 4 + kind) * 2 + selection.matches[op];
    const isMarked = culprits.has(op) || op === chosen;
    if (painted.has(cell) && !isMarked) continue;
    painted.add(cell);
    pen.globalAlpha = selection.matches[op] || isMarked ? 1 : 0.15;
    pen.fillStyle = history.ops.status[op] === 0 ? written : perhaps;
    if (kind === UPDATE) pen.fillRect(x, y - 4, 1, 8);
    if (kind === WRITE) pen.fillRect(x - 2.5, y - 2.5, 5, 5);
    if (kind !== READ && !isMarked) continue;
    pen.beginPath();
    pen.arc(x, y, isMarked ? 6 : 3, 0, 2 * Math.PI);
    pen.strokeStyle = culprits.has(op) ? wrong : isMarked ? plain : read;
    pen.lineWidth = isMarked ? 2 : 1;
    pen.stroke();
  }
}

/** @param {number} key */
function showPicker(key) {
  const { keys } = state.history.data;
  const names = [...new Set([key, ...plottable.slice(0, KEYS_MAX)])].map((each) => keys[each]);
  names.sort(byName);
  // Replacing the options would close the list while it is open.
  if (document.activeElement !== picker) {
    picker.replaceChildren(...names.map((name) => Object.assign(element("option", "", name), { value: name })));
  }
  if (picker.value !== keys[key]) picker.value = keys[key];
  if (picker.parentElement) picker.parentElement.hidden = keys[key] === "";
}

/** @param {MouseEvent} event */
function pointAt({ offsetX, offsetY }) {
  let nearest;
  let reach = 10;
  for (const { x, y, point } of placed) {
    const distance = Math.hypot(x - offsetX, y - offsetY);
    if (distance < reach) [nearest, reach] = [point, distance];
  }
  return nearest;
}

canvas.addEventListener("pointermove", (event) => {
  const { history } = state;
  const op = pointAt(event)?.op;
  canvas.style.cursor = op === undefined ? "" : "pointer";
  if (op === undefined) return;
  const what = `#${history.id[op]} ${history.clientPhrase(op)} ${history.call(op)} ${history.result(op)}`;
  byId("value-readout").textContent = [history.moment(history.at[op]), what, history.node(op)].filter(Boolean).join(" · ");
});
canvas.addEventListener("click", (event) => {
  const point = pointAt(event);
  if (point) showOperation(point.op);
});
picker.addEventListener("change", () => update({ values: picker.value }));
on(["history"], () => (plottable = plottableKeys()));
on(["selection", "chosen", "anomaly", "values", "paint"], draw);
draw();
