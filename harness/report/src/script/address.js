// Keeps the state in the fragment of the page's address, so that a link shows the same moment:
// `#where=f:cas&zoom=12.5s..13s&op=57&anomaly=2&by=node&sort=-took&values=k7&pane=log-pane`.
// A fragment without `=` is an anchor, such as `#log-pane`.

import { durations } from "./filter-syntax.js";
import { firstId, openId, openPane } from "./panes.js";
import { emit, on, setFilter, state } from "./state.js";

/** Browsers limit how often a page may change its address, and a drag changes the zoom in every frame. */
const DELAY_MS = 150;

/** @type {number | undefined} */
let timer;

function read() {
  const fields = new URLSearchParams(location.hash.slice(1));
  const { history } = state;
  const zoom = durations(fields.get("zoom") ?? "");
  const base = BigInt(history.data.base);
  const anomaly = Number(fields.get("anomaly")) - 1;
  setFilter(fields.get("where") ?? "");
  state.zoom = zoom && [Math.min(Number(zoom.from - base), history.length), Math.min(Number(zoom.until - base), 2 * history.length)];
  state.chosen = history.id.indexOf(Number(fields.get("op") ?? NaN));
  state.anomaly = anomaly in history.culprits ? anomaly : 0;
  state.options = { by: fields.get("by") ?? "", sort: fields.get("sort") ?? "", values: fields.get("values") ?? "" };
  if (location.hash.includes("=")) openPane(document.getElementById(fields.get("pane") ?? impliedPane()));
}

/** Returns the pane of an address that names none: that of the view whose option it sets. */
function impliedPane() {
  const { by, sort, values } = state.options;
  if (sort) return "operations";
  if (values) return "values";
  return by ? "plots" : "";
}

function write() {
  const { history, zoom, chosen, anomaly } = state;
  const fields = {
    where: state.query.trim(),
    zoom: zoom ? history.interval(...zoom) : "",
    op: chosen >= 0 ? String(history.id[chosen]) : "",
    anomaly: anomaly > 0 ? String(anomaly + 1) : "",
    ...state.options,
    pane: openId() === (impliedPane() || firstId()) ? "" : openId(),
  };
  const given = new URLSearchParams(Object.entries(fields).filter(([, value]) => value !== ""));
  const fragment = given.toString().replaceAll("%3A", ":").replaceAll("%2C", ",");
  if (fragment !== location.hash.slice(1)) window.history.replaceState(null, "", `#${fragment}`);
}

function writeSoon() {
  clearTimeout(timer);
  timer = setTimeout(write, DELAY_MS);
}

read();
on(["filter", "choice", "view"], writeSoon);
addEventListener("pane-opened", writeSoon);
addEventListener("hashchange", () => {
  if (location.hash.length > 1 && !location.hash.includes("=")) return;
  openPane(document.getElementById(firstId()));
  read();
  emit("address");
});
