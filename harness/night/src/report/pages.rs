//! A page for each night, to which the trend and the kept runs link.

use std::path::Path;

use maud::{DOCTYPE, html};

use super::Report;
use super::html::PAGE_VERSION;
use crate::record::Record;
use crate::store::{self, FAILURES, NightsDir, PAGES};

/// Returns the path of a record's page within the store.
pub fn page_of(record_id: &str) -> String {
    format!("{PAGES}/{record_id}.html")
}

impl Report {
    /// Brings the pages of all nights but the newest up to date. Those are the pages that are missing or link to a run
    /// that has been deleted, and those from the record at `first_changed` on.
    pub fn write_earlier_pages(
        store: &NightsDir,
        records: &[Record],
        first_changed: Option<usize>,
    ) -> anyhow::Result<()> {
        // The records of an earlier release came without them.
        for record in records {
            store.save_schedules(record)?;
        }
        let mut end = 0;
        let is_outdated = |night: &[Record]| {
            end += night.len();
            let has_changed = first_changed.is_some_and(|at| at < end);
            end < records.len() && (has_changed || night.iter().any(|record| !is_intact(store, &record.id)))
        };
        for report in Report::of_each_night(&store.dir, records, is_outdated) {
            report.write_own_page(&store.dir)?;
        }
        Ok(())
    }

    /// The other shards of a night lead to the page of its first.
    pub fn write_own_page(&self, dir: &Path) -> anyhow::Result<()> {
        let redirect =
            html! { (DOCTYPE) meta http-equiv="refresh" content={ "0;url=" (self.id()) ".html" }; };
        let redirect = redirect.into_string();
        for id in &self.night.records {
            let text = if id == self.id() { self.html_in_pages() } else { redirect.clone() };
            let path = dir.join(page_of(id));
            if std::fs::read_to_string(&path).ok().as_ref() != Some(&text) {
                store::write(&path, &text)?;
            }
        }
        Ok(())
    }
}

/// Returns whether a record has a page that is true for good, and all runs exist to which that links.
fn is_intact(store: &NightsDir, record_id: &str) -> bool {
    let Ok(page) = std::fs::read_to_string(store.dir.join(page_of(record_id))) else { return false };
    // The page of a further shard only leads to that of the first.
    let is_old = page.contains("<main>") && !page.contains(PAGE_VERSION);
    if is_old || page.contains("id=\"following\"") {
        return false;
    }
    let start = format!("href=\"../{FAILURES}/");
    let mut links = page.split(&start).skip(1).filter_map(|rest| rest.split('"').next());
    links.all(|path| store.dir.join(FAILURES).join(path).exists())
}
