//! Shared parts of the SVG drawings: the time axis and the fault bands.

use std::fmt::Write;

use ordeal_base::text::head;
use ordeal_output::escape::Escaped;

use super::bands::{BANDS_MAX, Band};
use super::entry::Entry;

/// The width of a drawing in its own units. The page scales it.
pub(super) const WIDTH: f64 = 1100.0;
/// The ends of the time axis. The margins hold labels.
const LEFT: f64 = 84.0;
const RIGHT: f64 = WIDTH - 24.0;
/// The width of one character.
const CHAR: f64 = 6.7;
const BAND_HEIGHT: f64 = 16.0;
const BAND_ROWS_MAX: usize = 20;
const KIND_CHARS: usize = 12;

/// Opens a drawing, with a description for screen readers.
pub(super) fn open(height: f64, description: &str) -> String {
    format!(
        "<svg viewBox=\"0 0 {WIDTH:.0} {height:.0}\" role=\"img\" aria-label=\"{}\">",
        Escaped(description)
    )
}

/// Returns the smallest of 1, 2, 5, 10, 20, … that is large enough.
fn round_step(is_enough: impl Fn(u64) -> bool) -> u64 {
    let mut steps = (0..=18).flat_map(|power| [1, 2, 5].map(|factor| factor * 10_u64.pow(power)));
    steps.find(|&step| is_enough(step)).unwrap_or(u64::MAX)
}

/// Maps an interval of time to horizontal positions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Axis {
    from_ns: u64,
    /// Never zero.
    length_ns: u64,
}

impl Axis {
    /// Spans the given operations.
    pub fn around(entries: &[&dyn Entry]) -> Self {
        let from_ns = entries.iter().map(|op| op.facts().invoked_ns).min().unwrap_or(0);
        let until_ns = entries.iter().map(|op| op.facts().end_ns()).max().unwrap_or(0);
        Axis { from_ns, length_ns: (until_ns - from_ns).max(1) }
    }

    /// Returns the position of a time, clamped to the axis.
    pub fn x(self, ns: u64) -> f64 {
        LEFT + (RIGHT - LEFT) * self.offset_ns(ns) as f64 / self.length_ns as f64
    }

    /// Draws vertical grid lines, labelled below `bottom`.
    pub fn draw(self, svg: &mut String, top: f64, bottom: f64) {
        let step_ns = round_step(|step| step > self.length_ns / 8);
        let digits = 9_usize.saturating_sub(step_ns.ilog10() as usize);
        for tick in self.from_ns.div_ceil(step_ns)..=self.until_ns() / step_ns {
            let x = self.x(tick * step_ns);
            let _ = write!(
                svg,
                "<line class=\"tick\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{top:.0}\" y2=\"{bottom:.0}\"/>\
                 <text class=\"time\" x=\"{x:.1}\" y=\"{:.0}\">{:.digits$} s</text>",
                bottom + 17.0,
                (tick * step_ns) as f64 / 1e9,
            );
        }
    }

    fn until_ns(self) -> u64 {
        self.from_ns.saturating_add(self.length_ns)
    }

    fn offset_ns(self, ns: u64) -> u64 {
        ns.saturating_sub(self.from_ns).min(self.length_ns)
    }
}

/// The faults within an axis, with one row for each kind that occurs.
pub(super) struct BandRows<'a> {
    axis: Axis,
    rows: Vec<Vec<&'a Band>>,
}

impl<'a> BandRows<'a> {
    pub fn new(axis: Axis, bands: &'a [Band]) -> Self {
        let is_visible = |band: &&Band| {
            band.from_ns <= axis.until_ns() && band.until_ns.is_none_or(|ns| ns >= axis.from_ns)
        };
        let mut visible: Vec<&Band> = bands.iter().filter(is_visible).collect();
        visible.sort_by_key(|band| (band.is_fault, &band.kind, band.from_ns));
        let rows = visible.chunk_by(|one, other| one.kind == other.kind).take(BAND_ROWS_MAX);
        BandRows { axis, rows: rows.map(<[_]>::to_vec).collect() }
    }

    pub fn height(&self) -> f64 {
        self.rows.len() as f64 * BAND_HEIGHT + 4.0
    }

    /// Draws the rows, and shades each fault down to `bottom`.
    pub fn draw(&self, svg: &mut String, bottom: f64) {
        let has_names = self.rows.iter().map(Vec::len).sum::<usize>() <= BANDS_MAX;
        for (at, row) in self.rows.iter().enumerate() {
            let top = at as f64 * BAND_HEIGHT;
            let _ = write!(
                svg,
                "<g fill=\"var(--{})\" transform=\"translate(0 {top})\"><text class=\"lane\" y=\"11\">{}</text>",
                row[0].color(),
                Escaped(&head(&row[0].kind, KIND_CHARS)),
            );
            let depth = if row[0].is_fault { bottom - top } else { 0.0 };
            for (left, right) in self.merged(row) {
                let rect = format!("x=\"{left:.1}\" width=\"{:.1}\"", right - left);
                let _ = write!(
                    svg,
                    "<rect class=\"band\" {rect} height=\"{depth:.0}\"/><rect class=\"head\" {rect} height=\"14\"/>"
                );
            }
            if has_names {
                self.names(svg, row);
            }
            svg.push_str("</g>");
        }
    }

    fn extent(&self, band: &Band) -> (f64, f64) {
        let left = self.axis.x(band.from_ns);
        (left, self.axis.x(band.until_ns.unwrap_or(u64::MAX)).max(left + 1.0))
    }

    /// Merges overlapping bands, so that shading is even and its size does not grow with the number of
    /// faults.
    fn merged(&self, row: &[&Band]) -> Vec<(f64, f64)> {
        let mut extents: Vec<(f64, f64)> = Vec::new();
        for (left, right) in row.iter().map(|band| self.extent(band)) {
            match extents.last_mut().filter(|last| left <= last.1) {
                Some(last) => last.1 = last.1.max(right),
                None => extents.push((left, right)),
            }
        }
        extents
    }

    /// Gives each band a tooltip, and a label if one fits before the next band.
    fn names(&self, svg: &mut String, row: &[&Band]) {
        for (at, band) in row.iter().enumerate() {
            let (left, right) = self.extent(band);
            let space = row.get(at + 1).map_or(right, |next| self.extent(next).0.min(right)) - left - 3.0;
            let chars = (1..).take_while(|&count| f64::from(count) * CHAR <= space).count();
            let label = if chars < 7 { String::new() } else { head(&band.name, chars) };
            let _ = write!(
                svg,
                "<g><title>{}</title><rect class=\"named\" x=\"{left:.1}\" width=\"{:.1}\" height=\"14\"/>\
                 <text x=\"{:.1}\" y=\"11\">{}</text></g>",
                Escaped(&band.label()),
                right - left,
                left + 2.0,
                Escaped(&label),
            );
        }
    }
}
