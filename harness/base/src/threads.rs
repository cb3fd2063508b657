//! Scoped threads and locks. A panic in one thread becomes an error, so that the run still writes its verdict.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::latch::Latch;

/// Locks without regard to poisoning. The thread that panicked is reported when it is joined.
pub trait Lock<T> {
    /// Takes the lock, also if a thread has panicked with it.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> Lock<T> for Mutex<T> {
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs `work` on a thread for each item, and waits for all of them.
pub fn concurrently<I: Send, T: Send, E: From<anyhow::Error> + Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    alongside(items, |item, _| work(item), || Ok(())).map(|(results, ())| results)
}

/// Like [`concurrently`], while this thread runs `main`, whose error comes first. The latch is set when `main` ends.
pub fn alongside<I: Send, T: Send, R, E: From<anyhow::Error> + Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I, &Latch) -> Result<T, E> + Sync,
    main: impl FnOnce() -> Result<R, E>,
) -> Result<(Vec<T>, R), E> {
    let ended = Latch::new();
    std::thread::scope(|scope| {
        let set_on_drop = SetOnDrop(&ended);
        let threads = Vec::from_iter(items.into_iter().map(|item| scope.spawn(|| work(item, &ended))));
        let own = main();
        drop(set_on_drop);
        let results = all_joined(threads.into_iter().map(|thread| thread.join()));
        own.and_then(|own| Ok((results?, own)))
    })
}

/// Waits for every thread, and returns their results or the first error.
pub fn all_joined<T, E: From<anyhow::Error>>(
    threads: impl Iterator<Item = std::thread::Result<Result<T, E>>>,
) -> Result<Vec<T>, E> {
    let panicked = |_| Err(anyhow::anyhow!("a thread of the harness panicked; see its message above").into());
    Vec::from_iter(threads).into_iter().map(|ended| ended.unwrap_or_else(panicked)).collect()
}

/// Sets a latch at the end of a scope, even after a panic.
pub struct SetOnDrop<'a>(pub &'a Latch);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.set();
    }
}

#[cfg(test)]
mod tests;
