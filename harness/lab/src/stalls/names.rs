//! The names of functions, and the patterns that select them.

/// Returns whether `pattern` occurs in `name`. `*` stands for any text, and `^` and `$` for the ends of the name.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    let (is_at_start, pattern) = pattern.strip_prefix('^').map_or((false, pattern), |rest| (true, rest));
    let (is_at_end, pattern) = pattern.strip_suffix('$').map_or((false, pattern), |rest| (true, rest));
    let mut parts = pattern.split('*').enumerate().peekable();
    let mut rest = name;
    while let Some((index, part)) = parts.next() {
        let is_prefix = is_at_start && index == 0;
        if is_at_end && parts.peek().is_none() {
            return if is_prefix { rest == part } else { rest.ends_with(part) };
        }
        match rest.find(part) {
            Some(at) if at == 0 || !is_prefix => rest = &rest[at + part.len()..],
            _ => return false,
        }
    }
    true
}

/// Returns the pattern for the function with this name.
pub fn exact_pattern(name: &str) -> String {
    format!("^{name}$")
}

/// Returns a symbol as its source names it, without the types of its parameters.
pub(super) fn demangle(symbol: &str) -> String {
    let rust = rustc_demangle::try_demangle(symbol).ok().map(|name| format!("{name:#}"));
    rust.or_else(|| demangle_cpp(symbol)).unwrap_or_else(|| symbol.to_owned())
}

/// Returns whether a function belongs to the standard library of Rust or C++.
pub(super) fn is_standard(name: &str) -> bool {
    let name = name.trim_start_matches(['<', '&']);
    let prefixes = ["core::", "alloc::", "std::", "hashbrown::", "__gnu_cxx::", "_ZSt", "_ZNSt", "_ZNKSt"];
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Decodes plain functions and methods. Templates, operators and constructors stay as they are.
fn demangle_cpp(symbol: &str) -> Option<String> {
    let encoded = symbol.strip_prefix("_Z")?;
    let nested = encoded.strip_prefix('N');
    let mut rest = nested.unwrap_or(encoded).trim_start_matches(['K', 'L']);
    let mut parts = Vec::new();
    loop {
        let (length, after) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
        let (part, after) = after.split_at_checked(length.parse().ok()?)?;
        parts.push(part);
        if nested.is_none() || after.starts_with('E') {
            return Some(parts.join("::"));
        }
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_occurs_anywhere_unless_it_is_anchored() {
        let name = "etcd/raft.(*raft).restore";
        for pattern in ["restore", "(*raft).restore", "raft*store$", "^etcd", "*", &exact_pattern(name)] {
            assert!(matches(pattern, name), "{pattern}");
        }
        for pattern in ["Restore", "^raft", "raft$", "restore*raft", "^etcd$", "restore*restore$"] {
            assert!(!matches(pattern, name), "{pattern}");
        }
    }

    #[test]
    fn symbols_are_demangled() {
        for (symbol, name) in [
            ("XLogFlush", "XLogFlush"),
            ("_ZN4node4raft4step17h0123456789abcdefE", "node::raft::step"),
            ("_ZNK7rocksdb6DBImpl3GetERKi", "rocksdb::DBImpl::Get"),
            ("_Z5flushv", "flush"),
            ("_ZN3FooC1Ev", "_ZN3FooC1Ev"),
            ("_ZN99x", "_ZN99x"),
        ] {
            assert_eq!(demangle(symbol), name);
        }
    }
}
