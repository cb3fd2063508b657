//! Decides from a name and a value whether a setting is a secret.

use std::collections::BTreeSet;
use std::path::Path;

use super::Secret;

/// A shorter value occurs by chance in any log.
const SEARCHABLE_BYTES_MIN: usize = 4;
/// The shortest value that looks like a token, and the shortest run of letters and digits that does so by itself.
const TOKEN_BYTES_MIN: usize = 12;
const TOKEN_RUN_MIN: usize = 20;
/// A shorter part of a secret is more likely a name.
const PART_BYTES_MIN: usize = 8;

/// The endings of a word that names a password, as in `PGPASSWORD` or `requirepass`. Its value may be a number.
const PASSWORDS: [&str; 5] = ["password", "passwd", "passphrase", "pass", "pwd"];
const SHORT_PASSWORDS: [&str; 2] = ["pw", "pin"];
const NO_PASSWORDS: [&str; 3] = ["bypass", "compass", "oldpwd"];
/// The endings of a word that names any other credential.
const CREDENTIALS: [&str; 12] = [
    "secret",
    "creds",
    "token",
    "credential",
    "credentials",
    "authorization",
    "apikey",
    "accesskey",
    "secretkey",
    "privatekey",
    "masterauth",
    "bearer",
];
const LIMITS: [&str; 2] = ["max", "min"];
/// These also name ordinary settings, such as `sort_key` and `auth`, unless one of the qualifiers comes before.
const AMBIGUOUS: [&str; 5] = ["key", "auth", "cookie", "salt", "pat"];
const QUALIFIERS: [&str; 7] = ["api", "access", "private", "master", "encryption", "signing", "license"];
/// The last word of a name whose value says who or what something is. Such a value is all over the logs.
const IDENTITIES: [&str; 12] = [
    "user", "username", "name", "db", "database", "host", "hostname", "aliases", "image", "role", "vhost",
    "bucket",
];
/// The last word of a name whose value is at most about a secret.
const DESCRIPTIONS: [&str; 25] = [
    "file",
    "path",
    "dir",
    "url",
    "uri",
    "endpoint",
    "sock",
    "ttl",
    "timeout",
    "lifetime",
    "expiry",
    "interval",
    "length",
    "size",
    "count",
    "limit",
    "method",
    "mode",
    "type",
    "algorithm",
    "encoding",
    "encryption",
    "plugin",
    "policy",
    "enabled",
];
/// The last word of a name whose value identifies a build, and only looks generated.
const VERSIONS: [&str; 10] =
    ["sha", "commit", "rev", "revision", "ref", "branch", "digest", "tag", "version", "label"];
/// Values that switch a password on or off, as in `ALLOW_EMPTY_PASSWORD=true`.
const SWITCHES: [&str; 10] =
    ["true", "false", "none", "null", "auto", "default", "enabled", "disabled", "required", "optional"];
/// Passwords that the manuals of servers publish.
const WELL_KNOWN: [&str; 10] =
    ["admin", "changeme", "example", "guest", "minioadmin", "password", "postgres", "root", "secret", "test"];
/// The methods that settings such as `auth` take.
const METHODS: [&str; 3] = ["scram-sha-256", "trust", "token"];
const FILE_ENDINGS: [&str; 12] =
    ["key", "pem", "crt", "p12", "jks", "txt", "json", "conf", "env", "yaml", "yml", "toml"];

/// The kind of value that a setting's name implies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameKind {
    Password,
    /// It ends with a word such as `token`.
    Credential,
    /// A credential, unless the value is a number, as that of `max_token` or `token_refresh` is.
    Related,
    /// A credential, unless the value is a plain word.
    Ambiguous,
    Identity,
    Description,
    Other,
}

