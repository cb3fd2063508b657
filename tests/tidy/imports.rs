//! Finds the modules that a file imports, also through groups in braces and through `internal`.

use std::collections::BTreeMap;

/// The crates whose modules have one set of names: the importing crate, and those that the harness re-exports.
const ROOTS: [&str; 3] = ["crate::", "ordeal_harness_core::", "ordeal_harness_store::"];

/// A top-level module that a file names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Import {
    pub(super) line: usize,
    pub(super) module: String,
}

/// For each name that an `internal` module exports, the top-level module that defines it.
#[derive(Default)]
pub(super) struct Internal(BTreeMap<String, String>);

impl Internal {
    /// Adds the exports of an `internal.rs`: its `pub use crate::…` items, and the `name = path;` lines of its macro.
    pub(super) fn read(&mut self, text: &str) {
        for rest in text.split("pub use crate::").skip(1) {
            for path in expand(&mut &*rest) {
                if let [module, .., name] = &path[..] {
                    self.0.insert((*name).to_owned(), (*module).to_owned());
                }
            }
        }
        for line in text.lines() {
            if let Some((name, mut rest)) = line.trim().split_once(" = ") {
                self.0.insert(name.to_owned(), identifier(&mut rest).to_owned());
            }
        }
    }
}

/// Returns the imports of a file. A name that `internal` does not export is returned as the module `internal`.
pub(super) fn imports(text: &str, internal: &Internal) -> Vec<Import> {
    // Comments become empty lines, so that the numbers stay right.
    let mut code = String::new();
    for line in text.lines() {
        if !line.trim_start().starts_with("//") {
            code.push_str(line);
        }
        code.push('\n');
    }
    let mut found = Vec::new();
    for root in ROOTS {
        for (at, _) in code.match_indices(root) {
            let line = code[..at].matches('\n').count() + 1;
            for path in expand(&mut &code[at + root.len()..]) {
                let module = match path[..] {
                    ["internal", name, ..] => internal.0.get(name).map_or("internal", String::as_str),
                    _ => path[0],
                };
                found.push(Import { line, module: module.to_owned() });
            }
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
