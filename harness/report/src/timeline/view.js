// The state of the view: time range, lanes and selection.

const figure = document.getElementById("picture");
const canvas = document.getElementById("lanes");
const map = document.getElementById("map");
const LEFT = 92;
const AXIS = 24;
const BAND_MIN = 13;
const BAND_MAX = 17;
const LANE_MIN = 22;
const LANE_MAX = 36;
// The lanes that stay in view, however many rows of faults there are.
const LANES_MIN = 3;
// The space around the lanes, and the height of the toolbar and the minimap above the canvas.
const PADDING = 10;
const ABOVE = 76;
// The share of the window that the timeline claims at most for a long counterexample.
const CLAIM_MAX = 0.5;
// The height in which the side panel shows an operation.
const PANEL_MIN = 320;
const PINNED_MAX = 12;
const SHORTEST = Math.min(200, length / 10); // nanoseconds on the whole width

const view = {
  from: 0,
  until: length,
  scroll: 0,
  lane: LANE_MIN, // the height of a lane
  row: BAND_MAX, // the height of a row of faults, leaders or node states
  width: 800,
  height: 400,
  part: failing.length > 0 ? 0 : -1, // the current counterexample
  focus: failing.length > 0, // whether other keys are dimmed
  isStarting: true, // the range that it starts with is no news to the address or the logs
  hovered: -1,
  band: undefined, // the fault, term or state of a node under the pointer
  cursor: undefined, // the time of the line that is chosen in the log pane
};

// Each operation of the current counterexample is pinned to a lane of its own, above the clients. That keeps
// all of them in view, and their labels apart.
let pinned = [];
let clientLanes = filteredLanes();
let lanes = clientLanes;
// An operation whose lane the filter hides has the row NaN, where nothing is drawn.
function rowOf(op) {
  if (pinned.includes(op)) return pinned.indexOf(op);
  const place = clientLanes.findIndex(({ lane }) => lane === columns.lane[op]);
  return place < 0 ? NaN : pinned.length + place;
}
function pin(ops) {
  pinned = ops;
  lanes = [...ops.map((op) => ({ name: `#${id[op]}`, ops: [op] })), ...clientLanes];
  density = undefined;
  fit();
}
// A client that replaces a crashed one takes over its lane, so a lane is named after those that are in view.
function laneName({ name, ops }) {
  if (name) return name;
  const last = Math.max(0, firstAfter(ops, view.until) - 1);
  const before = Math.max(0, firstAfter(ops, view.from) - 1);
  const first = end[ops[before]] < view.from ? Math.min(before + 1, last) : before;
  return [...new Set([first, last].map((place) => `c${columns.client[ops[place]]}`))].join("…");
}

// Only the kinds of fault that are in view get a row.
let visibleKinds = bandKinds;

const marginNs = () => length * 0.02;
const nodesTop = () => AXIS + (visibleKinds.length + groups.length) * view.row;
const top = () => nodesTop() + source.nodeLanes.length * view.row + 6;
const scrollMax = () => Math.max(0, top() + lanes.length * view.lane + 4 - view.height);
const x = (ns) => LEFT + ((ns - view.from) / (view.until - view.from)) * (view.width - LEFT);
const timeAt = (px) => view.from + ((px - LEFT) / (view.width - LEFT)) * (view.until - view.from);
const y = (lane) => top() + lane * view.lane - view.scroll;

// Lets the logs and the messages follow. They scroll to `focus`, if that is given.
function announce(focus) {
  const [from, until] = [view.from + history.base, view.until + history.base];
  dispatchEvent(new CustomEvent("timeline-range", { detail: { from, until, focus: focus === undefined ? focus : focus + history.base } }));
}

function setRange(from, until, movesLogs = true) {
  const before = view.from;
  const wide = Math.min(Math.max(until - from, SHORTEST), length + 2 * marginNs());
  const middle = (from + until) / 2;
  const low = Math.min(Math.max(middle - wide / 2, -marginNs()), length + marginNs() - wide);
  view.from = low;
  view.until = low + wide;
  const visible = new Set(bands.filter((band) => band.from <= view.until && bandUntil(band) >= low).map((band) => band.kind));
  // While dragging, the lanes must not move under the pointer.
  if (!drag) visibleKinds = bandKinds.filter((kind) => visible.has(kind));
  fitRows();
  announce(movesLogs && !view.isStarting && Math.abs(low - before) >= 1 ? low : undefined);
  if (!view.isStarting) state.zoom = [view.from, view.until];
  emit("view");
  redraw();
}
const whole = () => setRange(-marginNs(), length + marginNs());
function zoom(factor, px = (view.width + LEFT) / 2) {
  const middle = timeAt(px);
  setRange(middle - (middle - view.from) * factor, middle + (view.until - middle) * factor);
}
const pan = (part) => {
  const by = (view.until - view.from) * part;
  setRange(view.from + by, view.until + by);
};
function scrollTo(px) {
  view.scroll = Math.min(Math.max(px, 0), scrollMax());
  redraw();
}

