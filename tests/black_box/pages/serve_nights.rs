//! `ordeal serve` on nights: one that has ended, one in progress, and its runs.

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::serve::Server;
use crate::nightly::{Fixture, terminate};
use crate::support::tab::Tab;
use crate::{json, processes_of, wait_until};

/// Its runs last until the test ends them.
const NIGHT: &str = "nightly --budget 10h --jobs 1 --run-time 10m --config config.toml";
const CANARY: &str = "canary = ['--net=proxy', '--nodes=1', '--clients=1', '--rate=20', '--faults=none']";
const IS_CANARY: &str = "This is the night's canary";

/// Opens the page of the run in progress from the list, once its node has started.
fn follow_run(tab: &mut Tab, server: &Server) {
    let list = "/?kind=run&verdict=running";
    wait_until("a run", || server.get(list, 200).contains("/work/"));
    tab.open(&server.url(list));
    tab.click(".results td > a", "/work/");
    tab.wait("/starts as pid \\d/.test(document.getElementById('live-log').innerText)");
    assert_eq!(tab.text("h1"), "Running");
}

/// Sends a signal to the processes of the night's jobs that have these words in their command line.
fn signal(fixture: &Fixture, words: &str, signal: Signal) {
    for (pid, line) in processes_of(&fixture.path("ordeal-nightly/work")) {
        if line.contains(words) {
            kill(Pid::from_raw(pid), signal).unwrap();
        }
    }
}

#[test]
fn a_night_is_shown_as_it_is_and_its_runs_are_followed_to_their_end() {
    let Some(mut tab) = Tab::new() else { return };
    let fixture = Fixture::new("canary = []");
    let first = fixture.report("nightly --budget 1s --config config.toml");
    fixture.write("config.toml", &fixture.read("config.toml").replace("canary = []", CANARY));
    let night = fixture.start(NIGHT, |log| log.contains("starting night"));
    let server = Server::spawn(fixture.command("serve --port 0"));
    let count = |query: &str| server.get(&format!("/?{query}"), 200).matches("<tr><td>").count();

    // A night in progress has no exit code.
    follow_run(&mut tab, &server);
    assert!(tab.text("#night").contains(IS_CANARY));
    assert_eq!(count("verdict=running&text=canary"), 1);
    wait_until("its first report", || {
        json(&fixture.read("ordeal-nightly/report.json"))["page"] != first["page"]
    });
    assert_eq!((count("kind=night"), count("kind=night&verdict=running")), (2, 1));
    for page in [server.get("/ordeal-nightly/index.html", 200), fixture.read("ordeal-nightly/index.html")] {
        assert!(page.contains("<h1>Running: no findings"), "{page}");
        assert!(!page.contains("exit code") && !page.contains("killed"), "{page}");
    }

    // The page follows a run that the night keeps, with its view.
    tab.fill("#filter", "f:read");
    tab.wait("location.hash.includes('f:read')");
    signal(&fixture, " node start ", Signal::SIGKILL);
    tab.wait("/starts as pid[^]*starts as pid/.test(document.getElementById('live-log').innerText)");
    signal(&fixture, " run --json ", Signal::SIGINT);
    tab.wait("location.pathname.includes('/failures/') && document.getElementById('picture').dataset.ready");
    assert_eq!(tab.eval("document.getElementById('filter').value"), "f:read");
    assert!(tab.text("#night").contains(IS_CANARY));
    let kept = fixture.list("ordeal-nightly/failures").remove(0);
    assert!(fs::read_to_string(kept.join("report.html")).unwrap().contains("<mark>This is the night"));
    assert_eq!((count("verdict=canary"), count("kind=run&verdict=failed")), (1, 0));

    // The page of the night follows it too.
    let Some(mut night_tab) = Tab::new() else { return };
    night_tab.open(&server.url("/ordeal-nightly/index.html"));
    assert!(night_tab.text("h1").starts_with("Running") && night_tab.text("#following").contains("follows"));

    // It says so if the night deletes the run.
    follow_run(&mut tab, &server);
    assert!(
        !tab.text("#night").contains(IS_CANARY),
        "the faults of the canary are now tried on the real system"
    );
    terminate(night);
    tab.wait("document.querySelector('h1').innerText === 'This run has ended'");
    night_tab.wait("document.querySelector('h1').innerText.startsWith('Unfinished')");
    tab.click("#night a", "");
    tab.wait("document.querySelector('h1').innerText.startsWith('Unfinished')");

    // An older night has its own files.
    tab.open(&server.url("/?kind=night"));
    tab.click(".results tbody tr:last-child td > a", "");
    tab.wait("document.getElementById('trend')");
    let address = |tab: &mut Tab, name: &str| {
        let link = format!("[...document.links].find((link) => link.innerText === {name:?}).pathname");
        tab.eval(&link).as_str().unwrap().to_owned()
    };
    let data = server.get(&address(&mut tab, "JSON"), 200);
    let data = json(data.split_once("\r\n\r\n").unwrap().1);
    assert_eq!((&data["page"], &data["exit"]), (&first["page"], &first["exit"]));
    assert!(server.get(&address(&mut tab, "Markdown"), 200).contains("nothing was tested"));
    server.get("/ordeal-nightly/../config.toml", 404);
    server.get("/config.toml", 404);

    // A night that was killed leaves the record of one in progress, but no lock.
    let newest = fixture
        .list("ordeal-nightly/nights")
        .into_iter()
        .max_by_key(|path| json(&fs::read_to_string(path).unwrap())["started_ms"].as_i64());
    let newest = newest.unwrap();
    let mut record = json(&fs::read_to_string(&newest).unwrap());
    record["state"] = json!("running");
    fs::write(&newest, record.to_string()).unwrap();
    let page = server.get("/ordeal-nightly/index.html", 200);
    assert!(page.contains("killed before its end") && !page.contains("Running"), "{page}");

    // Of two nights that began in one second, the newer is listed first.
    for path in fixture.list("ordeal-nightly/nights") {
        let mut record = json(&fs::read_to_string(&path).unwrap());
        record["started_ms"] = json!(1_800_000_000_000 + i64::from(path == newest));
        fs::write(path, record.to_string()).unwrap();
    }
    let list = Server::spawn(fixture.command("serve --port 0")).get("/?kind=night", 200);
    let position = |link: &str| list.find(&format!("href=\"{link}")).expect(link);
    assert!(position("/ordeal-nightly/index.html") < position("/ordeal-nightly/pages/"), "{list}");
}
