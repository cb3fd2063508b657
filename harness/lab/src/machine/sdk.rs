//! Adapts a container or a machine that was set up for Antithesis. These functions run inside it, or in the sandbox.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;

use super::host::replace_dir;
use super::mounts::Tree;
use super::{Container, Entry};

/// Names the file to which the Antithesis SDKs write.
pub const SDK_FILE_VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";
/// Names the directory in which scripts write to `sdk.jsonl`. The lines of the SDKs end up there too.
pub const OUTPUT_DIR_VARIABLE: &str = "ANTITHESIS_OUTPUT_DIR";
/// An SDK that finds this library writes no file. Instrumented programs link to it, so it is moved and not removed.
pub const SDK_LIBRARY: &str = "/usr/lib/libvoidstar.so";
const MOVED_LIBRARY: (&str, &str) = ("/usr/lib/ordeal", "/usr/lib/ordeal/libvoidstar.so");
/// Marks a root whose program has done its work.
const FINISHED: &str = "/.ordeal-finished";

/// Moves the host's library aside in a new mount namespace, for `command` and all that it starts.
pub(crate) fn hide_host_library(command: &mut Command) -> anyhow::Result<()> {
    let library = Path::new(SDK_LIBRARY);
    // A directory of the host must not get the mount point.
    if !library.exists() || Path::new(MOVED_LIBRARY.0).exists() {
        return Ok(());
    }
    let moved = Tree::of(library, MOVED_LIBRARY.1)?;
    let dir = library.parent().expect("it is a file");
    replace_dir(dir, dir, Some(library)).with_context(|| format!("hide {SDK_LIBRARY}"))?;
    moved.attach()?;
    command.env("LD_LIBRARY_PATH", search_path(std::env::var("LD_LIBRARY_PATH").ok().as_deref()));
    Ok(())
}

/// Keeps the SDKs from loading Antithesis's library.
pub(super) fn move_library(container: &Container) -> anyhow::Result<()> {
    if container.env.contains_key(SDK_FILE_VARIABLE)
        && container.entry == Entry::Main
        && Path::new(SDK_LIBRARY).exists()
    {
        let moved = fs::create_dir_all(MOVED_LIBRARY.0).and_then(|()| fs::copy(SDK_LIBRARY, MOVED_LIBRARY.1));
        moved.and_then(|_| fs::remove_file(SDK_LIBRARY)).with_context(|| format!("move {SDK_LIBRARY}"))?;
    }
    Ok(())
}

/// Lets the dynamic linker find a library that was moved.
pub(super) fn link_library(container: &Container, command: &mut Command) {
    if Path::new(MOVED_LIBRARY.1).exists() {
        command.env("LD_LIBRARY_PATH", search_path(container.env.get("LD_LIBRARY_PATH").map(String::as_str)));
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

/// Adds the directory of the moved library to a search path. An empty part would mean the working directory.
fn search_path(own: Option<&str>) -> String {
    match own {
        None | Some("") => MOVED_LIBRARY.0.to_owned(),
        Some(own) => format!("{own}:{}", MOVED_LIBRARY.0),
    }
}
