//! Finds the modules that a file imports, also through groups in braces.

const ROOT: &str = "crate::";

/// A top-level module that a file names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Import {
    pub(super) line: usize,
    pub(super) module: String,
}

/// Returns the imports of a file.
pub(super) fn imports(text: &str) -> Vec<Import> {
    // Comments become empty lines, so that the numbers stay right.
    let mut code = String::new();
    for line in text.lines() {
        if !line.trim_start().starts_with("//") {
            code.push_str(line);
        }
        code.push('\n');
    }
    let mut found = Vec::new();
    for (at, _) in code.match_indices(ROOT) {
        let line = code[..at].matches('\n').count() + 1;
        for path in expand(&mut &code[at + ROOT.len()..]) {
            found.push(Import { line, module: path[0].to_owned() });
        }
    }
    found.dedup();
    found
}

/// Consumes a path such as `a::{b, c::d as e}`, and returns the paths that it stands for: `a::b` and `a::c::d::e`.
/// The last part of each is thus the name that it binds.
fn expand<'a>(rest: &mut &'a str) -> Vec<Vec<&'a str>> {
    if consume(rest, "{") {
        let mut paths = Vec::new();
        while !consume(rest, "}") {
            paths.extend(expand(rest));
            // Skips a `*`.
            let end = rest.find([',', '}']).expect("a group ends");
            *rest = &rest[end..];
            consume(rest, ",");
        }
        return paths;
    }
    let name = identifier(rest);
    if consume(rest, "as ") {
        return vec![vec![name, identifier(rest)]];
    }
    if !consume(rest, "::") {
        return vec![vec![name]];
    }
    let mut paths = expand(rest);
    for path in &mut paths {
        path.insert(0, name);
    }
    paths
}

fn consume(rest: &mut &str, token: &str) -> bool {
    let Some(after) = rest.trim_start().strip_prefix(token) else { return false };
    *rest = after;
    true
}

fn identifier<'a>(rest: &mut &'a str) -> &'a str {
    let text = rest.trim_start();
    let length = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    *rest = &text[length..];
    &text[..length]
}
