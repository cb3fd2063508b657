// The history that the page embeds. An operation is an index into its columns, in the order of invocation.
// Times are nanoseconds since the first invocation, which keeps them exact even if the file has Unix times.

/**
 * One entry for each operation. -1 means none.
 * @typedef {object} Columns
 * @property {number[]} id The difference to the one before.
 * @property {number[]} at The same for the time of the invocation.
 * @property {number[]} took
 * @property {number[]} point The linearization point, counted from the invocation.
 * @property {number[]} lane
 * @property {number[]} client
 * @property {number[]} call An index into `functions`.
 * @property {number[]} argument This and the next two are indices into `texts`.
 * @property {number[]} result
 * @property {number[]} error
 * @property {number[]} reason
 * @property {number[]} node
 * @property {number[]} status
 * @property {number[]} accesses How many of the accesses are its own.
 * @property {number[]} weight How many operations it stands for. Empty unless the page has only a sample.
 * @property {number[]} invocation This and the next are its place in an imported file. Empty for other histories.
 * @property {number[]} completion
 * @property {number[]} file An index into `files`. Empty unless the history has several.
 */
/**
 * The way in which a file writes its times. `formats/time_style.rs` formats them in the same way.
 * @typedef {{ shape: "number", unitNs: number, unit: string | null, decimals: number }
 *   | { shape: "date", separator: string, zone: "local" | "utc" | "offset", offsetSeconds: number, decimals: number }} TimeStyle
 */
/** @typedef {{ key: number[], kind: number[], value: number[], size: number[] }} Accesses */
/**
 * A fault or an episode. A filter selects it alone by its `id`, such as `partition#2`.
 * @typedef {{ index: number, id: string, kind: string, name: string, color: string, isFault: boolean, from: number,
 *   until: number | null }} Band
 */
/**
 * @typedef {object} Data
 * @property {string} base The time of the first invocation.
 * @property {number} count The number of operations before sampling.
 * @property {boolean} isLogical Whether times count steps.
 * @property {TimeStyle | null} timeStyle Null for Ordeal's own.
 * @property {number} resolutionNs The step of the clock.
 * @property {Record<number, { label: string, phrase: string, name: string }>} clients Those that a file names, by their numbers.
 * @property {string} originUnit
 * @property {string[]} files
 * @property {Columns} ops
 * @property {Accesses} accesses
 * @property {Record<string, number[]>} anomalies The operations that show an anomaly, by its kind.
 * @property {string[]} functions
 * @property {string[]} keys
 * @property {string[]} texts
 * @property {string[]} reasons
 * @property {{ label: string, names: string[] }[]} nodes
 * @property {Record<number, [string, string]>} cited Longer texts for the operations of counterexamples, by id.
 * @property {Band[]} bands
 * @property {{ at: number, text: string }[]} marks Crashes, and other failures outside the history.
 * @property {{ title: string, operations: number[] }[]} failing Each with the ids of its operations, the culprit first.
 * @property {number} anomaliesCount The anomalies that were found, which may be more.
 */

/** The values of the column `status`. */
export const OUTCOMES = ["ok", "failed", "unknown"];
/** The names of their colours. */
export const OUTCOME_COLORS = ["ok", "fail", "unknown"];
/** The operations of a counterexample that get a lane of their own, besides the culprit. */
const PINNED_MAX = 12;

export class History {
  /** @param {Data} data */
  constructor(data) {
    const { ops } = data;
    this.data = data;
    this.ops = ops;
    this.total = ops.at.length;
    this.base = Number(data.base);
    this.id = new Float64Array(this.total);
    this.at = new Float64Array(this.total);
    /** The time of the completion, or else of the invocation. */
    this.end = new Float64Array(this.total);
    this.firstAccess = new Uint32Array(this.total + 1);
    this.length = 1;
    for (let op = 0; op < this.total; op++) {
      this.id[op] = (op > 0 ? this.id[op - 1] : 0) + ops.id[op];
      this.at[op] = (op > 0 ? this.at[op - 1] : 0) + ops.at[op];
      this.end[op] = this.at[op] + Math.max(0, ops.took[op]);
      this.firstAccess[op + 1] = this.firstAccess[op] + ops.accesses[op];
      this.length = Math.max(this.length, this.end[op]);
    }
    for (const band of data.bands) this.length = Math.max(this.length, band.until ?? band.from);
    for (const mark of data.marks) this.length = Math.max(this.length, mark.at);
    this.faults = data.bands.filter((band) => band.isFault);
    this.isSample = ops.weight.length > 0;
    /** The culprit of each counterexample. */
    this.culprits = data.failing.map((part) => this.id.indexOf(part.operations[0]));
    /** @type {Map<string, Int32Array>} */
    this.orders = new Map();
    const cited = new Set(data.failing.flatMap((part) => part.operations));
    /** @type {Map<number, number>} */
    const opOfId = new Map();
    this.id.forEach((id, op) => cited.has(id) && opOfId.set(id, op));
    /** The operations of each counterexample, in order. */
    this.proofs = data.failing.map((part) => [...new Set(part.operations)].flatMap((id) => opOfId.get(id) ?? []));
    for (const proof of this.proofs) proof.sort((one, other) => one - other);
  }

