// Decodes the embedded history. An operation is an index into the columns; times are nanoseconds since
// `base`.

const source = JSON.parse(document.getElementById("picture-data").textContent);
const columns = source.ops;
const total = columns.at.length;
const [OK, FAILED] = [0, 1];
const bandAt = new Map(source.bands);
const bands = [...bandAt.values()];

// Invocation times and ids are stored as deltas.
const at = new Float64Array(total);
const end = new Float64Array(total);
let time = 0;
let last = 0;
let id = 0;
for (let op = 0; op < total; op++) {
  time += columns.at[op];
  id = columns.id[op] += id;
  at[op] = time;
  end[op] = columns.took[op] < 0 ? time : time + columns.took[op];
  last = Math.max(last, end[op]);
}
for (const band of bands) last = Math.max(last, band.from, band.until);
const length = Math.max(last, 1000);

const isOpen = (op) => columns.status[op] > FAILED;
// The operations of each lane, in order of invocation.
const clientLanes = source.lanes.map((client) => ({ name: `c${client}`, ops: [] }));
for (let op = 0; op < total; op++) clientLanes[columns.lane[op]].ops.push(op);
const placeOf = new Map();
for (let op = 0; op < total; op++) placeOf.set(columns.id[op], op);

// The counterexamples, with column indices instead of operation ids.
const failing = source.failing.map((part) => {
  const ops = [...new Set(part.operations)].map((id) => placeOf.get(id)).filter((op) => op !== undefined);
  ops.sort((one, other) => one - other);
  const shows = placeOf.get(part.operations[0]);
  return { ...part, ops, shows, key: columns.key[shows] };
});

const byRow = (one, other) => one.isFault - other.isFault || one.kind.localeCompare(other.kind);
const bandKinds = [...new Set([...bands].sort(byRow).map((band) => band.kind))];
const groups = [...new Set(source.leaders.map((lead) => lead.group))].sort((a, b) => a - b);

const text = (column, op) => source.strings[column[op]];
const callText = (op) => `${text(columns.call, op)} ${text(columns.argument, op)}`.trim();
const resultText = (op) => text(columns.result, op);
// The value that an operation read, or else the one that it wrote.
const valueOf = (op) => (/^[=≠] /.test(resultText(op)) ? resultText(op).slice(2) : text(columns.argument, op).split(" → ").pop());

// Durations and times are truncated instead of rounded, to match the headline.
function span(ns) {
  if (ns < 1e3) return `${Math.floor(ns)} ns`;
  if (ns < 1e6) return `${Math.floor(ns / 1e3)} µs`;
  if (ns < 1e9) return `${Math.floor(ns / 1e5) / 10} ms`;
  return `${(Math.floor(ns / 1e6) / 1e3).toFixed(3)} s`;
}
function moment(ns, digits = 3) {
  const unit = 10 ** (9 - digits);
  return `${(Math.floor((ns + source.base) / unit) / 10 ** digits).toFixed(digits)} s`;
}

// Returns the operations that match a query: #57, c7, a key, or part of a value.
function search(query) {
  const wanted = query.trim();
  if (wanted === "") return [];
  const found = [];
  const number = /^#(\d+)$/.exec(wanted);
  const client = /^c(\d+)$/.exec(wanted);
  const key = source.keys.indexOf(wanted.replace(/^key:/, ""));
  const values = new Uint8Array(source.strings.length);
  if (!number) source.strings.forEach((string, place) => (values[place] = string.includes(wanted) ? 1 : 0));
  for (let op = 0; op < total; op++) {
    const isMatch = number
      ? columns.id[op] === +number[1]
      : (client && columns.client[op] === +client[1]) ||
        columns.key[op] === key ||
        values[columns.argument[op]] === 1 ||
        values[columns.result[op]] === 1;
    if (isMatch) found.push(op);
  }
  return found;
}
