// Lays the timeline out: where the times, the faults and the lanes of the current view lie on the canvas.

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

// All but the last two follow from the view and the size of the canvas.
const layout = {
  from: 0,
  until: length,
  scroll: 0,
  lane: LANE_MIN, // the height of a lane
  row: BAND_MAX, // the height of a row of faults, leaders or node states
  width: 800,
  height: 400,
  hovered: -1,
  band: undefined, // the fault, term or state of a node under the pointer
};

// Each operation of the current counterexample is pinned to a lane of its own, above the clients. That keeps
// all of them in view, and their labels apart.
let pinned = [];
let clientLanes = [];
let lanes = [];
// An operation whose lane the filter hides has the row NaN, where nothing is drawn.
function rowOf(op) {
  if (pinned.includes(op)) return pinned.indexOf(op);
  const place = clientLanes.findIndex(({ lane }) => lane === columns.lane[op]);
  return place < 0 ? NaN : pinned.length + place;
}
function arrangeLanes() {
  pinned = view.plain ? [] : history.pinned(view.anomaly);
  clientLanes = filteredLanes();
  lanes = [...pinned.map((op) => ({ name: `#${id[op]}`, ops: [op] })), ...clientLanes];
  density = undefined;
}
// A client that replaces a crashed one takes over its lane, so a lane is named after those that are in view.
function laneName({ name, ops }) {
  if (name) return name;
  const last = Math.max(0, firstAfter(ops, layout.until) - 1);
  const before = Math.max(0, firstAfter(ops, layout.from) - 1);
  const first = end[ops[before]] < layout.from ? Math.min(before + 1, last) : before;
  return [...new Set([first, last].map((place) => history.client(ops[place])))].join("…");
}

// Only the kinds of fault that are in view get a row.
let visibleKinds = bandKinds;

const marginNs = () => length * MARGIN;
const nodesTop = () => AXIS + (visibleKinds.length + groups.length) * layout.row;
const top = () => nodesTop() + source.nodeLanes.length * layout.row + 6;
const scrollMax = () => Math.max(0, top() + lanes.length * layout.lane + 4 - layout.height);
const x = (ns) => LEFT + ((ns - layout.from) / (layout.until - layout.from)) * (layout.width - LEFT);
const timeAt = (px) => layout.from + ((px - LEFT) / (layout.width - LEFT)) * (layout.until - layout.from);
const y = (lane) => top() + lane * layout.lane - layout.scroll;

function kindsIn([from, until]) {
  const visible = new Set(bands.filter((band) => band.from <= until && bandUntil(band) >= from).map((band) => band.kind));
  return bandKinds.filter((kind) => visible.has(kind));
}
function arrangeTimes() {
  [layout.from, layout.until] = state.range;
  // While dragging, the lanes must not move under the pointer.
  if (!drag) visibleKinds = kindsIn(state.range);
  fitRows();
  figure.dataset.cursor = view.at === undefined ? "" : view.at + history.base;
  redraw();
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
// Asks the layout for enough height to show the pinned lanes below the faults of their time, and for no more than all
// lanes can use.
function claimHeight() {
  const heightOf = (kinds, laneCount) => ABOVE + AXIS + PADDING + rowCount(kinds) * BAND_MIN + laneCount * LANE_MIN;
  const ops = history.pinned(view.anomaly);
  const wanted = Math.min(heightOf(kindsIn(ofOperations(history, ops)), ops.length), CLAIM_MAX * innerHeight);
  const all = ABOVE + AXIS + PADDING + rowCount(bandKinds) * BAND_MAX + (ops.length + source.lanes) * LANE_MAX;
  const { style } = document.getElementById("upper");
  style.setProperty("--needed", `${Math.max(wanted, heightOf(bandKinds, LANES_MIN))}px`);
  style.setProperty("--enough", `${Math.max(all, PANEL_MIN)}px`);
}
// Divides the height. Rows shrink so that the pinned lanes and a few others fit, and lanes grow into what is left.
function fitRows() {
  const space = layout.height - AXIS - PADDING;
  const forRows = space - Math.min(lanes.length, pinned.length + LANES_MIN) * LANE_MIN;
  layout.row = Math.min(BAND_MAX, Math.max(BAND_MIN, Math.floor(forRows / Math.max(1, rowCount(visibleKinds)))));
  const forLanes = space - rowCount(bandKinds) * layout.row;
  layout.lane = Math.min(LANE_MAX, Math.max(LANE_MIN, Math.floor(forLanes / Math.max(1, lanes.length))));
  layout.scroll = Math.min(Math.max(view.lane === undefined ? defaultScroll() : view.lane * layout.lane, 0), scrollMax());
}
// Returns the scroll position that shows the selected operation, or else the culprit.
function defaultScroll() {
  const space = layout.height - top();
  const row = state.chosen >= 0 ? rowOf(state.chosen) : NaN;
  if ((row + 1) * layout.lane > space) return (row + 0.5) * layout.lane - space / 2;
  // Of more pinned lanes than fit, the culprit's is the last in view.
  return row >= 0 ? 0 : (pinned.indexOf(failing[view.anomaly]?.shows) + 1) * layout.lane - space;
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
    layout.width = Math.max(2 * LEFT, clientWidth);
    layout.height = Math.max(AXIS, clientHeight - MAP - MAP_GAP);
    for (const [element, height] of [[canvas, layout.height], [map, MAP]]) {
      element.style.height = `${height}px`;
      element.width = Math.round(layout.width * ratio);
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
  const row = Math.floor((py - top() + layout.scroll) / layout.lane);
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
  const keys = pinned.length > 0 ? failing[view.anomaly].keys : new Set();
  return keys.size === 0 || history.keysOf(op).some((key) => keys.has(key));
}

// Returns the band, the term or the state of a node at a point of the canvas.
function bandAt(px, py) {
  const row = Math.floor((py - AXIS) / layout.row);
  const lane = source.nodeLanes[row - visibleKinds.length - groups.length];
  const spans = (lane?.spans ?? []).map(({ label, from, until }) => {
    return { name: `${lane.name}: ${label}`, from: from - history.base, until: until === null ? null : until - history.base };
  });
  const terms = source.leaders.filter((lead) => lead.group === groups[row - visibleKinds.length]);
  const all = [...bands.filter((band) => band.kind === visibleKinds[row]), ...terms, ...spans];
  return px < LEFT ? undefined : all.findLast((band) => x(band.from) - 2 <= px && x(bandUntil(band)) + 2 >= px);
}
