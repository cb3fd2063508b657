// Follows a run in progress: asks the server for its latest state, and loads the report once it has ended.
// A night moves or deletes its runs. The server then has no update, and answers the page itself with the run's new place.

import { byId, element, embedded, grouped } from "./dom.js";
import { poll } from "./poll.js";
import { setHistory, state } from "./state.js";

/** @import { Data } from "./history.js" */
/** @typedef {{ isRunning: boolean, phase: string, faults: string[], problems: string, log: string[] }} Progress */

/** The run has ended, and its night has yet to keep or delete it. */
const NO_CONTENT = 204;
const NOT_FOUND = 404;

/** @param {Progress} progress */
function show({ isRunning, phase, faults, problems, log }) {
  const { history } = state;
  const counts = [0, 0, 0];
  history.ops.status.forEach((status, op) => (counts[status] += history.weight(op)));
  const numbers = [
    [phase || "start", isRunning ? "phase" : "last phase"],
    [history.total > 0 ? history.moment(history.length, 1) : "-", "recorded"],
    ...["completed", "failed", "unknown or open"].map((label, status) => [grouped(counts[status]), label]),
    [grouped(history.faults.length), "faults"],
  ];
  byId("live-numbers").replaceChildren(...numbers.map(([value, label]) => element("div", "", element("b", "", value), label)));
  byId("live-faults").textContent = faults.length > 0 ? `Active: ${faults.join("; ")}` : "No fault is active.";
  // A screen reader announces each change.
  if (byId("live-problems").textContent !== problems) byId("live-problems").textContent = problems;
  const pane = byId("live-log");
  // A reader who has scrolled back keeps those lines.
  if (pane.scrollTop + pane.clientHeight < pane.scrollHeight - 20) return;
  pane.textContent = log.join("\n");
  pane.scrollTop = pane.scrollHeight;
}

async function update() {
  try {
    const response = await fetch("?update");
    if (response.status === NOT_FOUND) return location.reload();
    if (response.status === NO_CONTENT) {
      byId("live-faults").textContent = "The run has ended, and waits for its night.";
    } else {
      const { progress, history } = /** @type {{ progress: Progress, history: Data }} */ (await response.json());
      if (!progress.isRunning) return location.reload();
      setHistory(history);
      show(progress);
    }
  } catch {
    byId("live-faults").textContent = "No update could be read. Trying again.";
  }
}

const initial = /** @type {Progress} */ (embedded("live-data"));
show(initial);
if (initial.isRunning) poll(update);
