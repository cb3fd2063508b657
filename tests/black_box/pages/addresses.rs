//! The view of a report in Chromium: where the Cause leads, and that an address, Back and Forward restore it.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::screen::{RELEASE, assert_seen, wait_for_pane};
use super::serve::Server;
use crate::support::example::Example;
use crate::support::tab::Tab;

/// Returns what a reader sees of the view, in all panes. A change of the layout takes a frame to be drawn.
const VIEW: &str = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))).then(() => {
    const all = (selector) => [...document.querySelectorAll(selector)];
    const text = (selector) => all(selector).map((it) => it.textContent);
    const { range, cursor, laneNames, culprit, pinnedInView } = document.getElementById('picture').dataset;
    return { address: location.hash, range, cursor, laneNames, culprit, pinnedInView, theme: getComputedStyle(document.body).color,
       pane: text('#tabs [aria-selected=true]'), operation: text('#panel .operation td'), lines: text('#log-rows div'),
       marked: text('#log-rows .chosen'), sources: text('#log-sources [aria-pressed=true]'), rows: text('#operation-table td.id'),
       proof: text('#proof > :not([hidden]) h2'), height: document.getElementById('lanes').offsetHeight,
       inputs: all('input, select').map((it) => [it.value, it.checked]) }; })";

/// Gives each node a line for every millisecond. n1 also warns in the half second before the stale read, which is at
/// 2.474 s and follows a partition at 2.104 s. It has warned once long before.
fn write_dense_logs(run: &Path) {
    for node in ["n1", "n2", "n3"] {
        let mut log = String::new();
        let mut times = "ordeal-log-times 1 0\n".to_owned();
        for ms in 0..8_000_u64 {
            writeln!(times, "{} {}", log.len(), ms * 1_000_000).unwrap();
            let warns = node == "n1" && (ms == 400 || (ms % 20 == 0 && (2_200..2_700).contains(&ms)));
            let text = if warns { "WARN the lease has expired" } else { "served a request" };
            writeln!(log, "{text} at {ms} {}", "and so on ".repeat(8)).unwrap();
        }
        fs::write(run.join(format!("nodes/{node}/log")), log).unwrap();
        fs::write(run.join(format!("nodes/{node}/log.times")), times).unwrap();
    }
    fs::remove_file(run.join("diagnosis.json")).unwrap();
}

/// Asserts that the address, opened afresh, shows the same. Returns the view.
#[track_caller]
fn assert_restored(tab: &mut Tab) -> Value {
    let before = tab.eval(VIEW);
    let address = tab.eval("location.href");
    tab.open(address.as_str().unwrap());
    assert_eq!(tab.eval(VIEW), before);
    before
}

/// Goes back or forward, and asserts the view that it leads to.
#[track_caller]
fn assert_history(tab: &mut Tab, step: isize, view: &Value) {
    tab.go(step);
    tab.wait(&format!("location.hash === {}", view["address"]));
    tab.wait(&format!(
        "document.querySelector('#tabs [aria-selected=true]').textContent === {}",
        view["pane"][0]
    ));
    assert_eq!(tab.eval(VIEW), *view);
}

