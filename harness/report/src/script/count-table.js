// The Counts pane: a table of the selected operations, by the dimensions that the reader has chosen.

import { DIMENSIONS, countsOf } from "./counts.js";
import { button, byId, element, grouped, refill, toggle } from "./dom.js";
import { quoted } from "./filter-syntax.js";
import { OUTCOMES } from "./history.js";
import { toggleTerm } from "./moves.js";
import { on, state, update, view } from "./state.js";

/** @import { Count } from "./counts.js" */

const ROWS_MAX = 200;
const FIGURES = [...OUTCOMES, "p50", "p99", "max"];
/** @type {Record<string, string>} */
const ABSENT = { node: "not recorded", error: "none", fault: "none" };

/** Returns the dimensions in the order in which they were chosen. */
function chosen() {
  const usual = state.history.data.nodes.some((node) => node.label !== "") ? "node" : "function";
  return [...new Set(view.count ?? [usual])].filter((dimension) => DIMENSIONS.has(dimension));
}

/** @param {string} toggled */
function toggleDimension(toggled) {
  const by = chosen();
  update({ count: by.includes(toggled) ? by.filter((dimension) => dimension !== toggled) : [...by, toggled] });
}

/** @type {(count: Count, by: string[]) => HTMLElement} */
function row({ values, fault, outcomes, latency }, by) {
  const names = by.map((dimension, place) => {
    const value = values[place];
    if (value === "") return element("td", "name dim", ABSENT[dimension] ?? "");
    const name = button(value, () => toggleTerm(DIMENSIONS.get(dimension) ?? "", quoted(value)), "link");
    return element("td", "name", name, dimension === "fault" && fault ? element("span", "dim", ` ${fault.name}`) : "");
  });
  const spans = latency.length > 0 ? latency.map((ns) => state.history.span(ns)) : ["-", "-", "-"];
  const figures = [...outcomes.map(grouped), ...spans].map((text, place) => {
    const cell = element("td", "", text);
    cell.dataset.label = FIGURES[place];
    return cell;
  });
  const made = element("tr", "", ...names, ...figures);
  made.dataset.figures = JSON.stringify([...values, ...outcomes, ...latency]);
  return made;
}

function draw() {
  const { history, selection } = state;
  const by = chosen();
  const toggles = [...DIMENSIONS.keys()].map((name) => toggle(`by ${name}`, by.includes(name), () => toggleDimension(name)));
  refill(byId("dimensions"), ...toggles);
  const counts = countsOf(history, selection, by);
  const header = element("tr", "", ...by.map((name) => element("th", "name", name)), ...FIGURES.map((name) => element("th", "", name)));
  const rows = counts.slice(0, ROWS_MAX).map((count) => row(count, by));
  refill(byId("count-table"), element("thead", "", header), element("tbody", "", ...rows));
  const notes = ["The latency is that of the successes, or in a row without any, of the errors."];
  if (by.includes("fault")) notes.push("An operation counts under each fault that overlaps it.");
  if (history.isSample) notes.push("These are estimates from a sample; ordeal show --by has the exact numbers.");
  if (counts.length > ROWS_MAX) notes.unshift(`The first ${ROWS_MAX} of ${grouped(counts.length)} rows.`);
  byId("count-status").textContent = counts.length > 0 ? notes.join(" ") : "No operation matches the filter.";
}

on(["selection", "count"], draw);
byId("counts").hidden = false;
draw();
