//! The pages of results. One that is missing or in an older format is drawn in memory, and never stored.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use maud::Html;
use ordeal_crash::StoredTest;
use ordeal_history::formats::Input;
use ordeal_report::compare::Comparison;
use ordeal_report::page::PAGE_VERSION;
use ordeal_report::{html, live, repeat};
use ordeal_results::artifacts::{RunDir, RunState, RunsDir};
use ordeal_results::verdict::reload;
use percent_encoding::percent_decode;

use super::catalog::Kind;
use super::drawing::Demand;
use super::night_run::NightRun;
use super::request::Request;
use super::response::{Error, JSON, Response, Trust};
use super::{Server, jepsen, layout};
use crate::report::{NightComparison, NightName, Report};
use crate::store::{PAGES, read_records};

/// The size of the largest page that is read from the directory.
const STORED_BYTES_MAX: u64 = 256 << 20;

/// One side of a comparison.
enum Compared {
    Run(RunDir),
    Night(NightName),
}

impl Server {
    /// Returns the page of a result, or `None` if the request is for something else.
    pub(super) fn page(&self, request: &Request) -> Result<Option<Response>, Error> {
        let Some(Ok(dir)) = request.path.parent().map(|parent| self.root.resolve(parent)) else {
            return Ok(None);
        };
        let Some(kind) = Kind::of(&dir).filter(|kind| request.path.ends_with(kind.page())) else {
            return Ok(None);
        };
        self.root.confine(&dir)?;
        if kind == Kind::Run && request.parameter("update").is_some() {
            let run = run_at(&dir)?;
            let update = self.draw(request, &[&run], || live::update(&run).map_err(Error::unreadable))?;
            return Ok(Some(Response::data(JSON, update)));
        }
        let mut links = layout::links(&self.root, &dir);
        let (trust, mut page) = match kind {
            Kind::Run => {
                let run = run_at(&dir)?;
                self.draw(request, &[&run], || run_page(&run))?
            }
            Kind::CrashTest => {
                let page = || StoredTest::at(&dir).page().map_err(Error::unreadable);
                (Trust::Drawn, self.draw(request, &[], page)?)
            }
            Kind::Night => self.draw(request, &[], || newest_night_page(&dir))?,
            Kind::Jepsen => {
                links = maud::html! { (links) (jepsen::check_form(&dir, request)) };
                (Trust::Drawn, self.jepsen_page(&dir, request)?)
            }
        };
        if let Some(run) = NightRun::around(&self.root, &self.root.relative(&dir)).filter(NightRun::is_own) {
            page = repeat::with_night(&page, Some(&run.link(&self.root)));
        }
        Ok(Some(Response::page(trust, layout::with_links(&page, &links))))
    }

    /// Compares two runs or two nights, given their addresses, the older one first. Returns `None` for a run and a night.
    pub(super) fn compare(
        &self,
        request: &Request,
        addresses: [&[u8]; 2],
    ) -> Result<Option<Response>, Error> {
        let [older, newer] = [self.compared(addresses[0])?, self.compared(addresses[1])?];
        let (layout, links) = match [older, newer] {
            [Compared::Run(older), Compared::Run(newer)] => {
                let runs = [&older, &newer];
                let comparison =
                    self.draw(request, &runs, || Comparison::of(runs).map_err(Error::unreadable))?;
                (comparison.layout(), runs.map(|run| self.link(run.path(), &run.report())))
            }
            [Compared::Night(older), Compared::Night(newer)] => {
                let compare = || NightComparison::of(&[older, newer]).map_err(Error::unreadable);
                let comparison = self.draw(request, &[], compare)?;
                (comparison.layout(), comparison.pages().each_ref().map(|page| self.link(page, page)))
            }
            _ => return Ok(None),
        };
        Ok(Some(Response::page(Trust::Drawn, layout::with_links(&layout.html(&links), &Html::default()))))
    }

    /// Opens the directory of a run, or the page of a night.
    fn compared(&self, address: &[u8]) -> Result<Compared, Error> {
        let path = PathBuf::from(OsString::from_vec(percent_decode(address).collect()));
        let path = path.strip_prefix("/").unwrap_or(&path);
        // The page of a night need not be stored.
        let store = path.parent().filter(|dir| dir.ends_with(PAGES)).and_then(Path::parent);
        let dir = self.root.resolve(store.unwrap_or(path))?;
        self.root.confine(&dir)?;
        match store.and(path.file_name()) {
            Some(page) => {
                NightName::of(&dir.join(PAGES).join(page)).map(Compared::Night).ok_or_else(Error::not_found)
            }
            None => run_at(&dir).map(Compared::Run),
        }
    }

    /// Returns the name of a result, and the address of its page.
    fn link(&self, result: &Path, page: &Path) -> (String, String) {
        (self.root.relative(result).display().to_string(), self.root.address(page))
    }

    /// Draws a page that may read the histories of `runs`, when there is room for them.
    pub(super) fn draw<T>(
        &self,
        request: &Request,
        runs: &[&RunDir],
        draw: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut memory_bytes = 0;
        for run in runs {
            memory_bytes += Input::new(&run.history(), None).bytes_in_memory().unwrap_or(0);
        }
        self.drawing
            .run(&Demand { memory_bytes, check: None, has_visitor_left: &|| request.is_abandoned() }, draw)
    }
}

fn run_at(dir: &Path) -> Result<RunDir, Error> {
    let is_run = Kind::of(dir) == Some(Kind::Run);
    is_run.then(|| RunsDir::at(dir).find(".").ok()).flatten().ok_or_else(Error::not_found)
}

fn run_page(run: &RunDir) -> Result<(Trust, String), Error> {
    let page = stored(&run.report());
    let drawn = match run.state().map_err(Error::unreadable)? {
        RunState::Running => live::page(run),
        _ if page.as_ref().is_some_and(|page| page.contains(PAGE_VERSION) || !run.history().exists()) => {
            return Ok((Trust::Stored, page.unwrap_or_default()));
        }
        RunState::Interrupted => live::page(run),
        RunState::Judged(result) => reload(*result).map(|concluded| html(&concluded)),
    };
    match (drawn, page) {
        (Ok(drawn), _) => Ok((Trust::Drawn, drawn)),
        (Err(_), Some(page)) => Ok((Trust::Stored, page)),
        (Err(error), None) => Err(Error::unreadable(error)),
    }
}

/// The stored page is only a last resort: its night may have gone on or been killed, and its store may have moved.
fn newest_night_page(dir: &Path) -> Result<(Trust, String), Error> {
    match Report::read(dir) {
        Ok(report) => Ok((Trust::Drawn, report.html())),
        // The stored page is that of a night whose record has been deleted.
        Err(error) if read_records(dir).is_ok() => Err(Error { status: 404, ..Error::unreadable(error) }),
        Err(error) => match stored(&dir.join(Kind::Night.page())) {
            Some(page) => Ok((Trust::Stored, page)),
            None => Err(Error::unreadable(error)),
        },
    }
}

fn stored(page: &Path) -> Option<String> {
    page.metadata().ok().filter(|found| found.len() <= STORED_BYTES_MAX)?;
    fs::read_to_string(page).ok()
}
