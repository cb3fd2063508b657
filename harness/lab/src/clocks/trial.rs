//! Probes the support for clock faults and speed, by starting a test program exactly as a node is started.

use std::ffi::OsString;
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};

use super::{ClockFault, Clocks, Speed};
use crate::sandbox::command::{Launch, stdout_or_error, this_program};

const HOUR: Duration = Duration::from_secs(3_600);
/// The test program's sleep. At the highest speed it is so short that even a very busy machine cannot hide the gain.
const SLEEP: Duration = Duration::from_secs(5);

/// Returns why clock faults are unavailable, if they are.
#[must_use]
pub fn refused() -> Option<String> {
    (!follows_exec()).then(|| prove_jump(false).err()).flatten().map(|error| format!("{error:#}"))
}

/// Returns whether replacement clocks survive `exec`.
pub fn follows_exec() -> bool {
    static FOLLOWS: LazyLock<bool> = LazyLock::new(|| prove_jump(true).is_ok());
    *FOLLOWS
}

/// Measures a sleep at the highest speed, and describes the result.
///
/// # Errors
/// If this machine cannot make clocks and timers faster.
pub fn prove_speed() -> anyhow::Result<String> {
    let (clocks, start) = (Clocks::create(Speed::MAX, None, true)?, Instant::now());
    let (slept, real) = (run(&clocks, SLEEP)?[1], start.elapsed());
    ensure!(
        slept >= SLEEP && real < SLEEP,
        "a sleep of {SLEEP:?} took {slept:.2?}, and {real:.2?} of real time"
    );
    Ok(format!("at speed {}, a test program slept for {slept:.1?} in {real:.0?}", Speed::MAX))
}

/// The test program. It waits for a number of milliseconds, and prints the time and the length of the wait.
pub(crate) fn main(words: &[OsString]) -> anyhow::Result<()> {
    let time = words.first().and_then(|word| word.to_str()?.parse().ok()).context("expected milliseconds")?;
    let (mut poll, start) = (mio::Poll::new()?, Instant::now());
    // Of all waits, this one needs the newest kernel to be shortened.
    let waited = poll.poll(&mut mio::Events::with_capacity(1), Some(Duration::from_millis(time)));
    waited.context("wait with epoll_pwait2, which needs Linux 5.11")?;
    println!("{} {}", SystemTime::UNIX_EPOCH.elapsed()?.as_micros(), start.elapsed().as_micros());
    Ok(())
}

fn prove_jump(is_supervised: bool) -> anyhow::Result<()> {
    let clocks = Clocks::create(Speed::REAL, None, is_supervised)?;
    clocks.page().set(Some(ClockFault::Jump { ms: HOUR.as_millis().try_into()? }))?;
    let ahead = run(&clocks, Duration::ZERO)?[0].saturating_sub(SystemTime::UNIX_EPOCH.elapsed()?);
    // The margin allows for a step of the machine's own clock.
    ensure!(ahead > HOUR / 2, "the clock of a test program was {ahead:.0?} ahead instead of an hour");
    Ok(())
}

/// Runs the test program, and returns the two times that it has printed.
fn run(clocks: &Clocks, sleep: Duration) -> anyhow::Result<[Duration; 2]> {
    let launch = Launch { clocks: Some(clocks.installation()), ..Launch::default() };
    let mut command =
        launch.wrap(this_program().args(["lab-exec", "timed-wait", &sleep.as_millis().to_string()]));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // This reads the output to its end first, by when the program is no longer traced.
    let output = clocks.spawn(&mut command)?.wait_with_output().context("wait for the test program")?;
    clocks.check()?;
    let text = String::from_utf8(stdout_or_error(output)?)?;
    let times = text.split_whitespace().filter_map(|word| word.parse().ok().map(Duration::from_micros));
    Vec::from_iter(times).try_into().ok().context("the test program printed no times")
}
