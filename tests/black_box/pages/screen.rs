//! The layout of the report in Chromium: its first screen, its links, its keys, and the accessibility of every page.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;

use serde_json::json;
use test_support::{Need, require};

use super::serve::Server;
use crate::support::example::Example;
use crate::support::tab::Tab;

const ZOOKEEPER: &str = "tests/cases/zookeeper-lost-write.tar.xz";
pub(super) const RELEASE: &str = "tests/releases/f8eb0fd/release-f8eb0fd.tar.xz";
const WRITE_SKEW: &str = "{:process 0, :type :invoke, :f :txn, :value [[:r :x nil] [:append :y 1]]}
    {:process 1, :type :invoke, :f :txn, :value [[:r :y nil] [:append :x 1]]}
    {:process 0, :type :ok, :f :txn, :value [[:r :x []] [:append :y 1]]}
    {:process 1, :type :ok, :f :txn, :value [[:r :y []] [:append :x 1]]}";
/// Whether nothing cuts or covers an element.
const IS_SEEN: &str = "(it) => { const box = it.getBoundingClientRect();
    const corners = [[box.left + 6, box.top + 2], [box.right - 6, box.bottom - 2]];
    return corners.every(([x, y]) => it.contains(document.elementFromPoint(x, y))); }";
/// Returns what breaks WCAG 2.2 AA or axe's best practices, in both themes. Axe does not check the borders of inputs.
const AUDIT: &str = "async (context) => {
    const found = [];
    const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'];
    for (const [theme, runOnly] of [['light', tags], ['dark', ['color-contrast', 'link-in-text-block']]]) {
      document.documentElement.dataset.theme = theme;
      const { violations } = await axe.run(context, { runOnly, resultTypes: ['violations'], preload: false });
      found.push(...violations.map(({ id, nodes }) => `${theme} ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`));
      const { Color, getContrast } = axe.commons.color;
      for (const input of document.querySelectorAll('input:not([type=checkbox]), select')) {
        const colors = [getComputedStyle(input).borderTopColor, getComputedStyle(document.body).backgroundColor];
        if (getContrast(...colors.map((it) => new Color().parseString(it))) < 3) found.push(`${theme} border: ${input.outerHTML}`);
      }
    }
    return found; }";

/// Opens the report of a stored run on a laptop's screen, and returns its address.
fn open_run(archive: &str, run: &str) -> Option<(Example, Tab, String)> {
    let mut tab = Tab::new()?;
    let example = Example::unpacked(archive);
    example.run(&format!("report {run} --again")).exits(0);
    let url = format!("file://{}/{run}/report.html", example.root().display());
    tab.resize(1440, 900);
    tab.open(&url);
    Some((example, tab, url))
}

/// Asserts that an element with this text is on the screen, whole.
#[track_caller]
pub(super) fn assert_seen(tab: &mut Tab, selector: &str, text: &str) {
    let all = format!("[...document.querySelectorAll({selector:?})]");
    let is_seen =
        tab.eval(&format!("{all}.filter((it) => it.textContent.includes({text:?})).some({IS_SEEN})"));
    assert_eq!(is_seen, true, "{selector} with `{text}` is not on the screen");
}

/// Waits until a pane fills the strip and its tab is marked.
pub(super) fn wait_for_pane(tab: &mut Tab, id: &str) {
    tab.wait(&format!(
        "document.getElementById('{id}-tab').ariaSelected === 'true' && \
         Math.abs(document.getElementById('{id}').offsetLeft - document.getElementById('panes').scrollLeft) < 1"
    ));
}

#[test]
fn the_cause_the_operations_the_fault_and_the_log_line_are_on_the_first_screen() {
    let Some((_example, mut tab, _)) = open_run(ZOOKEEPER, "run") else { return };
    assert_eq!(
        tab.eval("[document.documentElement.scrollWidth, document.documentElement.scrollHeight]"),
        json!([1440, 900])
    );
    for (selector, text) in [
        (".lead", "Lost update of k4"),
        ("#lanes", ""),
        ("#panel li", "#3554"),
        ("#panel li", "#6501"),
        ("#diagnosis a", "first missed"),
        ("#diagnosis a", "fault: packets"),
        ("#diagnosis a", "Truncating log"),
    ] {
        assert_seen(&mut tab, selector, text);
    }
    assert_eq!(tab.eval("document.getElementById('picture').dataset.pinnedInView"), "3554 6501");

    // The timeline stays in view beside the logs.
    tab.click("#diagnosis a", "Truncating log");
    wait_for_pane(&mut tab, "log-pane");
    assert_seen(&mut tab, "#lanes", "");
    assert!(tab.text("#log-rows .chosen").contains("Truncating log"));
}

