//! Follows a run of a night to its end.
//!
//! A night starts each job in `work/ID`, and the job makes its run inside. When the job has ended, the night either moves
//! that run to `failures/ID` or leaves it, and then deletes `work/ID`. An open page still has the first address.

use std::path::{Path, PathBuf};

use maud::{Html, html};
use ordeal_crash::CRASH_TESTS;
use ordeal_report::repeat::NightLink;
use ordeal_results::artifacts::{RunDir, RunState};

use super::catalog::Kind;
use super::files::Root;
use super::layout;
use super::request::Request;
use super::response::{Response, TEXT};
use crate::record::Record;
use crate::report::page_of;
use crate::store::{self, FAILURES, WORK};

/// A path in the directory of a job, or of a kept run. It need not exist.
pub(super) struct NightRun {
    /// The real path of the store.
    store: PathBuf,
    /// The id of the night's record, followed by a number.
    pub id: String,
    is_kept: bool,
    /// The rest of the path.
    rest: PathBuf,
}

impl NightRun {
    /// Returns the job or the kept run that a path of an address lies in.
    pub fn around(root: &Root, relative: &Path) -> Option<NightRun> {
        relative.ancestors().find_map(|dir| {
            let parent =
                dir.parent().filter(|parent| parent.ends_with(WORK) || parent.ends_with(FAILURES))?;
            Some(NightRun {
                store: root.resolve(parent.parent()?).ok().filter(|store| store::is_store(store))?,
                id: dir.file_name()?.to_str().filter(|id| id.contains('-'))?.to_owned(),
                is_kept: parent.ends_with(FAILURES),
                rest: relative.strip_prefix(dir).ok()?.to_owned(),
            })
        })
    }

    /// Whether the path is the directory of the job's run or crash test, and not that of one of its replays.
    pub fn is_own(&self) -> bool {
        self.within_own_run().is_some_and(|rest| rest.as_os_str().is_empty())
    }

    /// Whether the path is the directory of the job. Only a shrink has a run there, which is a copy of a kept one.
    pub fn is_job(&self) -> bool {
        !self.is_kept && self.rest.as_os_str().is_empty()
    }

    /// Returns the path of the page of its own night, which need not be the newest.
    pub fn night_page(&self) -> PathBuf {
        self.store.join(page_of(self.id.rsplit_once('-').unwrap_or_default().0))
    }

    pub fn link(&self, root: &Root) -> NightLink {
        let records = root.confine(&self.store).ok().and_then(|()| store::read_records(&self.store).ok());
        let is_canary = records.iter().flatten().flat_map(Record::canary_ids).any(|id| *id == self.id);
        NightLink { address: root.address(&self.night_page()), is_canary }
    }

    /// Returns the part of the path below the job's own run.
    fn within_own_run(&self) -> Option<&Path> {
        if self.is_kept {
            return Some(&self.rest);
        }
        let mut parts = self.rest.strip_prefix(CRASH_TESTS).unwrap_or(&self.rest).iter();
        parts.next()?;
        Some(parts.as_path())
    }

    /// Whether the job's own run has ended, and the night has not yet dealt with it.
    fn awaits_night(&self, root: &Root) -> bool {
        let job = self.store.join(WORK).join(&self.id);
        let is_shrink = Kind::of(&job) == Some(Kind::Run);
        let run = job.join(self.rest.parent().unwrap_or(&self.rest));
        job.exists()
            && !is_shrink
            && root.confine(&run).is_ok()
            && !matches!(RunDir::new(run).state(), Ok(RunState::Running))
            && root.confine(&self.store).is_ok()
            && store::is_in_use(&self.store)
    }
}

/// Answers a request for something of a job that has ended. Returns `None` for any other.
pub(super) fn after_its_end(root: &Root, request: &Request) -> Option<Response> {
    let run = NightRun::around(root, &request.path).filter(|run| !run.is_kept)?;
    let page = Kind::Run.page();

    // The open page waits until the run is in its final place. Then it gets no update, and loads its address again.
    if request.parameter("update").is_some() {
        if run.within_own_run() == Some(Path::new(page)) && run.awaits_night(root) {
            return Some(Response { status: 204, ..Response::data(TEXT, String::new()) });
        }
        return None;
    }
    let dir = request.path.parent()?;
    if root.resolve(&request.path).is_ok() || root.resolve(dir).is_ok_and(|dir| Kind::of(&dir).is_some()) {
        return None;
    }

    // The night has kept the run.
    let kept = run.store.join(FAILURES).join(&run.id);
    if let Some(rest) = run.within_own_run()
        && kept.is_dir()
    {
        return Some(Response::redirect(root.address(&kept.join(rest))));
    }

    // It has deleted the run.
    if !request.path.ends_with(page) {
        return None;
    }
    let body = html! {
        p.lead { "Its night has deleted it." }
        p { "A night deletes each run that passed or was cut short, and keeps only a few runs of each failure." }
        p #night { a href=(root.address(&run.night_page())) { "← The night of this run" } }
    };
    Some(layout::page("This run has ended", &Html::default(), &body))
}
