//! Jepsen's two performance plots, latency and throughput over time, with faults shaded.

use std::collections::BTreeSet;
use std::fmt::Write;

use ordeal_history::display::Status;

use super::bands::Band;
use super::entry::{Entry, Facts, class};
use super::svg::{Axis, BandRows, LEFT, RIGHT, open, round_step};

const TITLE_HEIGHT: f64 = 34.0;
const LATENCY_HEIGHT: f64 = 200.0;
const THROUGHPUT_HEIGHT: f64 = 140.0;
/// Points are snapped to a grid of this size, which bounds their number.
const GRID: f64 = 3.0;
/// The largest number of intervals for rates, and for quantiles, which need more samples.
const BUCKETS_MAX: usize = 150;
const QUANTILE_BUCKETS_MAX: usize = 40;
/// Fewer intervals are used if they would average fewer operations than this.
const OPERATIONS_PER_BUCKET: usize = 60;
const OUTCOMES: [Status; 3] = [Status::Ok, Status::Failed, Status::Unknown];

pub(super) fn section(page: &mut String, entries: &[&dyn Entry], bands: &[Band]) {
    let completed = || entries.iter().map(|op| op.facts()).filter(|op| op.returned_ns.is_some());
    if completed().next().is_none() {
        return;
    }
    let axis = Axis::around(entries);
    let bands = BandRows::new(axis, bands);
    let buckets = (entries.len() / OPERATIONS_PER_BUCKET).clamp(10, BUCKETS_MAX);
    let latency = Panel {
        axis,
        buckets: buckets.min(QUANTILE_BUCKETS_MAX),
        top: bands.height() + TITLE_HEIGHT,
        height: LATENCY_HEIGHT,
    };
    let throughput = Panel { top: latency.y(0.0) + TITLE_HEIGHT, height: THROUGHPUT_HEIGHT, axis, buckets };
    let bottom = throughput.y(0.0);
    page.push_str("<h2>Latency and throughput</h2>\n");
    page.push_str(&open(bottom + 22.0, "latency and throughput over time, with faults shaded"));
    bands.draw(page, bottom);
    axis.draw(page, bands.height(), bottom);
    latency.latency(page, &completed());
    throughput.throughput(page, &completed());
    page.push_str("</svg>\n");
}

#[derive(Clone, Copy)]
struct Panel {
    axis: Axis,
    buckets: usize,
    top: f64,
    height: f64,
}

