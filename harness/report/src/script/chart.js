// A canvas with time on its horizontal axis. Charts of the same range and width line up with each other.

import { color } from "./dom.js";
import { state } from "./state.js";

/** The margins for labels. */
export const LEFT = 92;
export const RIGHT = 16;
const ROW = 16;
const ROWS_MAX = 14;
const FONT = "12px system-ui, sans-serif";

/** Returns the interval that the filter asks for, or else that of the whole history. */
export function filteredTimes() {
  const { length } = state.history;
  const [from, until] = state.selection.times ?? [0, length];
  return until > from && from < length && until > 0 ? [Math.max(0, from), Math.min(length, until)] : [0, length];
}

/** Returns the kinds of faults and episodes, each of which gets a row. */
export function bandKinds() {
  const bands = [...state.history.data.bands];
  bands.sort((one, other) => Number(one.isFault) - Number(other.isFault) || one.kind.localeCompare(other.kind));
  return [...new Set(bands.map((band) => band.kind))].slice(0, ROWS_MAX);
}

/** @param {string[]} kinds */
export function bandsHeight(kinds) {
  return kinds.length * ROW;
}

export class Chart {
  /**
   * Clears a canvas, and fits it to its parent.
   * @param {HTMLElement} element
   * @param {number} height
   * @param {number[]} times
   */
  constructor(element, height, [from, until]) {
    const canvas = /** @type {HTMLCanvasElement} */ (element);
    const ratio = devicePixelRatio;
    this.from = from;
    this.until = until;
    this.width = Math.max(240, canvas.parentElement?.clientWidth ?? 0);
    this.right = this.width - RIGHT;
    canvas.style.height = `${height}px`;
    canvas.width = Math.round(this.width * ratio);
    canvas.height = Math.round(height * ratio);
    this.pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    this.pen.setTransform(ratio, 0, 0, ratio, 0, 0);
    this.pen.font = FONT;
    this.pen.textBaseline = "middle";
    this.box(0, 0, this.width, height, color("card"));
  }

  /** @param {number} ns */
  x(ns) {
    return LEFT + Math.min(1, Math.max(0, (ns - this.from) / (this.until - this.from))) * (this.right - LEFT);
  }

  /** @param {number} x */
  timeAt(x) {
    return this.from + Math.min(1, Math.max(0, (x - LEFT) / (this.right - LEFT))) * (this.until - this.from);
  }

  /** @type {(x: number, y: number, width: number, height: number, fill: string, alpha?: number) => void} */
  box(x, y, width, height, fill, alpha = 1) {
    this.pen.globalAlpha = alpha;
    this.pen.fillStyle = fill;
    this.pen.fillRect(x, y, width, height);
    this.pen.globalAlpha = 1;
  }

  /**
   * Writes text, shortened to `room` pixels.
   * @type {(text: string, x: number, y: number, style?: { align?: CanvasTextAlign, fill?: string, room?: number, isBold?: boolean }) => void}
   */
  text(text, x, y, { align = "left", fill = "dim", room = Infinity, isBold = false } = {}) {
    const { pen } = this;
    pen.font = isBold ? `bold ${FONT}` : FONT;
    let shown = text;
    for (let length = text.length; pen.measureText(shown).width > room && length > 0; length = Math.floor(length * 0.9)) {
      shown = `${text.slice(0, length - 1)}…`;
    }
    pen.textAlign = align;
    pen.fillStyle = color(fill);
    pen.fillText(shown, x, y);
  }

  /** @type {(y: number, label: string) => void} */
  rule(y, label) {
    this.box(LEFT, Math.round(y), this.right - LEFT, 1, color("rule"));
    this.text(label, LEFT - 8, y, { align: "right", room: LEFT - 12 });
  }

  /**
   * Draws the grid of times, labelled below `bottom`.
   * @type {(top: number, bottom: number) => void}
   */
  axis(top, bottom) {
    for (const { at, label } of state.history.ticks(this.from, this.until, this.right - LEFT)) {
      const x = Math.round(this.x(at));
      this.box(x, top, 1, bottom - top, color("rule"));
      this.text(label, x, bottom + 13, { align: x > this.right - 30 ? "right" : "center" });
    }
  }

