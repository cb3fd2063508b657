//! Keeps the checkers on the calling thread.

/// Makes this thread a pool of its own, for a caller that checks many small histories or shares the cores with others.
///
/// Each check would otherwise hand its work to the global pool and wait for it. On a busy machine that costs several time
/// slices, which is far more than a small check.
pub fn check_on_this_thread() {
    thread_local! {
        static POOL: Option<rayon::ThreadPool> =
            rayon::ThreadPoolBuilder::new().num_threads(1).use_current_thread().build().ok();
    }
    POOL.with(|pool| assert!(pool.is_some(), "the thread becomes a single-thread pool once"));
}
