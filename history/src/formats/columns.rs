//! Finds what each column of a file means, from the usual names and from those that the user gives.
//!
//! A field of a JSON object counts as a column. Names are compared without case and punctuation, so `client_id`,
//! `ClientId` and `Client ID` are the same.

use std::str::FromStr;

use super::time::Unit;

/// The names that a user gives to the columns of a file, written as `call=t0,return=t1,op.get=0,unit=ms`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Columns {
    names: Vec<(Role, String)>,
    functions: Vec<FunctionCode>,
    /// The unit of the times.
    pub(super) unit: Option<Unit>,
}

/// The word or the number that a file has for a function.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FunctionCode {
    function: String,
    code: String,
}

/// The meaning of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Call,
    Return,
    Client,
    Op,
    Key,
    Value,
    Result,
    Status,
    Error,
    /// The two halves of the argument of a compare-and-set.
    Expected,
    New,
    /// Whether the operation succeeded, timed out, or found its key.
    Ok,
    Timeout,
    Found,
    /// The time and the type of an event.
    Time,
    Type,
}

/// Each role's name for the user, then its usual names. Of two that occur in a file, the earlier wins.
const ROLES: [(Role, &str); 16] = [
    (Role::Call, "call start begin invoke invoked invocation started issued sent send request req t0 before"),
    (
        Role::Return,
        "return end finish finished complete completed completion ended stop returned done received recv \
                    response resp ret t1 after",
    ),
    (
        Role::Client,
        "client process clientid processid proc pid thread threadid tid worker workerid session sessionid cid",
    ),
    (Role::Op, "op f operation function func fn optype opname method action command cmd kind type call"),
    (Role::Key, "key k register object"),
    (Role::Value, "value input argument arg args val v in arg1"),
    (Role::Result, "result output out response returnvalue retval return ret returned res reply readvalue"),
    (Role::Status, "status outcome statuscode"),
    (Role::Error, "error err exception errormessage errmsg"),
    (Role::Expected, "expected expect old expectedvalue oldvalue"),
    (Role::New, "new newvalue arg2"),
    (Role::Ok, "ok success succeeded"),
    (Role::Timeout, "timeout timedout unknown indeterminate"),
    (Role::Found, "found exists"),
    (Role::Time, "time timestamp ts t"),
    (Role::Type, "type event phase"),
];

impl Columns {
    /// Returns the column that the user named for a role.
    pub(super) fn given(&self, role: Role) -> Option<&str> {
        self.names.iter().find(|(given, _)| *given == role).map(|(_, name)| name.as_str())
    }

    /// Returns the function that the user named for a code.
    pub(super) fn function(&self, code: &str) -> Option<&str> {
        self.functions.iter().find(|given| given.code == code).map(|given| given.function.as_str())
    }

    pub(super) fn has_functions(&self) -> bool {
        !self.functions.is_empty()
    }

    /// Returns the position of the name that suits a role best.
    pub(super) fn find<'a>(&self, role: Role, names: impl Iterator<Item = &'a str>) -> Option<usize> {
        let ranked = names.enumerate().filter_map(|(at, name)| Some((self.rank(role, name)?, at)));
        ranked.min().map(|(_, at)| at)
    }

    /// Returns how well a name suits a role, if at all. Less is better.
    pub(super) fn rank(&self, role: Role, name: &str) -> Option<usize> {
        if let Some(given) = self.given(role) {
            return is_named(name, given).then_some(0);
        }
        if self.names.iter().any(|(_, given)| is_named(name, given)) {
            return None;
        }
        let position = |word: &str| role.usual_names().position(|usual| usual == word);
        if !matches!(role, Role::Call | Role::Return | Role::Time) {
            return position(&simplified(name));
        }
        let (stem, unit) = Unit::split(name);
        let stem = simplified(stem);
        let prefixed = ["time", "ts", "t"].into_iter().filter_map(|word| stem.strip_prefix(word));
        let suffixed =
            ["timestamp", "time", "ts", "at", "unix"].into_iter().filter_map(|word| stem.strip_suffix(word));
        if let Some(rank) = prefixed.chain(suffixed).find_map(position) {
            return Some(rank);
        }
        // A bare `call` may be the function, and a bare `return` the result, so any other name goes before them.
        let is_ambiguous = unit.is_none() && stem == role.name();
        position(&stem).map(|rank| if is_ambiguous { usize::MAX } else { rank })
    }

    /// Returns the unit that the user or the name of a column states.
    pub(super) fn unit_of(&self, name: &str) -> Option<Unit> {
        self.unit.or(Unit::split(name).1)
    }

    /// Describes a column that the user named and that is not among `names`.
    pub(super) fn missing(&self, names: &[&str]) -> Option<String> {
        let is_missing = |given: &str| !names.iter().any(|name| is_named(name, given));
        let (role, given) = self.names.iter().find(|(_, given)| is_missing(given))?;
        Some(format!("--columns {}={given}: the file has only {}", role.name(), names.join(", ")))
    }
}

impl FromStr for Columns {
    type Err = String;

    fn from_str(text: &str) -> Result<Columns, String> {
        let mut columns = Columns::default();
        for part in text.split(',') {
            let Some((meaning, name)) = part.split_once('=').filter(|(_, name)| !name.trim().is_empty())
            else {
                return Err(format!("`{part}` is not MEANING=COLUMN, such as call=t0"));
            };
            let meaning = meaning.trim();
            let name = name.trim().to_owned();
            if meaning == "unit" {
                columns.unit = Some(Unit::of_word(&name).ok_or("the unit is s, ms, us or ns")?);
            } else if let Some(function) = meaning.strip_prefix("op.") {
                columns.functions.push(FunctionCode { function: function.to_owned(), code: name });
            } else {
                let role = Role::named(meaning)?;
                if columns.given(role).is_some() {
                    return Err(format!("`{}` is given twice", role.name()));
                }
                columns.names.push((role, name));
            }
        }
        Ok(columns)
    }
}

impl Role {
    pub(super) fn name(self) -> &'static str {
        self.usual_names().next().expect("a role has a name")
    }

    fn usual_names(self) -> impl Iterator<Item = &'static str> {
        ROLES[self as usize].1.split(' ')
    }

    /// Also accepts the first of the other names, such as `process` and `start`.
    fn named(word: &str) -> Result<Role, String> {
        let roles = ROLES.map(|(role, _)| role);
        let found = roles.into_iter().find(|role| role.usual_names().take(2).any(|name| name == word));
        found.ok_or_else(|| {
            format!("`{word}` is none of {}, op.NAME and unit", roles.map(Role::name).join(", "))
        })
    }
}

/// Whether the user means this column. A field of Porcupine's `Input` may be written `Input.Kind`.
fn is_named(name: &str, given: &str) -> bool {
    let field = given.rsplit('.').next().unwrap_or(given);
    name.eq_ignore_ascii_case(given) || name.eq_ignore_ascii_case(field)
}

/// Returns a word in lower case and without punctuation.
pub(super) fn simplified(word: &str) -> String {
    word.chars().filter(|char| char.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_the_order_of_the_roles() {
        for (at, (role, _)) in ROLES.into_iter().enumerate() {
            assert_eq!((role as usize, Role::named(role.name())), (at, Ok(role)));
        }
    }
}
