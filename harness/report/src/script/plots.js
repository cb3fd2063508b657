// Plots the latency and the throughput of the selected operations, below the faults.

import { Chart, LEFT, bandKinds, bandsHeight, filteredTimes } from "./chart.js";
import { button, byId, color, element, grouped, refill, toggle } from "./dom.js";
import { quoted } from "./filter-syntax.js";
import { roundUp } from "./history.js";
import { showMoment, toggleTerm } from "./moves.js";
import { SPLITS, seriesOf } from "./series.js";
import { on, state, update, view } from "./state.js";

/** @import { Series } from "./series.js" */
/** @typedef {ReturnType<typeof seriesOf>} Plotted */

const TITLE = 40;
/** The height of the labels of the time axis. */
const AXIS = 26;
/** The two plots together get the height that the pane has left, within these limits. */
const [HEIGHT_MIN, HEIGHT_MAX] = [120, 420];
const LATENCY_SHARE = 0.58;
/** The least distance between the labels of two rules. */
const LABEL_HEIGHT = 14;
/** Points are snapped to a grid of this many pixels, which bounds their number. */
const GRID = 3;
const HINT = "Point at a time for its faults and rates. Click to move the timeline and the logs there.";

const pane = byId("plots");
const canvas = byId("plot");
const frame = byId("plot-window");
/** @type {{ chart: Chart, plotted: Plotted, split: string }} */
let drawn;
/** @type {number | undefined} The position at which a drag began. */
let dragFrom;
/** The height of the pane when it was drawn. */
let paneHeight = 0;

function currentSplit() {
  if (SPLITS.has(view.by)) return view.by;
  return state.history.data.functions.length > 1 ? "f" : "outcome";
}

function draw() {
  const { history, selection } = state;
  const split = currentSplit();
  /** @type {Record<string, boolean>} */
  const hasSeveral = { f: history.data.functions.length > 1, node: history.data.nodes.length > 1 };
  const splits = [...SPLITS].filter(([field]) => field === split || hasSeveral[field] !== false);
  refill(byId("splits"), ...splits.map(([field, name]) => toggle(`by ${name}`, field === split, () => update({ by: field }))));
  const plotted = seriesOf(history, selection, split, filteredTimes());
  drawLegend(plotted.series, split);
  const kinds = bandKinds();
  const top = 6 + (history.culprits.length + history.data.marks.length > 0 ? 16 : 0);
  const latencyTop = top + bandsHeight(kinds) + TITLE - 10;
  paneHeight = pane.clientHeight;
  const room = paneHeight - (canvas.parentElement?.offsetTop ?? 0) - latencyTop - TITLE - AXIS;
  const height = Math.min(Math.max(room, HEIGHT_MIN), HEIGHT_MAX);
  const latencyHeight = Math.round(height * LATENCY_SHARE);
  const rateTop = latencyTop + latencyHeight + TITLE;
  const bottom = latencyTop + TITLE + height;
  const chart = new Chart(canvas, bottom + AXIS, filteredTimes());
  drawn = { chart, plotted, split };
  chart.shadeFaults(latencyTop, latencyTop + latencyHeight);
  chart.shadeFaults(rateTop, bottom);
  chart.axis(latencyTop, bottom);
  chart.bands(kinds, top);
  drawLatency(chart, plotted, latencyTop, latencyHeight);
  drawRates(chart, plotted, rateTop, bottom - rateTop);
  chart.failures(top, bottom);
  canvas.setAttribute("aria-description", history.data.marks.map((mark) => mark.text).join("; "));
  showZoom();
}

/** @type {(chart: Chart, top: number, title: string, legend: string) => void} */
function heading(chart, top, title, legend) {
  chart.box(LEFT, top - 24, chart.width, 18, color("card"));
  chart.text(title, LEFT, top - 15, { fill: "fg", isBold: true });
  chart.text(legend, chart.right, top - 15, { align: "right", room: chart.right - LEFT - 100 });
}

/** @type {(chart: Chart, plotted: Plotted, top: number, height: number) => void} */
function drawLatency(chart, { series, latencyCount, seriesOfOp }, top, height) {
  const { history, selection } = state;
  const { took } = history.ops;
  const { ops } = selection;
  /** @param {number} op */
  const isPlotted = (op) => selection.matches[op] === 1 && took[op] >= 0;
  /** @param {number | undefined} op */
  const decadeOf = (op) => Math.floor(Math.log10(op === undefined ? 1e6 : Math.max(1, took[op])));
  const low = decadeOf(history.byLatency().find(isPlotted));
  const high = decadeOf(history.byLatency().findLast(isPlotted)) + 1;
  /** @param {number} ns */
  const y = (ns) => top + height * (1 - (Math.log10(Math.max(1, ns)) - low) / (high - low));
  const which = drawn.split === "outcome" ? "" : " of successes";
  heading(chart, top, "Latency", `dots: operations · solid: median${which} · dashed: 99th percentile`);
  const step = Math.ceil((LABEL_HEIGHT * (high - low)) / height);
  for (let decade = low; decade <= high; decade += step) chart.rule(y(10 ** decade), history.span(10 ** decade));
  const columns = Math.ceil(chart.width / GRID) + 1;
  const cells = new Uint8Array(columns * (Math.ceil(height / GRID) + 1));
  for (let place = 0; place < ops.length; place++) {
    const op = ops[place];
    if (took[op] < 0) continue;
    cells[Math.round((y(took[op]) - top) / GRID) * columns + Math.round(chart.x(history.at[op]) / GRID)] = seriesOfOp(op) + 1;
  }
  const fills = series.map((each) => color(each.color));
  cells.forEach((cell, index) => {
    if (cell > 0) chart.box((index % columns) * GRID - 1, top + Math.floor(index / columns) * GRID - 1, 2, 2, fills[cell - 1], 0.4);
  });
  series.forEach((each, index) => {
    each.quantiles.forEach((line, place) => chart.line(centers(chart, latencyCount), line.map(y), fills[index], place > 0));
  });
}