impl Panel {
    /// Draws one point per operation on a logarithmic scale, and quantiles of the successful ones.
    fn latency<'a>(self, svg: &mut String, ops: &(impl Iterator<Item = Facts<'a>> + Clone)) {
        let latency_ns = |op: Facts<'_>| (op.end_ns() - op.invoked_ns).max(1);
        let decades = || ops.clone().map(|op| latency_ns(op).ilog10());
        let (low, high) = (decades().min().unwrap_or(0), decades().max().unwrap_or(0) + 1);
        let scale = |log: f64| (log - f64::from(low)) / f64::from(high - low);
        let legend = ["ok", "failed", "unknown", "p50", "p99"];
        self.begin(svg, "latency", "Latency, by time of invocation", &legend);
        for decade in low..=high {
            let unit = (decade / 3).min(3);
            let label =
                format!("{} {}", 10_u64.pow(decade - 3 * unit), ["ns", "µs", "ms", "s"][unit as usize]);
            self.rule(svg, scale(decade.into()), &label);
        }
        let fraction = |ns: u64| scale((ns as f64).log10());
        for status in OUTCOMES {
            let point =
                |op: Facts<'_>| (snap(self.axis.x(op.invoked_ns)), snap(self.y(fraction(latency_ns(op)))));
            let points: BTreeSet<(i32, i32)> =
                ops.clone().filter(|op| op.status == status).map(point).collect();
            let path: String = points.iter().map(|(x, y)| format!("M{x} {y}h0")).collect();
            let _ = write!(svg, "<path class=\"points {}\" d=\"{path}\"/>", class(status));
        }
        let mut buckets = vec![Vec::new(); self.buckets];
        for op in ops.clone().filter(|op| op.status == Status::Ok) {
            buckets[self.axis.bucket(op.invoked_ns, self.buckets)].push(latency_ns(op));
        }
        buckets.iter_mut().for_each(|bucket| bucket.sort_unstable());
        for (name, percent) in [("p50", 50), ("p99", 99)] {
            let quantiles = buckets.iter().map(|bucket| bucket.get(bucket.len() * percent / 100).copied());
            self.line(svg, name, quantiles.map(|ns| ns.map(fraction)));
        }
        svg.push_str("</g>");
    }

    fn throughput<'a>(self, svg: &mut String, ops: &(impl Iterator<Item = Facts<'a>> + Clone)) {
        let rates = OUTCOMES.map(|status| {
            let mut rates = vec![0.0; self.buckets];
            for op in ops.clone().filter(|op| op.status == status) {
                rates[self.axis.bucket(op.end_ns(), self.buckets)] +=
                    self.buckets as f64 / self.axis.seconds();
            }
            rates
        });
        let peak = rates.iter().flatten().copied().fold(1.0, f64::max);
        let step = round_step(|step| step as f64 * 4.0 >= peak);
        let ceiling = (peak / step as f64).ceil() * step as f64;
        self.begin(svg, "throughput", "Throughput, by time of completion", &OUTCOMES.map(class));
        for rate in (0..=4).map(|tick| f64::from(tick) * step as f64).filter(|&rate| rate <= ceiling) {
            self.rule(svg, rate / ceiling, &format!("{rate}/s"));
        }
        for (status, rates) in OUTCOMES.into_iter().zip(&rates).rev() {
            if rates.iter().any(|&rate| rate > 0.0) {
                self.line(svg, class(status), rates.iter().map(|rate| Some(rate / ceiling)));
            }
        }
        svg.push_str("</g>");
    }

    fn y(self, fraction: f64) -> f64 {
        self.top + self.height * (1.0 - fraction)
    }

    /// Opens the panel's group, and writes its title and legend.
    fn begin(self, svg: &mut String, id: &str, title: &str, series: &[&str]) {
        let y = self.top - 9.0;
        let _ = write!(
            svg,
            "<g id=\"{id}\" class=\"plot\"><text class=\"name\" x=\"{LEFT}\" y=\"{y}\">{title}</text>"
        );
        for (at, name) in series.iter().enumerate() {
            let x = RIGHT - 90.0 * (series.len() - at) as f64;
            let _ = write!(
                svg,
                "<path class=\"{name}\" d=\"M{x} {}h18\"/><text x=\"{}\" y=\"{y}\">{name}</text>",
                y - 4.0,
                x + 24.0
            );
        }
    }

    fn rule(self, svg: &mut String, fraction: f64, label: &str) {
        let y = self.y(fraction);
        let _ = write!(
            svg,
            "<line class=\"rule\" x1=\"{LEFT}\" x2=\"{RIGHT}\" y1=\"{y:.0}\" y2=\"{y:.0}\"/>\
             <text class=\"lane\" x=\"{}\" y=\"{:.0}\" text-anchor=\"end\">{label}</text>",
            LEFT - 6.0,
            y + 3.0,
        );
    }

    /// Draws one value per bucket. A bucket without a value interrupts the line.
    fn line(self, svg: &mut String, class: &str, fractions: impl Iterator<Item = Option<f64>>) {
        let _ = write!(svg, "<path class=\"series {class}\" d=\"");
        let mut command = 'M';
        for (at, fraction) in fractions.enumerate() {
            if let Some(fraction) = fraction {
                let x = LEFT + (RIGHT - LEFT) * (at as f64 + 0.5) / self.buckets as f64;
                let _ = write!(svg, "{command}{x:.0} {:.1}", self.y(fraction));
            }
            command = if fraction.is_some() { 'L' } else { 'M' };
        }
        svg.push_str("\"/>");
    }
}

#[expect(clippy::cast_possible_truncation, reason = "coordinates lie within the drawing")]
fn snap(coordinate: f64) -> i32 {
    ((coordinate / GRID).round() * GRID) as i32
}
