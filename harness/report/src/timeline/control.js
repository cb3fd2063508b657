// Mouse and keyboard input, and the side panel.

const panel = document.getElementById("panel");
const helpBox = document.getElementById("picture-help");
const helpButton = document.querySelector("[data-do=help]");
const PANEL_HINT = "Point at an operation or a fault for details. Click an operation to select it, or press the period key. The wheel zooms, and over the names it scrolls.";
const keyButton = document.querySelector("[data-do=key]");

function updatePanel() {
  const content = [];
  const op = layout.hovered >= 0 ? layout.hovered : state.chosen;
  if (layout.band) content.push(describeBand(layout.band));
  else if (op >= 0) content.push(describeOperation(op));
  if (failing.length > 0) content.push(...describePart(failing[view.anomaly]));
  if (content.length === 0) content.push(element("p", "dim", PANEL_HINT));
  refill(panel, ...content);
  scrollWithin(panel, panel.querySelector(".details, .shows"));
  const keys = subjectKeys();
  keyButton.hidden = keys.length === 0;
  keyButton.textContent = keys.length > 1 ? "only these keys" : "only this key";
  keyButton.setAttribute("aria-pressed", String(hasTerm(`key:${keys.join()}`)));
}
const subjectKeys = () => (subject() < 0 ? [] : history.keysOf(subject()).map((key) => quoted(source.keys[key])));
function describeBand(band) {
  const name = band.term === undefined ? `${band.id}: ${band.name}` : `leader: ${termName(band)}`;
  const until = band.until === null ? "the end" : `${moment(band.until)}, for ${span(band.until - band.from)}`;
  return element("div", "details", element("h3", "", name), element("p", "dim", `From ${moment(band.from)} to ${until}.`));
}
function describePart(part) {
  const count = source.anomaliesCount > 1 ? ` (${view.anomaly + 1} of ${countText()})` : "";
  const content = [element("h3", "problem", part.title + count)];
  // The sentence of the first one is the headline of the page.
  if (view.anomaly > 0) content.push(element("p", "sentence", part.sentence));
  const list = element("ul", "few");
  const tint = tints(part);
  for (const op of history.pinned(view.anomaly)) {
    const item = button("", () => showOperation(op));
    const mark = element("i", "tint");
    mark.style.background = tint.get(valueOf(op));
    const isFree = part.open.includes(id[op]) ? ", whether or not it took effect" : "";
    const when = isOpen(op) ? `${moment(at[op])}, outcome unknown` : `${moment(at[op])} to ${moment(end[op])}`;
    item.append(mark, element("b", "", `#${id[op]} ${history.clientPhrase(op)} ${callText(op)} ${resultText(op)}`),
      element("span", "dim", [when + isFree, history.node(op), history.origin(op)].filter(Boolean).join(", ")));
    list.append(element("li", op === part.shows ? "shows" : "", item));
  }
  content.push(list);
  if (part.reasons.length > 0) {
    const reasons = element("ul", "reasons");
    for (const reason of part.reasons) reasons.append(element("li", "", reason));
    content.push(element("h4", "", "Proof"), reasons);
  }
  return content;
}
function describeOperation(op) {
  const table = element("table", "operation");
  const row = (name, ...content) => content.some(Boolean) && table.append(element("tr", "", element("th", "", name), element("td", "", ...content)));
  const term = (field, value) => value && button(value, () => toggleTerm(field, quoted(value)), "link");
  const name = history.clientName(op);
  const client = name ? button(history.clientPhrase(op), () => toggleTerm("client", quoted(name)), "link") : history.clientPhrase(op);
  row("operation", `#${id[op]} by `, client);
  row("in the file", history.origin(op));
  row("key", ...history.keysOf(op).flatMap((key) => [term("key", source.keys[key]), " "]));
  row("call", callText(op));
  row("result", resultText(op));
  row("error", resultText(op).includes("…") && source.texts[columns.error[op]]);
  row("invoked", moment(at[op], 6));
  if (columns.took[op] >= 0) row("completed", `${moment(end[op], 6)}, after ${span(end[op] - at[op])}`);
  if (columns.point[op] >= 0) row("linearized at", moment(at[op] + columns.point[op], 6));
  row("node", term("node", history.node(op)));
  row("faults", history.faultsOf(op).join(", "));
  return element("div", "details", element("h3", "", layout.hovered >= 0 ? "Under the pointer" : "Selected"), table);
}

function zoom(factor, px = (layout.width + LEFT) / 2) {
  const middle = timeAt(px);
  zoomTo(middle - (middle - layout.from) * factor, middle + (layout.until - middle) * factor);
}
function pan(part) {
  const by = (layout.until - layout.from) * part;
  zoomTo(layout.from + by, layout.until + by);
}
const laneAt = (px) => (scrollMax() === 0 ? undefined : Math.round((100 * Math.min(Math.max(px, 0), scrollMax())) / layout.lane) / 100);
const scrollTo = (px) => update({ lane: laneAt(px) });
// By default the range and the lanes follow the selection. These fields keep them where they are.
const stayInPlace = () => ({ zoom: state.range, lane: laneAt(layout.scroll) });

// Selects the next or the previous operation of the filter.
function findNext(by) {
  const { ops } = state.selection;
  if (ops.length === 0) return;
  const place = ops.indexOf(state.chosen);
  showOperation(ops[((place < 0 ? firstAfter(ops, layout.from - 1) : place + by) + ops.length) % ops.length]);
}
const box = document.getElementById("filter");
box.addEventListener("keydown", (event) => {
  if (event.key === "Enter") findNext(event.shiftKey ? -1 : 1);
  if (event.key !== "Escape") return;
  // The browser would empty the box, and send no event once that has lost the focus.
  event.preventDefault();
  box.blur();
});