/** @type {(chart: Chart, plotted: Plotted, top: number, height: number) => void} */
function drawRates(chart, { series, rateCount }, top, height) {
  const scale = rateScale();
  const peak = Math.max(1, ...series.flatMap((each) => each.completions.map((counts) => Math.max(...counts)))) * scale;
  const step = roundUp(peak / Math.min(4, Math.floor(height / LABEL_HEIGHT) - 1));
  const ceiling = Math.ceil(peak / step) * step;
  const isByOutcome = drawn.split === "outcome";
  heading(chart, top, "Throughput", `by time of completion${isByOutcome ? "" : " · solid: successes · dashed: errors"}`);
  for (let tick = 0; tick * step <= ceiling; tick++) chart.rule(top + height * (1 - (tick * step) / ceiling), rateText(tick * step));
  for (const each of series) {
    each.completions.forEach((counts, place) => {
      if (!counts.some((count) => count > 0)) return;
      const ys = [...counts].map((count) => top + height * (1 - (count * scale) / ceiling));
      chart.line(centers(chart, rateCount), ys, color(each.color), place > 0 && !isByOutcome);
    });
  }
}

/** Returns the time that a rate refers to. */
function rateUnit() {
  const { timeStyle, isLogical } = state.history.data;
  if (timeStyle?.shape === "number" && !timeStyle.unit) return { ns: timeStyle.unitNs, name: "time unit" };
  return isLogical && !timeStyle ? { ns: 1, name: "step" } : { ns: 1e9, name: "s" };
}

/** Returns the factor that turns the count of an interval into a rate. */
function rateScale() {
  return (rateUnit().ns * drawn.plotted.rateCount) / (drawn.chart.until - drawn.chart.from);
}

/** @param {number} rate */
function rateText(rate) {
  return `${rate >= 100 ? grouped(rate) : Number(rate.toPrecision(2))}/${rateUnit().name}`;
}

/** @type {(chart: Chart, count: number) => number[]} */
function centers(chart, count) {
  return Array.from({ length: count }, (_, index) => LEFT + ((chart.right - LEFT) * (index + 0.5)) / count);
}

/** @type {(series: Series[], split: string) => void} */
function drawLegend(series, split) {
  const entries = series.map((each) => {
    const swatch = element("i", "tint");
    swatch.style.background = `var(--${each.color})`;
    const name = each.value === "" ? each.name : button(each.name, () => toggleTerm(split, quoted(each.value)), "link");
    return element("span", "", swatch, name);
  });
  refill(byId("series"), ...entries);
}

/** @type {(left: number, right: number) => void} */
function showFrame(left, right) {
  frame.hidden = right - left > drawn.chart.right - LEFT - 2;
  Object.assign(frame.style, { left: `${left}px`, width: `${Math.max(1, right - left)}px` });
}

/** Outlines the part that the timeline shows. */
function showZoom() {
  const [from, until] = view.zoom ?? [-Infinity, Infinity];
  showFrame(drawn.chart.x(from), drawn.chart.x(until));
}

/** @param {number} x */
function describe(x) {
  const { chart, plotted } = drawn;
  const ns = chart.timeAt(x);
  const interval = Math.min(plotted.rateCount - 1, Math.floor(((ns - chart.from) / (chart.until - chart.from)) * plotted.rateCount));
  const rates = plotted.series.map(({ name, completions }) => {
    return `${name} ${rateText((completions[0][interval] + completions[1][interval]) * rateScale())}`;
  });
  const marks = state.history.data.marks.filter((mark) => Math.abs(chart.x(mark.at) - x) < 4).map((mark) => mark.text);
  const faults = state.history.faultsDuring(chart.timeAt(x - 1), chart.timeAt(x + 1));
  return [state.history.moment(ns), ...marks, rates.join(", "), faults.join("; ") || "no fault"].join(" · ");
}

canvas.addEventListener("pointerdown", (event) => {
  canvas.setPointerCapture(event.pointerId);
  dragFrom = event.offsetX;
});
canvas.addEventListener("pointermove", ({ offsetX }) => {
  byId("plot-readout").textContent = describe(offsetX);
  if (dragFrom !== undefined) showFrame(Math.min(dragFrom, offsetX), Math.max(dragFrom, offsetX));
});
canvas.addEventListener("pointerup", ({ offsetX }) => {
  const [from, until] = [dragFrom ?? offsetX, offsetX].sort((one, other) => one - other).map((x) => drawn.chart.timeAt(x));
  dragFrom = undefined;
  if (drawn.chart.x(until) - drawn.chart.x(from) > 4) return toggleTerm("time", state.history.interval(from, until));
  showMoment(until);
  showZoom();
});
on(["selection", "by", "paint"], draw);
on(["zoom"], showZoom);
new ResizeObserver(() => paneHeight !== pane.clientHeight && draw()).observe(pane);
pane.hidden = false;
byId("plot-readout").textContent = document.getElementById("picture") ? HINT : "";
draw();
