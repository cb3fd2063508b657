//! The thread that frees large data. Returning a gigabyte to the kernel takes most of an election timeout.
//!
//! A snapshot's buffer has many owners on the event loop, such as the replica, each transfer and each pending write, and any
//! of them may be the last. So this thread becomes one more owner, and lets go when it is the only one.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use crate::raft::{DISCARD_BYTES_MIN, Snapshot};

/// How often the thread looks for buffers without another owner.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The event loop's handle. The thread ends when it is dropped.
#[derive(Debug)]
pub(super) struct Reclaimer(Sender<Job>);

enum Job {
    Free(Box<dyn Send>),
    Share(Arc<Vec<u8>>),
}

impl Reclaimer {
    pub(super) fn start() -> io::Result<Reclaimer> {
        // Unbounded, since the queue holds only memory that was in use anyway.
        let (sender, jobs) = channel();
        std::thread::Builder::new().name("reclaimer".to_owned()).spawn(move || work(&jobs))?;
        Ok(Reclaimer(sender))
    }

    /// Drops `data` on the thread.
    pub(super) fn free(&self, data: impl Send + 'static) {
        self.submit(Job::Free(Box::new(data)));
    }

    /// Makes the thread the last owner of a snapshot's buffer, if that is large.
    pub(super) fn share(&self, snapshot: &Snapshot) {
        if let Some(buffer) = snapshot.data.as_ref().filter(|buffer| buffer.len() >= DISCARD_BYTES_MIN) {
            self.submit(Job::Share(Arc::clone(buffer)));
        }
    }

    fn submit(&self, job: Job) {
        assert!(self.0.send(job).is_ok(), "the thread lives as long as its handle");
    }
}

fn work(jobs: &Receiver<Job>) {
    let mut buffers: Vec<Arc<Vec<u8>>> = Vec::new();
    loop {
        match jobs.recv_timeout(if buffers.is_empty() { Duration::MAX } else { CHECK_INTERVAL }) {
            Ok(Job::Free(data)) => drop(data),
            // Two references of ours would keep each other forever.
            Ok(Job::Share(new)) if buffers.iter().any(|buffer| Arc::ptr_eq(buffer, &new)) => {}
            Ok(Job::Share(new)) => buffers.push(new),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        buffers.retain(|buffer| Arc::strong_count(buffer) > 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::LogId;

    /// Waits until the thread has gone through its loop once more.
    fn await_round(reclaimer: &Reclaimer) {
        for _ in 0..2 {
            let (sender, dropped) = channel::<()>();
            reclaimer.free(sender);
            assert!(dropped.recv().is_err());
        }
    }

    #[test]
    fn the_thread_owns_a_buffer_until_all_others_have_let_go() {
        let reclaimer = Reclaimer::start().unwrap();
        let buffer = Arc::new(vec![0; DISCARD_BYTES_MIN]);
        let owners = Arc::downgrade(&buffer);
        let snapshot = Snapshot { last: LogId::ZERO, membership: Arc::default(), data: Some(buffer) };
        reclaimer.share(&snapshot);
        reclaimer.share(&snapshot);
        await_round(&reclaimer);
        assert_eq!(owners.strong_count(), 2);
        drop(snapshot);
        await_round(&reclaimer);
        assert_eq!(owners.strong_count(), 0);
    }
}