  /**
   * Returns the culprit and the last operations of a counterexample.
   * @param {number} anomaly
   */
  pinned(anomaly) {
    const proof = this.proofs[anomaly] ?? [];
    return proof.filter((op, place) => op === this.culprits[anomaly] || place >= proof.length - PINNED_MAX);
  }

  /**
   * Returns all operations sorted by a number. The result is kept under `name`.
   * @param {string} name
   * @param {(op: number) => number} number
   */
  sorted(name, number) {
    let order = this.orders.get(name);
    if (!order) {
      const numbers = this.at.map((_, op) => number(op));
      order = new Int32Array(this.total).map((_, op) => op);
      order.sort((one, other) => numbers[one] - numbers[other] || one - other);
      this.orders.set(name, order);
    }
    return order;
  }

  /** Those that never completed come last. */
  byLatency() {
    return this.sorted("latency", (op) => (this.ops.took[op] < 0 ? Number.MAX_VALUE : this.ops.took[op]));
  }

  /** @param {number} op */
  weight(op) {
    return this.isSample ? this.ops.weight[op] : 1;
  }

  /**
   * Returns indices into `keys`.
   * @param {number} op
   */
  keysOf(op) {
    const keys = this.data.accesses.key.slice(this.firstAccess[op], this.firstAccess[op + 1]);
    return [...new Set(keys)].filter((key) => this.data.keys[key] !== "");
  }

  /** @param {number} op */
  keyText(op) {
    return this.keysOf(op).map((key) => this.data.keys[key]).join(", ");
  }

  /** @param {number} op */
  argument(op) {
    return this.data.cited[this.id[op]]?.[0] ?? this.data.texts[this.ops.argument[op]];
  }

  /** @param {number} op */
  call(op) {
    return `${this.data.functions[this.ops.call[op]]} ${this.argument(op)}`.trim();
  }

  /** @param {number} op */
  result(op) {
    return this.data.cited[this.id[op]]?.[1] ?? this.data.texts[this.ops.result[op]];
  }

  /** @param {number} op */
  node(op) {
    return this.data.nodes[this.ops.node[op]].label;
  }

  /** @param {number} op */
  client(op) {
    const number = this.ops.client[op];
    return this.data.clients[number]?.label ?? `c${number}`;
  }

  /**
   * Names its client among other words.
   * @param {number} op
   */
  clientPhrase(op) {
    return this.data.clients[this.ops.client[op]]?.phrase ?? this.client(op);
  }

  /**
   * Returns its client as a filter names it, which is empty if the file has no name for it.
   * @param {number} op
   */
  clientName(op) {
    const number = this.ops.client[op] ?? 0;
    return this.data.clients[number]?.name ?? `c${number}`;
  }

  /**
   * Says where an imported file has it, as in `:index 700→701` or `line 3 of b.csv`.
   * @param {number} op
   */
  origin(op) {
    const numbers = [...new Set([this.ops.invocation[op], this.ops.completion[op]])].filter((number) => number >= 0);
    const entries = numbers.length > 0 ? `${this.data.originUnit} ${numbers.join("→")}` : "";
    return [entries, this.data.files[this.ops.file[op]]].filter(Boolean).join(" of ");
  }

  /** @param {number} op */
  faultsOf(op) {
    return this.faultsDuring(this.at[op], this.ops.took[op] < 0 ? Infinity : this.end[op]);
  }

  /**
   * @param {number} from
   * @param {number} until
   */
  faultsDuring(from, until) {
    return this.faults.filter((band) => band.from <= until && (band.until ?? Infinity) >= from).map((band) => band.name);
  }

  /**
   * Formats a duration. Like times, it is truncated and not rounded, to match the headline.
   * @param {number} ns
   */
  span(ns) {
    const style = this.data.timeStyle;
    if (style?.shape !== "number") return this.spanInFilter(ns);
    const text = inUnits(BigInt(Math.floor(ns)), style.unitNs, 0);
    return `${text} ${style.unit ?? (text === "1" ? "time unit" : "time units")}`;
  }

  /**
   * Formats a duration in the units that a filter knows.
   * @param {number} ns
   */
  spanInFilter(ns) {
    if (this.data.isLogical) return `${Math.floor(ns)} ${Math.floor(ns) === 1 ? "step" : "steps"}`;
    if (ns < 1e3) return `${Math.floor(ns)} ns`;
    if (ns < 1e6) return `${Math.floor(ns / 1e3)} µs`;
    if (ns < 1e9) return `${Math.floor(ns / 1e5) / 10} ms`;
    return `${Math.floor(ns / 1e6) / 1e3} s`;
  }

