//! Tests of the order of results, and of errors and panics in threads.

use std::time::Duration;

use anyhow::{anyhow, ensure};

use super::*;

#[test]
fn threads_run_until_the_main_work_ends_and_keep_their_order() {
    let work = |item, ended: &Latch| anyhow::Ok((item, ended.wait(Duration::from_secs(60))));
    assert_eq!(alongside([1, 2], work, || Ok("main")).unwrap(), (vec![(1, true), (2, true)], "main"));
}

#[test]
fn a_panic_is_an_error_and_the_main_error_comes_first() {
    let work = |item: u8| {
        assert_ne!(item, 1);
        ensure!(item != 2, "second");
        Ok(())
    };
    assert!(concurrently([0, 1, 2], work).unwrap_err().to_string().contains("panicked"));
    let ended = alongside([2], |item, _| work(item), || Err::<(), _>(anyhow!("main")));
    assert_eq!(ended.unwrap_err().to_string(), "main");
}
