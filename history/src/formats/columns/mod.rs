//! What the user declares about the columns and the words of a file. A field of a JSON object counts as a column.

mod declaration;
mod role;

use std::str::FromStr;

pub(crate) use self::declaration::{Declaration, Meaning, SKIP};
pub(crate) use self::role::{Role, simplified};
use super::time::Unit;

/// The meanings that a user gives to the columns and words of a file, written as `call=t0,op.get=0,unit=ms`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Columns {
    pub(super) declarations: Vec<Declaration>,
    /// The unit of the times.
    pub(super) unit: Option<Unit>,
}

impl Columns {
    /// Adds the declarations of `later`, which replace any that they contradict.
    pub fn extend(&mut self, later: &Columns) {
        self.declarations.splice(..0, later.declarations.iter().cloned());
        self.unit = later.unit.or(self.unit);
    }

    /// Returns the column that the user named for a role in all functions.
    pub(super) fn given(&self, wanted: Role) -> Option<&str> {
        self.declarations.iter().find_map(|declaration| match declaration {
            Declaration::Column { role, function: None, name } if *role == wanted => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns the function that the user named for a word.
    pub(super) fn function(&self, wanted: &str) -> Option<&str> {
        self.declarations.iter().find_map(|declaration| match declaration {
            Declaration::Function { function, word } if word == wanted => Some(function.as_str()),
            _ => None,
        })
    }

    /// Returns the meaning that the user gave to a status.
    pub(super) fn status(&self, wanted: &str) -> Option<Meaning> {
        let matches = |word: &str| match word.strip_suffix('*') {
            Some(start) => wanted.starts_with(start),
            None => wanted == word,
        };
        self.declarations.iter().find_map(|declaration| match declaration {
            Declaration::Status { meaning, word } if matches(word) => Some(*meaning),
            _ => None,
        })
    }

    pub(super) fn has(&self, declaration: &Declaration) -> bool {
        self.declarations.contains(declaration)
    }

    /// Returns the names of all columns that the user mentions.
    pub(super) fn names(&self) -> impl Iterator<Item = (&Declaration, &str)> {
        self.declarations.iter().filter_map(|declaration| Some((declaration, declaration.column_name()?)))
    }

    /// Drops the declarations of columns that are not among `names`.
    pub(super) fn keep_present(&mut self, names: &[&str]) {
        let is_present = |given: &str| names.iter().any(|name| ends_in(name, given));
        self.declarations.retain(|declaration| declaration.column_name().is_none_or(is_present));
    }

    /// Returns the position of the name that suits a role best.
    pub(super) fn find<'a>(&self, role: Role, names: impl Iterator<Item = &'a str>) -> Option<usize> {
        let ranked = names.enumerate().filter_map(|(at, name)| Some((self.rank(role, name)?, at)));
        ranked.min().map(|(_, at)| at)
    }

    /// Returns how well a name suits a role, if at all. Less is better.
    pub(super) fn rank(&self, role: Role, name: &str) -> Option<usize> {
        if let Some(given) = self.given(role) {
            return if name.eq_ignore_ascii_case(given) { Some(0) } else { None };
        }
        if self.names().any(|(_, given)| name.eq_ignore_ascii_case(given)) {
            return None;
        }
        role.rank(name)
    }

    /// Returns the unit that the user or the name of a column states.
    pub(super) fn unit_of(&self, name: &str) -> Option<Unit> {
        self.unit.or(Unit::split(name).1)
    }

    /// Describes a column that the user named and that is not among `names`, which may be paths.
    pub(super) fn missing(&self, names: &[&str]) -> Option<String> {
        let is_missing = |given: &str| !names.iter().any(|name| ends_in(name, given));
        let (declaration, _) = self.names().find(|(_, given)| is_missing(given))?;
        Some(format!("--columns {declaration}: the file has only {}", names.join(", ")))
    }
}

impl FromStr for Columns {
    type Err = String;

    fn from_str(text: &str) -> Result<Columns, String> {
        let mut columns = Columns::default();
        for part in parts(text) {
            let Some((subject, word)) = part.split_once('=') else {
                return Err(format!("`{part}` is not MEANING=COLUMN, such as call=t0"));
            };
            let subject = subject.trim();
            let word = word.trim();
            if subject == "unit" {
                columns.unit = Some(Unit::of_word(word).ok_or("the unit is s, ms, us or ns")?);
                continue;
            }
            let declaration = Declaration::parse(subject, word.to_owned())?;
            if let Declaration::Column { role, function: None, .. } = declaration
                && columns.given(role).is_some()
            {
                return Err(format!("`{}` is given twice", role.name()));
            }
            columns.declarations.push(declaration);
        }
        Ok(columns)
    }
}

/// Whether `given` is the path of a column, or the name of its last field.
pub(super) fn ends_in(path: &str, given: &str) -> bool {
    path.eq_ignore_ascii_case(given)
        || path.rsplit('.').next().is_some_and(|field| field.eq_ignore_ascii_case(given))
}

/// Splits a text at its commas. A backslash escapes a comma or another backslash.
fn parts(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            ',' => parts.push(std::mem::take(&mut part)),
            '\\' => part.push(chars.next_if(|next| matches!(next, ',' | '\\')).unwrap_or(char)),
            _ => part.push(char),
        }
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_declaration_is_printed_as_it_is_read() {
        let text = r"call=t0,result.cas=Output.Ok,ignore=x,ignore.put=y,op.get=0,status.fail=no\, sorry*,status.ok=,absent=NA,literal=a\\b,number=v,rows=a.0.ops,last=torn,versions=count";
        let columns: Columns = text.parse().unwrap();
        assert_eq!(Vec::from_iter(columns.declarations.iter().map(Declaration::to_string)).join(","), text);
        assert_eq!(columns.status("no, sorry: 7"), Some(Meaning::Fail));
        assert_eq!(columns.status("no"), None);
    }
}
