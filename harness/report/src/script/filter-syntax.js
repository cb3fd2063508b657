// The syntax of a filter. `filter/parse.rs` is the same parser for the terminal.

/** @typedef {{ from: bigint, until: bigint }} Interval Both ends are included. */
/**
 * `field` is empty for a word whose meaning depends on the history. `isPlain` marks a time without a unit.
 * @typedef {{ field: string, text: string, range?: Interval, isPlain?: boolean }} Condition
 */
/** @typedef {{ source: string, field: string, isNegated: boolean, conditions: Condition[] }} Term */

const FIELDS = "f, outcome, node, key, client, time, latency, error, reason, fault, anomaly, value, id and index";
const BILLION = 1_000_000_000n;
const UNITS = new Map([
  ["ns", 1n], ["us", 1_000n], ["µs", 1_000n], ["ms", 1_000_000n],
  ["s", BILLION], ["m", 60n * BILLION], ["min", 60n * BILLION], ["h", 3_600n * BILLION],
]);
const CHARS_MAX = 2_000;
/** The end of a range that has none. */
const ENDLESS = 2n ** 127n;
/** Ordeal's words for the values of the column `status`, and Jepsen's. */
export const OUTCOME_WORDS = new Map([["ok", 0], ["fail", 1], ["failed", 1], ["unknown", 2], ["info", 2]]);

export class FilterError extends Error {}

/**
 * @param {string} text
 * @returns {Term[]}
 */
export function parse(text) {
  if ([...text].length > CHARS_MAX) throw new FilterError(`a filter has at most ${CHARS_MAX} characters`);
  const terms = [];
  for (let rest = text.replace(/^[ \t\n]+/, ""); rest !== ""; ) {
    const [start, minus, field = ""] = /^(-(?=[^ \t\n]))?(?:([a-z]+):)?/.exec(rest) ?? [""];
    const { values, length } = alternatives(rest.slice(start.length));
    const source = rest.slice(0, start.length + length);
    if (values.length === 0) throw new FilterError(`${source} needs a value`);
    terms.push({ source, field, isNegated: minus !== undefined, conditions: values.map((value) => condition(field, value)) });
    rest = rest.slice(source.length).replace(/^[ \t\n]+/, "");
  }
  return terms;
}

/**
 * Writes a value so that a filter reads it back unchanged.
 * @param {string} text
 */
export function quoted(text) {
  return /^[^ \t\n",\\]+$/.test(text) ? text : `"${text.replace(/["\\]/g, "\\$&")}"`;
}

/** @param {string} text */
export function integer(text) {
  return /^[0-9]{1,20}$/.test(text) ? BigInt(text) : undefined;
}

/**
 * Parses a range of times or durations, in nanoseconds.
 * @param {string} text
 */
export function durations(text) {
  return range(text, duration);
}

/**
 * @param {string} field
 * @param {{ text: string, isQuoted: boolean }} value
 * @returns {Condition}
 */
function condition(field, { text, isQuoted }) {
  /** @type {(range: Interval | undefined, example: string) => Condition} */
  const ranged = (range, example) => {
    if (!range) throw new FilterError(`${field}:${text}: expected ${example}`);
    return { field, text, range };
  };
  /** @param {string} prefix */
  const numbers = (prefix) => range(text, (part) => integer(part.startsWith(prefix) ? part.slice(prefix.length) : part));
  const isPlain = text.split(/\.\.|[<>]=?/).some((part) => integer(part) !== undefined);
  switch (field) {
    case "":
      return isQuoted ? { field: "value", text: text.toLowerCase() } : { field, text };
    case "f": case "node": case "key": case "reason":
      return { field, text };
    case "value": case "error":
      return { field, text: text.toLowerCase() };
    case "fault": case "anomaly":
      return { field, text: text === "any" && !isQuoted ? "" : text.toLowerCase() };
    case "outcome":
      if (!OUTCOME_WORDS.has(text)) throw new FilterError(`outcome:${text}: expected ok, fail or unknown`);
      return { field, text };
    case "client":
      return { field, text, range: numbers("c") };
    case "id": case "index":
      return ranged(numbers(field === "id" ? "#" : ""), "a number, such as 57 or 50..60");
    case "time":
      return { ...ranged(durations(text), "a time or a range, such as 10s..12.5s"), isPlain };
    case "latency": {
      const times = durations(text);
      return { ...ranged(times?.from === times?.until ? undefined : times, "a range, such as >100ms or 1ms..5ms"), isPlain };
    }
    default:
      throw new FilterError(`${field}: is no field; the fields are ${FIELDS}, and text with a colon needs double quotes`);
  }
}

/**
 * Reads the values up to the first space outside quotes.
 * @param {string} text
 */
function alternatives(text) {
  const values = [{ text: "", isQuoted: false }];
  let isInQuotes = false;
  let at = 0;
  for (; at < text.length && (isInQuotes || !" \t\n".includes(text[at])); at++) {
    const current = values[values.length - 1];
    if (text[at] === '"') [isInQuotes, current.isQuoted] = [!isInQuotes, true];
    else if (text[at] === "\\" && isInQuotes) current.text += text.charAt(++at);
    else if (text[at] === "," && !isInQuotes) values.push({ text: "", isQuoted: false });
    else current.text += text[at];
  }
  if (isInQuotes) throw new FilterError("a double quote is not closed");
  return { values: values.filter((value) => value.isQuoted || value.text !== ""), length: at };
}

/**
 * Parses `A`, `A..B`, `A..`, `..B`, `>A`, `>=A`, `<B` or `<=B`.
 * @param {string} text
 * @param {(text: string) => bigint | undefined} number
 * @returns {Interval | undefined}
 */
function range(text, number) {
  const dots = text.indexOf("..");
  const [sign] = /^(?:[<>]=?)?/.exec(text) ?? [""];
  let from = number(dots < 0 ? text.slice(sign.length) : text.slice(0, dots) || "0");
  let until = from;
  if (dots >= 0) until = dots + 2 === text.length ? ENDLESS : number(text.slice(dots + 2));
  else if (from === undefined) return undefined;
  else if (sign.startsWith(">")) [from, until] = [sign === ">" ? from + 1n : from, ENDLESS];
  else if (sign.startsWith("<")) [from, until] = [0n, sign === "<" ? from - 1n : from];
  return from !== undefined && until !== undefined && from <= until ? { from, until } : undefined;
}

/**
 * Parses a number with a unit into nanoseconds. A whole number without one counts logical steps.
 * @param {string} text
 */
export function duration(text) {
  const [, whole, fraction = "0", unit] = /^([0-9]{1,20})(?:\.([0-9]{1,9}))?([a-zµ]+)$/.exec(text) ?? [];
  const unitNs = UNITS.get(unit);
  const splitsNanosecond = unit === "ns" && text.includes(".");
  if (unitNs === undefined || splitsNanosecond) return integer(text);
  return BigInt(whole) * unitNs + (BigInt(fraction.padEnd(9, "0")) * unitNs) / BILLION;
}
