// The box in which the filter is typed, with its count and its help.

import { button, byId, grouped, inputById, shortened } from "./dom.js";
import { quoted } from "./filter-syntax.js";
import { setFilter, toggleTerm } from "./moves.js";
import { on, state, view } from "./state.js";

const EXAMPLES_MAX = 6;

const box = inputById("filter");
const status = byId("filter-status");
const help = byId("filter-help");

/** The view has the text as it was typed, so this writes to the box only if something else has changed the filter. */
function showText() {
  if (box.value !== view.where) box.value = view.where;
}

function showStatus() {
  const { history, selection, problem } = state;
  const { texts, count } = history.data;
  let text = selection.terms.length > 0 ? `${grouped(selection.ops.length)} of ` : "";
  text += `${grouped(history.total)} ${history.total === 1 ? "operation" : "operations"}${history.isSample ? `, a sample of ${grouped(count)}` : ""}`;
  if (selection.searchesValues && texts.some((each) => each.includes("…"))) text += "; long values are searched as shown";
  status.textContent = problem || text;
  status.className = problem ? "problem" : "dim";
  box.setAttribute("aria-invalid", String(problem !== ""));
}

/** Lists each field with values from this history. */
function showExamples() {
  const { data, ops, id, total, length } = state.history;
  const middle = Math.floor(total / 2);
  const slow = state.history.spanInFilter(ops.took[state.history.byLatency()[Math.floor(total * 0.9)]] ?? 0);
  /** @type {[string, string[]][]} */
  const fields = [
    ["f", data.functions.map(quoted)],
    ["outcome", ["ok", "fail", "unknown"]],
    ["node", data.nodes.filter((node) => node.label !== "").map((node) => quoted(node.label)).sort()],
    ["key", data.keys.slice(0, 2).filter(Boolean).map(quoted)],
    ["client", [state.history.clientName(0)].filter(Boolean).map(quoted)],
    ["time", [state.history.interval(length / 4, length / 2)]],
    ["latency", [`>${slow.replace(/-| steps?| /g, "")}`]],
    ["fault", ["any", ...new Set(state.history.faults.map((band) => quoted(band.kind)))]],
    ["fault", state.history.faults.slice(0, 1).map((band) => quoted(band.id))],
    ["anomaly", Object.keys(data.anomalies).map(quoted)],
    ["error", ["time"]],
    ["reason", data.reasons.slice(0, 1).map(quoted)],
    ["value", [quoted(data.texts[data.accesses.value[0]] || "text")]],
    ["id", [`${id[middle] ?? 0}..${(id[middle] ?? 0) + 20}`]],
    ["index", ops.invocation.slice(middle, middle + 1).filter((number) => number >= 0).map(String)],
  ];
  const buttons = fields.flatMap(([field, values]) =>
    values.slice(0, EXAMPLES_MAX).map((value) => button(shortened(`${field}:${value}`, 40), () => toggleTerm(field, value))),
  );
  byId("filter-examples").replaceChildren(...buttons);
}

/** @param {boolean} isShown */
function showHelp(isShown) {
  help.hidden = !isShown;
  byId("filter-help-button").setAttribute("aria-expanded", String(isShown));
  if (isShown) showExamples();
}

box.addEventListener("input", () => setFilter(box.value));
byId("filter-help-button").addEventListener("click", () => showHelp(help.hidden !== false));
// The timeline takes the same key to clear its selection.
addEventListener("keydown", (event) => {
  if (event.key !== "Escape" || help.hidden) return;
  event.stopImmediatePropagation();
  showHelp(false);
});
on(["where"], showText);
on(["selection", "problem"], showStatus);
byId("filter-bar").hidden = false;
showText();
showStatus();
