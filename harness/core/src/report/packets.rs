//! A sequence diagram of the packets around one point in time.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::escape::head;
use super::sequence::{Arrow, Diagram, moment};
use crate::lab::net::impairment::{PacketOutcome, PacketRecord, Window};
use crate::plan::NodeNames;

/// The characters of a packet's description, and of its whole label.
const CARRIES_CHARS: usize = 40;
const LABEL_CHARS: usize = 49;

/// Writes the diagram, if packets were recorded. It is folded unless `is_open`.
pub(super) fn section(page: &mut String, window: Option<&Window>, names: &NodeNames, is_open: bool) {
    let Some(Window { packets, around_ns, .. }) = window else { return };
    let nodes = BTreeSet::from_iter(packets.iter().flat_map(|packet| [packet.link.from, packet.link.to]));
    let participants = nodes.iter().map(|&node| names.label(node)).collect();
    let arrows = Vec::from_iter(packets.iter().map(|packet| arrow(packet, names)));
    let diagram = Diagram { participants, arrows: &arrows, around_ns: *around_ns, label_chars: LABEL_CHARS };
    let _ = writeln!(
        page,
        "<details id=\"packets\"{}><summary>Packets around {}</summary>\n<p class=\"dim\">Each arrow is a packet, and time \
         runs downwards. Thin: delivered. Dashed, with ✗: dropped or held. Thick: delayed, duplicated or corrupted. \
         <code>packets.log</code> has the full record, <code>ordeal report RUN --again --around 12.5s</code> shows another \
         time, and <code>ordeal run --pcap</code> also records unimpaired links.</p>\n{}</details>",
        if is_open { " open" } else { "" },
        moment(*around_ns),
        diagram.draw("packets between nodes, time downwards")
    );
}

fn arrow(packet: &PacketRecord, names: &NodeNames) -> Arrow {
    let PacketRecord { at_ns, link, befell: packet_outcome, bytes, carries, number, wait_us } = packet;
    let (class, progress) = match packet_outcome {
        PacketOutcome::Passed => ("passed", 1.0),
        PacketOutcome::Late | PacketOutcome::Copied | PacketOutcome::Changed => ("odd", 1.0),
        PacketOutcome::Lost | PacketOutcome::Full => ("gone", 0.6),
        PacketOutcome::Cut => ("gone", 0.85),
        PacketOutcome::Held => ("gone", 0.3),
    };
    let outcome = if class == "passed" { String::new() } else { format!(" {packet_outcome}") };
    let (from, to) = (names.label(link.from), names.label(link.to));
    Arrow {
        from: from.clone(),
        to: to.clone(),
        sent_ns: *at_ns,
        arrived_ns: at_ns + wait_us * 1_000,
        class,
        progress,
        label: head(carries, CARRIES_CHARS) + &outcome,
        tooltip: format!(
            "{} {from}→{to} number {number}: {carries}, {bytes} bytes, {packet_outcome}, {wait_us} µs later",
            moment(*at_ns)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrows_show_the_outcome_of_each_packet() {
        let line = |text: &str| text.parse::<PacketRecord>().unwrap();
        let packets = vec![
            line("1000000 n1>n2 1 passed 0 60 AppendEntries"),
            line("1500000 n2>n1 1 lost 0 60 AppendEntriesReply"),
            line("2000000 n1>n3 1 late 900000 60 <b>"),
            line("2500000 n3>n1 9 cut 0 60 ack"),
        ];
        let mut page = String::new();
        section(&mut page, Some(&Window { around_ns: 1_500_000, packets }), &NodeNames::default(), false);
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
        section(&mut nothing, None, &NodeNames::default(), true);
        assert_eq!(nothing, "");
    }
}
