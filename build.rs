//! Gives the black-box tests two threads for each core, because a cluster waits for about half of its time.
//!
//! Cargo passes the variable to this package's tests. `.cargo/config.toml` could set it only to one number for all
//! machines. `--test-threads`, or a value in the environment, takes precedence.

/// As many as the slots of `test-support`, which limit how many tests run clusters at once.
const THREADS_PER_CORE: usize = 2;

fn main() {
    println!("cargo::rerun-if-env-changed=RUST_TEST_THREADS");
    if std::env::var_os("RUST_TEST_THREADS").is_none() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        println!("cargo::rustc-env=RUST_TEST_THREADS={}", THREADS_PER_CORE * cores);
    }
}