#[test]
fn the_first_pane_has_the_height_that_it_needs() {
    let Some((example, mut tab, url)) = open_run(RELEASE, "runs/stale") else { return };
    assert_seen(&mut tab, "#diagnosis", "");
    let empty_px =
        tab.eval("innerHeight - document.getElementById('diagnosis').getBoundingClientRect().bottom");
    assert!(empty_px.as_f64().unwrap() < 90.0, "{empty_px}");

    // A passing run starts with the plots, whose time axis is at their bottom.
    example.run("report runs/stalls --again").exits(0);
    tab.open(&url.replace("/stale/", "/stalls/"));
    assert_seen(&mut tab, "#plot", "");
}

#[test]
fn many_faults_and_a_warning_leave_the_culprit_on_the_first_screen() {
    let Some(mut tab) = Tab::new() else { return };
    let mut text = String::new();
    for kind in
        ["partition", "kill", "pause", "clock", "disk", "packet", "power", "stall", "bitflip", "member"]
    {
        writeln!(text, "{{:process :nemesis, :type :info, :f :start-{kind}, :value nil}}").unwrap();
    }
    // Each addition is needed to refute the read, so the counterexample is long.
    for process in 0..15 {
        for kind in ["invoke", "ok"] {
            writeln!(text, "{{:process {process}, :type :{kind}, :f :add, :value 1}}").unwrap();
        }
    }
    text +=
        "{:process 0, :type :invoke, :f :read, :value nil}\n{:process 0, :type :ok, :f :read, :value 14}\n";
    let example = Example::empty();
    example.write("history.edn", &text);
    example.run("report history.edn --model counter").exits(0);
    tab.resize(1440, 900);
    tab.open(&format!("file://{}/report.html", example.root().display()));
    let picture = tab.eval("({ ...document.getElementById('picture').dataset })");
    let in_view = BTreeSet::from_iter(picture["pinnedInView"].as_str().unwrap().split(' '));
    assert!(in_view.contains(picture["culprit"].as_str().unwrap()) && in_view.len() > 3, "{picture}");
    for selector in ["#alerts a", "#lanes", "#panel .shows", "#tabs"] {
        assert_seen(&mut tab, selector, "");
    }
    tab.click("#alerts a", "");
    wait_for_pane(&mut tab, "warnings");
}

#[test]
fn released_links_open_their_pane_and_a_new_link_restores_it() {
    let Some((_example, mut tab, url)) = open_run(RELEASE, "runs/stale") else { return };
    let final_reads = "[...document.querySelectorAll('#diagnosis a')].filter((it) => it.innerText.startsWith('final read'))";
    assert_eq!(tab.eval(&format!("{final_reads}.filter((it) => it.checkVisibility()).length")), 1);
    for (fragment, pane) in [
        ("log-pane", "log-pane"),
        ("proof", "counterexample"),
        ("errors", "errors"),
        ("picture", "cause"),
        ("where=f:read&sort=-latency", "operations"),
        ("by=node", "plots"),
        ("op=434&values=k2", "values"),
    ] {
        tab.open(&format!("{url}#{fragment}"));
        wait_for_pane(&mut tab, pane);
    }
    assert_seen(&mut tab, "#panel tr", "#434");
    tab.open(&format!("{url}#where=f:read&zoom=2.4000s..2.5000s&op=507&anomaly=2&pane=log-pane"));
    assert_eq!(tab.eval("document.getElementById('picture').dataset.range"), "2.4s..2.5s");
    assert_seen(&mut tab, "#log-rows div", "first missed");
    tab.open(&format!("{url}#op=434&values=k2"));
    tab.eval("location.hash = 'diagnosis'");
    wait_for_pane(&mut tab, "cause");

    tab.click("#tabs button", "Operations");
    let link = tab.eval("location.href");
    tab.open(link.as_str().unwrap());
    wait_for_pane(&mut tab, "operations");
    assert_seen(&mut tab, "#operation-table .chosen", "#434");
    tab.resize(1200, 800);
    wait_for_pane(&mut tab, "operations");
}

