//! When the lines of a file give the order of its events, when the times do, and when neither can be trusted.

use ordeal_history::Verdict::{Invalid, Valid};
use ordeal_history::formats::{Input, Order, Relation};

use super::files::{Files, file};

/// Expands `process type f value time; …` into JSON lines.
fn json(script: &str) -> String {
    let line = |line: &str| {
        let [process, kind, f, value, time] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        format!(
            "{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{f}\",\"value\":{value},\"time\":{time}}}\n"
        )
    };
    script.split("; ").map(line).collect()
}

fn edn(script: &str) -> String {
    json(script).replace("{\"", "{:").replace(",\"", ", :").replace("\":", " ").replace("null", "nil")
}

const READER: &str = "0 invoke write 1 10; 0 ok write 1 20; 0 invoke read null 80; 0 ok read 1 90";
const WRITER: &str = "1 invoke write 2 40; 1 ok write 2 50";

#[test]
fn concatenated_logs_are_ordered_by_their_times() {
    for render in [json, edn] {
        let text = render(READER) + &render(WRITER);
        assert_eq!(file(&text).check(), Ok(Invalid));
        assert_eq!(
            file(&text.replace("process", "client").replace("time", "timestamp")).check(),
            Ok(Invalid)
        );
        assert_eq!(file(&text.replace("time", "at")).columns("time=at").check(), Ok(Invalid));
        let mut by_lines = file(&text);
        by_lines.input.order = Some(Order::Lines);
        assert_eq!(by_lines.check(), Ok(Valid));

        let early_read = render(READER) + &render("1 invoke read null 1; 1 ok read null 2");
        assert_eq!(file(&early_read).check(), Ok(Valid));
    }
}

#[test]
fn the_second_log_may_begin_anywhere_for_every_model() {
    for (model, read, missed, write) in [
        ("kv", "read null", "read null", "write 1"),
        ("counter", "read null", "read 0", "add 1"),
        ("counter-bounds", "read null", "read 0", "add 1"),
        ("list-append", r#"txn [["r",1,null]]"#, r#"txn [["r",1,[]]]"#, r#"txn [["append",1,1]]"#),
    ] {
        let reads = (10..4_000).map(|at| json(&format!("0 invoke {read} {at}0; 0 ok {missed} {at}1")));
        let text = String::from_iter(reads) + &json(&format!("1 invoke {write} 1; 1 ok {write} 2"));
        assert_eq!(file(&text).model(model).check(), Ok(Invalid), "{model}");
    }
}

#[test]
fn a_shared_log_keeps_the_order_of_its_lines_however_late_they_are() {
    // The read was stamped long before it was logged and sent.
    let late = "2 invoke read null 1; 0 invoke write 1 10; 0 ok write 1 20; 1 invoke read null 5; 1 ok read null 30; 2 ok read 1 40";
    assert_eq!(file(&json(late)).check(), Ok(Invalid));
    let sequential = "0 invoke write 1 10; 0 ok write 1 20; 1 invoke read null 19; 1 ok read null 30";
    assert_eq!(file(&edn(sequential)).check(), Ok(Invalid));
    // Jepsen has numbered these lines.
    let text = edn(READER) + &edn(WRITER);
    let numbered = text.lines().enumerate().map(|(at, line)| line.replace('}', &format!(", :index {at}}}")));
    assert_eq!(file(&String::from_iter(numbered)).check(), Ok(Valid));
}

#[test]
fn operations_that_were_logged_whole_are_ordered_by_their_times() {
    let write = "0 invoke write 1 10; 0 ok write 1 20";
    let later = "0 invoke read null 50; 0 ok read 1 60";
    let by_return = format!("{write}; 1 invoke read null 5; 1 ok read null 30; {later}");
    let by_call =
        format!("0 invoke write 1 1; 0 ok write 1 40; 1 invoke read null 5; 1 ok read null 30; {later}");
    for script in [by_return, by_call] {
        assert_eq!((file(&json(&script)).check(), file(&edn(&script)).check()), (Ok(Valid), Ok(Valid)));
    }
}

#[test]
fn times_that_cannot_be_trusted_are_refused() {
    let interleaved = json(&format!("{READER}; {WRITER}; 0 invoke read null 95; 0 ok read 2 96"));
    file(&interleaved).is_refused("line 6, column 1: neither the lines nor the times can be trusted");
    for (order, verdict) in [(Order::Lines, Valid), (Order::Times, Invalid)] {
        let mut files = file(&interleaved);
        files.input.order = Some(order);
        assert_eq!(files.check(), Ok(verdict));
    }
    let namesake = json(READER) + &json(&WRITER.replace("1 ", "0 "));
    file(&namesake).is_refused("can be trusted");
    let mut files = file(&namesake);
    files.input.order = Some(Order::Times);
    files.is_refused("that of process 0 goes backwards");
    file(&json(&format!("{READER}; {WRITER}; 1 invoke read null null"))).is_refused("this line has no time");
    let distant = "2 invoke read null 1735689600000000000; 2 ok read 1 1735689600000000001";
    file(&json(&format!("{distant}; {READER}"))).is_refused("years after another");
}

#[test]
fn the_files_of_one_history_may_differ_in_format_and_share_names() {
    let in_seconds = json(&READER.replace("80", "80.5"));
    let ordeal = r#"{"ordeal-history":2,"model":"key-value"}
{"invoke":{"op":0,"client":0,"key":"register","time_ns":40,"call":{"write":"2"}}}
{"return":{"op":0,"time_ns":50,"ok":"done"}}
"#;
    for texts in [
        [json(READER), edn(&WRITER.replace("1 ", "0 "))],
        [in_seconds, "op,value,start,end\nwrite,2,40,50\n".to_owned()],
        [ordeal.to_owned(), json(READER)],
    ] {
        assert_eq!(Files::of(&texts).check(), Ok(Invalid), "{texts:?}");
    }
    Files::of(&[json(READER), json("1 ok write 2 50")]).is_refused("line 1 of file 2");
}

#[test]
fn files_are_one_history_if_their_clients_differ() {
    let anonymous = |start: u32, end: u32| format!("op,value,start,end\nwrite,2,{start},{end}\n");
    let both = json(&format!("{READER}; {WRITER}"));
    for (texts, relation) in [
        ([json(READER), json(WRITER)], Relation::Parts),
        ([anonymous(1, 5), anonymous(4, 6)], Relation::Parts),
        ([anonymous(1, 5), anonymous(7, 8)], Relation::Doubtful),
        ([json(READER), json(READER)], Relation::Doubtful),
        ([both.clone(), both], Relation::Separate),
    ] {
        let files = texts.each_ref().map(|text| file(text));
        let inputs: Vec<Input> = files.iter().map(|files| files.input.clone()).collect();
        assert_eq!(Relation::of(&inputs), relation, "{texts:?}");
    }
}
