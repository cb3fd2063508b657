//! A report shows no state that is stale or hidden, and writes a history as its file does.

use serde_json::json;

use super::explorer::{history, listed, open, url};
use super::screen::{RELEASE, wait_for_pane};
use crate::support::example::Example;
use crate::support::tab::Tab;

const FILTER_TEXT: &str = "document.getElementById('filter').value";
/// Records the place of each text that is drawn on the plots.
const RECORD_LABELS: &str = "{ window.labels = [];
    const draw = CanvasRenderingContext2D.prototype.fillText;
    CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
      if (this.canvas.id === 'plot') labels.push({ text, y, left: x, right: x + this.measureText(text).width });
      draw.call(this, text, x, y);
    } }";

fn stale_run() -> Option<(Example, Tab)> {
    let mut tab = Tab::new()?;
    let example = Example::unpacked(RELEASE);
    example.run("report runs/stale --again").exits(0);
    tab.resize(1440, 900);
    tab.open(&url(&example.path("runs/stale/report.html")));
    Some((example, tab))
}

#[test]
fn the_filter_box_and_the_address_always_have_the_filter_that_is_in_effect() {
    let Some((_example, mut tab)) = open(&history(false, 0, 1_000_000), "") else { return };
    tab.fill("#filter", "f:read");
    let reads = listed(&mut tab);
    tab.eval("document.getElementById('filter').focus()");
    tab.press(&["Escape"]);
    assert_eq!((tab.eval(FILTER_TEXT), listed(&mut tab)), (json!("f:read"), reads.clone()));

    tab.fill("#filter", "f:read outcome:");
    let link = tab.eval("location.href");
    tab.open(link.as_str().unwrap());
    assert_eq!((tab.eval(FILTER_TEXT), listed(&mut tab)), (json!("f:read"), reads));
}

#[test]
fn each_anomaly_has_its_own_cause_and_logs() {
    let Some((example, mut tab)) = stale_run() else { return };
    let anomalies = example.json("show runs/stale", 0)["anomalies"].clone();
    let first = tab.text("#diagnosis");
    tab.click("#diagnosis a", "first missed");
    wait_for_pane(&mut tab, "log-pane");
    let sources = "document.querySelectorAll('#log-sources [aria-pressed=true]').length";
    assert_eq!(tab.eval(sources), 2);

    tab.press(&["n"]);
    assert_eq!(
        (tab.eval(sources), tab.eval("document.querySelector('#log-rows .chosen')")),
        (json!(4), json!(null))
    );
    let second = tab.text("#diagnosis");
    let cited = &anomalies[1]["operations"][1];
    assert!(second != first && second.contains(&format!("#{cited} by")), "{second}\n{}", anomalies[1]);

    // Its entries stay with it, also in a link.
    tab.click("#diagnosis a", &format!("#{cited} by"));
    let link = tab.eval("location.href");
    tab.open(link.as_str().unwrap());
    assert_eq!(tab.text("#diagnosis"), second);
    assert!(tab.text("#panel .operation").contains(&format!("#{cited} by")));
    tab.press(&["p"]);
    assert_eq!(tab.text("#diagnosis"), first);
}

#[test]
fn overlapping_faults_and_wide_tables_stay_readable() {
    let Some((_example, mut tab)) = stale_run() else { return };
    // The first two partitions overlap.
    tab.eval(RECORD_LABELS);
    tab.fill("#filter", "time:2s..4s");
    let labels = tab.eval("labels.filter((label) => label.text.startsWith('cut n1'))");
    assert_eq!(labels[0]["y"], labels[1]["y"], "{labels}");
    assert!(labels[0]["right"].as_f64() < labels[1]["left"].as_f64(), "{labels}");

    tab.resize(420, 800);
    for pane in ["guarantees", "faults", "counts"] {
        let cramped = tab.eval(&format!(
            "[...document.querySelectorAll('#{pane} td')].filter((cell) => {{ const box = cell.getBoundingClientRect();
               return cell.innerText.length > 30 && box.height > 0 && box.width < 200; }}).map((cell) => cell.innerText)"
        ));
        assert_eq!(cramped, json!([]), "{pane}");
        assert_eq!(
            tab.eval(&format!(
                "{{ const pane = document.getElementById('{pane}'); pane.scrollWidth - pane.clientWidth }}"
            )),
            0,
            "{pane}"
        );
    }
}

