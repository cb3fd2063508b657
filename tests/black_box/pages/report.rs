//! The HTML report in headless Chromium.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

use crate::check::histories::{HEADER, history};
use crate::{execute, json, ordeal};

/// Finds Chromium through `CHROMIUM` or `PATH`. Prefers its headless shell, because the whole browser draws its own
/// window even when it is headless, and that more than doubles the processor time of a test.
fn chromium() -> Option<PathBuf> {
    let named = std::env::var_os("CHROMIUM").map(PathBuf::from);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let names = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"];
    let found = names.iter().flat_map(|name| std::env::split_paths(&path).map(move |dir| dir.join(name)));
    let found = named.into_iter().chain(found).find(|program| program.is_file());
    if found.is_none() {
        test_support::skip("no chromium here (set CHROMIUM, or apt-get install chromium-headless-shell)");
    }
    found
}

pub(crate) struct Browser {
    program: PathBuf,
    dir: tempfile::TempDir,
}

impl Browser {
    pub(crate) fn new() -> Option<Browser> {
        Some(Browser { program: chromium()?, dir: tempfile::tempdir().expect("a directory") })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Appends the browser and its flags to a command.
    pub(crate) fn add_to(&self, command: &mut Command) {
        command.arg(&self.program).env("HOME", self.dir.path());
        command.args([
            "--headless",
            "--disable-gpu",
            "--window-size=1500,1000",
            "--no-first-run",
            "--disable-quic",
        ]);
        command.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
        // Chromium refuses to start as root with its sandbox.
        command.args(nix::unistd::geteuid().is_root().then_some("--no-sandbox"));
        command.arg(format!("--user-data-dir={}", self.path("profile").display()));
    }

    fn run(&self, flags: &[&str], page: &Path, hash: &str) -> String {
        let mut command = Command::new("timeout");
        self.add_to(command.arg("120"));
        execute(command.args(flags).arg(format!("file://{}{hash}", page.display()))).exits(0).stdout
    }

    /// Returns the DOM after the page's script has run.
    pub(crate) fn dom(&self, page: &Path, hash: &str) -> String {
        self.run(&["--dump-dom"], page, hash)
    }

    /// Returns the DOM of a page, after asserting that its script ran and that, with everything unfolded, no
    /// label of a drawing overlaps another or is cut off.
    pub(crate) fn inspect(&self, page: &Path) -> String {
        let dom = self.inspect_static(page);
        assert_eq!(attribute::<String>(&dom, "ready"), "yes");
        dom
    }

    /// The same for a page that has no script.
    pub(crate) fn inspect_static(&self, page: &Path) -> String {
        let script = "document.querySelectorAll('details').forEach((each) => (each.open = true));
            const flaws = [];
            const margins = [...document.querySelectorAll('h1, #diagnosis')].map((it) => it.getBoundingClientRect().left);
            if (new Set(margins).size > 1) flaws.push('the margins differ: ' + margins);
            const overlap = (a, b) => Math.min(a.right - b.left, b.right - a.left, a.bottom - b.top, b.bottom - a.top) > 2;
            for (const svg of document.querySelectorAll('svg')) {
              const frame = svg.getBoundingClientRect();
              const labels = [...svg.querySelectorAll('text:not(.tip):not(:empty)')];
              const boxes = labels.map((label) => label.getBoundingClientRect());
              boxes.forEach((box, at) => {
                const isCut = box.left < frame.left || box.right > frame.right;
                if (isCut || boxes.slice(0, at).some((other) => overlap(box, other))) flaws.push(labels[at].textContent);
              });
            }
            document.body.dataset.flaws = flaws.join();";
        let copy = self.path("inspected.html");
        let html = std::fs::read_to_string(page).expect("the report");
        std::fs::write(&copy, format!("{html}<script>{script}</script>")).expect("write a page");
        let dom = self.dom(&copy, "");
        assert_eq!(attribute::<String>(&dom, "flaws"), "");
        dom
    }

    /// Runs `ordeal report` on a history and returns the path of the page.
    fn report(&self, text: &str) -> PathBuf {
        let (file, page) = (self.path("history.jsonl"), self.path("picture.html"));
        std::fs::write(&file, text).expect("write a history");
        execute(ordeal(["report"]).arg(&file).arg("-o").arg(&page)).exits(0);
        page
    }

    /// Returns the number of colours in a screenshot, and the share of the most frequent one.
    fn colours(&self, page: &Path) -> (u32, f64) {
        let (screenshot, viewer) = (self.path("shot.png"), self.path("look.html"));
        self.run(&[&format!("--screenshot={}", screenshot.display())], page, "");
        let pixels = base64(&std::fs::read(&screenshot).expect("the screenshot"));
        let script = "addEventListener('load', () => { const c = document.createElement('canvas'); \
            const i = document.querySelector('img'); c.width = i.width; c.height = i.height; const p = c.getContext('2d'); \
            p.drawImage(i, 0, 0); const d = new Uint32Array(p.getImageData(0, 0, c.width, c.height).data.buffer); \
            const n = new Map(); for (const v of d) n.set(v, (n.get(v) ?? 0) + 1); \
            document.body.dataset.colours = n.size; document.body.dataset.most = Math.max(...n.values()) / d.length; });";
        let html =
            format!("<body><img src=\"data:image/png;base64,{pixels}\"><script>{script}</script></body>");
        std::fs::write(&viewer, html).expect("write a page");
        let dom = self.dom(&viewer, "");
        (attribute(&dom, "colours"), attribute(&dom, "most"))
    }
}

fn base64(bytes: &[u8]) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for three in bytes.chunks(3) {
        let joined =
            three.iter().fold(0_u32, |all, &byte| all << 8 | u32::from(byte)) << (8 * (3 - three.len()));
        for index in 0..4 {
            let digit = ALPHABET[(joined >> (18 - 6 * index)) as usize & 63];
            text.push(if index > three.len() { '=' } else { char::from(digit) });
        }
    }
    text
}