// The wheel scrolls over the lane names, and zooms elsewhere. A page that scrolls keeps it until the timeline is clicked.
canvas.addEventListener("wheel", (event) => {
  const doesPageScroll = document.documentElement.scrollHeight > innerHeight;
  if (doesPageScroll && document.activeElement !== canvas && !event.ctrlKey && !event.shiftKey) return;
  event.preventDefault();
  const isOverNames = event.offsetX < LEFT;
  if (isOverNames || event.altKey) return scrollTo(layout.scroll + event.deltaY);
  if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) return pan((event.deltaX || event.deltaY) / 1000);
  zoom(Math.exp(Math.min(Math.max(event.deltaY, -300), 300) * 0.0022), event.offsetX);
}, { passive: false });
let drag;
canvas.addEventListener("pointerdown", (event) => {
  canvas.setPointerCapture(event.pointerId);
  drag = { x: event.offsetX, y: event.offsetY, from: layout.from, until: layout.until, scroll: layout.scroll, moved: false };
});
canvas.addEventListener("pointermove", (event) => {
  if (!drag) {
    const op = operationAt(event.offsetX, event.offsetY);
    const band = bandAt(event.offsetX, event.offsetY);
    if (op !== layout.hovered || band?.from !== layout.band?.from || band?.name !== layout.band?.name) {
      layout.hovered = op;
      layout.band = band;
      canvas.style.cursor = op >= 0 ? "pointer" : "grab";
      updatePanel();
      redraw();
    }
    return;
  }
  const [dx, dy] = [event.offsetX - drag.x, event.offsetY - drag.y];
  drag.moved ||= Math.abs(dx) + Math.abs(dy) > 4;
  const by = (dx / (layout.width - LEFT)) * (drag.until - drag.from);
  zoomTo(drag.from - by, drag.until - by);
  scrollTo(drag.scroll - dy);
});
canvas.addEventListener("pointerup", (event) => {
  if (drag && !drag.moved) {
    const time = history.rounded(timeAt(event.offsetX), (layout.until - layout.from) / 1e4);
    const op = id[operationAt(event.offsetX, event.offsetY)];
    update({ ...stayInPlace(), op, at: event.offsetX >= LEFT ? time : undefined });
  }
  drag = undefined;
  arrangeTimes();
});
canvas.addEventListener("pointerleave", () => {
  if (layout.hovered >= 0 || layout.band) {
    layout.hovered = -1;
    layout.band = undefined;
    updatePanel();
    redraw();
  }
});
canvas.addEventListener("dblclick", (event) => zoom(0.4, event.offsetX));
const moveMap = (event) => {
  if (event.buttons !== 1) return;
  const middle = ((event.offsetX - LEFT) / (layout.width - LEFT)) * length;
  zoomTo(middle - (layout.until - layout.from) / 2, middle + (layout.until - layout.from) / 2);
};
map.addEventListener("pointerdown", moveMap);
map.addEventListener("pointermove", moveMap);

const isDark = () => (view.theme ? view.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches);
function showHelp(isShown) {
  helpBox.hidden = !isShown;
  helpButton.setAttribute("aria-expanded", String(isShown));
}
const actions = {
  failing: () => showAnomaly(view.anomaly),
  next: () => showAnomaly(view.anomaly + 1),
  previous: () => showAnomaly(view.anomaly - 1),
  in: () => zoom(0.6),
  out: () => zoom(1 / 0.6),
  whole: () => zoomTo(-marginNs(), length + marginNs()),
  key: () => subjectKeys().length > 0 && toggleTerm("key", subjectKeys().join()),
  theme: () => update({ theme: isDark() ? "light" : "dark" }),
  help: () => showHelp(helpBox.hidden),
};
for (const each of document.querySelectorAll("[data-do]")) each.addEventListener("click", () => actions[each.dataset.do]());

const keys = {
  ArrowLeft: () => pan(-0.15), ArrowRight: () => pan(0.15),
  ArrowUp: () => scrollTo(layout.scroll - layout.lane), ArrowDown: () => scrollTo(layout.scroll + layout.lane),
  "+": actions.in, "=": actions.in, "-": actions.out, "0": actions.whole,
  Home: () => zoomTo(-marginNs(), layout.until - layout.from - marginNs()),
  End: () => zoomTo(length + marginNs() - (layout.until - layout.from), length + marginNs()),
  n: actions.next, p: actions.previous, g: actions.failing, k: actions.key, t: actions.theme, "?": actions.help,
  ".": () => findNext(1), ",": () => findNext(-1),
  "/": () => { showTimeline(); box.focus(); },
  Escape: () => (helpBox.hidden ? clearSelection() : showHelp(false)),
};
for (let digit = 1; digit <= 9; digit++) keys[digit] = () => focusTab(digit - 1);
function clearSelection() {
  update({ ...stayInPlace(), op: undefined, at: undefined, plain: failing.length > 0 });
}
addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || !keys[event.key] || event.target.matches("input, select")) return;
  // Speech input types characters, so the reader can turn those shortcuts off.
  if (event.key.length === 1 && !document.getElementById("shortcuts").checked) return;
  // The keys that scroll belong to the part that has the focus.
  if (/^(Arrow|Home|End)/.test(event.key) && event.target.closest("#panes, #tab-bar, #panel")) return;
  // If all lanes fit, these keys scroll the page.
  if ((event.key === "ArrowUp" || event.key === "ArrowDown") && scrollMax() === 0) return;
  event.preventDefault();
  keys[event.key]();
});
