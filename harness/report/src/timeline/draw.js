// Draws the canvas. The cost depends on the view only: at most one operation is drawn per pixel of a lane.

const MAP = 30;
const MAP_GAP = 4;
// The width that is enough for the label of an operation, and the least that it takes.
const LABEL_ROOM = 200;
const LABEL_MIN = 104;
const FONT = "12px system-ui, sans-serif";
let colors = {};
let density;
const counts = { drawn: 0, marks: 0, points: 0 };

function readColors() {
  const style = getComputedStyle(document.documentElement);
  const names = ["bg", "fg", "dim", "rule", "ok", "unknown", "fail", "card", "pause", "partition", "members",
    "transfer", "fault", "found", "v0", "v1", "v2", "v3", "v4", "v5"];
  colors = Object.fromEntries(names.map((name) => [name, style.getPropertyValue(`--${name}`).trim()]));
}

function draw() {
  const pen = canvas.getContext("2d");
  counts.drawn = counts.marks = counts.points = 0;
  pen.font = FONT;
  pen.textBaseline = "middle";
  pen.fillStyle = colors.card;
  pen.fillRect(0, 0, layout.width, layout.height);
  pen.save();
  pen.beginPath();
  pen.rect(LEFT, 0, layout.width - LEFT, layout.height);
  pen.clip();
  drawTicks(pen);
  drawShades(pen);
  pen.save();
  pen.beginPath();
  pen.rect(LEFT, top() - 2, layout.width - LEFT, layout.height);
  pen.clip();
  const first = Math.max(0, Math.floor(layout.scroll / layout.lane));
  const until = Math.min(lanes.length, Math.ceil((layout.scroll + layout.height - top()) / layout.lane));
  for (let row = first; row < until; row++) drawLane(pen, row);
  drawPart(pen);
  drawChosen(pen);
  pen.restore();
  drawHeads(pen);
  source.nodeLanes.forEach((node, row) => drawNode(pen, node, nodesTop() + row * layout.row));
  pen.fillStyle = colors.fail;
  for (const mark of source.marks) pen.fillRect(x(mark.at) - 1, AXIS - 4, 2, layout.height);
  pen.fillStyle = colors.found;
  if (view.at !== undefined) pen.fillRect(x(view.at) - 1, AXIS - 4, 2, layout.height);
  pen.restore();
  drawNames(pen, first, until);
  drawScrollbar(pen);
  drawMap();
  Object.assign(figure.dataset, { drawn: counts.drawn, marks: counts.marks, pointsDrawn: counts.points });
  figure.dataset.pinnedInView = pinned.filter((op, row) => y(row) >= top() - 1 && y(row + 1) <= layout.height).map((op) => id[op]).join(" ");
  figure.dataset.range = state.range.map((ns) => history.exact(ns)).join("..");
  figure.dataset.laneNames = lanes.slice(first, until).map(laneName).join(" ");
}

function drawTicks(pen) {
  pen.textAlign = "center";
  for (const tick of history.ticks(layout.from, layout.until, layout.width - LEFT)) {
    const px = Math.round(x(tick.at)) + 0.5;
    pen.fillStyle = colors.rule;
    pen.fillRect(px - 0.5, AXIS - 4, 1, layout.height);
    pen.fillStyle = colors.dim;
    const half = pen.measureText(tick.label).width / 2;
    if (px - half >= LEFT && px + half <= layout.width) pen.fillText(tick.label, px, AXIS / 2);
  }
  pen.textAlign = "left";
}