// Shows the time range of some operations, with space for their labels.
function zoomToOperations(ops) {
  if (ops.length === 0) return;
  const from = Math.min(...ops.map((op) => at[op]));
  const until = Math.max(...ops.map((op) => end[op]));
  const wide = Math.max(until - from, source.isLogical ? 1 : 1000);
  setRange(from - wide * 0.1, until + wide * 0.7);
}
function showPart(place) {
  if (failing.length === 0) return;
  view.part = (place + failing.length) % failing.length;
  view.focus = true;
  state.anomaly = view.part;
  if (!view.isStarting) setChosen(-1);
  const { ops, shows } = failing[view.part];
  pin(ops.filter((op, place) => op === shows || place >= ops.length - PINNED_MAX));
  zoomToOperations(pinned);
  claimHeight();
  // Of more pinned lanes than fit, the culprit's is the last in view.
  scrollTo(top() + (pinned.indexOf(shows) + 1) * view.lane - view.height);
  if (!view.isStarting && shows !== undefined) announce(at[shows]);
  figure.dataset.highlighted = ops.map((op) => id[op]).join(" ");
  figure.dataset.culprit = id[shows];
  updatePanel();
}

// Coalesces requests into one drawing per frame.
let isScheduled = false;
function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    draw();
  });
}

const rowCount = (kinds) => kinds.length + groups.length + source.nodeLanes.length;
// Asks the layout for enough height to show the pinned lanes below the faults that are in view, and for no more than all
// lanes can use.
function claimHeight() {
  const heightOf = (kinds, laneCount) => ABOVE + AXIS + PADDING + rowCount(kinds) * BAND_MIN + laneCount * LANE_MIN;
  const wanted = Math.min(heightOf(visibleKinds, pinned.length), CLAIM_MAX * innerHeight);
  const all = ABOVE + AXIS + PADDING + rowCount(bandKinds) * BAND_MAX + (pinned.length + source.lanes) * LANE_MAX;
  const { style } = document.getElementById("upper");
  style.setProperty("--needed", `${Math.max(wanted, heightOf(bandKinds, LANES_MIN))}px`);
  style.setProperty("--enough", `${Math.max(all, PANEL_MIN)}px`);
  fit();
}
// Divides the height. Rows shrink so that the pinned lanes and a few others fit, and lanes grow into what is left.
function fitRows() {
  const space = view.height - AXIS - PADDING;
  const forRows = space - Math.min(lanes.length, pinned.length + LANES_MIN) * LANE_MIN;
  view.row = Math.min(BAND_MAX, Math.max(BAND_MIN, Math.floor(forRows / Math.max(1, rowCount(visibleKinds)))));
  const forLanes = space - rowCount(bandKinds) * view.row;
  view.lane = Math.min(LANE_MAX, Math.max(LANE_MIN, Math.floor(forLanes / Math.max(1, lanes.length))));
  view.scroll = Math.min(view.scroll, scrollMax());
}
// Gives the canvases the size that the layout has for them. Returns whether it has changed, which clears them.
let fitted = "";
function fit() {
  const ratio = window.devicePixelRatio || 1;
  const { clientWidth, clientHeight } = canvas.parentElement;
  const size = `${clientWidth} ${clientHeight} ${ratio}`;
  const isNew = clientWidth > 0 && size !== fitted;
  if (isNew) {
    fitted = size;
    view.width = Math.max(2 * LEFT, clientWidth);
    view.height = Math.max(AXIS, clientHeight - MAP - MAP_GAP);
    for (const [element, height] of [[canvas, view.height], [map, MAP]]) {
      element.style.height = `${height}px`;
      element.width = Math.round(view.width * ratio);
      element.height = Math.round(height * ratio);
      element.getContext("2d").setTransform(ratio, 0, 0, ratio, 0, 0);
    }
    density = undefined;
  }
  fitRows();
  return isNew;
}

// Returns the operation nearest to a point of the canvas, or -1.
function operationAt(px, py) {
  const row = Math.floor((py - top() + view.scroll) / view.lane);
  if (py < top() || row < 0 || row >= lanes.length || px < LEFT) return -1;
  const { ops } = lanes[row];
  let best = -1;
  let nearest = 7; // the tolerance in pixels
  for (let place = Math.max(0, firstAfter(ops, timeAt(px)) - 40); place < ops.length; place++) {
    const op = ops[place];
    if (x(at[op]) > px + nearest) break;
    const gap = Math.max(x(at[op]) - px, px - Math.max(x(end[op]), x(at[op]) + 3), 0);
    if (gap <= nearest) [best, nearest] = [op, gap];
  }
  return best;
}
// Returns the index of the first operation invoked after `ns`.
function firstAfter(ops, ns) {
  let low = 0;
  let high = ops.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (at[ops[middle]] > ns) high = middle;
    else low = middle + 1;
  }
  return low;
}
// Whether an operation is on a key of the current counterexample. Without keys, all are.
function isRelated(op) {
  const keys = view.part >= 0 && view.focus ? failing[view.part].keys : new Set();
  return keys.size === 0 || history.keysOf(op).some((key) => keys.has(key));
}

// Returns the band, the term or the state of a node at a point of the canvas.
function bandAt(px, py) {
  const row = Math.floor((py - AXIS) / view.row);
  const lane = source.nodeLanes[row - visibleKinds.length - groups.length];
  const spans = (lane?.spans ?? []).map(({ label, from, until }) => {
    return { name: `${lane.name}: ${label}`, from: from - history.base, until: until === null ? null : until - history.base };
  });
  const terms = source.leaders.filter((lead) => lead.group === groups[row - visibleKinds.length]);
  const all = [...bands.filter((band) => band.kind === visibleKinds[row]), ...terms, ...spans];
  return px < LEFT ? undefined : all.findLast((band) => x(band.from) - 2 <= px && x(bandUntil(band)) + 2 >= px);
}