impl NameKind {
    pub(super) fn of(name: &str) -> NameKind {
        let words = words(name);
        let Some((last, before)) = words.split_last() else { return NameKind::Other };
        let last = last.as_str();
        let mentions_secret = words.iter().any(|word| is_password(word) || has_ending(word, &CREDENTIALS));
        if ["id", "hash"].contains(&last) {
            // Vault's `secret_id` is a secret, and another server's `token_id` only names one.
            if mentions_secret { NameKind::Ambiguous } else { NameKind::Description }
        } else if IDENTITIES.contains(&last) {
            NameKind::Identity
        } else if DESCRIPTIONS.contains(&last) || VERSIONS.contains(&last) {
            NameKind::Description
        } else if is_password(last) {
            NameKind::Password
        } else if has_ending(last, &CREDENTIALS) && !LIMITS.contains(&words[0].as_str()) {
            NameKind::Credential
        } else if mentions_secret {
            NameKind::Related
        } else if !AMBIGUOUS.contains(&last) {
            NameKind::Other
        } else if before.iter().any(|word| QUALIFIERS.contains(&word.as_str())) {
            NameKind::Credential
        } else {
            NameKind::Ambiguous
        }
    }

    pub(super) fn names_secret(self) -> bool {
        matches!(self, NameKind::Password | NameKind::Credential | NameKind::Related | NameKind::Ambiguous)
    }

    /// Returns whether a setting with such a name and this value is a secret as a whole.
    pub(super) fn hides(self, value: &str) -> bool {
        match self {
            NameKind::Identity | NameKind::Description => false,
            _ if is_path(value) => false,
            NameKind::Password | NameKind::Credential => true,
            NameKind::Related => !is_number(value),
            NameKind::Ambiguous => {
                !is_number(value) && (!is_plain_word(value) || value.len() >= TOKEN_RUN_MIN)
            }
            NameKind::Other => is_token(value),
        }
    }
}

/// Returns whether a value looks generated, unlike a word, a path, a version or a list of flags.
pub(super) fn is_token(value: &str) -> bool {
    if value.len() < TOKEN_BYTES_MIN
        || !value.chars().all(is_token_char)
        || value.starts_with('-')
        || is_path(value)
    {
        return false;
    }
    let has = |text: &str, test: fn(&u8) -> bool| text.as_bytes().iter().any(test);
    let is_mixed = |text: &str| {
        has(text, u8::is_ascii_digit)
            && has(text, u8::is_ascii_uppercase)
            && has(text, u8::is_ascii_lowercase)
    };
    let is_long = |run: &str| {
        run.len() >= TOKEN_RUN_MIN && has(run, u8::is_ascii_digit) && has(run, u8::is_ascii_alphabetic)
    };
    // Names of classes, locales and files mix their cases too, but in short parts.
    value.split(['.', '/', '=']).any(|part| part.len() >= TOKEN_BYTES_MIN && is_mixed(part))
        || value.split(|letter: char| !letter.is_ascii_alphanumeric()).any(is_long)
}

/// Returns whether a part of a secret is worth hiding by itself, unlike a word, a number or the syntax around it.
fn is_telling_part(part: &str) -> bool {
    let has = |test: fn(&u8) -> bool| part.as_bytes().iter().any(test);
    let is_mixed = has(u8::is_ascii_alphabetic) && has(u8::is_ascii_digit);
    let is_base64 = part.len() >= TOKEN_RUN_MIN && has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
    part.len() >= PART_BYTES_MIN
        && part.chars().all(is_token_char)
        && !is_path(part)
        && (is_mixed || is_base64)
}

/// Like [`is_token`], and more suspicious, for a value that the user has kept out of the system's own files.
pub(super) fn may_be_token(value: &str) -> bool {
    value.len() >= TOKEN_BYTES_MIN
        && is_telling_part(value)
        && !value.contains(['.', '/'])
        && !value.starts_with('-')
}

/// Returns whether a secret differs from ordinary text. `public_words` are the names of users, hosts and images.
pub(super) fn can_be_hidden(value: &[u8], public_words: &BTreeSet<String>) -> bool {
    let text = String::from_utf8_lossy(value);
    let mut ordinary = SWITCHES.iter().chain(&WELL_KNOWN).chain(&METHODS);
    value.len() >= SEARCHABLE_BYTES_MIN
        && !ordinary.any(|word| word.eq_ignore_ascii_case(&text))
        && (!public_words.contains(&*text) || is_token(&text))
}