const bandUntil = (band) => band.until ?? length + marginNs();
// Overlapping faults of one colour are shaded once, so that the operations keep their contrast.
function drawShades(pen) {
  const visible = bands.filter((band) => band.isFault && band.from <= layout.until && bandUntil(band) >= layout.from);
  pen.globalAlpha = 0.07;
  for (const [color, alike] of Map.groupBy(visible, (band) => band.color)) {
    pen.beginPath();
    for (const band of alike) {
      const [left, right] = [Math.max(x(band.from), 0), Math.min(x(bandUntil(band)), layout.width)];
      pen.rect(left, AXIS, Math.max(right - left, 1), layout.height);
    }
    pen.fillStyle = colors[color];
    pen.fill();
  }
  pen.globalAlpha = 1;
}
function head(pen, left, right, py, color, label) {
  if (right < LEFT || left > layout.width) return;
  const [from, until] = [Math.max(left, LEFT), Math.min(right, layout.width)];
  // Opaque, so that it hides the label of an overlapping band.
  pen.fillStyle = colors.card;
  pen.fillRect(from - 1, py, until - from + 1, layout.row);
  pen.globalAlpha = 0.42;
  pen.fillStyle = color;
  pen.fillRect(from, py + 1, Math.max(until - from, 1.5), layout.row - 2);
  pen.globalAlpha = 1;
  if (until - from < 26) return;
  pen.save();
  pen.beginPath();
  pen.rect(from, py, until - from - 3, layout.row);
  pen.clip();
  pen.fillStyle = colors.fg;
  pen.fillText(label, from + 5, py + layout.row / 2);
  pen.restore();
}
const termName = ({ name, term }) => (term > 0 ? `${name} · term ${term}` : name);
function drawHeads(pen) {
  pen.fillStyle = colors.card;
  pen.fillRect(LEFT, AXIS, layout.width, top() - AXIS - 4);
  for (const band of bands) {
    const row = visibleKinds.indexOf(band.kind);
    if (row >= 0) head(pen, x(band.from), x(bandUntil(band)), AXIS + row * layout.row, colors[band.color], band.name);
  }
  for (const lead of source.leaders) {
    const row = visibleKinds.length + groups.indexOf(lead.group);
    const color = colors[`v${(Number(lead.node.replace(/\D/g, "")) + 5) % 6}`];
    head(pen, x(lead.from), x(bandUntil(lead)), AXIS + row * layout.row, color, termName(lead));
  }
}

// A line means that the node is up, and a tick that it created, renamed, truncated or removed a file.
function drawNode(pen, node, py) {
  const place = (ns) => (ns === null ? layout.width : x(ns - history.base));
  pen.fillStyle = colors.dim;
  pen.fillRect(LEFT, py + layout.row / 2 - 1, layout.width, 1);
  const color = { leader: colors.ok, down: colors.fail, paused: colors.pause, disk: colors.fault };
  for (const { state, label, from, until } of node.spans) head(pen, place(from), place(until), py, color[state], label);
  node.marks.forEach(([ns, label], at) => {
    const px = place(ns);
    if (px < LEFT || px > layout.width) return;
    pen.fillStyle = colors.fg;
    pen.fillRect(px, py + layout.row - 7, 1, 5);
    const room = place(node.marks[at + 1]?.[0] ?? null) - px;
    if (layout.until - layout.from > 2e9 || room < pen.measureText(label).width + 12) return;
    head(pen, px + 3, px + pen.measureText(label).width + 12, py, colors.rule, label);
  });
}

function drawNames(pen, first, until) {
  pen.fillStyle = colors.card;
  pen.fillRect(0, 0, LEFT, layout.height);
  pen.fillStyle = colors.dim;
  pen.textAlign = "right";
  visibleKinds.forEach((kind, row) => pen.fillText(kind, LEFT - 10, AXIS + row * layout.row + layout.row / 2));
  groups.forEach((group, row) => {
    const name = groups.length > 1 ? `leader g${group}` : "leader";
    pen.fillText(name, LEFT - 10, AXIS + (visibleKinds.length + row) * layout.row + layout.row / 2);
  });
  source.nodeLanes.forEach(({ name }, row) => {
    // The replicas of a service differ at the end of their names.
    const label = name.length > 15 ? `${name.slice(0, 7)}…${name.slice(-7)}` : name;
    pen.fillText(label, LEFT - 10, nodesTop() + row * layout.row + layout.row / 2, LEFT - 12);
  });
  for (let row = first; row < until; row++) {
    if (y(row) < top() - layout.lane / 2) continue;
    pen.fillStyle = row < pinned.length ? colors.fg : colors.dim;
    pen.font = row < pinned.length ? `bold ${FONT}` : FONT;
    pen.fillText(laneName(lanes[row]), LEFT - 10, y(row) + layout.lane / 2, LEFT - 18);
  }
  pen.font = FONT;
  pen.textAlign = "left";
}

