// Draws messages as a sequence diagram that follows the timeline: a column for each participant, and time running
// downwards. Messages come in bursts, so each gets a row of its own instead of a position proportional to its time.

import { button, byId, embedded, firstWhere, grouped, inputById, refill, shortened, toggle } from "./dom.js";
import { on, state, subject, update, view } from "./state.js";

/**
 * `messages.rs` describes the fields. Times count from the start of the run.
 * @typedef {{ title: string, file: string, isPartial: boolean, around: number | null, texts: string[], heartbeats: number[] }} Log
 * @typedef {Record<"sent" | "took" | "from" | "to" | "kind" | "label" | "outcome" | "delivery", number[]>} Columns
 */

const [ROWS, ROWS_BEFORE, ROW_HEIGHT, TOP, LEFT, CHAR] = [26, 4, 15, 34, 84, 6.7];
const KINDS_MAX = 10;
/** The classes for the values of the column `delivery`. */
const DELIVERIES = ["passed", "odd", "gone"];

const log = /** @type {Log & Columns} */ (embedded("message-data"));
const svg = byId("message-diagram");
const [heartbeats, related] = ["hide-heartbeats", "only-related"].map(inputById);
const sent = new Float64Array(log.sent);
for (let message = 1; message < sent.length; message++) sent[message] += sent[message - 1];
const kinds = [...Map.groupBy(log.kind, (kind) => kind)].sort((one, other) => other[1].length - one[1].length);
const heartbeatNames = log.heartbeats.map((kind) => log.texts[kind]);
/** @type {number[]} */
let shown = [];

/** Returns the time that the diagram shows. */
function followedTime() {
  const { history, focus } = state;
  if (focus !== undefined) return focus + history.base;
  return log.around ?? (subject() >= 0 ? history.at[subject()] : 0) + history.base;
}

/**
 * Returns the first row of the diagram if it is not paged, which may lie outside the messages.
 * @param {number} time
 */
function unpagedRow(time) {
  return firstWhere(shown.length, (index) => sent[shown[index]] >= time) - ROWS_BEFORE;
}

/** @param {number} row */
function existing(row) {
  return Math.max(0, Math.min(row, shown.length - ROWS));
}

function hiddenKinds() {
  return view.hide ?? heartbeatNames;
}

/**
 * @param {string[]} names
 * @param {boolean} isHidden
 */
function setHidden(names, isHidden) {
  const others = hiddenKinds().filter((name) => !names.includes(name));
  update({ hide: isHidden ? [...others, ...names] : others });
}

/** @param {number} ns */
function moment(ns) {
  return `${(Math.floor(ns / 1e5) / 1e4).toFixed(4)} s`;
}

/** Returns the client and the node of the operation of interest, if they take part. */
function parties() {
  const op = subject();
  return op < 0 ? [] : [`c${state.history.ops.client[op]}`, state.history.node(op)].filter((name) => log.texts.includes(name));
}

/**
 * Returns the cited or selected operation whose request or reply a message is, or `undefined`.
 * @param {number} message
 * @param {number[]} ops
 */
function operationOf(message, ops) {
  const { at, end, base } = state.history;
  const ends = [log.from[message], log.to[message]].map((name) => log.texts[name]);
  return ops.find((op) => ends.includes(`c${state.history.ops.client[op]}`) && sent[message] >= at[op] + base && sent[message] <= end[op] + base);
}

/** @type {(name: string, attributes: Record<string, string | number>, ...content: (string | Node)[]) => Element} */
function shape(name, attributes, ...content) {
  const made = document.createElementNS(svg.namespaceURI, name);
  for (const [attribute, value] of Object.entries(attributes)) made.setAttribute(attribute, String(value));
  made.append(...content);
  return made;
}

function filter() {
  const names = parties();
  const hidden = new Set(kinds.map(([kind]) => kind).filter((kind) => hiddenKinds().includes(log.texts[kind])));
  related.checked = view.parties === "" ? log.title !== "Packets" && log.around === null : view.parties === "related";
  const wanted = names.map((name) => log.texts.indexOf(name));
  const isWanted = (/** @type {number} */ message) => wanted.includes(log.from[message]) || wanted.includes(log.to[message]);
  shown = [...sent.keys()].filter((message) => !hidden.has(log.kind[message]) && (!related.checked || names.length === 0 || isWanted(message)));
  byId("related-names").textContent = `only those of ${names.join(" and ")}`;
  if (related.parentElement) related.parentElement.hidden = names.length === 0;
  heartbeats.checked = heartbeatNames.every((name) => hiddenKinds().includes(name));
  const toggles = kinds.slice(0, KINDS_MAX).map(([kind, all]) =>
    toggle(`${log.texts[kind] || "no type"} ${grouped(all.length)}`, !hidden.has(kind), () => setHidden([log.texts[kind]], !hidden.has(kind))),
  );
  refill(byId("message-kinds"), ...toggles);
}

