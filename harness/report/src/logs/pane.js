// The log pane. Only the rows in view are elements, so its cost does not depend on the number of lines.
// It follows the timeline's `timeline-range` events, and sends `log-cursor` events. Their times are nanoseconds.

import { byId, embedded, firstWhere } from "./dom.js";
import { openPane } from "./panes.js";

const log = embedded("log-data");
const [pane, view, space, rows, box] = ["pane", "view", "space", "rows", "search"].map((name) => byId(`log-${name}`));
const ROW = 18;
const count = log.text.length;
const rare = new Set(Object.values(log.rare));
const isPartial = log.isCut || log.gap.some((gap) => gap > 0);
// Lines without a time come last.
const timeOf = (line) => (log.at[line] < 0 ? Infinity : log.at[line]);
const hasTimes = log.source.some((source, line) => source > 0 && log.at[line] >= 0);
const hiddenSources = new Set();

// The lines that the filters leave. A negative entry stands for the lines left out before line `~entry`.
let shown = [];
let matches = [];
let isMatch = new Uint8Array(count);
let chosen = -1;
let range = [-Infinity, Infinity];
const lineOf = (entry) => (entry < 0 ? ~entry : entry);

function filter() {
  const top = lineOf(shown[Math.floor(view.scrollTop / ROW)] ?? 0);
  const wanted = box.value.toLowerCase();
  const isOnly = byId("log-only").checked && wanted !== "";
  let pattern;
  try {
    pattern = new RegExp(box.value.replace(/^\(\?i\)/, ""), "i");
  } catch {
    // It is searched for as plain text alone.
  }
  [shown, matches, isMatch] = [[], [], new Uint8Array(count)];
  for (let line = 0; line < count; line++) {
    if (log.gap[line] > 0 && !isOnly) shown.push(~line);
    if (hiddenSources.has(log.source[line])) continue;
    isMatch[line] = wanted !== "" && (log.text[line].toLowerCase().includes(wanted) || Boolean(pattern?.test(log.text[line])));
    if (isMatch[line]) matches.push(line);
    if (isMatch[line] || !isOnly) shown.push(line);
  }
  space.style.height = `${shown.length * ROW}px`;
  scrollToLine(top, 0);
}

function scrollToLine(line, rowsAbove) {
  const place = firstWhere(shown.length, (at) => lineOf(shown[at]) >= line);
  view.scrollTop = (place - rowsAbove) * ROW;
  render();
}

function render() {
  const first = Math.max(0, Math.floor(view.scrollTop / ROW) - 5);
  rows.style.top = `${first * ROW}px`;
  rows.replaceChildren(...shown.slice(first, first + Math.ceil(view.clientHeight / ROW) + 10).map(row));
  const found = box.value === "" ? "" : `${matches.length} found, Enter for the next · `;
  const note = isPartial ? "; ordeal logs prints all" : "";
  byId("log-status").textContent = `${found}${count} lines${hasTimes ? "" : ", recorded without times"}${note}`;
  pane.dataset.top = lineOf(shown[Math.floor(view.scrollTop / ROW)] ?? 0);
}

// The content is text, never markup.
function row(entry) {
  const made = document.createElement("div");
  if (entry < 0) {
    return Object.assign(made, { className: "dim", textContent: `… ${log.gap[~entry]} lines are left out` });
  }
  const [at, source] = [log.at[entry], log.source[entry]];
  const time = at < 0 ? "?" : `${(Math.floor(at / 1e3) / 1e3).toFixed(3)} s`;
  const name = Object.assign(document.createElement("b"), { textContent: log.sources[source] });
  if (source > 0) name.style.color = `var(--v${(source + 5) % 6})`;
  made.append(`${time.padStart(9)}  `, name, `  ${log.text[entry]}`);
  const isOutside = at >= 0 && (at < range[0] || at > range[1]);
  const classes = { own: source === 0, outside: isOutside, rare: rare.has(entry), match: isMatch[entry], chosen: entry === chosen };
  made.className = Object.keys(classes).filter((name) => classes[name]).join(" ");
  made.addEventListener("click", () => getSelection().isCollapsed && choose(entry, false));
  return made;
}

function choose(line, scrolls) {
  chosen = Math.min(line, count - 1);
  if (scrolls) scrollToLine(chosen, Math.floor(view.clientHeight / ROW / 2));
  else render();
  if (log.at[chosen] >= 0) dispatchEvent(new CustomEvent("log-cursor", { detail: log.at[chosen] * 1e3 }));
}
const lineAt = (micros) => firstWhere(count, (line) => timeOf(line) >= micros);
// Chooses the line above or below the chosen one, or the top line if that one is out of view.
function step(by) {
  const top = Math.floor(view.scrollTop / ROW);
  let place = shown.indexOf(chosen);
  place = chosen >= 0 && place >= top && place <= top + view.clientHeight / ROW ? place + by : top;
  if (shown[place] < 0) place += by;
  if (shown[place] >= 0) choose(shown[place], true);
}
function findNext(by) {
  if (matches.length === 0) return;
  const from = chosen >= 0 ? chosen : Number(pane.dataset.top) - 1;
  const next = firstWhere(matches.length, (at) => matches[at] >= from + (by > 0)) - (by < 0);
  choose(matches[(next + matches.length) % matches.length], true);
}

const sourceButtons = log.sources.map((name, source) => {
  const button = Object.assign(document.createElement("button"), { type: "button", textContent: source === 0 ? "faults" : name });
  button.setAttribute("aria-pressed", "true");
  button.addEventListener("click", () => {
    if (!hiddenSources.delete(source)) hiddenSources.add(source);
    button.setAttribute("aria-pressed", String(!hiddenSources.has(source)));
    filter();
  });
  return button;
});
byId("log-sources").append(...sourceButtons);
view.addEventListener("scroll", render);
box.addEventListener("input", filter);
byId("log-only").addEventListener("change", filter);
box.addEventListener("keydown", (event) => event.key === "Enter" && findNext(event.shiftKey ? -1 : 1));
view.addEventListener("keydown", (event) => {
  if (event.key !== "ArrowUp" && event.key !== "ArrowDown") return;
  event.preventDefault();
  step(event.key === "ArrowUp" ? -1 : 1);
});
new ResizeObserver(render).observe(view);

for (const link of document.querySelectorAll("[data-log-rare],[data-log-at]")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    const { logRare, logAt } = link.dataset;
    byId("log-only").checked = false;
    hiddenSources.forEach((source) => sourceButtons[source].click());
    filter();
    choose(logRare === undefined ? lineAt(Number(logAt)) : (log.rare[logRare] ?? 0), true);
    openPane(pane);
    view.focus({ preventScroll: true });
    pane.scrollIntoView({ block: "nearest" });
  });
}
addEventListener("timeline-range", ({ detail: { from, until, focus } }) => {
  range = [from / 1e3, until / 1e3];
  if (focus !== undefined && hasTimes && byId("log-follow").checked) scrollToLine(lineAt(focus / 1e3), 2);
  else render();
});

pane.hidden = false;
filter();
if (hasTimes) scrollToLine(lineAt(log.start), 2);
pane.dataset.lines = count;
