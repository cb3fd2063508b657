//! The release of a server, which is the first number with a dot in what its `version` command prints.

use anyhow::{Context, ensure};
use ordeal_base::text::printable;
use regex_lite::Regex;

use super::definition::Definition;

/// Refuses a server that is older than `min_version`.
pub(super) fn check_version(definition: Definition<'_>, line: &str) -> anyhow::Result<()> {
    let Some(minimum) = min_version(definition)? else { return Ok(()) };
    let hint = definition.file.install.as_deref().map(|install| format!(" ({})", printable(install)));
    ensure!(
        is_at_least(line, &minimum)?,
        "{} needs release {minimum} or later, but this is {}\nhint: use a newer one{}",
        definition.file.name,
        super::excerpt(line),
        hint.unwrap_or_default()
    );
    Ok(())
}

/// Returns `min_version` with the present parameters. A template that produces nothing sets no limit.
pub(super) fn min_version(definition: Definition<'_>) -> anyhow::Result<Option<String>> {
    let Some(template) = &definition.file.min_version else { return Ok(None) };
    ensure!(
        definition.file.version.is_some(),
        "it needs `version`\nhint: add a command that prints the server's version"
    );
    let minimum = definition.scope().render(template)?;
    if minimum.is_empty() {
        return Ok(None);
    }
    numbers(&minimum).map(|_| Some(minimum))
}

/// Returns whether a line names the release `minimum` or a later one. A line without a release, such as that of a
/// development build, counts as the newest.
pub(super) fn is_at_least(line: &str, minimum: &str) -> anyhow::Result<bool> {
    let minimum = numbers(minimum)?;
    let release = Regex::new(r"\d{1,9}(\.\d{1,9})+").expect("a valid pattern").find(line);
    let Some(release) = release else { return Ok(true) };
    let mut release = numbers(release.as_str())?;
    release.resize(minimum.len(), 0);
    Ok(release >= minimum)
}

fn numbers(release: &str) -> anyhow::Result<Vec<u64>> {
    let numbers = release.split('.').map(|number| number.parse().ok()).collect::<Option<_>>();
    numbers.with_context(|| {
        format!("{} is not a release\nhint: write only its numbers, as in \"3.5\"", super::excerpt(release))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        for (line, minimum, expected) in [
            ("Redis server v=6.0.16 sha=00000000:0 malloc=jemalloc-5.2.1", "6", true),
            ("Redis server v=6.0.16 sha=00000000:0 malloc=jemalloc-7.2.1", "7", false),
            ("nats-server: v2.9.10", "2.10", false),
            ("nats-server: v2.10.0", "2.9", true),
            ("3.4.13-6--1, built on Sun, 2022", "3.4.13", true),
            ("s3d 14.2", "14.2.0", true),
            ("s3d 14.2", "14.2.1", false),
            ("a development build", "9", true),
        ] {
            assert_eq!(is_at_least(line, minimum).unwrap(), expected, "{line} against {minimum}");
        }
        assert!(is_at_least("1.0", "v1").is_err());
    }
}