#[test]
fn the_keyboard_reaches_the_panes_the_logs_and_the_operations() {
    let Some((_example, mut tab, _)) = open_run(RELEASE, "runs/stale") else { return };
    let focus = "document.activeElement.id || document.activeElement.textContent";
    tab.press(&["1", "ArrowRight"]);
    wait_for_pane(&mut tab, "counterexample");
    assert_eq!(tab.eval("location.hash"), "#pane=counterexample", "the arrow did not move the timeline");

    // From an entry of the diagnosis to its log line, and on to the next.
    tab.press(&["Home", "Tab", "Tab", "Enter"]);
    wait_for_pane(&mut tab, "log-pane");
    let line = tab.text("#log-rows .chosen");
    tab.press(&["ArrowDown"]);
    assert_ne!(tab.text("#log-rows .chosen"), line);

    // A button that is drawn again keeps the focus.
    tab.press(&["4", "Tab", "Tab", "Tab", "Tab", "Tab", "Tab", "Enter"]);
    assert_eq!(tab.text("[aria-sort=ascending]"), "id");
    assert_eq!(tab.eval(focus), "id");

    tab.press(&["."]);
    let selected = tab.text("#panel .operation");
    tab.press(&["."]);
    assert_ne!(tab.text("#panel .operation"), selected);
    tab.press(&[","]);
    assert_eq!(tab.text("#panel .operation"), selected);

    let height = "document.getElementById('lanes').offsetHeight";
    let before = tab.eval(height);
    tab.eval("document.getElementById('divider').focus()");
    tab.press(&["ArrowDown"]);
    tab.wait(&format!("{height} > {before}"));

    tab.press(&["?"]);
    tab.click("#shortcuts", "");
    tab.eval("document.activeElement.blur()");
    tab.press(&["1"]);
    wait_for_pane(&mut tab, "operations");
}

#[test]
#[ignore = "long"]
fn every_kind_of_page_meets_wcag_aa_in_both_themes_and_fits_a_phone() {
    if !require(&[Need::Command("test -f \"$ORDEAL_AXE\"")]) {
        return;
    }
    let Some(mut tab) = Tab::new() else { return };
    let axe = fs::read_to_string(std::env::var_os("ORDEAL_AXE").unwrap()).unwrap();
    let example = Example::empty();
    let store = example.root();
    example.unpack(RELEASE, ".");
    // A run without its verdict has the page of a run in progress.
    fs::remove_file(store.join("runs/jobs/verdict.json")).unwrap();
    fs::remove_file(store.join("night/index.html")).unwrap();
    fs::create_dir(store.join("jepsen")).unwrap();
    example.write("jepsen/history.edn", WRITE_SKEW);
    example.write("jepsen/results.edn", "{:valid? false}");
    let server = Server::start(&example, ".");
    tab.resize(1440, 900);
    for (path, has_all_panes_checked) in [
        ("/runs/stale/report.html#op=434", true),
        ("/runs/stalls/report.html", false),
        ("/runs/jobs/report.html", false),
        ("/jepsen/report.html?model=list-append", false),
        ("/crash-test/report.html", false),
        ("/night/index.html", false),
        ("/?compare=/runs/stale&compare=/runs/stalls", false),
        ("/", false),
    ] {
        server.get(path.split('#').next().unwrap(), 200);
        tab.open(&server.url(path));
        tab.eval(&format!("{axe}; window.audit = {AUDIT}; true"));
        assert_eq!(tab.eval("audit(document)"), json!([]), "{path}");
        // Axe measures the colours only of what is in view.
        if has_all_panes_checked {
            let panes = tab.eval("[...document.querySelectorAll('.pane:not([hidden])')].map((it) => it.id)");
            for pane in panes.as_array().unwrap().iter().skip(1) {
                tab.eval(&format!("document.getElementById({pane} + '-tab').click()"));
                assert_eq!(tab.eval(&format!("audit('#' + {pane})")), json!([]), "{pane}");
            }
        }
        tab.resize(320, 640);
        tab.wait("document.documentElement.scrollWidth <= 320");
        tab.resize(1440, 900);
    }
}
