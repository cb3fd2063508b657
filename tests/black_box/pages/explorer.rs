//! The views of a report in Chromium, and their agreement with `ordeal show --where`.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::support::example::Example;
use crate::support::tab::Tab;
use crate::{execute, json, ordeal};

const HOSTILE: &str = "</script><img src=x onerror=\"window.injected=1\">, ü";
const KEYS: [&str; 5] = ["7", "k2", "a b", "n1", HOSTILE];
const ERRORS: [&str; 4] = ["n2: timed out", "n1: Connection refused (os error 111)", "status 503", HOSTILE];
/// Pages through the table, and returns the ids in it.
const LISTED: &str = "{ const button = (name) => [...document.querySelectorAll('#pager button')].find((it) => it.textContent === name);
    const ids = new Set();
    button('first').click();
    for (let before = -1; before < ids.size; button('next').click()) {
      before = ids.size;
      document.querySelectorAll('#operation-table td.id').forEach((cell) => ids.add(Number(cell.textContent.slice(1))));
    }
    [...ids] }";

/// Returns the rows of the Counts pane: their values, their outcomes and their latencies.
const COUNTED: &str =
    "[...document.querySelectorAll('#count-table tbody tr')].map((row) => JSON.parse(row.dataset.figures))";
const DIMENSIONS: [&str; 4] = ["node,outcome", "fault,error", "error,function", "outcome,fault,node"];

/// A linear congruential generator, so that a failure repeats.
struct Random(u64);

impl Random {
    fn below(&mut self, count: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % count
    }

    fn pick<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[usize::try_from(self.below(all.len() as u64)).unwrap()]
    }
}

/// Returns a valid Jepsen history of 200 operations. A fifth do not succeed, and every fourth 20 have a partition.
pub(super) fn history(is_transactional: bool, base_ns: u64, step_ns: u64) -> String {
    let (mut random, mut text, mut index, mut time) = (Random(1), String::new(), 1_000, base_ns);
    let mut entry = |steps: u64, fields: String| {
        (index, time) = (index + 1, time + steps * step_ns);
        writeln!(text, "{{:index {index}, :time {time}, {fields}}}").unwrap();
    };
    let mut lists = KEYS.map(|_| Vec::<u64>::new());
    let mut processes = [0, 1, 2];
    for op in 0..200_u64 {
        match op % 80 {
            20 => entry(
                1,
                ":process :nemesis, :type :info, :f :start-partition, :value \"split n1\"".to_owned(),
            ),
            40 => entry(1, ":process :nemesis, :type :info, :f :stop-partition, :value nil".to_owned()),
            _ => {}
        }
        let [worker, one, other] = [3, 5, 5].map(|count| usize::try_from(random.below(count)).unwrap());
        let (key, read_key, process) = (json!(KEYS[one]), json!(KEYS[other]), processes[worker]);
        let kind = random.pick(&["ok", "ok", "ok", "ok", "ok", "ok", "ok", "ok", "fail", "info"]);
        let is_write = is_transactional || random.below(2) == 0;
        let last = lists[one].last().map_or("nil".to_owned(), u64::to_string);
        let (f, call, result) = match (is_transactional, is_write) {
            (true, _) => {
                let txn = |list: &str| format!("[[:r {read_key} {list}] [:append {key} {op}]]");
                ("txn", txn("nil"), txn(&format!("{:?}", lists[other])))
            }
            (false, true) => ("write", format!("[{key} {op}]"), format!("[{key} {op}]")),
            (false, false) => ("read", format!("[{key} nil]"), format!("[{key} {last}]")),
        };
        lists[one].extend((is_write && kind == "ok").then_some(op));
        entry(1, format!(":process {process}, :type :invoke, :f :{f}, :value {call}"));
        let outcome = match kind {
            "ok" => format!(":value {result}, :node \"n{}\"", 1 + random.below(3)),
            _ => format!(":value {call}, :error {}", json!(random.pick(&ERRORS))),
        };
        entry(1 + random.below(9), format!(":process {process}, :type :{kind}, :f :{f}, {outcome}"));
        processes[worker] += if kind == "info" { 3 } else { 0 };
    }
    entry(1, ":process 999, :type :invoke, :f :txn, :value [[:r 7 nil]]".to_owned());
    if !is_transactional {
        text = text.replace(":f :txn, :value [[:r 7 nil]]", ":f :read, :value [\"k2\" nil]");
    }
    text
}

