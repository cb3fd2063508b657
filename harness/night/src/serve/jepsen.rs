//! The page of a Jepsen test, whose history is checked when a visitor asks for it.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Instant, SystemTime};

use maud::{Html, html};
use ordeal_base::threads::Lock;
use ordeal_history::Budget;
use ordeal_history::check::Pipeline;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::formats::{Input, jepsen_verdict};
use ordeal_report::markup::Text;
use ordeal_report::page::{file_page, unchecked_page};

use super::Server;
use super::drawing::{Demand, QUICK_TIME};
use super::request::Request;
use super::response::Error;

const CACHED_PAGES_MAX: usize = 8;

/// The last pages whose checks were slow, the oldest first.
#[derive(Default)]
pub(super) struct SlowPages(Mutex<VecDeque<(Check, String)>>);

/// All that a page depends on. Jepsen does not store its model, so the visitor chooses it.
#[derive(PartialEq, Eq)]
struct Check {
    dir: PathBuf,
    /// When a file of the directory last changed.
    modified: Option<SystemTime>,
    model: Option<String>,
    level: Option<String>,
    initial: Option<String>,
}

impl Server {
    /// A history that does not fit the chosen model is drawn without a check.
    pub(super) fn jepsen_page(&self, dir: &Path, request: &Request) -> Result<String, Error> {
        let check = Check::of(dir, request);
        if let Some(page) = self.slow_pages.get(&check) {
            return Ok(page);
        }
        let pipeline = check.pipeline()?;
        let memory_bytes = pipeline.input.bytes_in_memory().map_err(Error::unreadable)?;
        if memory_bytes > Budget::default().memory_bytes {
            return Err(Error::new(422, "the history is too large to draw\nhint: use `ordeal check`"));
        }
        let name = self.root.relative(dir).display().to_string();
        let demand = Demand {
            memory_bytes,
            check: Some(&pipeline.interim),
            has_visitor_left: &|| request.is_abandoned(),
        };
        let started = Instant::now();
        let page = self.drawing.run(&demand, || {
            let page = match pipeline.run(&|_| {}) {
                Ok(checked) => file_page(&name, &pipeline, &checked),
                Err(error) => unchecked_page(&name, &pipeline, &error.to_string()),
            };
            page.map_err(Error::unreadable)
        })?;
        if started.elapsed() > QUICK_TIME {
            self.slow_pages.insert(check, page.clone());
        }
        Ok(page)
    }
}

/// Returns the form in which a visitor chooses the check.
pub(super) fn check_form(dir: &Path, request: &Request) -> Html {
    let fields = [("model", "key-value"), ("level", "the strongest"), ("initial", "absent")];
    html! {
        form {
            @if let Some(verdict) = jepsen_verdict(dir) { "Jepsen said :valid? " (Text(verdict)) ". " }
            "Ordeal checks with "
            @for (name, default) in fields {
                @let value = request.parameter(name).unwrap_or_default();
                label { (name) " " input name=(name) placeholder=(default) value=(Text(value)); }
            }
            button { "check" }
        }
    }
}

impl SlowPages {
    fn get(&self, check: &Check) -> Option<String> {
        self.0.locked().iter().find(|(cached, _)| cached == check).map(|(_, page)| page.clone())
    }

    fn insert(&self, check: Check, page: String) {
        let mut pages = self.0.locked();
        if pages.len() == CACHED_PAGES_MAX {
            pages.pop_front();
        }
        pages.push_back((check, page));
    }
}

impl Check {
    fn of(dir: &Path, request: &Request) -> Check {
        let given = |name: &str| request.parameter(name).filter(|value| !value.is_empty());
        let files = fs::read_dir(dir).into_iter().flatten().flatten();
        Check {
            dir: dir.to_owned(),
            modified: files.filter_map(|file| file.path().metadata().ok()?.modified().ok()).max(),
            model: given("model"),
            level: given("level"),
            initial: given("initial"),
        }
    }

    fn pipeline(&self) -> Result<Pipeline, Error> {
        let invalid = |error: String| Error::new(400, error);
        let model = self.model.as_deref().map(str::parse).transpose().map_err(invalid)?;
        let level = self.level.as_deref().map(str::parse::<ConsistencyModel>).transpose();
        let mut input = Input::new(&self.dir, None);
        input.initial.clone_from(&self.initial);
        let mut pipeline = Pipeline::new(input, model).map_err(Error::unreadable)?;
        pipeline.consistency_models.extend(level.map_err(|error| invalid(format!("{error}")))?);
        Ok(pipeline)
    }
}