#[test]
fn each_entry_of_the_cause_leads_to_its_operation_node_and_moment_also_after_a_reload() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::unpacked(RELEASE);
    write_dense_logs(&example.path("runs/stale"));
    example.run("report runs/stale --again").exits(0);
    let diagnosis = &example.json("check runs/stale", 10)["diagnosis"];
    let entries = ["observations", "incidents", "rare_lines"].map(|name| diagnosis[name].as_array().unwrap());
    assert!(entries.iter().all(|column| !column.is_empty()), "{diagnosis:#}");
    assert_eq!(diagnosis["rare_lines"][0]["at_ns"], 2_460_000_000_u64, "the last warning before the read");

    // A stored page runs in a sandbox, which must not keep it from its history.
    let server = Server::start(&example, "runs");
    tab.resize(1440, 900);
    tab.open(&server.url("/stale/report.html"));
    let start = tab.eval(VIEW);
    let entries = Vec::from_iter(entries.into_iter().flatten());
    assert_eq!(tab.eval("document.querySelectorAll('#diagnosis a').length"), entries.len());
    for (number, entry) in entries.into_iter().enumerate() {
        let link = format!("#diagnosis [data-entry='{number}']");
        tab.eval("document.querySelector('#diagnosis details').open = true");
        let href = tab.eval(&format!("document.querySelector({link:?}).hash"));
        tab.click(&link, "");
        wait_for_pane(&mut tab, "log-pane");
        let view = tab.eval(VIEW);
        let text = entry["text"].as_str().unwrap();
        assert_seen(&mut tab, "#log-rows .chosen", text);
        assert_eq!((&view["address"], &view["cursor"]), (&href, &json!(entry["at_ns"].to_string())));
        if let Some(id) = entry["operation"].as_u64() {
            let node = &text.split_once(" on ").unwrap().1[..2];
            assert!(view["operation"][0].as_str().unwrap().starts_with(&format!("#{id} by")), "{view:#}");
            assert_eq!(view["sources"], json!(["faults", node]));
        } else if entry["node"].is_string() {
            assert_eq!(view["sources"], json!(["faults", entry["node"]]));
        }
        assert!(view["lines"].as_array().unwrap().len() > 10, "{view:#}");

        tab.reload();
        assert_eq!(tab.eval(VIEW), view);
        assert_history(&mut tab, -1, &start);
        if number == 0 {
            assert_history(&mut tab, 1, &view);
            assert_history(&mut tab, -1, &start);
        }
    }

    // Whatever else the reader does is restored too.
    tab.click("#diagnosis a", "first missed");
    tab.click("#log-sources button", "n2");
    tab.fill("#log-search", "lease");
    tab.press(&["Enter"]);
    tab.eval("document.getElementById('log-view').scrollTop += 900");
    tab.wait("location.hash.includes('top=')");
    tab.click("[data-do=theme]", "");
    tab.eval("document.getElementById('divider').focus()");
    tab.press(&["ArrowUp"]);
    assert_ne!(assert_restored(&mut tab)["theme"], start["theme"]);
    tab.press(&["n", "0", "ArrowDown", "4"]);
    tab.click("#pager button", "next");
    tab.fill("#filter", "outcome:ok");
    assert_ne!(assert_restored(&mut tab)["culprit"], start["culprit"]);

    // On a phone, the text of the line and the calls of the counterexample are on the screen.
    tab.click("[data-do=previous]", "");
    tab.resize(420, 800);
    tab.click("#diagnosis a", "the lease has expired");
    wait_for_pane(&mut tab, "log-pane");
    assert_seen(&mut tab, "#log-rows .chosen", "the lease has expired");
    assert_eq!(
        tab.eval("{ const it = document.getElementById('log-rows'); it.scrollWidth - it.clientWidth }"),
        0
    );
    tab.click("#tabs button", "Counterexample");
    assert_seen(&mut tab, "#proof .shows .what", "read");
}

#[test]
fn the_counterexample_follows_the_current_anomaly_and_the_count_includes_those_left_out() {
    let Some(mut tab) = Tab::new() else { return };
    let mut text = String::new();
    for key in 0..66 {
        for (f, call, result) in [("write", "1", "1"), ("write", "2", "2"), ("read", "nil", "1")] {
            writeln!(text, "{{:process 0, :type :invoke, :f :{f}, :value [{key} {call}]}}").unwrap();
            writeln!(text, "{{:process 0, :type :ok, :f :{f}, :value [{key} {result}]}}").unwrap();
        }
    }
    let example = Example::empty();
    example.write("history.edn", &text);
    example.run("report history.edn").exits(0);
    tab.open(&format!("file://{}/report.html", example.root().display()));
    let first = tab.eval(VIEW);
    tab.press(&["n"]);
    assert!(tab.text("#panel .problem").ends_with("(2 of 50 shown, 66 in all)"));
    let second = assert_restored(&mut tab);
    assert_ne!(second["proof"], first["proof"]);
    assert_seen(&mut tab, "#proof .shows td", &format!("▶ #{}", second["culprit"].as_str().unwrap()));
}

#[test]
fn a_live_update_leaves_what_is_being_typed() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::unpacked(RELEASE);
    let run = example.path("runs/stale");
    fs::remove_file(run.join("verdict.json")).unwrap();
    fs::remove_file(run.join("report.html")).unwrap();
    let server = Server::start(&example, "runs");

    // The page takes the run for one in progress, and asks for an update whenever the test calls `poll`.
    let page = server.get("/stale/report.html", 200);
    let page = page.split_once("\r\n\r\n").unwrap().1.replace("\"isRunning\":false", "\"isRunning\":true");
    let script = "<script>const data = (id) => JSON.parse(document.getElementById(id).textContent);
        const [schedule, update] = [setTimeout, () => ({ progress: data('live-data'), history: data('picture-data') })];
        window.setTimeout = (callback, delay) => (delay >= 1000 ? (window.poll = callback) : schedule(callback, delay));
        window.fetch = async () => { window.updates = (window.updates ?? 0) + 1; return Response.json(update()); };</script>";
    example.write("live.html", &page.replacen("<body>", &format!("<body>{script}"), 1));
    tab.open(&format!("file://{}/live.html", example.root().display()));

    let filter = "outcome:ok time:2s..4s";
    tab.eval("document.getElementById('filter').focus()");
    for letter in filter.chars() {
        tab.eval(&format!("document.execCommand('insertText', false, '{letter}'); poll()"));
    }
    assert_eq!(tab.eval("[document.getElementById('filter').value, updates]"), json!([filter, filter.len()]));
    assert!(tab.text("#filter-status").contains(" of "));
}
