//! A sequence diagram of the packets around one point in time.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::escape::{Escaped, head};
use super::svg::{WIDTH, open};
use crate::lab::net::impairment::{Befell, Sighting, Window};
use crate::node_id::NodeId;

/// The arrows lie between the times on the left and the labels on the right.
const LEFT: f64 = 90.0;
const LABEL_X: f64 = 760.0;
const LABEL_CHARS: usize = 40;
const TOP: f64 = 32.0;
const ROW_HEIGHT: f64 = 14.0;

/// Writes the diagram, if packets were recorded. It is folded unless `is_open`.
pub(super) fn section(page: &mut String, window: Option<&Window>, is_open: bool) {
    let Some(window) = window else { return };
    let _ = writeln!(
        page,
        "<details id=\"packets\"{}><summary>Packets around {}</summary>\n<p class=\"dim\">Each arrow is a packet, and time \
         runs downwards. Thin: delivered. Dashed, with ✗: dropped or held. Thick: delayed, duplicated or corrupted. \
         <code>packets.log</code> has the full record, <code>ordeal report RUN --again --around 12.5s</code> shows another \
         time, and <code>ordeal run --pcap</code> also records unimpaired links.</p>\n{}</details>",
        if is_open { " open" } else { "" },
        moment(window.around_ns),
        draw(window)
    );
}

/// Packets come in bursts, so each gets a row of its own instead of a position proportional to its time.
struct Plane<'a> {
    nodes: Vec<NodeId>,
    packets: &'a [Sighting],
}

fn draw(window: &Window) -> String {
    let packets = &window.packets;
    let nodes: BTreeSet<NodeId> =
        packets.iter().flat_map(|packet| [packet.link.from, packet.link.to]).collect();
    let plane = Plane { nodes: nodes.into_iter().collect(), packets };
    let bottom = y(packets.len());
    let mut svg = open(bottom + 10.0, "packets between nodes, time downwards");
    for &node in &plane.nodes {
        let x = plane.x(node);
        let _ = write!(
            svg,
            "<text class=\"time\" x=\"{x:.0}\" y=\"14\">{node}</text>\
             <line class=\"rule\" x1=\"{x:.0}\" x2=\"{x:.0}\" y1=\"20\" y2=\"{bottom:.0}\"/>"
        );
    }
    let around = plane.y_at(window.around_ns);
    let _ = write!(svg, "<line class=\"around\" x1=\"0\" x2=\"{WIDTH}\" y1=\"{around}\" y2=\"{around}\"/>");
    for (row, packet) in packets.iter().enumerate() {
        plane.arrow(&mut svg, packet, y(row));
    }
    svg + "</svg>"
}

fn y(row: usize) -> f64 {
    TOP + row as f64 * ROW_HEIGHT
}

impl Plane<'_> {
    fn x(&self, node: NodeId) -> f64 {
        let at = self.nodes.iter().position(|&known| known == node).unwrap_or(0);
        LEFT + (LABEL_X - LEFT) * (at as f64 + 0.5) / self.nodes.len() as f64
    }

    /// Returns the position between the packets sent before and after a time.
    fn y_at(&self, ns: u64) -> f64 {
        y(self.packets.partition_point(|packet| packet.at_ns < ns)) - ROW_HEIGHT / 2.0
    }

    fn arrow(&self, svg: &mut String, packet: &Sighting, y: f64) {
        let (class, way) = match packet.befell {
            Befell::Passed => ("passed", 1.0),
            Befell::Late | Befell::Copied | Befell::Changed => ("odd", 1.0),
            Befell::Lost | Befell::Full => ("gone", 0.6),
            Befell::Cut => ("gone", 0.85),
            Befell::Held => ("gone", 0.3),
        };
        let (x, to) = (self.x(packet.link.from), self.x(packet.link.to));
        let end = x + (to - x) * way;
        let arrives = self.y_at(packet.at_ns + packet.wait_us * 1_000).max(y);
        let sign = if way < 1.0 {
            "✗"
        } else if to > x {
            "▸"
        } else {
            "◂"
        };
        let Sighting { link, befell, bytes, carries, number, .. } = packet;
        let _ = write!(
            svg,
            "<g class=\"packet {class}\"><title>{} {link} number {number}: {}, {bytes} bytes, {befell}, {} µs later</title>\
             <line x1=\"{x:.0}\" y1=\"{y:.1}\" x2=\"{end:.0}\" y2=\"{arrives:.1}\"/>\
             <text class=\"time tip\" x=\"{end:.0}\" y=\"{:.1}\">{sign}</text>",
            moment(packet.at_ns),
            Escaped(carries),
            packet.wait_us,
            arrives + 4.0,
        );
        let outcome = if class == "passed" { String::new() } else { format!(" {befell}") };
        let _ = write!(
            svg,
            "<text class=\"lane\" y=\"{0}\">{1}</text><text x=\"{LABEL_X}\" y=\"{0}\">{2}{outcome}</text></g>",
            y + 4.0,
            moment(packet.at_ns),
            Escaped(&head(carries, LABEL_CHARS)),
        );
    }
}

fn moment(ns: u64) -> String {
    format!("{:.4} s", ns as f64 / 1e9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrows_show_the_outcome_of_each_packet() {
        let line = |text: &str| text.parse::<Sighting>().unwrap();
        let packets = vec![
            line("1000000 n1>n2 1 passed 0 60 AppendEntries"),
            line("1500000 n2>n1 1 lost 0 60 AppendEntriesReply"),
            line("2000000 n1>n3 1 late 900000 60 <b>"),
            line("2500000 n3>n1 9 cut 0 60 ack"),
        ];
        let mut page = String::new();
        section(&mut page, Some(&Window { around_ns: 1_500_000, packets }), false);
        for expected in [
            "<details id=\"packets\"><summary>Packets around 0.0015 s",
            "class=\"packet gone\"",
            "AppendEntriesReply lost",
            "class=\"packet odd\"",
            "&lt;b&gt; late",
        ] {
            assert!(page.contains(expected), "{expected} in {page}");
        }
        assert_eq!((page.matches("class=\"packet").count(), page.matches('✗').count()), (4, 3));
        let mut nothing = String::new();
        section(&mut nothing, None, true);
        assert_eq!(nothing, "");
    }
}
