//! A page for each night, to which the trend and the kept runs link.

use maud::{DOCTYPE, html};

use super::Report;
use crate::nightly::record::Record;
use crate::nightly::store::{self, PAGES, Store};

/// Returns the path of a record's page within the store.
pub(in crate::nightly) fn page_of(record_id: &str) -> String {
    format!("{PAGES}/{record_id}.html")
}

impl Report {
    /// Writes the pages of all nights but the newest, whose links may lead to runs that have been deleted since.
    pub(crate) fn write_earlier_pages(store: &Store, records: &[Record]) -> anyhow::Result<()> {
        Report::of_each_night(&store.dir, records)
            .rev()
            .skip(1)
            .try_for_each(|report| report.write_own_page(store))
    }

    /// The other shards of a night lead to the page of its first.
    pub(super) fn write_own_page(&self, store: &Store) -> anyhow::Result<()> {
        let redirect =
            html! { (DOCTYPE) meta http-equiv="refresh" content={ "0;url=" (self.id()) ".html" }; };
        let redirect = redirect.into_string();
        for id in &self.night.records {
            let text = if id == self.id() { self.html_in_pages() } else { redirect.clone() };
            let path = store.dir.join(page_of(id));
            if std::fs::read_to_string(&path).ok().as_ref() != Some(&text) {
                store::write(&path, &text)?;
            }
        }
        Ok(())
    }
}
