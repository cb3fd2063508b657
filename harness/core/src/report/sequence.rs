//! Draws a sequence diagram: a column for each participant, and time running downwards.
//!
//! Messages come in bursts, so each gets a row of its own instead of a position proportional to its time.

use std::fmt::Write;

use super::escape::{Escaped, head};
use super::svg::{CHAR, WIDTH, open};

/// The arrows lie between the times on the left and the labels on the right.
const LEFT: f64 = 90.0;
const TOP: f64 = 32.0;
const ROW_HEIGHT: f64 = 14.0;

pub(super) struct Diagram<'a> {
    pub participants: Vec<String>,
    /// By the time of sending.
    pub arrows: &'a [Arrow],
    /// The time that a horizontal line marks.
    pub around_ns: u64,
    /// The width of the labels, in characters.
    pub label_chars: usize,
}

pub(super) struct Arrow {
    pub from: String,
    pub to: String,
    pub sent_ns: u64,
    pub arrived_ns: u64,
    /// The CSS classes: `passed`, `odd` or `gone`, and perhaps `shows`.
    pub class: &'static str,
    /// The fraction of the distance that the message travelled.
    pub progress: f64,
    pub label: String,
    pub tooltip: String,
}

impl Diagram<'_> {
    pub fn draw(&self, description: &str) -> String {
        let bottom = y(self.arrows.len());
        let mut svg = open(bottom + 10.0, description);
        let column = (self.label_x() - LEFT) / self.participants.len() as f64;
        let name_chars = (1..).take_while(|&count| f64::from(count) * CHAR <= column).count();
        for name in &self.participants {
            let _ = write!(
                svg,
                "<text class=\"time\" x=\"{x:.0}\" y=\"14\">{}</text>\
                 <line class=\"rule\" x1=\"{x:.0}\" x2=\"{x:.0}\" y1=\"20\" y2=\"{bottom:.0}\"/>",
                Escaped(&head(name, name_chars)),
                x = self.x(name),
            );
        }
        let around = self.y_at(self.around_ns);
        let _ =
            write!(svg, "<line class=\"around\" x1=\"0\" x2=\"{WIDTH}\" y1=\"{around}\" y2=\"{around}\"/>");
        for (row, arrow) in self.arrows.iter().enumerate() {
            self.arrow(&mut svg, arrow, y(row));
        }
        svg + "</svg>"
    }

    fn label_x(&self) -> f64 {
        WIDTH - 8.0 - self.label_chars as f64 * CHAR
    }

    fn x(&self, name: &str) -> f64 {
        let at = self.participants.iter().position(|participant| participant == name).unwrap_or(0);
        LEFT + (self.label_x() - LEFT) * (at as f64 + 0.5) / self.participants.len() as f64
    }

    /// Returns the position between the messages sent before and after a time.
    fn y_at(&self, ns: u64) -> f64 {
        y(self.arrows.partition_point(|arrow| arrow.sent_ns < ns)) - ROW_HEIGHT / 2.0
    }

    fn arrow(&self, svg: &mut String, arrow: &Arrow, y: f64) {
        let (x, to) = (self.x(&arrow.from), self.x(&arrow.to));
        let (end, arrives) = (x + (to - x) * arrow.progress, self.y_at(arrow.arrived_ns).max(y));
        let sign = match to > x {
            _ if arrow.progress < 1.0 => "✗",
            true => "▸",
            false => "◂",
        };
        let _ = write!(
            svg,
            "<g class=\"packet {}\"><title>{}</title>\
             <line x1=\"{x:.0}\" y1=\"{y:.1}\" x2=\"{end:.0}\" y2=\"{arrives:.1}\"/>\
             <text class=\"time tip\" x=\"{end:.0}\" y=\"{:.1}\">{sign}</text>\
             <text class=\"lane\" y=\"{row}\">{}</text><text x=\"{:.0}\" y=\"{row}\">{}</text></g>",
            arrow.class,
            Escaped(&arrow.tooltip),
            arrives + 4.0,
            moment(arrow.sent_ns),
            self.label_x(),
            Escaped(&head(&arrow.label, self.label_chars)),
            row = y + 4.0,
        );
    }
}

pub(super) fn moment(ns: u64) -> String {
    format!("{:.4} s", ns as f64 / 1e9)
}

fn y(row: usize) -> f64 {
    TOP + row as f64 * ROW_HEIGHT
}
