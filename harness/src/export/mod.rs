//! Writes a failing run as a directory for the maintainers of the tested system.
//!
//! `bundle` collects the files that the schedule needs, `markdown` writes the bug report, and all text passes through
//! `redact`.

mod bundle;
mod markdown;
mod redact;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;

use self::bundle::Bundle;
use self::redact::Redactor;
use crate::artifacts::{Reproduction, RunDir, Summary};
use crate::plan::{Options, Script};
use crate::report::html_filtered;
use crate::verdict::{diagnosis, reload};

/// The name of the schedule in an export.
pub(crate) const SCHEDULE: &str = "schedule";

/// A run, with the schedule that reproduces it best.
pub(crate) struct Export<'a> {
    run: &'a RunDir,
    summary: Summary,
    pub(crate) script: Script,
    pub(crate) options: Options,
    is_shrunk: bool,
    pub(crate) rate: Option<Reproduction>,
}

impl<'a> Export<'a> {
    /// Takes the shrunk schedule if there is one.
    pub(crate) fn of(run: &'a RunDir, summary: Summary) -> anyhow::Result<Export<'a>> {
        let is_shrunk = run.shrunk().exists();
        let path = if is_shrunk { run.shrunk() } else { run.schedule() };
        let parsed = fs::read_to_string(&path)
            .map_err(anyhow::Error::from)
            .and_then(|it| Ok(Script::with_options(&it)?));
        let (script, options) = parsed.with_context(|| path.display().to_string())?;
        Ok(Export { run, summary, script, options, is_shrunk, rate: run.read_reproduction(&path) })
    }

    /// Fills an empty directory, and returns notes on what a reader has to supply. `command` runs the schedule.
    pub(crate) fn write(
        mut self,
        out: &Path,
        command: &str,
        included: &[PathBuf],
    ) -> anyhow::Result<Vec<String>> {
        let recorded_dir = std::mem::replace(&mut self.summary.dir, self.run.path().display().to_string());
        let mut bundle = Bundle::of(self.run, &mut self.script, &mut self.options, included)?;
        let mut aliases = vec![(self.run.path().to_owned(), "run"), (recorded_dir.into(), "run")];
        aliases.extend(bundle.system_dir.clone().map(|system_dir| (system_dir, bundle::DIR)));
        let redactor = Redactor::new(&aliases, std::env::vars_os());
        bundle.write(out, &redactor)?;
        // The other settings are our own words, which a variable may hold by chance.
        for text in self.script.asked.node_args.iter_mut().chain(&mut self.options.set) {
            *text = redactor.text(text);
        }
        fs::write(out.join(SCHEDULE), self.options.schedule(&self.script))?;

        let mut logs = BufWriter::new(File::create(out.join("logs.txt"))?);
        for mut line in self.run.log_lines(Vec::new()) {
            line.text = redactor.log_line(&line.text);
            writeln!(logs, "{line}")?;
        }
        logs.flush()?;
        if let Ok(history) = File::open(self.run.history()) {
            let mut copy = BufWriter::new(File::create(out.join("history.jsonl"))?);
            BufReader::new(history)
                .lines()
                .try_for_each(|line| writeln!(copy, "{}", redactor.history_line(&line?)))?;
            copy.flush()?;
        }
        let page = match self.run.history().exists() {
            true => html_filtered(&reload(self.run, self.summary.clone())?, &|line| redactor.log_line(&line)),
            // A nightly may have kept only the report.
            false => {
                fs::read_to_string(self.run.report()).context("the run has neither a history nor a report")?
            }
        };
        fs::write(out.join("report.html"), redactor.page(&page))?;
        let report = markdown::report(&self, diagnosis(&self.summary).as_ref(), &bundle, command, &redactor);
        fs::write(out.join("README.md"), report)?;
        Ok(bundle.notes)
    }
}