/// Returns a filter, which now and then has a mistake. Its times lie in the 1,200 steps from `base_ns`.
fn filter(random: &mut Random, base_ns: u64, step_ns: u64) -> String {
    let mut terms = Vec::new();
    for _ in 0..=random.below(2) {
        let unit = if step_ns == 1 { "" } else { "ns" };
        let from = base_ns + random.below(1_200) * step_ns;
        let sign = random.pick(&["<", "<=", ">", ">="]);
        let term = match random.below(14) {
            0 => format!(
                "f:{},{}",
                random.pick(&["read", "txn", "cas"]),
                random.pick(&["write", "append", ""])
            ),
            1 => format!("outcome:{}", random.pick(&["ok", "fail", "info", "unknown,failed"])),
            2 => format!("node:n{}", random.below(4)),
            3 => format!("key:{}", json!(random.pick(&KEYS))),
            4 => format!("client:{sign}c{}", random.below(20)),
            5 => format!("time:{from}{unit}..{}{unit}", from + random.below(400) * step_ns),
            6 => format!("latency:{sign}{}{unit}", random.below(10) * step_ns),
            7 => format!("error:{}", random.pick(&["TIMED", "refused", "\"\"", "Ü", "503"])),
            8 => format!("reason:{}", json!(random.pick(&["timed out", "status 503", HOSTILE]))),
            9 => format!(
                "fault:{}",
                random.pick(&["any", "partition", "\"split n1\"", "kill", "n2", "partition#2"])
            ),
            10 => format!("index:{}..{}", 1_000 + random.below(200), random.pick(&["", "1300"])),
            11 => format!("id:{sign}{} value:{}", random.below(200), random.below(10)),
            12 => random
                .pick(&["read", "failed", "n1", "n2", "k2", "c2", "c77", "#57", "7", "\"7\"", "out"])
                .to_owned(),
            _ => String::from_iter(
                (0..4).map(|_| random.pick(&["f:", "time:", "\"", ",", "..", "1", "s", ">", "\\", "-"])),
            ),
        };
        terms.push(format!("{}{term}", if random.below(4) == 0 { "-" } else { "" }));
    }
    terms.join(" ")
}

/// Writes a history, and opens its report.
pub(super) fn open(text: &str, flags: &str) -> Option<(Example, Tab)> {
    let (example, mut tab) = (Example::empty(), Tab::new()?);
    example.write("history.edn", text);
    example.run(format!("report history.edn {flags}").trim_end()).exits(0);
    tab.open(&url(&example.path("report.html")));
    Some((example, tab))
}

pub(super) fn url(page: &Path) -> String {
    format!("file://{}", page.display())
}

pub(super) fn listed(tab: &mut Tab) -> BTreeSet<u64> {
    serde_json::from_value(tab.eval(LISTED)).unwrap()
}

/// Asserts that the page and `show` refuse the same filters, and otherwise select the same operations. Returns how many
/// filters selected some but not all.
fn compare(tab: &mut Tab, show: &dyn Fn() -> Command, filters: impl Iterator<Item = String>) -> usize {
    let all = listed(tab).len();
    let mut selective = 0;
    for filter in filters {
        tab.fill("#filter", &filter);
        let output = execute(show().args(["--json", "--where", &filter]));
        let is_refused = tab.eval("document.getElementById('filter').ariaInvalid") == "true";
        let output = output.exits(if is_refused { 2 } else { 0 });
        if !is_refused {
            let shown = BTreeSet::from_iter(
                output.stdout.lines().map(|line| json(line)["operation"].as_u64().unwrap()),
            );
            assert_eq!(listed(tab), shown, "{filter}");
            selective += usize::from((1..all).contains(&shown.len()));
        }
    }
    selective
}

