// The links into the timeline and the logs: the entries of the Cause, and the names of faults in tables.

import { addressOf, go } from "./address.js";
import { log } from "./log.js";
import { viewOfEntry } from "./moves.js";
import { showTimeline } from "./panes.js";
import { causes } from "./proof.js";
import { fitted } from "./range.js";
import { DEFAULTS, state } from "./state.js";

/** @import { View } from "./state.js" */

/** The least time that is shown before and after a fault, in nanoseconds. */
const AROUND_FAULT = 2e8;

/**
 * Gives a link the address of a view, which also serves in a new tab.
 * @param {HTMLAnchorElement} link
 * @param {Partial<View>} changes
 * @param {() => void} reveal Brings the place that it leads to on the screen.
 */
function lead(link, changes, reveal) {
  link.href = addressOf({ ...DEFAULTS, ...changes });
  link.addEventListener("click", (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    go(changes);
    reveal();
  });
}

function revealLogs() {
  if (log.count === 0) return showTimeline();
  document.getElementById("log-view")?.focus({ preventScroll: true });
  document.getElementById("log-pane")?.scrollIntoView({ block: "nearest" });
}

/** @param {string | undefined} text */
function number(text) {
  return text === undefined ? undefined : Number(text);
}

const { history } = state;
causes.forEach((columns, anomaly) => {
  for (const link of columns.flatMap((column) => [...column.querySelectorAll("a")])) {
    const { entry, at, op, node } = link.dataset;
    const line = log.cited[anomaly]?.[Number(entry)];
    lead(link, viewOfEntry({ anomaly, line, ns: number(at), id: number(op), node }), revealLogs);
  }
});
for (const link of document.querySelectorAll("a")) {
  const fault = history.data.bands.find(({ index }) => String(index) === link.dataset.band);
  if (!fault) continue;
  const until = fault.until ?? history.length;
  const space = Math.max((until - fault.from) / 2, AROUND_FAULT);
  const zoom = fitted(history, fault.from - space, until + space);
  lead(link, { zoom, at: fault.from, enlarged: false }, showTimeline);
}
