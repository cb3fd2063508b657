//! Reports assertions in the format of the Antithesis SDKs.

use std::fs::OpenOptions;
use std::io::{self, Write};

use reference::Quirk;
use reference::record::Event;
use serde_json::{Value, json};

use crate::witness::Witness;

/// More than Ordeal reads of one line.
const LONG_DETAILS_BYTES: usize = 9 << 20;

/// How an assertion is written.
#[derive(Clone, Copy)]
pub enum Report {
    Whole,
    Long,
    Torn,
}

pub fn fail(witness: &Witness, message: &str, report: Report) -> io::Result<()> {
    write(&always(message, false), report)?;
    witness.record(Event::AssertionFailed);
    Ok(())
}

pub fn report_quirks(witness: &Witness) -> io::Result<()> {
    if witness.has_quirk(Quirk::TrueAssertions) {
        write(&always("the node has an id", true), Report::Whole)?;
        // An SDK declares an assertion as false and not hit.
        let mut declaration = always("a snapshot is complete", false);
        declaration["antithesis_assert"]["hit"] = false.into();
        write(&declaration, Report::Whole)?;
    }
    if witness.has_quirk(Quirk::TornAssertion) {
        write(&always("the node has an address", true), Report::Torn)?;
    }
    Ok(())
}

fn always(message: &str, condition: bool) -> Value {
    json!({"antithesis_assert": {
        "assert_type": "always",
        "condition": condition,
        "display_type": "Always",
        "hit": true,
        "id": message,
        "location": {"file": file!(), "function": "always", "begin_line": line!()},
        "message": message,
        "must_hit": true,
    }})
}

fn write(assertion: &Value, report: Report) -> io::Result<()> {
    // Like an SDK, the server reports nothing outside a test.
    let Some(path) = std::env::var_os("ANTITHESIS_SDK_LOCAL_OUTPUT") else { return Ok(()) };
    let mut line = assertion.to_string();
    match report {
        Report::Whole => {}
        Report::Long => {
            line.truncate(line.len() - "}}".len());
            line += &format!(r#","details":{{"dump":"{}"}}}}}}"#, "x".repeat(LONG_DETAILS_BYTES));
        }
        Report::Torn => line.truncate(line.len() / 2),
    }
    line.push('\n');
    OpenOptions::new().create(true).append(true).open(path)?.write_all(line.as_bytes())
}