/// Parses a data attribute.
pub(crate) fn attribute<T: FromStr>(dom: &str, name: &str) -> T {
    let at = dom.find(&format!("data-{name}=\"")).unwrap_or_else(|| panic!("no data-{name} in the page"));
    let value = dom[at..].split('"').nth(1).unwrap_or_default();
    value.parse().unwrap_or_else(|_error| panic!("data-{name} is `{value}`"))
}

#[test]
fn the_counterexample_is_drawn_and_explained() {
    let Some(browser) = Browser::new() else { return };
    let page = browser.report(&history("{\"value\":\"b\"}"));
    let dom = browser.dom(&page, "");
    assert!(dom.contains("data-ready=\"yes\""), "the script ran to its end");
    let counts = ["lanes", "operations", "failing"].map(|name| attribute::<u32>(&dom, name));
    assert_eq!(counts, [4, 5, 1]);
    assert!(attribute::<u32>(&dom, "points") >= 2, "the valid key has linearization points");
    let marks = attribute::<u32>(&dom, "marks");
    assert!(marks >= 3, "{marks}");
    let panel = dom.split("id=\"panel\"").nth(1).expect("the panel");
    for part in ["stale read, key k2", "c3 write c ✓", "cannot come next: it read \"b\"", "class=\"shows\""]
    {
        assert!(panel.contains(part), "`{part}` is not in the panel");
    }
    let (colours, most) = browser.colours(&page);
    assert!(colours > 100, "{colours} colours: lines and letters have more");
    assert!((0.2..0.97).contains(&most), "{most} of the screenshot is one colour");
}

/// Asserts that the headline and the diagnosis cite the same operations and faults, in time order.
fn assert_one_story(summary: &serde_json::Value) {
    let (headline, diagnosis) = (summary["sentence"].as_str().unwrap(), &summary["diagnosis"]);
    let list = |name: &str| diagnosis[name].as_array().unwrap();
    let time = |it: &serde_json::Value| ordeal_history::display::moment(it["at_ns"].as_u64().unwrap());
    assert!(list("observations").is_sorted_by_key(|it| it["at_ns"].as_u64()), "{diagnosis:#}");
    for miss in list("observations").iter().filter(|it| it["role"] == "first missed") {
        assert_eq!(miss["operation"], summary["anomalies"][0]["operations"][0]);
        assert!(headline.contains(&format!("#{} ", miss["operation"])), "{headline}\n{miss}");
        assert!(headline.contains(&time(miss)), "{headline}\n{miss}");
    }
    for named in headline.split(" the partition ").skip(1) {
        let is_named = |it: &serde_json::Value| {
            let name = it["text"].as_str().unwrap().trim_start_matches("fault: ");
            named.starts_with(name) && (named.contains(&time(it)) || named.contains("had ended"))
        };
        assert!(list("incidents").iter().any(is_named), "{headline}\n{diagnosis:#}");
    }
}