function drawScrollbar(pen) {
  if (scrollMax() === 0) return;
  const track = layout.height - top();
  const scale = track / (track + scrollMax());
  pen.fillStyle = colors.dim;
  pen.fillRect(4, top() + layout.scroll * scale, 3, track * scale);
}

function drawLane(pen, row) {
  const py = y(row);
  pen.fillStyle = colors.rule;
  pen.fillRect(LEFT, py + layout.lane - 1, layout.width, 1);
  if (row < pinned.length) {
    pen.fillStyle = colors.dim;
    if (row === pinned.length - 1) pen.fillRect(LEFT, py + layout.lane - 1, layout.width, 1);
    return;
  }
  const { ops } = lanes[row];
  const pixel = (layout.until - layout.from) / (layout.width - LEFT);
  const special = pinned.length === 0 ? [] : failing[view.anomaly].ops;
  let painted = -1;
  // Start a little early: an operation invoked before the range may still be running.
  let place = Math.max(0, firstAfter(ops, layout.from) - 2);
  while (place < ops.length) {
    const op = ops[place];
    if (at[op] > layout.until) break;
    const left = x(at[op]);
    const right = x(end[op]);
    if (right - left < 1.5 && left < painted + 1 && !special.includes(op)) {
      // This pixel is painted already.
      place = Math.max(place + 1, firstAfter(ops, at[op] + pixel * 0.5));
      continue;
    }
    place++;
    const isFaint = state.query === "" && !isRelated(op);
    drawOperation(pen, op, left, Math.max(right - left, 1.5), py, isFaint ? 0.25 : 1);
    painted = Math.max(left + 1.5, right);
  }
}
function drawOperation(pen, op, left, width, py, strength) {
  counts.drawn++;
  const state = columns.status[op];
  const color = state === OK ? colors.ok : state === FAILED ? colors.fail : colors.unknown;
  const isWrite = source.functions[columns.call[op]] !== "read";
  pen.fillStyle = color;
  // A bar that is too thin for an outline needs a stronger fill to be seen.
  const hasOutline = width > 4;
  if (hasOutline) pen.globalAlpha = strength * (state === FAILED ? 0.12 : isWrite ? 0.48 : 0.2);
  else pen.globalAlpha = strength * (isWrite ? 1 : 0.7);
  pen.fillRect(left, py + 3, width, layout.lane - 7);
  counts.marks++;
  if (isOpen(op)) {
    // It may take effect at any later time.
    pen.globalAlpha = strength * 0.5;
    for (let px = Math.max(left + width, LEFT); px < Math.min(layout.width, left + width + 36); px += 9) pen.fillRect(px, py + layout.lane - 6, 5, 1.5);
  }
  if (hasOutline) {
    pen.globalAlpha = strength;
    pen.strokeStyle = color;
    pen.setLineDash(state === OK ? [] : [4, 3]);
    pen.strokeRect(left + 0.5, py + 3.5, width - 1, layout.lane - 8);
    pen.setLineDash([]);
  }
  if (columns.point[op] >= 0 && width > 24) {
    const px = x(at[op] + columns.point[op]);
    pen.globalAlpha = strength;
    pen.fillStyle = colors.fg;
    pen.beginPath();
    pen.moveTo(px, py + 3);
    pen.lineTo(px + 3, py + layout.lane / 2);
    pen.lineTo(px, py + layout.lane - 3);
    pen.lineTo(px - 3, py + layout.lane / 2);
    pen.fill();
    counts.points++;
  }
  if (width > 34) {
    const from = Math.max(left, LEFT);
    pen.save();
    pen.beginPath();
    pen.rect(from, py, left + width - from - 2, layout.lane);
    pen.clip();
    pen.globalAlpha = Math.max(strength, 0.7);
    pen.fillStyle = colors.fg;
    const key = source.keys.length > 1 && history.keysOf(op).length === 1 ? `${history.keyText(op)} ` : "";
    pen.fillText(`${key}${callText(op)} ${resultText(op)}`, from + 7, py + layout.lane / 2);
    pen.restore();
  }
  pen.globalAlpha = 1;
}

