// Mouse and keyboard input, search, and the side panel.

const panel = document.getElementById("panel");
const helpBox = document.getElementById("picture-help");
const box = document.getElementById("search");
const foundLabel = document.getElementById("found");

// Creates an element. The content is text, never markup.
function element(name, className, content) {
  const made = document.createElement(name);
  if (className) made.className = className;
  if (content !== undefined) made.textContent = content;
  return made;
}

function updatePanel() {
  panel.replaceChildren();
  if (view.part >= 0) describePart(failing[view.part]);
  else panel.append(element("p", "dim", "Point at an operation, or click it, for details."));
  if (total < source.count) panel.append(element("p", "dim", `A sample of ${total} of the ${source.count} operations is drawn.`));
  const op = view.hovered >= 0 ? view.hovered : view.chosen;
  if (op >= 0) describeOperation(op);
}
function describePart(part) {
  const count = failing.length > 1 ? ` (${view.part + 1} of ${failing.length})` : "";
  panel.append(element("h3", "", part.title + count));
  // The sentence of the first one is the headline of the page.
  if (view.part > 0) panel.append(element("p", "sentence", part.sentence));
  const list = element("ul", "few");
  const tint = tints(part);
  for (const op of pinned) {
    const item = element("li", op === part.shows ? "shows" : "");
    const mark = element("i", "tint");
    mark.style.background = tint.get(valueOf(op));
    const isFree = part.open.includes(columns.id[op]) ? ", whether or not it took effect" : "";
    const when = isOpen(op) ? `${moment(at[op])}, outcome unknown` : `${moment(at[op])} to ${moment(end[op])}`;
    item.append(mark, element("b", "", `#${columns.id[op]} c${columns.client[op]} ${callText(op)} ${resultText(op)}`),
      element("div", "dim", [when + isFree, text(columns.node, op)].filter(Boolean).join(", ")));
    item.addEventListener("click", () => choose(op));
    list.append(item);
  }
  panel.append(list);
  if (part.reasons.length > 0) {
    const reasons = element("ul", "reasons");
    for (const reason of part.reasons) reasons.append(element("li", "", reason));
    panel.append(element("h4", "", "Proof"), reasons);
  }
}
function describeOperation(op) {
  const table = element("table", "operation");
  const row = (name, value) => {
    if (value === "") return;
    const line = element("tr");
    line.append(element("th", "", name), element("td", "", value));
    table.append(line);
  };
  row("operation", `#${columns.id[op]} by c${columns.client[op]}`);
  row("key", source.keys[columns.key[op]]);
  row("call", callText(op));
  row("result", resultText(op));
  row("invoked", moment(at[op], 6));
  if (columns.took[op] >= 0) row("completed", `${moment(end[op], 6)}, after ${span(end[op] - at[op])}`);
  if (columns.point[op] >= 0) row("linearized at", moment(at[op] + columns.point[op], 6));
  row("node", text(columns.node, op));
  const faults = bands.filter((band) => band.isFault && band.from <= end[op] && bandUntil(band) >= at[op]).map((band) => band.name);
  row("faults", faults.join(", "));
  panel.append(element("h4", "", view.hovered >= 0 ? "Under the pointer" : "Selected"), table);
}

function choose(op) {
  view.chosen = op;
  const middle = (at[op] + end[op]) / 2;
  if (middle < view.from || middle > view.until) setRange(middle - (view.until - view.from) / 2, middle + (view.until - view.from) / 2);
  const row = rowOf(op) * view.lane;
  if (row < view.scroll || row + view.lane > view.scroll + view.height - top()) scrollTo(row - (view.height - top()) / 2);
  announce(at[op]);
  updatePanel();
  redraw();
}
function findNext(by) {
  if (view.found.length === 0) return;
  view.foundAt = (view.foundAt + by + view.found.length) % view.found.length;
  choose(view.found[view.foundAt]);
  updateMatches();
}
function updateMatches() {
  const all = view.found.length;
  foundLabel.textContent = box.value.trim() === "" ? "" : all === 0 ? "nothing found" : `${Math.max(view.foundAt, 0) + 1} of ${all}`;
}
box.addEventListener("input", () => {
  view.found = search(box.value);
  view.foundAt = -1;
  updateMatches();
  redraw();
});
box.addEventListener("keydown", (event) => {
  if (event.key === "Enter") findNext(event.shiftKey ? -1 : 1);
  if (event.key === "Escape") box.blur();
  event.stopPropagation();
});