/// Asserts that the page and `show --by` count the operations of a filter alike.
pub(super) fn compare_counts(tab: &mut Tab, show: &dyn Fn() -> Command, filter: &str) {
    for by in DIMENSIONS {
        tab.eval(&format!("location.hash = new URLSearchParams({})", json!({"where": filter, "count": by})));
        let mut rows = Vec::new();
        for row in
            execute(show().args(["--json", "--where", filter, "--by", by])).exits(0).stdout.lines().map(json)
        {
            let mut cells =
                Vec::from_iter(by.split(',').map(|name| json!(row[name].as_str().unwrap_or_default())));
            cells.extend(["ok", "failed", "unknown"].map(|name| row[name].clone()));
            if row["latency"].is_object() {
                cells.extend(["p50_ns", "p99_ns", "max_ns"].map(|name| row["latency"][name].clone()));
            }
            rows.push(cells);
        }
        assert!(!rows.is_empty(), "{filter} selects nothing");
        tab.wait(&format!(
            "document.querySelector('#count-table th').textContent === {:?}",
            by.split(',').next().unwrap()
        ));
        assert_eq!(tab.eval(COUNTED), json!(rows), "{filter} by {by}");
    }
}

#[test]
fn the_page_and_the_terminal_select_the_same_operations() {
    compare_random_filters(21);
}

/// Compares `count` random filters on each of three histories.
fn compare_random_filters(count: usize) {
    let mut random = Random(7);
    // Unix times in nanoseconds are too large for the numbers of JavaScript.
    for (flags, base_ns, step_ns) in
        [("", 0, 1_000_000), ("--model list-append", 1_700_000_000_000_000_001, 1_001), ("", 5, 1)]
    {
        let Some((example, mut tab)) = open(&history(!flags.is_empty(), base_ns, step_ns), flags) else {
            return;
        };
        let show = || example.command(format!("show history.edn {flags}").trim_end());
        let filters = (0..count).map(|_| filter(&mut random, base_ns, step_ns));
        let selective = compare(&mut tab, &show, filters);
        assert!(14 * selective > 5 * count, "{flags}: only {selective} of {count} filters are selective");
        compare_counts(&mut tab, &show, "-id:7");
        assert_eq!(tab.eval("[window.injected, document.images.length]"), json!([null, 0]));
    }
}

#[test]
fn they_agree_on_a_run_with_faults_and_roles() {
    let Some(mut tab) = Tab::new() else { return };
    let dir = Example::unpacked("tests/releases/jobs-1/run.tar.xz");
    let run = dir.path("run");
    execute(ordeal(["report", "--again"]).arg(&run)).exits(0);
    tab.open(&url(&run.join("report.html")));
    let show = || {
        let mut command = ordeal(["show"]);
        command.arg(&run);
        command
    };
    let filters =
        ["fault:worker1", "-fault:any", "time:2s..3.5s", "latency:>5ms", "submit", "node:db", "c1 ok"];
    assert!(compare(&mut tab, &show, filters.map(str::to_owned).into_iter()) >= 4);
    compare_counts(&mut tab, &show, "fault:any");
}

#[test]
fn a_filter_narrows_every_view_and_a_link_restores_it() {
    let Some((_example, mut tab)) = open(&history(false, 0, 1_000_000), "") else { return };
    assert!(tab.text("#error-rows").contains(HOSTILE), "an error stays text");
    tab.click("#error-rows button", "timed out");
    assert_eq!(tab.eval("document.getElementById('filter').value"), "reason:\"timed out\"");
    let count = listed(&mut tab).len();
    assert!(tab.text("#filter-status").starts_with(&format!("{count} of 201")) && count < 20);
    assert_eq!(tab.text("#error-status"), format!("{count} operations did not succeed."));
    tab.wait(&format!("document.getElementById('picture').dataset.drawn === '{count}'"));
    tab.click("#splits button", "by node");
    assert_eq!(tab.text("#series"), "n2", "the errors name one node");

    tab.fill("#filter", "f:read outcome:");
    assert!(tab.text("#filter-status").contains("needs a value"));
    assert_eq!(listed(&mut tab).len(), count, "a mistake changes nothing");
    tab.fill("#filter", "f:read");
    tab.drag("#plot", 0.3, 0.7);
    tab.click("#operation-table th button", "latency");
    tab.click("#pager button", "first");
    tab.click("#operation-table td.call", "");
    tab.click("[data-do=in]", "");
    let views = |tab: &mut Tab| {
        let texts =
            ["#filter-status", "#series", "#panel", "#operation-table", ".chosen"].map(|it| tab.text(it));
        (texts, tab.eval("({ ...document.getElementById('picture').dataset })"), tab.eval("location.href"))
    };
    let before = views(&mut tab);
    let link = before.2.as_str().unwrap();
    for part in ["#where=f:read+time:", "&zoom=", "&op=", "&by=node", "&sort=-latency"] {
        assert!(link.contains(part), "{link}");
    }
    assert!(before.0[4].contains("9 ms") && before.0[2].contains(":index 1"), "{before:?}");
    tab.open(link);
    let after = views(&mut tab);
    assert_eq!((&after.0, &after.1["drawn"]), (&before.0, &before.1["drawn"]));

    tab.open(&format!(
        "{}#where=<img+src=x>:+time:&zoom=x&op=y&anomaly=9&by=z&sort=z",
        link.split('#').next().unwrap()
    ));
    assert_eq!((listed(&mut tab).len(), tab.eval("document.images.length")), (201, json!(0)));
}

