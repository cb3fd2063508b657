//! A space–time diagram: nodes stand side by side, time goes down, and each packet is an arrow that says what became of it. Of the few
//! packets around one moment, so that it stays small however many were sent.

use std::collections::BTreeSet;
use std::fmt::Write;

use ordeal_client::wire::NodeId;

use super::escape::Escaped;
use super::svg::{WIDTH, open};
use crate::lab::net::impairment::{Befell, Sighting, Window};

/// Room for the times.
const LEFT: f64 = 90.0;
/// Room for the names of the nodes.
const TOP: f64 = 24.0;
/// Of an arrow on average, and of the whole.
const ARROW_HEIGHT: f64 = 8.0;
const HEIGHT_MAX: f64 = 1_400.0;
const HEIGHT_MIN: f64 = 160.0;
/// Between two labels, and between two times.
const LABEL_HEIGHT: f64 = 12.0;
const TICKS: u32 = 8;

/// The section; nothing where no packet was recorded.
pub(super) fn section(page: &mut String, window: Option<&Window>) {
    let Some(window) = window else { return };
    let _ = write!(
        page,
        "<h2>Packets around {}</h2>\n<p class=\"dim\">Nodes side by side, time downwards; each arrow is a packet between two of them. Thin: \
         it went on. Dashed, with an ✗: it never arrived, as it was lost, or the link was cut. Thick: late, doubled or changed. All that was \
         recorded lies in <code>packets.log</code> of the run; <code>ordeal report RUN --again --around 12.5s</code> shows another \
         moment, and <code>ordeal run --pcap</code> records all packets, not only those under treatment.</p>\n{}\n",
        moment(window.around_ns),
        draw(window)
    );
}

/// Where time and nodes stand.
struct Plane {
    nodes: Vec<NodeId>,
    from_ns: u64,
    until_ns: u64,
    height: f64,
}

fn draw(window: &Window) -> String {
    let packets = &window.packets;
    let nodes: BTreeSet<NodeId> =
        packets.iter().flat_map(|packet| [packet.link.from, packet.link.to]).collect();
    let from_ns = packets.first().map_or(0, |first| first.at_ns);
    let until_ns = packets.last().map_or(0, |last| last.at_ns).max(from_ns + 1_000);
    let height = (packets.len() as f64 * ARROW_HEIGHT).clamp(HEIGHT_MIN, HEIGHT_MAX);
    let plane = Plane { nodes: nodes.into_iter().collect(), from_ns, until_ns, height };
    let mut svg = open(TOP + height + 10.0, "packets between nodes, time downwards");
    plane.frame(&mut svg, window.around_ns);
    let mut labelled = f64::MIN;
    for packet in packets {
        let y = plane.y(packet.at_ns);
        // Labels that would lie upon each other are left out; the title of each arrow has all.
        let is_labelled = y - labelled >= LABEL_HEIGHT && packet.carries != "ack";
        if is_labelled {
            labelled = y;
        }
        plane.arrow(&mut svg, packet, is_labelled);
    }
    svg + "</svg>"
}

impl Plane {
    fn x(&self, node: NodeId) -> f64 {
        let at = self.nodes.iter().position(|&known| known == node).unwrap_or(0);
        LEFT + (WIDTH - LEFT) * (at as f64 + 0.5) / self.nodes.len() as f64
    }

    /// What comes later than the window stands at its lower edge.
    fn y(&self, ns: u64) -> f64 {
        let inside = ns.clamp(self.from_ns, self.until_ns) - self.from_ns;
        TOP + self.height * inside as f64 / (self.until_ns - self.from_ns) as f64
    }

    fn frame(&self, svg: &mut String, around_ns: u64) {
        let bottom = TOP + self.height;
        for &node in &self.nodes {
            let x = self.x(node);
            let _ = write!(
                svg,
                "<text class=\"time\" x=\"{x:.0}\" y=\"14\">{node}</text>\
                 <line class=\"rule\" x1=\"{x:.0}\" x2=\"{x:.0}\" y1=\"{TOP:.0}\" y2=\"{bottom:.0}\"/>"
            );
        }
        let step = (self.until_ns - self.from_ns) / u64::from(TICKS);
        for tick in 0..=u64::from(TICKS) {
            let at_ns = self.from_ns + tick * step;
            let _ = write!(
                svg,
                "<text class=\"lane\" x=\"0\" y=\"{:.0}\">{}</text>",
                self.y(at_ns) + 4.0,
                moment(at_ns)
            );
        }
        if (self.from_ns..=self.until_ns).contains(&around_ns) {
            let y = self.y(around_ns);
            let _ = write!(
                svg,
                "<line class=\"around\" x1=\"{LEFT:.0}\" x2=\"{WIDTH:.0}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>"
            );
        }
    }

    fn arrow(&self, svg: &mut String, packet: &Sighting, is_labelled: bool) {
        let (class, way) = match packet.befell {
            Befell::Passed => ("passed", 1.0),
            Befell::Late | Befell::Copied | Befell::Changed => ("odd", 1.0),
            Befell::Lost | Befell::Full => ("gone", 0.6),
            Befell::Cut => ("gone", 0.85),
            Befell::Held => ("gone", 0.3),
        };
        let (x, to, y) = (self.x(packet.link.from), self.x(packet.link.to), self.y(packet.at_ns));
        let end = x + (to - x) * way;
        let arrives = self.y(packet.at_ns + packet.wait_us * 1_000);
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
             <text class=\"time\" x=\"{end:.0}\" y=\"{:.1}\">{sign}</text>",
            moment(packet.at_ns),
            Escaped(carries),
            packet.wait_us,
            arrives + 4.0,
        );
        if is_labelled || class != "passed" {
            let words = if class == "passed" { carries.clone() } else { format!("{carries} {befell}") };
            let _ = write!(
                svg,
                "<text x=\"{:.0}\" y=\"{:.1}\">{}</text>",
                x.min(end) + 8.0,
                y - 2.0,
                Escaped(&words)
            );
        }
        svg.push_str("</g>");
    }
}

fn moment(ns: u64) -> String {
    format!("{:.4} s", ns as f64 / 1e9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrows_say_what_became_of_packets() {
        let line = |text: &str| text.parse::<Sighting>().unwrap();
        let packets = vec![
            line("1000000 n1>n2 1 passed 0 60 AppendEntries"),
            line("1500000 n2>n1 1 lost 0 60 AppendEntriesReply"),
            line("2000000 n1>n3 1 late 900000 60 <b>"),
            line("2500000 n3>n1 9 cut 0 60 ack"),
        ];
        let mut page = String::new();
        section(&mut page, Some(&Window { around_ns: 1_500_000, packets }));
        for expected in [
            "Packets around 0.0015 s",
            "class=\"packet gone\"",
            "AppendEntriesReply lost",
            "class=\"packet odd\"",
            "&lt;b&gt; late",
        ] {
            assert!(page.contains(expected), "{expected} in {page}");
        }
        assert_eq!((page.matches("class=\"packet").count(), page.matches('✗').count()), (4, 3));
        let mut nothing = String::new();
        section(&mut nothing, None);
        assert_eq!(nothing, "");
    }
}
