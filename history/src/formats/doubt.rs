//! The questions that a table leaves open. They prevent a verdict until the user has settled them with `--columns`.

use std::fmt;

use super::columns::Declaration;
use crate::display::printable;

/// All that is in doubt about a table, with an assumption that settles each doubt.
#[derive(Debug, Clone)]
pub struct Doubts(pub(super) Vec<Doubt>);

#[derive(Debug, Clone)]
pub(super) struct Doubt {
    pub(super) question: String,
    /// The likeliest answer.
    pub(super) assumption: Declaration,
    /// The other answers, in words.
    pub(super) alternatives: String,
}

impl Doubts {
    /// Returns the value of a further `--columns` that makes all of the assumptions.
    #[must_use]
    pub fn assumptions(&self) -> String {
        Vec::from_iter(self.0.iter().map(|doubt| doubt.assumption.to_string())).join(",")
    }
}

impl fmt::Display for Doubts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no verdict, because the table could be read in several ways")?;
        for Doubt { question, assumption, alternatives } in &self.0 {
            let answers = format!("probably {assumption}; otherwise {alternatives}");
            write!(f, "\n  {}\n      {}", printable(question), printable(&answers))?;
        }
        Ok(())
    }
}
