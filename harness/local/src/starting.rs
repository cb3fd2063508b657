//! Answers the control socket while a cluster starts, which may take as long as its `start_timeout`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_output::progress::say;
use ordeal_output::waits::Waits;

use super::control::{self, NodeStatus, Request, Response};
use super::operator::Message;

/// The state of a node in a status.
const STATE: &str = "starting";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A start that has not noticed a request to stop within this time is blocked, as in an `[[init]]` step.
const NOTICE_TIME_MAX: Duration = Duration::from_secs(2);

/// A start in progress.
pub(super) struct Starting<'a> {
    pub(super) dir: &'a Path,
    pub(super) addresses: BTreeMap<NodeId, String>,
    pub(super) waits: Waits,
}

#[derive(Default)]
struct Flags {
    is_over: AtomicBool,
    must_stop: AtomicBool,
    has_noticed: AtomicBool,
}

impl Starting<'_> {
    /// Runs `start`, whose argument says whether it must give up. Returns `None` if the cluster was stopped meanwhile.
    pub(super) fn during<T>(
        &self,
        messages: &mut Receiver<Message>,
        start: impl FnOnce(&dyn Fn() -> bool) -> anyhow::Result<T>,
    ) -> anyhow::Result<Option<T>> {
        let flags = Flags::default();
        let give_up = || {
            let must_stop = flags.must_stop.load(Ordering::SeqCst);
            flags.has_noticed.fetch_or(must_stop, Ordering::SeqCst);
            must_stop
        };
        let started = std::thread::scope(|scope| {
            let flags = &flags;
            scope.spawn(move || self.answer(messages, flags));
            let started = start(&give_up);
            flags.is_over.store(true, Ordering::SeqCst);
            started
        });
        if flags.must_stop.into_inner() { Ok(None) } else { started.map(Some) }
    }

    fn answer(&self, messages: &mut Receiver<Message>, flags: &Flags) {
        let mut stopped_at = None;
        while !flags.is_over.load(Ordering::SeqCst) {
            match messages.recv_timeout(POLL_INTERVAL) {
                // The caller may have disconnected.
                Ok(Message::Request(request, reply)) => _ = reply.send(self.response(&request)),
                Ok(Message::Stop(_)) => {
                    flags.must_stop.store(true, Ordering::SeqCst);
                    stopped_at = Some(Instant::now());
                }
                Err(_) => {}
            }
            let is_overdue = stopped_at.is_some_and(|since| since.elapsed() >= NOTICE_TIME_MAX);
            if is_overdue && !flags.has_noticed.load(Ordering::SeqCst) {
                // The nodes and the steps die with this process.
                say(&stopped_message(self.dir));
                control::remove_socket(self.dir);
                std::process::exit(0);
            }
        }
    }

    fn response(&self, request: &Request) -> Response {
        if *request == Request::Down {
            return Response::Done("stopping".to_owned());
        }
        let status = |(&node, address): (&NodeId, &String)| NodeStatus {
            node,
            state: STATE.to_owned(),
            pid: None,
            address: address.clone(),
            leads: Vec::new(),
            in_force: Vec::new(),
            role: None,
            hostname: None,
            published: BTreeMap::new(),
        };
        Response::Starting { wait: self.waits.line(), nodes: self.addresses.iter().map(status).collect() }
    }
}

pub(super) fn stopped_message(dir: &Path) -> String {
    format!("down before it had started; the data is kept in {}", dir.display())
}
