// The log lines that the page embeds. A line is an index into the columns. A page without logs has none.

import { embedded, firstWhere } from "./dom.js";

/**
 * `logs.rs` describes the fields. Times are microseconds since the start of the run.
 * @typedef {object} Data
 * @property {string[]} sources
 * @property {number[]} source
 * @property {number[]} gap
 * @property {number[]} at
 * @property {string[]} text
 * @property {boolean} isCut
 * @property {(number | null)[][]} cited
 * @property {number} start
 */

/** @type {Data} */
const NONE = { sources: [], source: [], gap: [], at: [], text: [], isCut: false, cited: [], start: 0 };

class Log {
  /** @param {Data} data */
  constructor(data) {
    this.data = data;
    this.count = data.text.length;
    this.hasTimes = data.source.some((source, line) => source > 0 && data.at[line] >= 0);
    /** The name of each source. The first is the harness. */
    this.names = data.sources.map((name, source) => (source === 0 ? "faults" : name));
    /** The position of each line among all lines of the run. An address has this, since a page may embed other lines. */
    this.positions = new Float64Array(this.count);
    for (let line = 0; line < this.count; line++) {
      this.positions[line] = (line > 0 ? this.positions[line - 1] + 1 : 0) + data.gap[line];
    }
    /** The line of each entry of each anomaly's cause. */
    this.cited = data.cited.map((all) => all.map((position) => (position === null ? undefined : this.lineFrom(position))));
  }

  /**
   * Returns the first line at or after a position, if there is one.
   * @param {number} position
   */
  lineFrom(position) {
    const line = firstWhere(this.count, (each) => this.positions[each] >= position);
    return line < this.count ? line : undefined;
  }

  /**
   * Returns the first line at or after a time, in nanoseconds of the run. Lines without a time come last.
   * @param {number} ns
   */
  lineAt(ns) {
    return firstWhere(this.count, (line) => (this.timeOf(line) ?? Infinity) >= ns);
  }

  /**
   * Returns the time of a line in nanoseconds of the run, if it has one.
   * @param {number} line
   */
  timeOf(line) {
    return this.data.at[line] < 0 ? undefined : this.data.at[line] * 1e3;
  }
}

export const log = new Log(document.getElementById("log-data") ? /** @type {Data} */ (embedded("log-data")) : NONE);
