// Lists the selected operations, a page at a time, sorted by any column.

import { button, byId, element, grouped, refill, scrollWithin, shortened } from "./dom.js";
import { OUTCOMES } from "./history.js";
import { showOperation } from "./moves.js";
import { showTimeline } from "./panes.js";
import { on, state, update, view } from "./state.js";

/** @import { History } from "./history.js" */
/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(op: number) => string} text
 * @property {() => (op: number) => number} rank Returns the number by which an operation is sorted.
 */

const PAGE_ROWS = 20;
const CELL_CHARS = 160;

const table = /** @type {HTMLTableElement} */ (byId("operation-table"));
/** The selected operations, in the order of the table. */
let listed = state.selection.ops;

/**
 * Returns the columns that this history has something for.
 * @param {History} history
 * @returns {Column[]}
 */
function columnsOf(history) {
  const { ops, data } = history;
  /** @type {(names: string[], index: (op: number) => number) => (op: number) => number} */
  const alphabetical = (names, index) => {
    const { compare } = new Intl.Collator("en", { numeric: true });
    const ranks = new Uint32Array(names.length);
    [...names.keys()].sort((one, other) => compare(names[one], names[other])).forEach((name, rank) => (ranks[name] = rank));
    return (op) => ranks[index(op)] ?? -1;
  };
  const nodes = data.nodes.map((node) => node.label);
  /** @param {number} op */
  const firstKey = (op) => (ops.accesses[op] > 0 ? data.accesses.key[history.firstAccess[op]] : -1);
  /** @param {number} op */
  const took = (op) => (ops.took[op] < 0 ? "never" : history.span(ops.took[op]));
  /** @type {(Column | false)[]} */
  const columns = [
    { name: "id", text: (op) => `#${history.id[op]}`, rank: () => (op) => history.id[op] },
    ops.invocation.length > 0 && { name: "in the file", text: (op) => history.origin(op), rank: () => (op) => ops.completion[op] },
    { name: "invoked", text: (op) => history.moment(history.at[op], 6), rank: () => (op) => op },
    { name: "latency", text: took, rank: () => (op) => (ops.took[op] < 0 ? Number.MAX_VALUE : ops.took[op]) },
    { name: "client", text: (op) => history.client(op), rank: () => (op) => ops.client[op] },
    nodes.some(Boolean) && { name: "node", text: (op) => history.node(op), rank: () => alphabetical(nodes, (op) => ops.node[op]) },
    data.keys.some(Boolean) && { name: "key", text: (op) => history.keyText(op), rank: () => alphabetical(data.keys, firstKey) },
    { name: "call", text: (op) => history.call(op), rank: () => alphabetical(data.functions, (op) => ops.call[op]) },
    { name: "result", text: (op) => history.result(op), rank: () => (op) => ops.status[op] * history.total + ops.reason[op] },
    history.faults.length > 0 && {
      name: "faults",
      text: (op) => shortened(history.faultsOf(op).join("; "), 60),
      rank: () => (op) => history.faultsOf(op).length,
    },
  ];
  return columns.filter((column) => column !== false);
}

function sort() {
  const { history, selection } = state;
  const column = columnsOf(history).find(({ name }) => name === view.sort.replace(/^-/, ""));
  listed = column ? history.sorted(column.name, column.rank()).filter((op) => selection.matches[op] === 1) : selection.ops;
  if (column && view.sort.startsWith("-")) listed.reverse();
}

/** @param {Column} column */
function headerCell({ name }) {
  const sorted = view.sort || "invoked";
  const direction = sorted === name ? "ascending" : sorted === `-${name}` ? "descending" : "none";
  // The slowest operations are the interesting ones.
  const next = direction === "ascending" || (direction === "none" && name === "latency") ? `-${name}` : name;
  const cell = element("th", "", button(name, () => update({ sort: next }), "link"));
  cell.setAttribute("aria-sort", direction);
  return cell;
}

function draw() {
  const { history, chosen } = state;
  const columns = columnsOf(history);
  const first = currentPage() * PAGE_ROWS;
  const rows = [...listed.slice(first, first + PAGE_ROWS)].map((op) => {
    const cells = columns.map(({ name, text }) => element("td", name.replaceAll(" ", "-"), shortened(text(op), CELL_CHARS)));
    cells[0].replaceChildren(button(columns[0].text(op), showTimeline, "link"));
    const row = element("tr", `${OUTCOMES[history.ops.status[op]]}${op === chosen ? " chosen" : ""}`, ...cells);
    row.addEventListener("click", () => showOperation(op));
    return row;
  });
  if (table.tHead) refill(table.tHead, element("tr", "", ...columns.map(headerCell)));
  refill(table.tBodies[0], ...rows);
  const range = `${grouped(first + 1)} to ${grouped(first + rows.length)} of ${grouped(listed.length)}`;
  byId("table-status").textContent = listed.length > 0 ? range : "No operation matches the filter.";
}

/** Unless the reader has turned to another, it is the page of the selected operation. */
function currentPage() {
  return existing(view.page ?? Math.floor(listed.indexOf(state.chosen) / PAGE_ROWS));
}

/** @param {number} page */
function existing(page) {
  return Math.max(0, Math.min(page, Math.ceil(listed.length / PAGE_ROWS) - 1));
}

/** @param {number} page */
function turnTo(page) {
  update({ page: existing(page) });
}

function showChosen() {
  scrollWithin(byId("operations"), table.querySelector(".chosen"));
}

byId("pager").append(
  button("first", () => turnTo(0)),
  button("previous", () => turnTo(currentPage() - 1)),
  button("next", () => turnTo(currentPage() + 1)),
  button("last", () => turnTo(Infinity)),
);
on(["selection", "sort"], sort);
on(["selection", "sort", "page", "chosen"], draw);
on(["op"], showChosen);
byId("operations").hidden = false;
sort();
draw();
requestAnimationFrame(showChosen);