function draw() {
  const { history, chosen } = state;
  const focus = followedTime();
  const first = existing(unpagedRow(focus) + (view.shift ?? 0));
  const rows = shown.slice(first, first + ROWS);
  const names = [...new Set(rows.flatMap((message) => [log.from[message], log.to[message]]))];
  // Clients come first, and services last.
  const order = (/** @type {number} */ name) => `${/^c\d/.test(log.texts[name]) ? 0 : log.texts[name].includes("-") ? 2 : 1} ${log.texts[name]}`;
  names.sort((one, other) => order(one).localeCompare(order(other), "en", { numeric: true }));
  const width = Math.max(480, svg.clientWidth - 16);
  const column = Math.min(140, (width * 0.55 - LEFT) / Math.max(1, names.length));
  const labelX = LEFT + column * names.length + 12;
  const x = (/** @type {number} */ name) => LEFT + column * (names.indexOf(name) + 0.5);
  const y = (/** @type {number} */ ns) => TOP + (firstWhere(rows.length, (row) => sent[rows[row]] >= ns) - 0.5) * ROW_HEIGHT;
  const bottom = TOP + rows.length * ROW_HEIGHT;
  const cited = (history.data.failing[view.anomaly]?.operations ?? []).slice(0, 20).map((id) => history.id.indexOf(id));
  const arrows = rows.map((message, row) => {
    const [from, to, top] = [x(log.from[message]), x(log.to[message]), TOP + row * ROW_HEIGHT];
    const isLost = log.delivery[message] === 2;
    const [endX, endY] = [from + (to - from) * (isLost ? 0.7 : 1), Math.max(top, y(sent[message] + log.took[message]))];
    const op = operationOf(message, [chosen, ...cited].filter((each) => each >= 0));
    const outcome = log.delivery[message] > 0 ? `(${log.texts[log.outcome[message]]}) ` : "";
    const label = `${op === undefined ? "" : `#${history.id[op]} `}${outcome}${log.texts[log.label[message]]}`;
    return shape(
      "g",
      { class: `packet ${DELIVERIES[log.delivery[message]]}${op === undefined ? "" : " shows"}` },
      shape("title", {}, `${log.texts[log.from[message]]} to ${log.texts[log.to[message]]}: ${label}`),
      shape("line", { x1: from, y1: top, x2: endX, y2: endY }),
      shape("text", { class: "time tip", x: endX, y: endY + 4 }, isLost ? "✗" : to > from ? "▸" : "◂"),
      shape("text", { class: "lane", y: top + 4 }, moment(sent[message])),
      shape("text", { x: labelX, y: top + 4 }, shortened(label, Math.floor((width - labelX) / CHAR) - 2)),
    );
  });
  const lifelines = names.flatMap((name) => [
    shape("text", { class: "time", x: x(name), y: 14 }, shortened(log.texts[name], Math.floor(column / CHAR))),
    shape("line", { class: "rule", x1: x(name), x2: x(name), y1: 20, y2: bottom }),
  ]);
  // A fixed height keeps the page still while the timeline moves.
  svg.setAttribute("viewBox", `0 0 ${width} ${TOP + Math.min(ROWS, sent.length) * ROW_HEIGHT + 6}`);
  svg.replaceChildren(...lifelines, shape("line", { class: "around", x1: 0, x2: width, y1: y(focus), y2: y(focus) }), ...arrows);
  describe(rows, focus);
}

/**
 * @param {number[]} rows
 * @param {number} focus
 */
function describe(rows, focus) {
  const { history } = state;
  const isViolation = history.culprits.some((op) => history.at[op] + history.base === focus);
  byId("message-title").textContent = `${log.title} around ${isViolation ? "the violation" : moment(focus)}`;
  const distance = Math.min(...rows.map((message) => Math.abs(sent[message] - focus)));
  const notes = [
    rows.length === 0 && "All of them are hidden.",
    rows.length > 0 && distance > 5e8 && `The nearest of these is ${history.span(distance)} from that time.`,
    "Time runs downwards, in uneven steps. Dashed, with ✗: dropped or held. Orange: delayed, duplicated or corrupted.",
    log.title === "Packets" && "Unless the run had --pcap, only links with a fault were recorded.",
    log.isPartial && `This page has ${moment(sent[0])} to ${moment(sent[sent.length - 1])} of ${log.file}.`,
    log.isPartial && "For another time, use: ordeal report RUN --again --around 12.5s",
  ];
  byId("message-status").textContent = notes.filter(Boolean).join(" ");
}

/** @param {number} rows */
function page(rows) {
  const unpaged = unpagedRow(followedTime());
  update({ shift: existing(existing(unpaged + (view.shift ?? 0)) + rows) - unpaged });
}

byId("message-pager").append(button("earlier", () => page(-ROWS)), button("later", () => page(ROWS)));
heartbeats.addEventListener("change", () => setHidden(heartbeatNames, heartbeats.checked));
related.addEventListener("change", () => update({ parties: related.checked ? "related" : "all" }));
on(["chosen", "anomaly", "hide", "parties"], filter);
on(["chosen", "anomaly", "hide", "parties", "focus", "shift", "paint"], draw);
if (heartbeats.parentElement) heartbeats.parentElement.hidden = log.heartbeats.length === 0;
byId("messages-tab").textContent = log.title;
byId("messages").hidden = false;
filter();
draw();
