//! Limits the expansion of a template, whose loops can multiply a few lines into any amount of text or of work.
//!
//! The engine has no limits of its own. Its output is counted as it is written, and a filter is added to each `for`
//! and `with` tag, which charges for the block before it runs. A pass of a loop costs the length of its body, even if
//! it prints nothing. The costs do not depend on the machine, so a file is refused either everywhere or nowhere.

use std::cell::Cell;
use std::io;

use upon::{Engine, Value};

const TEMPLATE_BYTES_MAX: usize = 16 << 20;
/// The limit on all templates together, while a file is checked.
const FILE_BYTES_MAX: usize = 64 << 20;
/// The engine's parser recurses into blocks and brackets.
const NESTING_MAX: usize = 100;
/// The engine copies each variable that a list or a filter names.
const TAG_NAMES_MAX: usize = 100;
/// The cost of a value, besides its text.
const VALUE_BYTES: usize = 8;
const FILTER: &str = "ordeal_charge";

thread_local! {
    /// The bytes left for the template that is being rendered, and for its file. The engine's filters can hold no
    /// reference to a caller's state.
    static TEMPLATE_LEFT: Cell<usize> = const { Cell::new(0) };
    static FILE_LEFT: Cell<Option<usize>> = const { Cell::new(None) };
    static EXCEEDED: Cell<Option<Limit>> = const { Cell::new(None) };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Limit {
    #[error("the template expands to over {} MiB, counting each pass of a loop", TEMPLATE_BYTES_MAX >> 20)]
    Template,
    #[error("the templates expand to over {} MiB in total, counting each pass of a loop", FILE_BYTES_MAX >> 20)]
    File,
    #[error("the template is nested over {NESTING_MAX} deep")]
    Nesting,
    #[error("a tag of the template has over {TAG_NAMES_MAX} names")]
    Names,
}

#[derive(Debug)]
pub(super) enum Error {
    Limit(Limit),
    Invalid(upon::Error),
}

/// A tag, by its offsets in the template.
struct Tag<'a> {
    /// The names outside of strings, each with its offset.
    names: Vec<(usize, &'a str)>,
    /// The end of its content, and its own end.
    content_end: usize,
    end: usize,
}

/// A block whose end has not been seen yet.
struct OpenBlock {
    /// Where its filter goes, unless it is a condition.
    filter_at: Option<usize>,
    is_loop: bool,
    body_start: usize,
    /// The nesting of its body, which each `else if` deepens.
    depth: usize,
}

struct Output(Vec<u8>);

/// Renders a template within the limits.
pub(super) fn render(mut engine: Engine<'_>, template: &str, variables: &Value) -> Result<String, Error> {
    let charging = add_filters(template).map_err(Error::Limit)?;
    engine.add_function(FILTER, |value: Value, pass_bytes: usize| {
        let passes = match &value {
            Value::List(items) => items.len(),
            Value::Map(fields) => fields.len(),
            _ => 0,
        };
        charge(size(&value).saturating_add(passes.saturating_mul(pass_bytes)))
            .map(|()| value)
            .map_err(|limit| limit.to_string())
    });
    let attempt = |source: &str| {
        TEMPLATE_LEFT.set(TEMPLATE_BYTES_MAX);
        let mut output = Output(Vec::new());
        let rendered =
            engine.compile(source).and_then(|it| it.render_from(&engine, variables).to_writer(&mut output));
        match (EXCEEDED.take(), rendered) {
            (Some(limit), _) => Err(Error::Limit(limit)),
            (None, Err(error)) => Err(Error::Invalid(error)),
            (None, Ok(())) => Ok(String::from_utf8_lossy(&output.0).into_owned()),
        }
    };
    engine.compile(template).map_err(Error::Invalid)?;
    match attempt(&charging) {
        // The original fails after the same work, and its error quotes what the user wrote.
        Err(Error::Invalid(_)) => attempt(template),
        result => result,
    }
}

/// Returns whether the engine can safely parse a template.
pub(super) fn can_parse(template: &str) -> bool {
    add_filters(template).is_ok()
}

/// Calls `check`, whose templates share the limit of a file.
pub(super) fn as_one_file<T>(check: impl FnOnce() -> T) -> T {
    let outer = FILE_LEFT.replace(Some(FILE_BYTES_MAX));
    let result = check();
    FILE_LEFT.set(outer);
    result
}

fn charge(bytes: usize) -> Result<(), Limit> {
    let file_left = FILE_LEFT.get();
    FILE_LEFT.set(file_left.map(|left| left.saturating_sub(bytes.min(TEMPLATE_BYTES_MAX))));
    let limit = match TEMPLATE_LEFT.get().checked_sub(bytes) {
        None => Limit::Template,
        Some(_) if file_left.is_some_and(|left| left < bytes) => Limit::File,
        Some(left) => {
            TEMPLATE_LEFT.set(left);
            return Ok(());
        }
    };
    EXCEEDED.set(Some(limit));
    Err(limit)
}

fn size(value: &Value) -> usize {
    VALUE_BYTES
        + match value {
            Value::String(text) => text.len(),
            Value::List(items) => items.iter().map(size).sum(),
            Value::Map(fields) => fields.iter().map(|(name, value)| name.len() + size(value)).sum(),
            _ => 0,
        }
}

/// Returns the template with the filters. Invalid syntax is left for the engine to report.
fn add_filters(template: &str) -> Result<String, Limit> {
    let mut open: Vec<OpenBlock> = Vec::new();
    // The offset of each filter, and the cost of a pass.
    let mut filters = Vec::new();
    let mut at = 0;
    while let Some(start) = template[at..].find('{').map(|offset| at + offset) {
        let closer = match template.as_bytes().get(start + 1) {
            Some(b'%') => "%}",
            Some(b'{') => "}}",
            Some(b'#') => {
                at = template[start + 2..].find("#}").map_or(template.len(), |offset| start + offset + 4);
                continue;
            }
            _ => {
                at = start + 1;
                continue;
            }
        };
        let tag = Tag::read(template, start + 2, closer)?;
        at = tag.end;
        let depth = open.last().map_or(0, |block| block.depth) + 1;
        let block = |filter_at, is_loop| OpenBlock { filter_at, is_loop, body_start: tag.end, depth };
        match tag.names.first().map(|(_, name)| *name) {
            _ if closer != "%}" => {}
            Some("for") => open.push(block(Some(tag.content_end), true)),
            Some("with") => {
                let keyword = tag.names.iter().rfind(|(_, name)| *name == "as");
                open.push(block(keyword.map(|(offset, _)| *offset), false));
            }
            Some("if") => open.push(block(None, false)),
            Some("else") => {
                if let Some(block) = open.last_mut() {
                    block.depth = depth;
                }
            }
            Some("endfor" | "endwith" | "endif") => {
                if let Some(OpenBlock { filter_at: Some(offset), is_loop, body_start, .. }) = open.pop() {
                    filters.push((offset, if is_loop { tag.end - body_start } else { 0 }));
                }
            }
            _ => {}
        }
        if open.last().is_some_and(|block| block.depth > NESTING_MAX) {
            return Err(Limit::Nesting);
        }
    }
    filters.sort_unstable();
    let mut text = String::new();
    let mut copied = 0;
    for (offset, pass_bytes) in filters {
        text += &format!("{} | {FILTER}: {pass_bytes} ", &template[copied..offset]);
        copied = offset;
    }
    Ok(text + &template[copied..])
}

impl<'a> Tag<'a> {
    /// Reads a tag as the engine does. Its content begins at `at`.
    fn read(template: &'a str, mut at: usize, closer: &str) -> Result<Tag<'a>, Limit> {
        let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_';
        let mut names = Vec::new();
        let mut depth = 0_usize;
        while let Some(letter) = template[at..].chars().next() {
            let rest = &template[at..];
            if let Some(after) = rest.trim_prefix('-').strip_prefix(closer) {
                return Ok(Tag { names, content_end: at, end: template.len() - after.len() });
            }
            let mut length = letter.len_utf8();
            match letter {
                '"' => {
                    let end = rest.as_bytes().windows(2).position(|pair| pair[0] != b'\\' && pair[1] == b'"');
                    length = end.map_or(rest.len(), |end| end + 2);
                }
                '[' | '{' | '(' => depth += 1,
                ']' | '}' | ')' => depth = depth.saturating_sub(1),
                _ if is_in_name(letter) => {
                    length = rest.find(|letter| !is_in_name(letter)).unwrap_or(rest.len());
                    if !letter.is_ascii_digit() {
                        names.push((at, &rest[..length]));
                    }
                }
                _ => {}
            }
            if depth > NESTING_MAX {
                return Err(Limit::Nesting);
            }
            if names.len() > TAG_NAMES_MAX {
                return Err(Limit::Names);
            }
            at += length;
        }
        Ok(Tag { names, content_end: at, end: at })
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        charge(bytes.len()).map_err(io::Error::other)?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::engine::engine;
    use super::*;

    fn variables() -> Value {
        let nodes = Value::List((1..=15).map(Value::Integer).collect());
        Value::Map([("nodes".to_owned(), nodes), ("big".to_owned(), "x".repeat(1 << 20).into())].into())
    }

    fn limit_of(template: &str) -> Option<Limit> {
        match render(engine(), template, &variables()) {
            Ok(_) => None,
            Err(Error::Limit(limit)) => Some(limit),
            Err(Error::Invalid(error)) => panic!("{error:#}"),
        }
    }

    #[test]
    fn the_filters_change_no_result() {
        for template in [
            "{% for a in nodes %}{% for b in nodes %}{% for c in nodes %}{{ c }}{% endfor %}{% endfor %}{% endfor %}",
            " {%- for n in [\"a\", \"b\"]-%} {{ loop.index }}{% if loop.last %}.{% else %},{% endif %} {%- endfor -%} é",
            r#"{% for k, v in {"a": "%}", "b": "\" as "} %}{{ k }}{{ v }}{% endfor %}"#,
            r#"{% with nodes.0 | add: 1 as two %}{{ two }}{% endwith %}{% with"as"as x%}{{ x }}{% endwith %}"#,
            r#"{{ "{% for a in nodes %}" }}{# "a note #}{"json": {{ "{% endfor %}" }} }"#,
        ] {
            let (plain, variables) = (engine(), variables());
            let expected =
                plain.compile(template).unwrap().render_from(&plain, &variables).to_string().unwrap();
            assert_eq!(render(engine(), template, &variables).unwrap(), expected);
        }
    }

    #[test]
    fn each_way_to_blow_up_meets_a_limit() {
        let nest =
            |start: &str, body: &str, end: &str, depth| start.repeat(depth) + body + &end.repeat(depth);
        for (template, limit) in [
            (nest("{% for a in nodes %}", "text", "{% endfor %}", 22), Limit::Template),
            (nest("{%-for a in [true, false]-%}", "", "{%-endfor-%}", 60), Limit::Template),
            (nest("{% with [nodes, nodes] as nodes %}", "", "{% endwith %}", 60), Limit::Template),
            ("{{ big }}".repeat(17), Limit::Template),
            (nest("{% if nodes %}", "", "{% endif %}", 20_000), Limit::Nesting),
            (format!("{{% if big %}}{}{{% endif %}}", "{% else if big %}".repeat(20_000)), Limit::Nesting),
            (format!("{{{{ {} }}}}", nest("[", "", "]", 20_000)), Limit::Nesting),
            (format!("{{% if [{}] %}}{{% endif %}}", "big, ".repeat(20_000)), Limit::Names),
        ] {
            assert_eq!(limit_of(&template), Some(limit), "{}", &template[..60]);
        }
    }

    #[test]
    fn the_templates_of_a_file_share_a_limit() {
        let template = "{{ big }}".repeat(15);
        let limits = as_one_file(|| [(); 5].map(|()| limit_of(&template)));
        assert_eq!(limits, [None, None, None, None, Some(Limit::File)]);
        assert_eq!(limit_of(&template), None);
    }
}