#[test]
fn a_heading_and_a_count_read_as_english() {
    let operation = |(process, error): (usize, &str)| {
        let call = format!(":process {process}, :f :write, :value 1");
        format!("{{:type :invoke, {call}}}\n{{:type :fail, {call}, :error {error:?}}}\n")
    };
    let text = String::from_iter(["a", "b", "c", "d", "e", "f", "g"].into_iter().enumerate().map(operation));
    let read =
        "{:type :invoke, :process 9, :f :read, :value nil}\n{:type :ok, :process 9, :f :read, :value nil}\n";
    let Some((_example, mut tab)) = open(&(text + read), "") else { return };
    assert_eq!(tab.text("#error-rows > button"), "show 1 more reason");
    assert!(
        tab.text("h1").ends_with("Valid") && !tab.text(".lead").starts_with("Valid"),
        "{}",
        tab.text("header")
    );
}

#[test]
fn the_failed_operations_of_any_model_are_counted() {
    let text = "{:process 0, :type :invoke, :f :acquire}\n{:process 0, :type :ok, :f :acquire}\n\
                {:process 1, :type :invoke, :f :acquire}\n{:process 1, :type :fail, :f :acquire}\n";
    let example = Example::empty();
    example.write("lock.edn", text);
    let counts = &example.json("check lock.edn --model lock", 0)["counts"];
    assert_eq!((&counts["operations"], &counts["failed"]), (&json!(2), &json!(1)));
    example
        .run("report lock.edn --model lock -o -")
        .exits(0)
        .stdout_has("2 operations: 1 ok, 1 failed, 0 unknown");
}

#[test]
fn times_and_clients_are_written_as_the_file_has_them() {
    for times in [
        ["100", "250", "300", "450"].map(str::to_owned),
        [1, 2, 3, 4].map(|second| format!("\"2027-01-08T10:00:0{second}.450Z\"")),
    ] {
        let [write, written, read, returned] = &times;
        let text = format!(
            "{{:process :alice, :type :invoke, :f :write, :value 1, :time {write}}}
             {{:process :alice, :type :ok, :f :write, :value 1, :time {written}}}
             {{:process :bob, :type :invoke, :f :read, :value nil, :time {read}}}
             {{:process :bob, :type :ok, :f :read, :value 0, :time {returned}}}"
        );
        let Some((example, mut tab)) = open(&text, "--initial 0") else { return };
        let lead = tab.text(".lead");
        assert!(["alice", written.trim_matches('"')].iter().all(|part| lead.contains(part)), "{lead}");
        let table = tab.text("#operation-table tbody");
        assert!(
            table.lines().count() == 2 && table.contains("bob") && table.contains(read.trim_matches('"')),
            "{table}"
        );
        let shown = example.run("show history.edn --initial 0 --limit 9").exits(0).stdout;
        assert_eq!(shown.lines().count(), 3, "the initial value is no operation: {shown}");
        assert!(!example.read("report.html").contains("c4294967295"));
    }
}

#[test]
fn the_operations_of_merged_files_have_their_file_line_and_client() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::empty();
    for (name, row) in [("a.csv", "alice,put,x,1,10,20"), ("b.csv", "bob,get,x,1,30,40")] {
        example.write(name, &format!("client,op,key,value,start,end\n{row}\n"));
    }
    example.run("report a.csv --with b.csv").exits(0);
    tab.open(&url(&example.path("report.html")));
    let table = tab.text("#operation-table tbody");
    assert!(
        ["line 2 of a.csv", "line 2 of b.csv", "alice", "bob"].iter().all(|part| table.contains(part)),
        "{table}"
    );
}

#[test]
fn the_report_of_a_run_is_never_replaced_by_that_of_its_history() {
    let example = Example::unpacked(RELEASE);
    example.run("report runs/stale/history.jsonl --again").exits(0).stdout_has("runs/stale/report.html");
    let page = example.read("runs/stale/report.html");
    assert!(page.contains("id=\"log-data\""));
    for flags in ["--again --key k1", "-o runs/stale/report.html"] {
        example
            .run(&format!("report runs/stale/history.jsonl {flags}"))
            .exits(2)
            .reports_error("the report of a run");
    }
    assert_eq!(example.read("runs/stale/report.html"), page);
    example.run("report runs/stale/history.jsonl -o alone.html").exits(0);
}