// Assigns colours to the values of a counterexample, in order of appearance.
function tints(part) {
  const values = [...new Set(part.ops.map(valueOf))];
  return new Map(values.map((value, place) => [value, colors[`v${place % 6}`]]));
}
function drawPart(pen) {
  if (pinned.length === 0) return;
  const part = failing[view.anomaly];
  if (part.ops.length === pinned.length) drawOrder(pen, part);
  const tint = tints(part);
  pen.font = `bold ${FONT}`;
  part.ops.forEach((op) => {
    const [left, right] = [x(at[op]), Math.max(x(end[op]), x(at[op]) + 4)];
    const py = y(rowOf(op));
    const isShown = op === part.shows;
    pen.lineWidth = isShown ? 3 : 2;
    pen.strokeStyle = isShown ? colors.fail : colors.fg;
    pen.fillStyle = tint.get(valueOf(op));
    pen.globalAlpha = 0.45;
    pen.fillRect(left, py + 3, right - left, layout.lane - 7);
    pen.globalAlpha = 1;
    pen.strokeRect(left - 1, py + 3, right - left + 2, layout.lane - 7);
    counts.marks++;
    if (!pinned.includes(op) || right < LEFT || left > layout.width) return;
    drawLabel(pen, `${history.clientPhrase(op)} ${callText(op)} ${resultText(op)}`, left, right, py, isShown, tint.get(valueOf(op)));
  });
  pen.font = FONT;
  pen.lineWidth = 1;
}
function drawLabel(pen, label, left, right, py, isShown, tint) {
  // Arrows arrive from the left, so the label is on the right if that has room. It covers the bar only if neither side has.
  const roomRight = layout.width - right - 8;
  const roomLeft = left - LEFT - 10;
  const isRight = roomRight >= Math.min(roomLeft, LABEL_ROOM);
  const room = Math.max(isRight ? roomRight : roomLeft, LABEL_MIN);
  const half = Math.floor((room - 22) / 16);
  const short = pen.measureText(label).width + 22 > room && label.length > 2 * half ? `${label.slice(0, half)}…${label.slice(1 - half)}` : label;
  const wide = pen.measureText(short).width + 22;
  const px = Math.max(LEFT + 4, isRight ? Math.min(right + 6, layout.width - wide) : left - 6 - wide);
  pen.fillStyle = colors.bg;
  pen.globalAlpha = 0.92;
  pen.fillRect(px, py + 3, wide, layout.lane - 7);
  pen.globalAlpha = 1;
  pen.fillStyle = tint;
  pen.fillRect(px, py + 3, 5, layout.lane - 7);
  pen.fillStyle = isShown ? colors.fail : colors.fg;
  pen.fillText(short, px + 11, py + layout.lane / 2);
}
// Draws real-time precedence as arrows.
function drawOrder(pen, part) {
  const isBefore = (one, other) => !isOpen(one) && !part.open.includes(id[one]) && end[one] < at[other];
  for (const one of part.ops) {
    for (const other of part.ops) {
      const isDirect = isBefore(one, other) && !part.ops.some((middle) => isBefore(one, middle) && isBefore(middle, other));
      if (!isDirect) continue;
      const [fromX, untilX] = [x(end[one]), x(at[other])];
      const [fromY, untilY] = [y(rowOf(one)) + layout.lane - 4, y(rowOf(other)) + layout.lane / 2];
      pen.strokeStyle = colors.fg;
      pen.globalAlpha = 0.6;
      pen.lineWidth = 1.5;
      pen.beginPath();
      pen.moveTo(fromX, fromY);
      pen.lineTo(fromX, untilY);
      pen.lineTo(untilX, untilY);
      pen.stroke();
      pen.fillStyle = colors.fg;
      pen.beginPath();
      pen.moveTo(untilX - 1, untilY);
      pen.lineTo(untilX - 9, untilY - 4);
      pen.lineTo(untilX - 9, untilY + 4);
      pen.fill();
      pen.globalAlpha = 1;
      if (!part.ops.some((op) => isBefore(op, other) && end[op] > end[one])) drawGap(pen, span(at[other] - end[one]), fromX, untilX, untilY);
    }
  }
}
// Labels an arrow with the time that it spans, if the label fits.
function drawGap(pen, label, fromX, untilX, py) {
  const wide = pen.measureText(label).width + 10;
  if (untilX - fromX < wide + 40) return;
  const px = untilX - wide - 20;
  pen.fillStyle = colors.bg;
  pen.fillRect(px, py - 9, wide, 18);
  pen.strokeStyle = colors.rule;
  pen.lineWidth = 1;
  pen.strokeRect(px + 0.5, py - 8.5, wide - 1, 17);
  pen.fillStyle = colors.fg;
  pen.fillText(label, px + 5, py);
}
function drawChosen(pen) {
  for (const [op, dash] of [[layout.hovered, [2, 2]], [state.chosen, []]]) {
    if (op < 0) continue;
    const py = y(rowOf(op));
    pen.strokeStyle = colors.fg;
    pen.setLineDash(dash);
    pen.strokeRect(x(at[op]) - 3.5, py + 1.5, Math.max(x(end[op]) - x(at[op]), 4) + 7, layout.lane - 4);
    pen.setLineDash([]);
  }
}

