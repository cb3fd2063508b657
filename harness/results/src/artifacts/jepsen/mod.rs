//! The directory that Jepsen or Maelstrom keeps for one test, read as far as it resembles a run.

mod clock;
mod logs;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ordeal_history::display::Timeline;
use ordeal_history::formats::{Format, Input, is_report, jepsen_verdict};

pub use self::logs::JepsenLogs;
use self::logs::read_lines;

/// The log of the test itself.
const LOG: &str = "jepsen.log";
/// Jepsen logs its command line within this many lines.
const HEADER_LINES_MAX: usize = 20;

/// A test in a Jepsen store: `store/<name>/<time>`.
pub struct JepsenTest {
    dir: PathBuf,
}

/// The history of a test.
#[derive(Default)]
pub struct JepsenHistory {
    pub timeline: Timeline,
    /// `history.txt` has no times, so those of its timeline are made up.
    pub has_times: bool,
}

impl JepsenTest {
    /// Finds a test by its path, or by its name in a store. It may have crashed before it wrote a history.
    #[must_use]
    pub fn find(store: &Path, name: &str) -> Option<JepsenTest> {
        let is_test = |dir: &PathBuf| dir.is_dir() && (dir.join(LOG).is_file() || has_history(dir));
        let dir = [store.join(name), PathBuf::from(name)].into_iter().find(is_test)?;
        Some(JepsenTest { dir: dir.canonicalize().unwrap_or(dir) })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Returns the `:valid?` of its results.
    #[must_use]
    pub fn verdict(&self) -> Option<String> {
        jepsen_verdict(&self.dir)
    }

    /// Reads the history, if there is one.
    pub fn history(&self) -> anyhow::Result<Option<JepsenHistory>> {
        if !has_history(&self.dir) {
            return Ok(None);
        }
        let mut input = Input::new(&self.dir, None);
        // The model is unknown.
        input.forget_functions()?;
        let has_times = input.detected_format()? != Format::JepsenText;
        Ok(Some(JepsenHistory { timeline: Timeline::read(&input, false)?, has_times }))
    }

    /// Returns the name of the test, and the flags of its command line.
    #[must_use]
    pub fn settings(&self) -> BTreeMap<String, String> {
        let mut settings: BTreeMap<String, String> = BTreeMap::new();
        if let Some(name) = self.dir.parent().and_then(Path::file_name) {
            settings.insert("test".to_owned(), name.to_string_lossy().into_owned());
        }
        let header = read_lines(&self.dir.join(LOG)).take(HEADER_LINES_MAX);
        let command = header.skip_while(|line| !line.ends_with("Command line:")).nth(1).unwrap_or_default();
        for flag in command.split(" --").skip(1) {
            let (name, value) = flag.split_once([' ', '=']).unwrap_or((flag, "yes"));
            let values = settings.entry(name.to_owned()).or_default();
            if !values.is_empty() {
                values.push(' ');
            }
            values.push_str(value.trim());
        }
        settings
    }
}

/// The report of an etcd test has a history too, but is not Jepsen's.
fn has_history(dir: &Path) -> bool {
    is_report(dir) && !matches!(Input::new(dir, None).detected_format(), Ok(Format::Etcd))
}
