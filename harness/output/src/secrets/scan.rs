//! Finds the credentials within a text: a URL, a command line, a configuration, a script or a line of a log.

use std::ops::Range;

use super::rules::{NameKind, is_token};

/// These end a value that has no quotes.
const ENDS: &str = "\"'`,;&)}<>";
/// A value that starts with one of these is a variable, a template, a pattern, or code that follows a closing quote.
const NO_STARTS: &str = "${%([<\\+,).; -*";
/// The words between `Authorization:` and its value.
const SCHEMES: [&str; 3] = ["Bearer ", "Basic ", "Token "];

pub struct Credential<'a> {
    /// `None` for the password in a URL.
    pub name: Option<&'a str>,
    pub range: Range<usize>,
    pub is_password: bool,
    pub(super) is_quoted: bool,
}

/// The part of a URL between `://` and `@`.
pub(super) struct Login<'a> {
    pub(super) user: &'a str,
    secret: Option<Range<usize>>,
}

/// Returns the credentials in the order of their positions.
pub fn credentials(text: &str) -> Vec<Credential<'_>> {
    let mut found = Vec::new();
    for range in logins(text).filter_map(|login| login.secret) {
        if is_literal(&text[range.clone()]) {
            found.push(Credential { name: None, range, is_password: true, is_quoted: true });
        }
    }
    found.extend(names(text).filter_map(|name| assignment(text, name)));
    found.sort_by_key(|credential| credential.range.start);
    found
}

pub(super) fn logins(text: &str) -> impl Iterator<Item = Login<'_>> {
    text.match_indices("://").filter_map(|(at, separator)| {
        let start = at + separator.len();
        let authority =
            text[start..].split(|letter: char| letter.is_whitespace() || "/\"".contains(letter)).next()?;
        let (login, _) = authority.rsplit_once('@')?;
        let end = start + login.len();
        Some(match login.split_once(':') {
            Some((user, password)) => Login { user, secret: Some(end - password.len()..end) },
            None if is_token(login) => Login { user: "", secret: Some(start..end) },
            None => Login { user: login, secret: None },
        })
    })
}

/// Returns the position of each run of the characters that a name can have.
fn names(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut start = 0;
    text.split_inclusive(|letter| !is_name_char(letter)).filter_map(move |piece| {
        let range = start..start + piece.trim_end_matches(|letter| !is_name_char(letter)).len();
        start += piece.len();
        (!range.is_empty()).then_some(range)
    })
}

/// Reads the value that follows a name, if the two make a credential.
fn assignment(text: &str, name: Range<usize>) -> Option<Credential<'_>> {
    let after = &text[name.end..];
    let is_line_start =
        text[..name.start].trim_end_matches([' ', '\t']).chars().next_back().is_none_or(|it| it == '\n');
    let name = &text[name];
    let spaced = after.trim_prefix(['"', '\'']).trim_start_matches([' ', '\t']);
    let has_sign = spaced.starts_with(['=', ':']) && !spaced.starts_with("==") && !spaced.starts_with("://");
    let mut rest = if has_sign { spaced[1..].trim_start_matches([' ', '\t']) } else { spaced };
    // Without a sign, these forms assign: `--password x`, `PASSWORD 'x'`, `Bearer x`, and a line `requirepass x`.
    let is_word_pair =
        || is_line_start && rest.lines().next().is_some_and(|line| !line.trim_end().contains(' '));
    let is_assigned = has_sign
        || (after.starts_with([' ', '\t'])
            && (name.starts_with('-')
                || rest.starts_with(['"', '\''])
                || name == "Bearer"
                || is_word_pair()));
    if !is_assigned {
        return None;
    }
    let kind = NameKind::of(name);
    if !kind.names_secret() {
        return None;
    }
    let quote = rest.chars().next().filter(|letter| "\"'".contains(*letter));
    rest = &rest[usize::from(quote.is_some())..];
    rest = SCHEMES.iter().find_map(|scheme| rest.strip_prefix(scheme)).unwrap_or(rest);
    let value = match quote {
        Some(quote) => rest.lines().next()?.split_once(quote)?.0,
        None => rest.split(|letter: char| letter.is_whitespace() || ENDS.contains(letter)).next()?,
    };
    // A bare `key` is most often that of a key-value store.
    let is_bare_key = name.trim_start_matches('-').eq_ignore_ascii_case("key") && !is_token(value);
    let is_expression = quote.is_none() && value.contains(['(', '[']);
    let start = text.len() - rest.len();
    let range = start..start + value.len();
    (is_literal(value) && kind.hides(value) && !is_bare_key && !is_expression).then_some(Credential {
        name: Some(name),
        range,
        is_password: kind == NameKind::Password,
        is_quoted: quote.is_some(),
    })
}

fn is_literal(value: &str) -> bool {
    let has_variable = ["{{", "{%", "${", "$("].iter().any(|start| value.contains(start));
    !value.is_empty() && !value.starts_with(|letter| NO_STARTS.contains(letter)) && !has_variable
}

fn is_name_char(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "_-.".contains(letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_found_in_the_forms_that_people_write() {
        for (text, expected) in [
            ("postgres://shop:p@ss1@db/shop?sslmode=off&api_key=k3y-two", &["p@ss1", "k3y-two"][..]),
            (
                "https://ghp_16C7e42F292c6912@host/a redis://user@host http://host:80/a@b",
                &["ghp_16C7e42F292c6912"],
            ),
            ("host=db password=one1 user=shop", &["one1"]),
            ("server --requirepass two2 --password --port 1 --token-file /a", &["two2"]),
            ("port 1\n  requirepass three\npassword authentication failed\n", &["three"]),
            (r#"{"api_key": "é=x:y z", "key": "user1234", "token": 1234567}"#, &["é=x:y z", "1234567"]),
            ("CREATE USER a PASSWORD 'four'; é", &["four"]),
            ("curl -H 'Authorization: Bearer five5' x", &["five5", "five5"]),
            ("password={{ password }} TOKEN=$TOKEN secret: ${A} a://b:{{c}}@d", &[]),
            ("token = next(tokens); if password == other: print('token=' + token + 'x')", &[]),
            (r"Root Token: (?<token>\S+)", &[]),
        ] {
            let found =
                Vec::from_iter(credentials(text).into_iter().map(|credential| &text[credential.range]));
            assert_eq!(found, expected, "{text}");
        }
    }
}