// Draws the minimap: load, faults, anomalies and the current range.
function drawMap() {
  const pen = map.getContext("2d");
  const wide = Math.ceil(layout.width - LEFT);
  if (!density) {
    density = new Float64Array(wide);
    for (const op of state.selection.ops) density[Math.min(wide - 1, Math.floor((at[op] / length) * wide))]++;
  }
  // Scale to the 98th percentile, so that one burst does not flatten the rest.
  const most = Math.max(1, [...density].sort((one, other) => one - other)[Math.floor(wide * 0.98)] * 1.15);
  const place = (ns) => LEFT + (ns / length) * (layout.width - LEFT);
  pen.font = FONT;
  pen.textBaseline = "middle";
  pen.fillStyle = colors.card;
  pen.fillRect(0, 0, layout.width, MAP);
  for (const band of bands.filter((band) => band.isFault)) {
    pen.fillStyle = colors[band.color];
    pen.globalAlpha = 0.4;
    pen.fillRect(place(band.from), 0, Math.max(1, place(bandUntil(band)) - place(band.from)), 4);
  }
  pen.fillStyle = colors.ok;
  pen.globalAlpha = 0.55;
  for (let px = 0; px < wide; px++) {
    const high = density[px] === 0 ? 0 : 2 + Math.min(1, density[px] / most) * (MAP - 12);
    pen.fillRect(LEFT + px, MAP - 2 - high, 1, high);
  }
  pen.globalAlpha = 1;
  pen.fillStyle = colors.fail;
  for (const part of failing) if (part.shows >= 0) pen.fillRect(place(at[part.shows]) - 1, 0, 2.5, MAP);
  for (const mark of source.marks) pen.fillRect(place(mark.at) - 1, 0, 2.5, MAP);
  const [left, right] = [Math.max(LEFT, place(layout.from)), Math.min(layout.width, place(layout.until))];
  pen.fillStyle = colors.fg;
  pen.globalAlpha = 0.1;
  pen.fillRect(left, 0, Math.max(right - left, 3), MAP);
  pen.globalAlpha = 1;
  pen.strokeStyle = colors.fg;
  pen.strokeRect(left + 0.5, 0.5, Math.max(right - left, 3) - 1, MAP - 1);
  pen.fillStyle = colors.dim;
  pen.textAlign = "right";
  pen.fillText("whole run", LEFT - 10, MAP / 2);
  pen.textAlign = "left";
}
