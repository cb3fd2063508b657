//! Shared parts of the SVG drawings: the time axis and the fault bands.

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_history::display::Notation;

use super::bands::{BANDS_MAX, Band};
use super::entry::Entry;
use super::markup::Text;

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
/// The longest label of an axis that has the usual number of ticks.
const LABEL_CHARS_MAX: usize = 14;

/// Returns a drawing, with a description for screen readers.
pub(super) fn drawing(height: f64, description: &str, content: &Html) -> Html {
    html! {
        svg viewBox=(format!("0 0 {WIDTH:.0} {height:.0}")) role="img" aria-label=(Text(description)) { (content) }
    }
}

/// Formats a coordinate, to a tenth of a unit.
pub(super) fn rounded(coordinate: f64) -> String {
    format!("{coordinate:.1}")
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
    pub fn draw(self, top: f64, bottom: f64, notation: &Notation) -> Html {
        // Dates and Unix times have long labels.
        let is_long = notation.follows_file() && notation.moment(self.until_ns()).len() > LABEL_CHARS_MAX;
        let ticks_max = if is_long { 3 } else { 8 };
        let step_ns =
            round_step(|step| step > self.length_ns / ticks_max && step >= notation.resolution_ns());
        let digits = 9_usize.saturating_sub(step_ns.ilog10() as usize);
        let label = |time_ns: u64| match notation.time_style() {
            Some(style) => style.format(time_ns),
            None => format!("{:.digits$} s", time_ns as f64 / 1e9),
        };
        html! {
            @for tick in self.from_ns.div_ceil(step_ns)..=self.until_ns() / step_ns {
                @let x = rounded(self.x(tick * step_ns));
                line.tick x1=(x) x2=(x) y1=(top) y2=(bottom) {}
                text.time x=(x) y=(bottom + 17.0) { (Text(label(tick * step_ns))) }
            }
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
    pub fn draw(&self, bottom: f64) -> Html {
        let has_names = self.rows.iter().map(Vec::len).sum::<usize>() <= BANDS_MAX;
        html! {
            @for (at, row) in self.rows.iter().enumerate() {
                @let top = at as f64 * BAND_HEIGHT;
                @let depth = if row[0].is_fault { bottom - top } else { 0.0 };
                g fill={ "var(--" (row[0].color()) ")" } transform={ "translate(0 " (top) ")" } {
                    text.lane y="11" { (Text(head(&row[0].kind, KIND_CHARS))) }
                    @for (left, right) in self.merged(row) {
                        rect.band x=(rounded(left)) width=(rounded(right - left)) height=(depth) {}
                        rect.head x=(rounded(left)) width=(rounded(right - left)) height="14" {}
                    }
                    @if has_names {
                        @for (at, band) in row.iter().enumerate() { (self.name(band, row.get(at + 1).copied())) }
                    }
                }
            }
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

    /// Gives a band a tooltip, and a label if one fits before the next band.
    fn name(&self, band: &Band, next: Option<&Band>) -> Html {
        let (left, right) = self.extent(band);
        let space = next.map_or(right, |next| self.extent(next).0.min(right)) - left - 3.0;
        let chars = (1..).take_while(|&count| f64::from(count) * CHAR <= space).count();
        let label = if chars < 7 { String::new() } else { head(&band.name, chars) };
        html! {
            g {
                title { (Text(band.label())) }
                rect.named x=(rounded(left)) width=(rounded(right - left)) height="14" {}
                text x=(rounded(left + 2.0)) y="11" { (Text(label)) }
            }
        }
    }
}
