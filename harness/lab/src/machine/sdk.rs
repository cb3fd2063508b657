//! Adapts a container that was built for Antithesis. These functions run inside it.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;

use super::{Container, Entry};

/// Names the file to which the Antithesis SDKs write.
pub const SDK_FILE_VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";
/// Names the directory in which scripts write to `sdk.jsonl`. The lines of the SDKs end up there too.
pub const OUTPUT_DIR_VARIABLE: &str = "ANTITHESIS_OUTPUT_DIR";
/// An SDK that finds this library writes no file. Instrumented programs link to it, so it is moved and not removed.
const LIBRARY: &str = "/usr/lib/libvoidstar.so";
const MOVED_LIBRARY: (&str, &str) = ("/usr/lib/ordeal", "/usr/lib/ordeal/libvoidstar.so");
/// Marks a root whose program has done its work.
const FINISHED: &str = "/.ordeal-finished";

/// Keeps the SDKs from loading Antithesis's library.
pub(super) fn move_library(container: &Container) -> anyhow::Result<()> {
    if container.env.contains_key(SDK_FILE_VARIABLE)
        && container.entry == Entry::Main
        && Path::new(LIBRARY).exists()
    {
        let moved = fs::create_dir_all(MOVED_LIBRARY.0).and_then(|()| fs::copy(LIBRARY, MOVED_LIBRARY.1));
        moved.and_then(|_| fs::remove_file(LIBRARY)).with_context(|| format!("move {LIBRARY}"))?;
    }
    Ok(())
}

/// Lets the dynamic linker find a library that was moved.
pub(super) fn link_library(container: &Container, command: &mut Command) {
    if Path::new(MOVED_LIBRARY.1).exists() {
        let own = container.env.get("LD_LIBRARY_PATH").map(|path| format!("{path}:")).unwrap_or_default();
        command.env("LD_LIBRARY_PATH", own + MOVED_LIBRARY.0);
    }
}

/// Returns whether the program has finished in an earlier start.
pub(super) fn has_finished(container: &Container) -> bool {
    container.entry == Entry::Main && Path::new(FINISHED).exists()
}

/// Returns whether a program that has exited with 0 was there to report the end of set-up, and remembers that.
pub(super) fn finish(container: &Container) -> bool {
    let dir =
        container.env.get(OUTPUT_DIR_VARIABLE).filter(|_| container.env.contains_key(SDK_FILE_VARIABLE));
    let files = dir.filter(|_| container.may_finish && container.entry == Entry::Main).map(fs::read_dir);
    let mut texts = files.into_iter().flatten().flatten().flatten().flat_map(|file| fs::read(file.path()));
    texts.any(|text| memchr::memmem::find(&text, b"antithesis_setup").is_some())
        && fs::write(FINISHED, "").is_ok()
}