#[test]
fn only_this_key_finds_every_transaction_on_it() {
    let text = history(true, 0, 1_000_000);
    let Some((_example, mut tab)) = open(&text, "--model list-append") else { return };
    tab.fill("#filter", "k2");
    let on_key = text.lines().filter(|line| line.contains(":invoke") && line.contains("\"k2\"")).count();
    assert_eq!(listed(&mut tab).len(), on_key);
    assert_eq!(tab.eval("document.getElementById('value-key').value"), "k2");
    assert!(tab.text("#value-legend").contains("number of elements"));
    tab.click("#operation-table td.call", "");
    tab.fill("#filter", "");
    tab.click("[data-do=key]", "");
    assert!(listed(&mut tab).len() >= on_key && tab.text("#filter-status").contains(" of 201"));
}

#[test]
fn lanes_faults_and_logical_times_are_named_as_the_history_has_them() {
    let text = "{:time 0, :process :nemesis, :type :info, :f :start, :value [:isolated {\"far-away.example\" #{\"n2\"}}]}
        {:time 1, :process 2, :type :invoke, :f :write, :value 1}
        {:time 2, :process 2, :type :info, :f :write, :value 1}
        {:time 7, :process 5, :type :invoke, :f :read, :value nil}
        {:time 9, :process 5, :type :ok, :f :read, :value 1}";
    let Some((_example, mut tab)) = open(text, "") else { return };
    let lanes = "document.getElementById('picture').dataset.laneNames";
    tab.wait(&format!("{lanes} === 'c2…c5'"));
    tab.hover("#lanes", 0.5, 32.0);
    tab.wait("document.getElementById('panel').innerText.startsWith('fault#1: isolated {far-away.example')");
    tab.hover("#plot", 0.99, 100.0);
    tab.wait("document.getElementById('plot-readout').innerText.includes('read 1/time unit')");
    assert!(tab.text("#operation-table tbody").contains("line 4→5\t7\t2 time units"));
    tab.eval("location.hash = 'zoom=6..9'");
    tab.wait(&format!("{lanes} === 'c5'"));
}

#[test]
fn the_plots_mark_a_crash() {
    let Some(mut tab) = Tab::new() else { return };
    let dir = Example::unpacked("tests/releases/problems-1/run.tar.xz");
    let run = dir.path("run");
    execute(ordeal(["report", "--again"]).arg(&run)).exits(0);
    tab.open(&url(&run.join("report.html")));
    assert!(tab.eval("document.getElementById('plot').ariaDescription").to_string().contains("crash of n"));
    // The mark is a line in the colour of failures, which no series of functions has.
    let rows = tab.eval(
        "{ const plot = document.getElementById('plot');
           const { data } = plot.getContext('2d').getImageData(0, 0, plot.width, plot.height);
           const isMark = (at) => data[at] === 0xc2 && data[at + 1] === 0x34 && data[at + 2] === 0x7f;
           new Set([...Array(data.length / 4).keys()].filter((at) => isMark(4 * at)).map((at) => Math.floor(at / plot.width))).size }",
    );
    assert!(rows.as_u64().unwrap() > 300, "{rows}");
}

