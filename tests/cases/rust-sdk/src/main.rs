//! Counts its starts. With an argument, it wrongly asserts that it never restarts.

use antithesis_sdk::prelude::*;
use serde_json::json;

fn main() -> std::io::Result<()> {
    antithesis_init();
    let starts = std::fs::read("starts").unwrap_or_default().len() + 1;
    std::fs::write("starts", "x".repeat(starts))?;
    assert_sometimes!(starts > 1, "the node restarts");
    if starts > 1_000 {
        assert_reachable!("the node restarts very often");
        assert_unreachable!("the run is endless");
    }
    let is_strict = std::env::args().len() > 1;
    assert_always!(starts == 1 || !is_strict, "<b>one</b> start", &json!({"starts": starts}));
    let listener = std::net::TcpListener::bind("0.0.0.0:4000")?;
    lifecycle::setup_complete(&json!({}));
    listener.incoming().try_for_each(|stream| stream.map(drop))
}