  /**
   * Formats a time as the history has it. A file's own style overrides `digits`.
   * @param {number} ns
   */
  moment(ns, digits = 3) {
    const style = this.data.timeStyle;
    if (!style) return this.momentInFilter(ns, digits);
    const exact = BigInt(this.data.base) + BigInt(Math.floor(ns));
    return exact < 0n ? "" : inStyle(exact - (exact % BigInt(this.data.resolutionNs)), style);
  }

  /**
   * Formats a time in the units that a filter knows.
   * @param {number} ns
   * @param {number} digits
   */
  momentInFilter(ns, digits) {
    const exact = BigInt(this.data.base) + BigInt(Math.floor(ns));
    if (exact < 0n) return "";
    if (this.data.isLogical) return String(exact);
    const fraction = String(exact % 1_000_000_000n).padStart(9, "0").slice(0, digits);
    return `${exact / 1_000_000_000n}${digits > 0 ? "." : ""}${fraction} s`;
  }

  /**
   * Rounds a time to the power of ten below `precision`, so that `exact` needs few digits for it.
   * @param {number} ns
   * @param {number} precision
   */
  rounded(ns, precision) {
    if (this.data.isLogical && precision < 1) return Math.round(ns * 1e3) / 1e3;
    const unit = 10 ** Math.max(0, Math.floor(Math.log10(precision)));
    const offset = Number(BigInt(this.data.base) % BigInt(unit));
    return Math.round((ns + offset) / unit) * unit - offset;
  }

  /**
   * Formats a time for an address, with all its digits.
   * @param {number} ns
   */
  exact(ns) {
    const digits = this.data.isLogical ? 3 : 9;
    const scale = this.data.isLogical ? 1_000 : 1;
    const scaled = BigInt(this.data.base) * BigInt(scale) + BigInt(Math.round(ns * scale));
    const text = String(scaled < 0n ? -scaled : scaled).padStart(digits + 1, "0");
    const fraction = `.${text.slice(-digits)}`.replace(/\.?0*$/, "");
    return `${scaled < 0n ? "-" : ""}${text.slice(0, -digits)}${fraction}${this.data.isLogical ? "" : "s"}`;
  }

  /**
   * Formats an interval as a filter has it, with no more digits than it needs.
   * @param {number} from
   * @param {number} until
   */
  interval(from, until) {
    const digits = Math.min(9, Math.max(0, 12 - Math.floor(Math.log10(until - from))));
    const unit = this.data.isLogical ? 1 : 10 ** (9 - digits);
    return `${this.momentInFilter(from, digits)}..${this.momentInFilter(until + unit - 1, digits)}`.replaceAll(" ", "");
  }

  /**
   * Returns the round times of an axis, with their labels.
   * @param {number} from
   * @param {number} until
   * @param {number} pixels
   */
  ticks(from, until, pixels) {
    // Unix times have long labels. Others may stand closer on a narrow axis, so that it has more than one.
    const width = 8 * this.moment(until, 4).length;
    let distance = this.base > 1e15 ? 200 : Math.min(120, Math.max(pixels / 4, width));
    if (this.data.timeStyle) distance = Math.max(distance, width);
    const step = Math.max(this.data.resolutionNs, roundUp((until - from) / Math.max(2, pixels / distance)));
    const digits = Math.min(9, Math.max(0, 9 - Math.floor(Math.log10(step))));
    const offset = Number(BigInt(this.data.base) % BigInt(step));
    const ticks = [];
    for (let at = Math.ceil((from + offset) / step) * step - offset; at <= until; at += step) {
      ticks.push({ at, label: this.moment(at, digits) });
    }
    return ticks;
  }
}

/**
 * Rounds up to 1, 2 or 5 times a power of ten.
 * @param {number} number
 */
export function roundUp(number) {
  const power = 10 ** Math.floor(Math.log10(number));
  return ([1, 2, 5].find((factor) => factor * power >= number) ?? 10) * power;
}

/**
 * @param {bigint} ns
 * @param {TimeStyle} style
 */
function inStyle(ns, style) {
  if (style.shape === "number") return [inUnits(ns, style.unitNs, style.decimals), style.unit].filter(Boolean).join(" ");
  const { separator, zone, offsetSeconds, decimals } = style;
  const date = new Date((Number(ns / 1_000_000_000n) + offsetSeconds) * 1e3).toISOString().slice(0, 19);
  const fraction = inUnits(ns % 1_000_000_000n, 1e9, decimals).slice(1);
  const offset = (offsetSeconds < 0 ? "-" : "+") + new Date(Math.abs(offsetSeconds) * 1e3).toISOString().slice(11, 16);
  return date.replace("T", separator) + fraction + { local: "", utc: "Z", offset }[zone];
}

/**
 * Formats a number of units, with at least so many decimal places.
 * @param {bigint} ns
 * @param {number} unitNs A power of ten.
 * @param {number} decimals
 */
function inUnits(ns, unitNs, decimals) {
  const unit = BigInt(unitNs);
  const all = String(unit + (ns % unit)).slice(1);
  const digits = all.slice(0, decimals) + all.slice(decimals).replace(/0+$/, "");
  return `${ns / unit}${digits && "."}${digits}`;
}
