//! The state of the nodes when a run was stopped at its first violation.

use maud::{Html, html};
use ordeal_results::artifacts::Stop;
use ordeal_results::verdict::SavedFile;

use super::markup::Text;

pub(super) fn section(stop: &Stop, files: &[SavedFile]) -> Html {
    html! {
        h2 { "Stopped at the first violation" }
        p {
            (Text(stop)) ". The full diagnostics of each node are in the directory " code { "stopped" }
            " of the run. Their last lines follow."
        }
        @for SavedFile { name, text } in files {
            // The status is short, so it is not folded.
            details open[name == "status"] {
                summary { (Text(name)) }
                pre { (Text(text)) }
            }
        }
    }
}
