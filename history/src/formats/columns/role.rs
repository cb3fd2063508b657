//! The meanings that a column can have, and their usual names.
//!
//! Names are compared without case and punctuation, so `client_id`, `ClientId` and `Client ID` are the same.

use crate::formats::time::Unit;

/// The meaning of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Call,
    Return,
    /// The time from the call to the return, in place of the latter.
    Duration,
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
    /// Whether a compare-and-set swapped, or else the value that it found.
    Swapped,
    Previous,
    /// The version that a put expects, or that an operation saw.
    Version,
    /// The parts of a transfer. The first two may also be the halves of a compare-and-set.
    From,
    To,
    Amount,
    /// Whether the operation succeeded, timed out, or found its key.
    Ok,
    Timeout,
    Found,
    /// The time and the type of an event.
    Time,
    Type,
}

/// Each role's name for the user, then its usual names. Of two that occur in a file, the earlier wins.
const ROLES: [(Role, &str); 23] = [
    (Role::Call, "call start begin invoke invoked invocation started issued sent send request req t0 before"),
    (
        Role::Return,
        "return end finish finished complete completed completion ended stop returned done received recv \
         response resp ret t1 after",
    ),
    (Role::Duration, "duration latency elapsed took"),
    (
        Role::Client,
        "client process clientid processid proc pid thread threadid tid worker workerid session sessionid cid \
         clientname threadname workername",
    ),
    (Role::Op, "op f operation function func fn optype opname method action command cmd kind type call tag"),
    (Role::Key, "key k register object"),
    (
        Role::Value,
        "value input argument arg args val v in arg1 writevalue putvalue inputvalue valuein valuewritten \
         writtenvalue item element delta",
    ),
    (
        Role::Result,
        "result output out response returnvalue retval return ret returned res reply readvalue valueread \
         valueout outputvalue resultvalue returnedvalue observed observedvalue got gotvalue",
    ),
    (Role::Status, "status outcome statuscode"),
    (Role::Error, "error err exception errormessage errmsg"),
    (Role::Expected, "expected expect old expectedvalue oldvalue"),
    (Role::New, "new newvalue arg2"),
    (Role::Swapped, "swapped exchanged applied casok cassuccess casresult"),
    (Role::Previous, "previous"),
    (Role::Version, "version expectedversion ifversion"),
    (Role::From, "from"),
    (Role::To, "to"),
    (Role::Amount, "amount"),
    (Role::Ok, "ok success succeeded acknowledged acked"),
    (Role::Timeout, "timeout timedout unknown indeterminate"),
    (Role::Found, "found exists existed observedfound"),
    (Role::Time, "time timestamp ts t"),
    (Role::Type, "type event phase"),
];

impl Role {
    pub(crate) fn all() -> impl Iterator<Item = Role> {
        ROLES.into_iter().map(|(role, _)| role)
    }

    pub(crate) fn name(self) -> &'static str {
        self.usual_names().next().expect("a role has a name")
    }

    /// Returns how usual a name is for this role, if at all. Less is better.
    pub(crate) fn rank(self, name: &str) -> Option<usize> {
        let position = |word: &str| self.usual_names().position(|usual| usual == word);
        if !matches!(self, Role::Call | Role::Return | Role::Duration | Role::Time) {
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
        let is_ambiguous = unit.is_none() && stem == self.name();
        position(&stem).map(|rank| if is_ambiguous { usize::MAX } else { rank })
    }

    /// Whether a column may have this role for some functions only.
    pub(crate) fn depends_on_function(self) -> bool {
        use Role::{Amount, Expected, From, New, Previous, Result, Swapped, To, Value, Version};
        matches!(self, Value | Result | Expected | New | Swapped | Previous | Version | From | To | Amount)
    }

    /// Also accepts the first of the other names, such as `process` and `start`.
    pub(super) fn named(word: &str) -> Option<Role> {
        Role::all().find(|role| role.usual_names().take(2).any(|name| name == word))
    }

    fn usual_names(self) -> impl Iterator<Item = &'static str> {
        ROLES[self as usize].1.split(' ')
    }
}

/// Returns a word in lower case and without punctuation.
pub(crate) fn simplified(word: &str) -> String {
    word.chars().filter(|char| char.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_the_order_of_the_roles() {
        for (at, role) in Role::all().enumerate() {
            assert_eq!((role as usize, Role::named(role.name())), (at, Some(role)));
        }
    }
}
