// Counts the errors of the selected operations by reason. A strip under each shows when it occurred.

import { Chart, LEFT, filteredTimes } from "./chart.js";
import { button, byId, color, element, grouped, refill } from "./dom.js";
import { quoted } from "./filter-syntax.js";
import { OUTCOMES, OUTCOME_COLORS } from "./history.js";
import { toggleTerm } from "./moves.js";
import { on, state, update, view } from "./state.js";

/** @typedef {{ reason: number, ops: number[], counts: number[], nodes: Set<string> }} Group */

const FIRST_ROWS = 6;
const ROWS_MAX = 100;
const STRIP_HEIGHT = 18;
const NODES_MAX = 6;

/** Returns the reasons, the most frequent first. */
function groups() {
  const { history, selection } = state;
  /** @type {Map<number, Group>} */
  const all = new Map();
  for (const op of selection.ops) {
    const reason = history.ops.reason[op];
    if (reason < 0) continue;
    const group = all.get(reason) ?? { reason, ops: [], counts: [0, 0, 0], nodes: new Set() };
    all.set(reason, group);
    group.ops.push(op);
    group.counts[history.ops.status[op]] += history.weight(op);
    group.nodes.add(history.node(op));
  }
  return [...all.values()].sort((one, other) => total(other) - total(one));
}

/** @param {Group} group */
function total({ counts }) {
  return counts[1] + counts[2];
}

/** @param {Group} group */
function row(group) {
  const { history } = state;
  const reason = history.data.reasons[group.reason];
  const outcomes = OUTCOMES.filter((_, status) => group.counts[status] > 0).join(" or ");
  const nodes = [...group.nodes].filter(Boolean).sort();
  const times = new Set([group.ops[0], group.ops[group.ops.length - 1]].map((op) => history.moment(history.at[op])));
  const details = [outcomes, nodes.length > NODES_MAX ? `${nodes.length} nodes` : nodes.join(", "), [...times].join(" to ")];
  const name = button(reason, () => toggleTerm("reason", quoted(reason)), "link");
  const text = element("span", "", name, element("span", "dim", ["", ...details.filter(Boolean)].join(" · ")));
  return element("div", "error", element("p", "", element("b", "", grouped(total(group))), text), element("canvas", ""));
}

/** @type {(canvas: HTMLElement, group: Group, hasAxis: boolean) => void} */
function drawStrip(canvas, group, hasAxis) {
  const { history } = state;
  const chart = new Chart(canvas, STRIP_HEIGHT + (hasAxis ? 24 : 0), filteredTimes());
  const counts = new Float64Array(Math.ceil(chart.width / 2) + 1);
  for (const op of group.ops) counts[Math.floor(chart.x(history.at[op]) / 2)] += history.weight(op);
  const peak = Math.max(...counts);
  const fill = color(OUTCOME_COLORS[group.counts[1] >= group.counts[2] ? 1 : 2]);
  chart.shadeFaults(0, STRIP_HEIGHT);
  if (hasAxis) chart.axis(STRIP_HEIGHT - 3, STRIP_HEIGHT);
  counts.forEach((count, index) => {
    const height = 4 + ((STRIP_HEIGHT - 5) * count) / peak;
    if (count > 0) chart.box(Math.max(LEFT, 2 * index), STRIP_HEIGHT - height, 2, height, fill);
  });
}

function draw() {
  const all = groups();
  const shown = all.slice(0, view.reasons ? ROWS_MAX : FIRST_ROWS);
  const rows = shown.map(row);
  const count = grouped(all.reduce((sum, group) => sum + total(group), 0));
  const summary = all.length === 0 ? "None of the selected operations had an error." : `${count} ${count === "1" ? "operation" : "operations"} did not succeed.`;
  byId("errors").hidden = state.history.data.reasons.length === 0;
  byId("error-status").textContent = all.length > 0 && state.history.isSample ? `About ${summary}` : summary;
  refill(byId("error-rows"), ...rows);
  rows.forEach((each, index) => drawStrip(/** @type {HTMLElement} */ (each.lastChild), shown[index], index === rows.length - 1));
  const more = `${all.length - shown.length} more ${all.length - shown.length === 1 ? "reason" : "reasons"}`;
  if (shown.length === all.length) return;
  byId("error-rows").append(view.reasons ? element("p", "dim", `… and ${more}.`) : button(`show ${more}`, () => update({ reasons: true })));
}

on(["selection", "reasons", "paint"], draw);
draw();