  /**
   * Shades the times at which any fault was active.
   * @type {(top: number, bottom: number) => void}
   */
  shadeFaults(top, bottom) {
    const { pen } = this;
    pen.beginPath();
    for (const band of state.history.faults) {
      if (band.from > this.until || (band.until ?? Infinity) < this.from) continue;
      pen.rect(this.x(band.from), top, Math.max(1, this.x(band.until ?? Infinity) - this.x(band.from)), bottom - top);
    }
    pen.globalAlpha = 0.1;
    pen.fillStyle = color("fault");
    pen.fill();
    pen.globalAlpha = 1;
  }

  /**
   * Draws a row of named bands for each kind.
   * @type {(kinds: string[], top: number) => void}
   */
  bands(kinds, top) {
    kinds.forEach((kind, row) => {
      const y = top + row * ROW;
      const bands = state.history.data.bands.filter((band) => band.kind === kind);
      const fill = color(bands[0].color);
      this.text(kind, LEFT - 8, y + ROW / 2, { align: "right", room: LEFT - 12 });
      const shown = bands.filter((band) => band.from <= this.until && (band.until ?? Infinity) >= this.from);
      shown.sort((one, other) => one.from - other.from);
      shown.forEach((band, place) => {
        const left = this.x(band.from);
        const right = this.x(band.until ?? Infinity);
        this.box(left, y, right - left, ROW, color("card"));
        this.box(left, y + 1, Math.max(1.5, right - left - 1), ROW - 2, fill, 0.42);
        // The next one may begin inside it, and is drawn over it.
        const room = Math.min(right, this.x(shown[place + 1]?.from ?? Infinity)) - left - 8;
        if (room > 36) this.text(band.name, left + 4, y + ROW / 2, { fill: "fg", room });
      });
    });
  }

  /**
   * Draws a line at each anomaly and crash. They are named above `top` as far as there is room.
   * @type {(top: number, bottom: number) => void}
   */
  failures(top, bottom) {
    const { culprits, at, data } = state.history;
    const anomalies = culprits.flatMap((op, index) => (op < 0 ? [] : [{ at: at[op], text: data.failing[index].title }]));
    /** @type {[number, number][]} */
    const taken = [];
    for (const mark of [...anomalies.slice(0, 1), ...data.marks, ...anomalies.slice(1)]) {
      if (mark.at < this.from || mark.at > this.until) continue;
      const x = this.x(mark.at);
      // Many lines would hide the plots.
      this.box(x - 1, top - 2, 2, taken.length === 0 || data.marks.includes(mark) ? bottom - top : 8, color("fail"));
      const room = Math.min(280, this.pen.measureText(mark.text).width * 1.2 + 20);
      const left = Math.min(Math.max(LEFT, x - room / 2), this.right - room);
      if (taken.some(([from, until]) => left < until && left + room > from)) continue;
      taken.push([left, left + room]);
      this.text(`✗ ${mark.text}`, left + room / 2, top - 8, { align: "center", fill: "fail", room, isBold: true });
    }
  }

  /**
   * Joins points. One that is not a number interrupts the line.
   * @type {(xs: number[], ys: number[], stroke: string, isDashed: boolean) => void}
   */
  line(xs, ys, stroke, isDashed) {
    const { pen } = this;
    pen.beginPath();
    xs.forEach((x, index) => {
      if (Number.isNaN(ys[index])) return;
      // A point between two gaps still shows.
      if (index === 0 || Number.isNaN(ys[index - 1])) pen.moveTo(x - 2, ys[index]);
      pen.lineTo(x, ys[index]);
    });
    pen.strokeStyle = stroke;
    pen.lineWidth = isDashed ? 1.2 : 1.8;
    pen.lineJoin = "round";
    pen.setLineDash(isDashed ? [4, 3] : []);
    pen.stroke();
    pen.setLineDash([]);
  }
}
