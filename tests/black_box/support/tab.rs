//! Drives a page in Chromium as a user does, over the pipe of the DevTools protocol.
//!
//! Every method first waits until the page is idle: no navigation is under way, the document has loaded and run its
//! scripts, and no frame or short timer is pending. A test therefore cannot race the page.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use crate::pages::report::Browser;
use crate::wait_until;

/// Chromium reads the protocol from descriptor 3, and writes it to 4.
const REDIRECT: &str = "exec \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1";
/// Runs before the scripts of each page, and counts their pending work. Timers of a second or more poll the server, and
/// do not count. Shorter ones only batch updates, and fire at once, since a test would wait for each.
const COUNT_PENDING: &str = "{
    const pending = (window.pendingCallbacks = new Set());
    const track = (kind, schedule, cancel) => {
      const [start, stop] = [window[schedule], window[cancel]];
      window[schedule] = (callback, delay) => {
        if (delay >= 1000) return start(callback, delay);
        const id = start((...args) => { pending.delete(kind + id); callback(...args); });
        pending.add(kind + id);
        return id;
      };
      window[cancel] = (id) => { pending.delete(kind + id); stop(id); };
    };
    track('frame', 'requestAnimationFrame', 'cancelAnimationFrame');
    track('timer', 'setTimeout', 'clearTimeout');
}";
const IS_IDLE: &str = "document.readyState === 'complete' && !window.pendingCallbacks?.size";

pub(crate) struct Tab {
    child: Child,
    replies: BufReader<ChildStdout>,
    session: Option<String>,
    next_id: u64,
    /// Whether the current document is about to be replaced, or its successor still loads.
    is_navigating: bool,
    /// The profile must outlive the process.
    _browser: Browser,
}

impl Tab {
    pub(crate) fn new() -> Option<Tab> {
        let browser = Browser::new()?;
        let mut shell = Command::new("sh");
        browser.add_to(shell.args(["-c", REDIRECT, "sh", "timeout", "600"]));
        shell.arg("--remote-debugging-pipe").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        let replies = BufReader::new(child.stdout.take().unwrap());
        let mut tab =
            Tab { child, replies, session: None, next_id: 0, is_navigating: false, _browser: browser };
        let target = tab.call("Target.createTarget", &json!({"url": "about:blank"}))["targetId"].clone();
        let attached = tab.call("Target.attachToTarget", &json!({"targetId": target, "flatten": true}));
        tab.session = attached["sessionId"].as_str().map(str::to_owned);
        tab.call("Runtime.enable", &json!({}));
        tab.call("Page.enable", &json!({}));
        tab.call("Page.addScriptToEvaluateOnNewDocument", &json!({"source": COUNT_PENDING}));
        Some(tab)
    }

    /// Loads a page afresh, even if only its fragment differs from the current one.
    pub(crate) fn open(&mut self, url: &str) {
        for url in ["about:blank", url] {
            self.eval("window.isOld = true");
            self.call("Page.navigate", &json!({"url": url}));
            self.wait("!window.isOld");
        }
    }

    pub(crate) fn reload(&mut self) {
        self.eval("window.isOld = true");
        self.call("Page.reload", &json!({}));
        self.wait("!window.isOld");
    }

    /// Starts to go back or forward. A script could do that too, but may be discarded before it has replied.
    pub(crate) fn go(&mut self, step: isize) {
        self.wait("true");
        let history = self.call("Page.getNavigationHistory", &json!({}));
        let current: usize = serde_json::from_value(history["currentIndex"].clone()).unwrap();
        let entry = &history["entries"][current.strict_add_signed(step)];
        self.call("Page.navigateToHistoryEntry", &json!({"entryId": entry["id"]}));
    }

    #[track_caller]
    pub(crate) fn eval(&mut self, expression: &str) -> Value {
        self.wait("true");
        let reply = self.evaluate(expression);
        assert!(reply["result"].is_object() && reply["exceptionDetails"].is_null(), "{expression}: {reply}");
        reply["result"]["value"].clone()
    }

    /// Waits until the page is idle and an expression is true. It may fail meanwhile, as it does while a page loads.
    pub(crate) fn wait(&mut self, expression: &str) {
        wait_until(expression, || {
            let reply = self.evaluate(&format!("{IS_IDLE} && Boolean({expression})"));
            reply["result"]["value"] == true && !self.is_navigating
        });
    }

    /// Returns the visible text of the first element that matches.
    #[track_caller]
    pub(crate) fn text(&mut self, selector: &str) -> String {
        self.eval(&format!("document.querySelector({selector:?}).innerText")).as_str().unwrap().to_owned()
    }