#[test]
#[ignore = "long"]
fn headline_proof_and_highlights_of_a_run_agree() {
    let Some(browser) = Browser::new() else { return };
    for strategy in ["aimed", "uniform"] {
        let words =
            "run --read-level stale --faults partition --seed 4 --time 5s --rate 400 --json --strategy";
        let summary =
            json(&execute(ordeal(words.split(' ')).arg(strategy).current_dir(&browser.dir)).exits(10).stdout);
        let run = Path::new(summary["dir"].as_str().unwrap());
        let anomaly = &summary["anomalies"][0];
        assert_eq!(summary["sentence"], anomaly["sentence"]);
        let named: Vec<String> =
            anomaly["operations"].as_array().unwrap().iter().map(ToString::to_string).collect();

        assert_one_story(&summary);
        let dom = browser.inspect(&run.join("report.html"));
        assert_eq!(attribute::<String>(&dom, "culprit"), named[0]);
        let highlighted: String = attribute(&dom, "highlighted");
        let highlighted: BTreeSet<&str> = highlighted.split(' ').collect();
        assert!(named.iter().all(|id| highlighted.contains(id.as_str())), "{named:?} in {highlighted:?}");

        let proof = dom.split_once("</noscript>").unwrap().1.split_once("</section>").unwrap().0;
        let cited =
            proof.split('#').skip(1).filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
        assert_eq!(cited.collect::<BTreeSet<_>>(), highlighted, "{proof}");
        assert!(proof.contains(&format!("▶ #{}<", named[0])), "{proof}");
        if let Some((before, _)) = proof.split_once(" cannot come next") {
            assert!(before.ends_with(&format!("#{}", named[0])), "{proof}");
        }
        for part in ["<th>p50</th>", "id=\"operation-table\"", "<h2>Coverage</h2>"] {
            assert!(dom.contains(part), "{strategy}: no {part}");
        }
    }
}

#[test]
fn without_a_script_the_counterexample_is_a_table() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bad.jsonl");
    std::fs::write(&file, history("{\"value\":\"b\"}")).expect("write a history");
    execute(ordeal(["report"]).arg(&file)).exits(0);
    let page = std::fs::read_to_string(dir.path().join("report.html")).expect("beside the file");
    let still = page.split("<script").next().unwrap_or_default().to_owned()
        + page.rsplit("</script>").next().unwrap_or_default();
    for part in ["✗ Not linearizable", "▶ #5", "read = b", "<noscript>", "<svg", "cannot come next"] {
        assert!(still.contains(part), "`{part}` needs a script");
    }
    assert!(!page.contains("http"), "the report needs no network");
}

#[test]
fn a_hundred_thousand_operations_load() {
    let Some(browser) = Browser::new() else { return };
    let mut text = HEADER.to_owned();
    for op in 0..100_000_u64 {
        let (client, key, called) = (op % 20, op % 7, op * 50_000);
        let returned = called + 900_000;
        text += &format!(
            "{{\"invoke\":{{\"op\":{op},\"client\":{client},\"key\":\"k{key}\",\"time_ns\":{called},\"call\":{{\"write\":\"v{op}\"}}}}}}\n\
             {{\"return\":{{\"op\":{op},\"time_ns\":{returned},\"ok\":\"done\"}}}}\n"
        );
    }
    let page = browser.report(&text);
    let dom = browser.dom(&page, "");
    assert!(dom.contains("data-ready=\"yes\""), "the script ran to its end");
    let counts = ["lanes", "operations", "points"].map(|name| attribute::<u32>(&dom, name));
    assert_eq!(counts, [20, 100_000, 100_000]);
    let drawn = attribute::<u32>(&dom, "drawn");
    assert!((1_000..50_000).contains(&drawn), "{drawn}: at most one operation is drawn per pixel");
}

#[test]
fn reports_refuse_bad_input_and_existing_output() {
    let dir = tempfile::tempdir().expect("a directory");
    let run_here = |line: &str| execute(ordeal(line.split_whitespace()).current_dir(dir.path()));
    std::fs::write(dir.path().join("good.jsonl"), history("{\"value\":\"c\"}")).expect("write a history");
    std::fs::write(dir.path().join("damaged.jsonl"), "{\"ordeal").expect("write a file");
    assert!(run_here("report good.jsonl").exits(0).stdout.ends_with("report.html\n"));
    run_here("report good.jsonl").exits(2).reports_error("report.html");
    run_here("report good.jsonl --again").exits(0);
    run_here("report damaged.jsonl -o x.html").exits(3).reports_error("damaged.jsonl");
    run_here("report missing.jsonl -o x.html").exits(3).reports_error("missing.jsonl");
    run_here("report missing.jsonl").exits(3).reports_error("missing.jsonl");
    run_here("report good.jsonl -o nowhere/x.html").exits(13).reports_error("nowhere");
    assert!(!dir.path().join("x.html").exists());
}
