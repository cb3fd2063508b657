//! The template engine, with the functions that system files can call.

use upon::{Engine, Value};

/// Returns whether a text is a template. JSON bodies contain `}}`, which the engine would reject as an unmatched
/// tag.
pub(crate) fn has_tags(text: &str) -> bool {
    text.contains("{{") || text.contains("{%")
}

/// Returns a template that renders to `text`.
pub(crate) fn literal(text: &str) -> String {
    if !has_tags(text) {
        return text.to_owned();
    }
    let escapes = [("\\", "\\\\"), ("\"", "\\\""), ("\n", "\\n"), ("\r", "\\r")];
    format!(
        "{{{{ \"{}\" }}}}",
        escapes.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
    )
}

/// Returns whether a template has valid syntax.
pub(crate) fn compiles(template: &str) -> bool {
    super::expansion::can_parse(template) && Engine::new().compile(template).is_ok()
}

pub(crate) fn engine() -> Engine<'static> {
    let mut engine = Engine::new();
    engine.add_function("eq", |left: &Value, right: &Value| match (left, right) {
        // Parameters are text even where they were declared as numbers.
        (Value::String(text), Value::Integer(number)) => *text == number.to_string(),
        _ => left == right,
    });
    engine.add_function("at_least", |version: &str, minimum: String| {
        super::version::is_at_least(version, &minimum).map_err(|error| error.to_string())
    });
    let integer = |value: &Value| match value {
        Value::Integer(number) => Ok(*number),
        Value::String(text) => text.parse().map_err(|_| format!("{text:?} is not an integer")),
        _ => Err("expected an integer".to_owned()),
    };
    type Operator = fn(i64, i64) -> Option<i64>;
    let operators: [(_, Operator); 3] =
        [("add", i64::checked_add), ("mul", i64::checked_mul), ("div", i64::checked_div)];
    for (name, apply) in operators {
        engine.add_function(name, move |left: &Value, right: Value| {
            apply(integer(left)?, integer(&right)?).ok_or_else(|| "the result is out of range".to_owned())
        });
    }
    engine
}