    /// Clicks the first element that matches and contains `text`.
    #[track_caller]
    pub(crate) fn click(&mut self, selector: &str, text: &str) {
        let point = self.point(selector, text, 0.5, 0.5);
        self.drag_between(&point, &point);
    }

    /// Drags across an element, between two fractions of its width.
    pub(crate) fn drag(&mut self, selector: &str, from: f64, until: f64) {
        let (from, until) = (self.point(selector, "", from, 0.5), self.point(selector, "", until, 0.5));
        self.drag_between(&from, &until);
    }

    /// Moves the pointer to a fraction of the width of an element, `y` pixels below its top.
    pub(crate) fn hover(&mut self, selector: &str, fraction: f64, y: f64) {
        let point = self.point(selector, "", fraction, 0.0);
        let y = point[1].as_f64().unwrap() + y;
        self.call("Input.dispatchMouseEvent", &json!({"type": "mouseMoved", "x": point[0], "y": y}));
    }

    /// Replaces the text of an input.
    pub(crate) fn fill(&mut self, selector: &str, text: &str) {
        self.eval(&format!(
            "{{ const box = document.querySelector({selector:?}); box.focus(); box.select(); }}"
        ));
        if text.is_empty() {
            self.eval("document.execCommand('delete')");
        } else {
            self.call("Input.insertText", &json!({"text": text}));
        }
    }

    /// Presses keys, which are named as in `KeyboardEvent.key`.
    pub(crate) fn press(&mut self, keys: &[&str]) {
        for &key in keys {
            self.wait("true");
            // The browser's own actions need the code or the character.
            let (code, text) = match key {
                "Tab" => (9, ""),
                "Enter" => (13, "\r"),
                "Escape" => (27, ""),
                _ => (0, ""),
            };
            for kind in ["keyDown", "keyUp"] {
                let event = json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text});
                self.call("Input.dispatchKeyEvent", &event);
            }
        }
    }

    /// Sets the size of the viewport, also for the pages that follow.
    pub(crate) fn resize(&mut self, width: u32, height: u32) {
        let metrics = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &metrics);
        self.wait(&format!("innerWidth === {width} && innerHeight === {height}"));
    }

    #[track_caller]
    fn point(&mut self, selector: &str, text: &str, x: f64, y: f64) -> Value {
        self.eval(&format!(
            "{{ const found = [...document.querySelectorAll({selector:?})].find((it) => it.textContent.includes({}));
               found.scrollIntoView({{ block: 'center' }});
               const box = found.getClientRects()[0];
               [box.left + box.width * {x}, box.top + box.height * {y}] }}",
            json!(text)
        ))
    }

    fn drag_between(&mut self, from: &Value, until: &Value) {
        for (kind, point) in [("mousePressed", from), ("mouseMoved", until), ("mouseReleased", until)] {
            let event =
                json!({"type": kind, "x": point[0], "y": point[1], "button": "left", "clickCount": 1});
            self.call("Input.dispatchMouseEvent", &event);
        }
    }

    fn evaluate(&mut self, expression: &str) -> Value {
        self.call(
            "Runtime.evaluate",
            &json!({"expression": expression, "returnByValue": true, "awaitPromise": true}),
        )
    }

    /// Returns the result of a command. Panics if the page has thrown an exception.
    fn call(&mut self, method: &str, params: &Value) -> Value {
        self.next_id += 1;
        let mut command = json!({"id": self.next_id, "method": method, "params": params});
        self.session.iter().for_each(|session| command["sessionId"] = json!(session));
        self.child.stdin.as_ref().unwrap().write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let mut bytes = Vec::new();
            self.replies.read_until(0, &mut bytes).unwrap();
            assert_eq!(bytes.pop(), Some(0), "Chromium has exited");
            let message: Value = serde_json::from_slice(&bytes).unwrap();
            assert_ne!(message["method"], "Runtime.exceptionThrown", "{message}");
            match message["method"].as_str() {
                Some("Page.frameRequestedNavigation" | "Page.frameStartedLoading") => {
                    self.is_navigating = true;
                }
                Some("Page.frameStoppedLoading") => self.is_navigating = false,
                _ => {}
            }
            if message["id"] == self.next_id {
                return message["result"].clone();
            }
        }
    }
}

impl Drop for Tab {
    fn drop(&mut self) {
        // Chromium exits when its pipe closes, which `wait` does first. It may be gone already.
        let _ = self.child.wait();
    }
}
