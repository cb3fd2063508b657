//! The ways in which programs escape one character. Encoders differ in the characters that they leave alone, so a secret
//! is matched one character at a time.

use std::collections::BTreeSet;

const SHORT_FORMS: [(char, &str); 11] = [
    ('\n', r"\n"),
    ('\r', r"\r"),
    ('\t', r"\t"),
    (' ', "+"),
    ('&', "&amp;"),
    ('<', "&lt;"),
    ('>', "&gt;"),
    ('"', "&quot;"),
    ('\'', "&apos;"),
    ('\'', r"'\''"),
    ('\'', r#"'"'"'"#),
];

/// Returns the character itself, and its forms in JSON, URLs, HTML, SQL, shells and the literals of common languages.
pub(super) fn of(letter: char) -> Vec<String> {
    let text = letter.to_string();
    if letter.is_ascii_alphanumeric() {
        return vec![text];
    }
    let code = u32::from(letter);
    let each_byte = |escape: fn(u8) -> String| String::from_iter(text.bytes().map(escape));
    let units = letter.encode_utf16(&mut [0; 2]).to_vec();
    let mut once = vec![
        text.clone(),
        text.repeat(2),
        format!("\\{letter}"),
        String::from_iter(units.iter().map(|unit| format!("\\u{unit:04x}"))),
        String::from_iter(units.iter().map(|unit| format!("\\u{unit:04X}"))),
        format!("\\u{{{code:x}}}"),
        format!("\\x{code:02x}"),
        format!("&#{code};"),
        format!("&#x{code:x};"),
        each_byte(|byte| format!("\\x{byte:02x}")),
        each_byte(|byte| format!("\\{byte:03o}")),
        each_byte(|byte| format!("%{byte:02x}")),
        each_byte(|byte| format!("%{byte:02X}")),
    ];
    once.extend(SHORT_FORMS.iter().filter(|(own, _)| *own == letter).map(|(_, form)| (*form).to_owned()));

    // A line of JSON may quote other JSON or a page, and a URL another URL.
    let mut all = BTreeSet::new();
    for form in once {
        all.extend([form.replace('\\', r"\\").replace('"', "\\\""), form.replace('%', "%25"), form]);
    }
    Vec::from_iter(all)
}