/// Returns what a program may print of a secret: a key line by line, or the end of `Bearer TOKEN` or `host:user:PASSWORD`.
pub(super) fn parts_of(secret: &Secret) -> Vec<Secret> {
    let text = str::from_utf8(&secret.value).unwrap_or_default();
    let lines =
        text.lines().map(str::trim).filter(|line| line.len() >= PART_BYTES_MIN && !line.starts_with("-----"));
    let words = text.split(|letter: char| letter.is_whitespace() || letter == ':');
    let parts = lines.chain(words.filter(|word| is_telling_part(word)));
    parts.map(|part| Secret { name: secret.name.clone(), value: part.into() }).collect()
}

/// Returns whether a value is a number that JSON or a log could hold for another reason.
fn is_number(value: &str) -> bool {
    value.parse::<u64>().is_ok()
}

fn is_token_char(letter: char) -> bool {
    letter.is_ascii_graphic() && !"\"'`:,;()[]{}<>\\|".contains(letter)
}

fn is_plain_word(value: &str) -> bool {
    value.chars().all(|letter| letter.is_ascii_lowercase() || "-_.".contains(letter))
}

/// A path may be one in a container, and a token in Base64 may begin with a slash.
fn is_path(value: &str) -> bool {
    let is_plain =
        value.chars().all(|letter| letter.is_ascii_lowercase() || "0123456789-_./~".contains(letter));
    let is_rooted = ["/", "./", "../", "~/"].iter().any(|start| value.starts_with(start));
    let has_ending = value.rsplit_once('.').is_some_and(|(_, ending)| FILE_ENDINGS.contains(&ending));
    let parent = Path::new(value).parent().filter(|dir| dir.parent().is_some());
    (is_plain && (is_rooted || has_ending)) || (is_rooted && parent.is_some_and(Path::exists))
}

fn is_password(word: &str) -> bool {
    SHORT_PASSWORDS.contains(&word) || (has_ending(word, &PASSWORDS) && !NO_PASSWORDS.contains(&word))
}

fn has_ending(word: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| word.ends_with(ending))
}

/// Splits `DB_PASSWORD2`, `--db-password` or `dbPassword` into words in lower case, without digits.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for letter in name.chars() {
        if follows_lower_case && letter.is_ascii_uppercase() {
            spaced.push(' ');
        }
        spaced.push(if letter.is_ascii_alphabetic() { letter.to_ascii_lowercase() } else { ' ' });
        follows_lower_case = letter.is_ascii_lowercase();
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_has_a_telling_name_or_looks_generated() {
        for (name, value, expected) in [
            ("PGPASSWORD", "swordfish", true),
            ("DB_PASS", "482913", true),
            ("API_TOKEN", "482913", true),
            ("dbPassword2", "a b c d", true),
            ("SECRET_KEY_BASE", "swordfish", true),
            ("--api-key", "swordfish", true),
            ("AWS_SECRET_ACCESS_KEY", "/x7Kq+Zr2mP9", true),
            ("KEY", "hunter22", true),
            ("STRIPE", "sk_live_4eC39HqLyjWD", true),
            ("HOOK", "9f86d081884c7d659a2feaa0c55ad015", true),
            ("VAULT_SECRET_ID", "6a174c20-f6de", true),
            ("sort_key", "created_at", false),
            ("max_token", "100000", false),
            ("token_ttl", "30min", false),
            ("PASSWORD_FILE", "db", false),
            ("TLS_KEY", "certs/server.key", false),
            ("API_TOKEN", "/run/secrets/token", false),
            ("GIT_AUTHOR_NAME", "somebody", false),
            ("GITHUB_SHA", "9f86d081884c7d659a2feaa0c55ad015", false),
            ("GIT_HASH", "9f86d081884c7d659a2feaa0c55ad015", false),
            ("TOKEN_ENCODING", "utf-8", false),
            ("LANG", "de_DE.ISO-8859-1", false),
            ("JAVA_OPTS", "-Xmx512m-XX+UseG1GC", false),
            ("RELEASE", "16.4-alpine3.20", false),
        ] {
            assert_eq!(NameKind::of(name).hides(value), expected, "{name}={value}");
        }
    }
}