// The wheel scrolls over the lane names, and zooms elsewhere.
canvas.addEventListener("wheel", (event) => {
  event.preventDefault();
  const isOverNames = event.offsetX < LEFT;
  if (isOverNames || event.altKey) return scrollTo(view.scroll + event.deltaY);
  if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) return pan((event.deltaX || event.deltaY) / 1000);
  zoom(Math.exp(Math.min(Math.max(event.deltaY, -300), 300) * 0.0022), event.offsetX);
}, { passive: false });
let drag;
canvas.addEventListener("pointerdown", (event) => {
  canvas.setPointerCapture(event.pointerId);
  drag = { x: event.offsetX, y: event.offsetY, from: view.from, until: view.until, scroll: view.scroll, moved: false };
});
canvas.addEventListener("pointermove", (event) => {
  if (!drag) {
    const op = operationAt(event.offsetX, event.offsetY);
    if (op !== view.hovered) {
      view.hovered = op;
      canvas.style.cursor = op >= 0 ? "pointer" : "grab";
      updatePanel();
      redraw();
    }
    return;
  }
  const [dx, dy] = [event.offsetX - drag.x, event.offsetY - drag.y];
  drag.moved ||= Math.abs(dx) + Math.abs(dy) > 4;
  const by = (dx / (view.width - LEFT)) * (drag.until - drag.from);
  setRange(drag.from - by, drag.until - by);
  scrollTo(drag.scroll - dy);
});
canvas.addEventListener("pointerup", (event) => {
  if (drag && !drag.moved) {
    view.chosen = operationAt(event.offsetX, event.offsetY);
    if (event.offsetX >= LEFT) announce((view.cursor = timeAt(event.offsetX)));
    updatePanel();
    redraw();
  }
  drag = undefined;
  pan(0); // updates the rows of faults
});
canvas.addEventListener("pointerleave", () => {
  if (view.hovered >= 0) {
    view.hovered = -1;
    updatePanel();
    redraw();
  }
});
canvas.addEventListener("dblclick", (event) => zoom(0.4, event.offsetX));
const moveMap = (event) => {
  if (event.buttons !== 1) return;
  const middle = ((event.offsetX - LEFT) / (view.width - LEFT)) * length;
  setRange(middle - (view.until - view.from) / 2, middle + (view.until - view.from) / 2);
};
map.addEventListener("pointerdown", moveMap);
map.addEventListener("pointermove", moveMap);

addEventListener("log-cursor", ({ detail }) => {
  view.cursor = detail - source.base;
  const half = Math.max(view.until - view.from, 5e8) / 2;
  if (view.cursor < view.from || view.cursor > view.until) setRange(view.cursor - half, view.cursor + half, false);
  figure.dataset.cursor = detail;
  redraw();
});

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  readColors();
  updatePanel();
  redraw();
}
const isDark = () => document.documentElement.dataset.theme === "dark" ||
  (!document.documentElement.dataset.theme && matchMedia("(prefers-color-scheme: dark)").matches);
const actions = {
  failing: () => showPart(Math.max(view.part, 0)),
  next: () => showPart(view.part + 1),
  previous: () => showPart(view.part - 1),
  in: () => zoom(0.6),
  out: () => zoom(1 / 0.6),
  whole: () => whole(),
  key: () => {
    view.onlyKey = !view.onlyKey && (view.part >= 0 || view.chosen >= 0);
    document.querySelector("[data-do=key]").setAttribute("aria-pressed", String(view.onlyKey));
    redraw();
  },
  theme: () => setTheme(isDark() ? "light" : "dark"),
  help: () => (helpBox.hidden = !helpBox.hidden),
};
for (const button of document.querySelectorAll("[data-do]")) button.addEventListener("click", () => actions[button.dataset.do]());

// Fault names in tables link to their bands.
function zoomToBand(band) {
  const margin = Math.max((bandUntil(band) - band.from) / 2, 2e8);
  setRange(band.from - margin, bandUntil(band) + margin);
}
for (const link of document.querySelectorAll("[data-band]")) {
  const band = bandAt.get(Number(link.dataset.band));
  if (band) link.addEventListener("click", () => zoomToBand(band));
}

const keys = {
  ArrowLeft: () => pan(-0.15), ArrowRight: () => pan(0.15),
  ArrowUp: () => scrollTo(view.scroll - view.lane), ArrowDown: () => scrollTo(view.scroll + view.lane),
  "+": actions.in, "=": actions.in, "-": actions.out, "0": actions.whole,
  Home: () => setRange(-marginNs(), view.until - view.from - marginNs()),
  End: () => setRange(length + marginNs() - (view.until - view.from), length + marginNs()),
  n: actions.next, p: actions.previous, g: actions.failing, k: actions.key, t: actions.theme, "?": actions.help,
  "/": () => box.focus(),
  Escape: () => { helpBox.hidden = true; view.focus = false; view.chosen = -1; pin([]); updatePanel(); redraw(); },
};
addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || !keys[event.key]) return;
  // If all lanes fit, these keys scroll the page.
  if ((event.key === "ArrowUp" || event.key === "ArrowDown") && scrollMax() === 0) return;
  event.preventDefault();
  keys[event.key]();
});