#[test]
fn messages_follow_the_timeline_and_heartbeats_can_be_shown() {
    let Some(mut tab) = Tab::new() else { return };
    let dir = Example::unpacked("tests/cases/zookeeper-lost-write.tar.xz");
    let kinds = ["Heartbeat", "<b>Append</b>"];
    let packet = |tenth: usize| format!("{tenth}00000000 n1>n2 {tenth} passed 0 60 {}\n", kinds[tenth % 2]);
    std::fs::write(dir.path("run/packets.log"), String::from_iter((1..400).map(packet))).unwrap();
    execute(ordeal(["report", "run", "--again"]).current_dir(dir.root())).exits(0);
    tab.open(&url(&dir.path("run/report.html")));
    let diagram =
        |tab: &mut Tab| tab.eval("document.getElementById('message-diagram').textContent").to_string();
    assert_eq!(tab.text("#message-title"), "Packets around the violation");
    let first = diagram(&mut tab);
    assert!(
        first.contains("<b>Append</b>") && !first.contains("Heartbeat") && !first.contains("10.1000 s"),
        "{first}"
    );
    tab.fill("#filter", "time:10s..11s");
    assert_eq!(tab.text("#message-title"), "Packets around 10.0000 s");
    tab.click("#hide-heartbeats", "");
    let second = diagram(&mut tab);
    assert!(second.contains("Heartbeat") && second.contains("10.1000 s"), "{second}");
    tab.fill("#log-search", "Truncating l.g");
    assert!(tab.text("#log-status").starts_with("1 found"));
}

#[test]
fn the_terminal_leads_back_to_the_file_and_counts_errors() {
    let example = Example::empty();
    let stale = "{:index 700, :time 2000000000, :process 1000, :type :invoke, :f :read, :value [\"k2\" nil]}
                 {:index 701, :time 2000000001, :process 1000, :type :ok, :f :read, :value [\"k2\" nil]}";
    example.write("h.edn", &(history(false, 0, 1_000_000) + stale));
    assert!(example.run("check h.edn").exits(10).stdout.contains("#201 is :index 700→701"));
    let origins = &example.json("check h.edn", 10)["origins"];
    assert_eq!(origins["operations"]["201"], json!({"invoked": 700, "completed": 701}));
    for flags in ["", " --initial 0", " -c sequential --initial 0"] {
        let table = example.run(&format!("show h.edn --failing{flags}")).exits(0).stdout;
        let rows = Vec::from_iter(table.lines().filter(|line| line.contains(":index ")));
        assert!(rows.iter().any(|row| row.starts_with('▶') && row.contains("read")), "{table}");
        // The file has what each row says.
        let file = example.read("h.edn");
        for row in rows {
            let index = row.split(":index ").nth(1).unwrap().split('→').next().unwrap();
            let entry = file.lines().find(|line| line.contains(&format!(":index {index},"))).unwrap();
            let client = row.split_whitespace().find_map(|word| word.strip_prefix('c')).unwrap();
            assert!(entry.contains(&format!(":process {client},")), "{row}\n{entry}");
            assert_eq!(entry.contains(":read"), row.contains("read"), "{row}\n{entry}");
        }
    }
    let row = example.json("show h.edn --where id:30", 0);
    assert_eq!(row["faults"], json!(["partition split n1"]));

    let errors = example.json("show h.edn", 0)["errors"].clone();
    let reasons =
        BTreeSet::from_iter(errors.as_array().unwrap().iter().map(|it| it["reason"].as_str().unwrap()));
    let expected =
        [HOSTILE, "Connection refused (os error 111)", "never returned", "status 503", "timed out"];
    assert_eq!(reasons, BTreeSet::from(expected));
    example.run("show h.edn --where f:cass").exits(0).stderr_has("the functions ");
    example.run("show h.edn --where time:5").exits(2).reports_error("unit");
    example.run("show h.edn --where colour:red").exits(2).stderr_has("is no field");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn the_page_and_the_terminal_agree_on_many_filters() {
        compare_random_filters(70);
    }
}
