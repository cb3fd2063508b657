//! Predicts whether a node will report that its set-up is complete, so that the commands can wait for it.
//!
//! The signs are words in its command line, in the files that this line names, and in the files that those name in turn,
//! as an entry point names its server. A linker drops the SDK's function for the report unless the program calls it.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use memchr::memmem;
use ordeal_client::wire::NodeId;

use super::ExternalSystem;
use super::dry_run::sample_place;
use super::launch::NodeProcess;

/// The key of the report itself, which is all that remains of the call in a compiled program.
const REPORT_KEY: &str = "antithesis_setup";
/// A script that reports the end of set-up contains one of these.
const SCRIPT_WORDS: [&str; 4] = [REPORT_KEY, "setup_complete", "setup-complete", "setupComplete"];
/// Ordeal's own binary, which may be a node, contains the report's key and also this one.
const OWN_KEY: &str = "ordeal_stop_faults";
const SEPARATORS: [char; 11] = [' ', '\t', '\r', '\n', ';', '&', '|', '(', ')', '"', '\''];
/// How many files may lead from the command line to the sign.
const DEPTH_MAX: usize = 3;
const SCRIPT_BYTES_MAX: u64 = 1 << 20;
/// The most that one search reads.
const BYTES_MAX: u64 = 1 << 30;
const CHUNK_BYTES: u64 = 1 << 20;
/// The most words that are looked up as files, for one process.
const NAMES_MAX: usize = 5_000;

struct Search<'a> {
    system: &'a ExternalSystem,
    /// The files that have been read, as the harness sees them. Nodes often share them.
    seen: BTreeSet<PathBuf>,
    bytes_left: u64,
}

/// Returns whether any node looks as if it reports the end of set-up.
pub(super) fn mentions_setup(system: &ExternalSystem) -> bool {
    let mut search = Search { system, seen: BTreeSet::new(), bytes_left: BYTES_MAX };
    system.layout.samples().any(|(node, _)| {
        let processes = system.programs().node_processes(&sample_place(node), true).unwrap_or_default();
        processes.iter().any(|process| search.in_process(node, process))
    })
}

impl Search<'_> {
    fn in_process(&mut self, node: NodeId, process: &NodeProcess) -> bool {
        let words = [process.command.get_program()].into_iter().chain(process.command.get_args());
        let line = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
        if has_script_word(&line) {
            return true;
        }
        let container = process.machine.as_ref().and_then(|machine| machine.container.as_ref());
        let mut dirs = Vec::from_iter(container.into_iter().flat_map(|own| own.search_path()));
        dirs.push(container.map_or(Path::new("/"), |own| &own.working_dir));

        let mut names = BTreeSet::new();
        let mut texts = VecDeque::from([(line, 1)]);
        while let Some((text, depth)) = texts.pop_front() {
            for name in text.split(SEPARATORS) {
                if names.len() >= NAMES_MAX || !names.insert(name.to_owned()) {
                    continue;
                }
                for dir in &dirs {
                    let Some(mut file) = self.open(container.map(|_| node), &dir.join(name)) else {
                        continue;
                    };
                    let mut start = Vec::new();
                    let _ = file.by_ref().take(SCRIPT_BYTES_MAX).read_to_end(&mut start);
                    match String::from_utf8(start) {
                        Ok(script) if file.limit() == 0 => {
                            if is_reporting_script(&script, depth) {
                                return true;
                            }
                            texts.extend((depth < DEPTH_MAX).then_some((script, depth + 1)));
                        }
                        start => {
                            let start = start.map_or_else(|error| error.into_bytes(), String::into_bytes);
                            if is_reporting_program(start, file) {
                                return true;
                            }
                        }
                    }
                }
            }
        }
        false
    }

    /// Opens a regular file of a node or of the host, unless it has been read or the budget is spent.
    fn open(&mut self, node: Option<NodeId>, path: &Path) -> Option<std::io::Take<File>> {
        let path = self.system.commands().locate(node, path)?;
        let length = path.metadata().ok().filter(|file| file.is_file())?.len();
        if !self.seen.insert(path.clone()) {
            return None;
        }
        self.bytes_left = self.bytes_left.checked_sub(length)?;
        Some(File::open(path).ok()?.take(length))
    }
}

fn has_script_word(text: &str) -> bool {
    SCRIPT_WORDS.iter().any(|word| text.contains(word))
}

/// Other software has such words too, so a file that only a script names must also mention Antithesis.
fn is_reporting_script(script: &str, depth: usize) -> bool {
    has_script_word(script) && (depth == 1 || script.to_lowercase().contains("antithesis"))
}

/// Searches a program, whose start is in `window`.
fn is_reporting_program(mut window: Vec<u8>, mut rest: impl Read) -> bool {
    let mut has_key = false;
    loop {
        if memmem::find(&window, OWN_KEY.as_bytes()).is_some() {
            return false;
        }
        has_key |= memmem::find(&window, REPORT_KEY.as_bytes()).is_some();
        // A key may lie across two chunks.
        window.drain(..window.len().saturating_sub(OWN_KEY.len().max(REPORT_KEY.len())));
        if !matches!(rest.by_ref().take(CHUNK_BYTES).read_to_end(&mut window), Ok(1..)) {
            return has_key;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_report_is_expected_of_a_script_or_a_program_that_the_command_line_leads_to() {
        let program = |text: &str| [vec![0xff; (1 << 20) - 5], text.into(), vec![0xff; 100]].concat();
        for (start, server, is_expected) in [
            ("setup_complete()", Vec::new(), true),
            ("sleep 9; exec SERVER", program("antithesis_setup"), true),
            ("exec SERVER", program("antithesis_assert setup_complete"), false),
            ("exec SERVER", program("antithesis_setup ordeal_stop_faults"), false),
            ("python3 SERVER", b"from antithesis.lifecycle import setup_complete".to_vec(), true),
            ("python3 SERVER", b"wizard.setup_complete()".to_vec(), false),
            ("sleep 9", program("antithesis_setup"), false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = |name: &str| dir.path().join(name).display().to_string();
            fs::write(path("start"), start.replace("SERVER", &path("server"))).unwrap();
            fs::write(path("server"), server).unwrap();
            let file = "name = 'a'\nports = {client = 1}\nprocess = [{command = ['sh', '{{ here }}/start']}]";
            fs::write(path("system.toml"), file).unwrap();
            let system = ExternalSystem::load(&path("system.toml"), &[]).unwrap();
            assert_eq!(system.mentions_setup(), is_expected, "{start}");
        }
    }
}
