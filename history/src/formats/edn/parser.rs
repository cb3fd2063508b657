//! Parses JSON, EDN and the rest of what Clojure prints (`#object[…]`, `#:ns{…}`, `#"regex"`, `#'var`,
//! `#<…>`).
//!
//! Any input yields a form or an error with line and column, never a panic. Depth and size are bounded.

use std::borrow::Cow;

use super::plain;
use super::value::Form;
use crate::formats::error::{ParseError, Place, excerpt};

/// The nesting limit, which bounds the stack. An exception printed as data is about ten levels deep.
const DEPTH_MAX: usize = 64;

/// The most elements in one top-level form, over all levels.
const PARTS_MAX: usize = 1 << 23;

/// The error is boxed to keep the results on the hot path small.
pub(crate) type Parsed<T> = Result<T, Box<ParseError>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    Edn,
    Json,
}

/// The receiver of the fields of a map.
pub(crate) trait Fields {
    /// Parses the value of the field `name`.
    fn parse_value(&mut self, name: &[u8], parser: &mut Parser<'_>) -> Parsed<()>;

    /// A shortcut for EDN, which may take whole fields from the start of `text`, but no line end. Returns the rest.
    fn take_plain<'a>(&mut self, text: &'a [u8]) -> &'a [u8] {
        text
    }
}

/// Collects the names, and skips the values.
impl Fields for Vec<Vec<u8>> {
    fn parse_value(&mut self, name: &[u8], parser: &mut Parser<'_>) -> Parsed<()> {
        self.push(name.to_vec());
        parser.form().map(drop)
    }
}

/// An offset in a buffer, with its line.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    pub(crate) at: usize,
    line: usize,
    /// Wraps below zero when the line began before the buffer.
    line_start: usize,
}

impl Position {
    pub(super) const START: Position = Position::in_line(1, 0);

    /// A position in a buffer that holds only the given line.
    pub(crate) const fn in_line(line: usize, at: usize) -> Position {
        Position { at, line, line_start: 0 }
    }

    /// Accounts for the removal of all bytes before the position.
    pub(super) fn rebase(&mut self) {
        self.line_start = self.line_start.wrapping_sub(self.at);
        self.at = 0;
    }
}

/// A recursive-descent parser over a slice.
pub(crate) struct Parser<'a> {
    bytes: &'a [u8],
    syntax: Syntax,
    pub(crate) position: Position,
    depth: usize,
    parts: usize,
    is_lenient: bool,
}

impl<'a> Parser<'a> {
    pub(crate) fn new(bytes: &'a [u8], syntax: Syntax) -> Self {
        Parser::resume(bytes, syntax, Position::START)
    }

    pub(crate) fn resume(bytes: &'a [u8], syntax: Syntax, position: Position) -> Self {
        Parser { bytes, syntax, position, depth: 0, parts: 0, is_lenient: false }
    }

    pub(crate) fn place(&self) -> Place {
        let Position { at, line, line_start } = self.position;
        Place::Text { line, column: at.wrapping_sub(line_start) + 1 }
    }

    /// Returns an error at the current position.
    pub(crate) fn error(&self, detail: impl Into<String>) -> Box<ParseError> {
        error_at(self.place(), detail)
    }

    /// Skips whitespace, commas, comments and discarded forms, and returns the next byte.
    #[inline(always)]
    pub(crate) fn peek(&mut self) -> Parsed<Option<u8>> {
        loop {
            match self.byte() {
                Some(b' ' | b',') => self.position.at += 1,
                Some(..b' ' | b';' | b'#') => return self.peek_past_lines(),
                byte => return Ok(byte),
            }
        }
    }

    fn peek_past_lines(&mut self) -> Parsed<Option<u8>> {
        loop {
            match self.byte() {
                Some(b' ' | b',' | b'\t' | b'\r' | b'\x0c') => self.position.at += 1,
                Some(b'\n') => drop(self.take()),
                Some(b';' | b'#') if self.skip_comment()? => {}
                byte => return Ok(byte),
            }
        }
    }

    /// Parses one form.
    #[inline]
    pub(crate) fn form(&mut self) -> Parsed<Form> {
        match self.peek()? {
            Some(b'0'..=b'9') if let Some(number) = self.small_integer() => Ok(Form::Int(number)),
            Some(byte) => self.form_at(byte),
            None => Err(self.error("the input ends inside a form")),
        }
    }

    /// Like [`Parser::form`], but a decimal keeps all of its digits.
    #[inline]
    pub(crate) fn exact_form(&mut self) -> Parsed<Form> {
        if let Some(b'0'..=b'9') = self.peek()? {
            if let Some(number) = self.small_integer() {
                return Ok(Form::Int(number));
            }
            let start = self.position;
            let token = self.token();
            if token.contains(&b'.') && token.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'.')) {
                return Ok(Form::Number(String::from_utf8_lossy(token).into_owned()));
            }
            self.position = start;
        }
        self.form()
    }

    /// Parses a form that cannot affect a verdict, such as an error. Malformed tokens are kept as symbols.
    pub(crate) fn lenient_form(&mut self) -> Parsed<Form> {
        self.is_lenient = true;
        let form = self.form();
        self.is_lenient = false;
        form
    }

    /// Parses a map or record without building it. Returns `false` if the next form is of another kind.
    #[inline]
    pub(crate) fn fields(&mut self, fields: &mut impl Fields) -> Parsed<bool> {
        if self.peek()? == Some(b'#') && self.rest().get(1).is_some_and(u8::is_ascii_alphabetic) {
            self.token();
        }
        if self.peek()? != Some(b'{') {
            return self.form().map(|_| false);
        }
        self.position.at += 1;
        loop {
            if self.syntax == Syntax::Edn {
                self.skip_to(fields.take_plain(self.rest()));
            }
            if self.closes(b'}')? {
                return Ok(true);
            }
            let owned;
            let name = match (self.byte(), self.syntax) {
                (Some(b':'), Syntax::Edn) => &self.token()[1..],
                (Some(b'"'), _) if let Some(name) = self.plain_string() => name,
                _ => {
                    owned = self.form()?;
                    owned.name().unwrap_or_default().as_bytes()
                }
            };
            self.before_value()?;
            fields.parse_value(name, self)?;
        }
    }

    fn rest(&self) -> &'a [u8] {
        &self.bytes[self.position.at..]
    }

    fn byte(&self) -> Option<u8> {
        self.bytes.get(self.position.at).copied()
    }

    fn take(&mut self) -> Option<u8> {
        let byte = self.byte()?;
        self.position.at += 1;
        if byte == b'\n' {
            self.position.line += 1;
            self.position.line_start = self.position.at;
        }
        Some(byte)
    }

    /// Takes bytes up to the first that `is_end` accepts. It must accept a line end.
    #[inline]
    fn take_until(&mut self, is_end: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = self.rest();
        let length = rest.iter().position(|&byte| is_end(byte)).unwrap_or(rest.len());
        self.position.at += length;
        &rest[..length]
    }

    #[inline]
    fn token(&mut self) -> &'a [u8] {
        let delimiters = &DELIMITERS[self.syntax as usize];
        self.take_until(|byte| delimiters[usize::from(byte)])
    }

    #[cold]
    fn skip_comment(&mut self) -> Parsed<bool> {
        match (self.syntax, self.rest()) {
            (Syntax::Edn, [b';', ..]) => _ = self.take_until(|byte| byte == b'\n'),
            (Syntax::Edn, [b'#', b'_', ..]) => _ = self.nested(2, Self::form)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The fast path for the most common token.
    #[inline]
    fn small_integer(&mut self) -> Option<i64> {
        let (number, rest) = plain::natural(self.rest())?;
        if !DELIMITERS[self.syntax as usize][usize::from(*rest.first()?)] {
            return None;
        }
        self.skip_to(rest);
        Some(number)
    }

    /// Moves on within a line, to where `rest` remains.
    #[inline]
    fn skip_to(&mut self, rest: &[u8]) {
        self.position.at = self.bytes.len() - rest.len();
    }

    fn form_at(&mut self, byte: u8) -> Parsed<Form> {
        match (byte, self.syntax) {
            (b'[', _) => self.sequence(b']').map(Form::Vector),
            (b'(', Syntax::Edn) => self.sequence(b')').map(Form::Vector),
            (b'{', _) => self.map().map(Form::Map),
            (b']' | b')' | b'}', _) => Err(self.error(format!("unmatched `{}`", byte as char))),
            (b'"', _) => self.string().map(Form::Text),
            (b'#', Syntax::Edn) => self.nested(0, Self::dispatch),
            (b'^', Syntax::Edn) => self.nested(1, |parser| parser.form().and_then(|_metadata| parser.form())),
            (b'\\', Syntax::Edn) => self.character().map(Form::Char),
            _ => self.atom(),
        }
    }

    /// Skips `prefix` bytes and runs `parse` one level deeper.
    #[inline]
    fn nested<T>(&mut self, prefix: usize, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(format!("forms are nested more than {DEPTH_MAX} deep")));
        }
        self.position.at += prefix;
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Takes the closing bracket if it comes next, and counts an element otherwise.
    #[inline]
    fn closes(&mut self, close: u8) -> Parsed<bool> {
        if self.peek()? == Some(close) {
            self.position.at += 1;
            return Ok(true);
        }
        self.parts += 1;
        if self.parts > PARTS_MAX {
            return Err(self.error(format!("a form has more than {PARTS_MAX} parts")));
        }
        Ok(false)
    }

    fn sequence(&mut self, close: u8) -> Parsed<Vec<Form>> {
        self.nested(1, |parser| {
            let mut parts = Vec::with_capacity(4);
            while !parser.closes(close)? {
                parts.push(parser.form()?);
            }
            Ok(parts)
        })
    }

    fn map(&mut self) -> Parsed<Vec<(Form, Form)>> {
        self.nested(1, |parser| {
            let mut entries = Vec::new();
            while !parser.closes(b'}')? {
                let key = parser.form()?;
                // A keyword with a space in it, or `...` for omitted entries, leaves an odd number of forms.
                if parser.is_lenient && parser.peek()? == Some(b'}') {
                    entries.push((key, Form::Nil));
                    continue;
                }
                parser.before_value()?;
                entries.push((key, parser.form()?));
            }
            Ok(entries)
        })
    }

    #[inline]
    fn before_value(&mut self) -> Parsed<()> {
        match (self.peek()?, self.syntax) {
            (Some(b':'), Syntax::Json) => self.position.at += 1,
            (_, Syntax::Json) => return Err(self.error("expected `:` after the name in an object")),
            (Some(b'}'), Syntax::Edn) => return Err(self.error("the last key of the map has no value")),
            (_, Syntax::Edn) => {}
        }
        Ok(())
    }

    /// Parses a form that starts with `#`.
    fn dispatch(&mut self) -> Parsed<Form> {
        match self.rest().get(1) {
            Some(b'{') => {
                self.position.at += 1;
                self.sequence(b'}').map(Form::Set)
            }
            Some(b'"') => self.verbatim(b'"', b'"'),
            Some(b'<') => self.verbatim(b'<', b'>'),
            Some(b':') => {
                let namespace = String::from_utf8_lossy(&self.token()[2..]);
                let Form::Map(mut entries) = self.form()? else {
                    return Err(self.error("expected a map after `#:`"));
                };
                for (key, _) in &mut entries {
                    match key {
                        Form::Keyword(name) => qualify(name.to_mut(), &namespace),
                        Form::Symbol(name) => qualify(name, &namespace),
                        _ => {}
                    }
                }
                Ok(Form::Map(entries))
            }
            Some(b'a'..=b'z' | b'A'..=b'Z' | b'=' | 0x80..) => {
                let tag = String::from_utf8_lossy(&self.token()[1..]).into();
                Ok(Form::Tagged(tag, Box::new(self.form()?)))
            }
            _ => self.atom(),
        }
    }

    /// Keeps a regular expression, or an object as old versions of Clojure print it, as a symbol.
    fn verbatim(&mut self, open: u8, close: u8) -> Parsed<Form> {
        let (place, start, mut depth) = (self.place(), self.position.at, 1_usize);
        self.position.at += 2;
        while depth > 0 {
            match self.take() {
                None => return Err(error_at(place, format!("unterminated `#{}`", open as char))),
                Some(b'\\') => _ = self.take(),
                Some(b'-') if self.byte() == Some(b'>') => _ = self.take(),
                Some(byte) if byte == close => depth -= 1,
                Some(byte) if byte == open => depth += 1,
                Some(_) => {}
            }
        }
        Ok(Form::Symbol(String::from_utf8_lossy(&self.bytes[start..self.position.at]).into_owned()))
    }

    fn atom(&mut self) -> Parsed<Form> {
        let (place, token) = (self.place(), self.token());
        match (token, self.syntax) {
            ([b':', name @ ..], _) if let Some((form, _)) = plain::keyword(name, <[u8]>::is_empty) => {
                Ok(form)
            }
            (b"nil", Syntax::Edn) | (b"null", Syntax::Json) => Ok(Form::Nil),
            (b"true", _) => Ok(Form::Bool(true)),
            (b"false", _) => Ok(Form::Bool(false)),
            _ => {
                let word = self.utf8(token, place)?;
                match word_form(&word, self.syntax) {
                    Some(form) => Ok(form),
                    None if self.is_lenient && !word.is_empty() => Ok(Form::Symbol(word)),
                    None => Err(error_at(place, format!("invalid token `{}`", excerpt(&word)))),
                }
            }
        }
    }

    fn utf8(&self, bytes: &[u8], place: Place) -> Parsed<String> {
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) if self.is_lenient => Ok(String::from_utf8_lossy(bytes).into_owned()),
            Err(_) => Err(error_at(place, "the text is not UTF-8")),
        }
    }

    /// Takes a string that has no escape and no line end.
    fn plain_string(&mut self) -> Option<&'a [u8]> {
        let rest = &self.rest()[1..];
        let length = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | b'\n'))?;
        (rest[length] == b'"').then(|| {
            self.position.at += length + 2;
            &rest[..length]
        })
    }

    fn string(&mut self) -> Parsed<String> {
        let start = self.place();
        if let Some(bytes) = self.plain_string() {
            return self.utf8(bytes, start);
        }
        self.position.at += 1;
        let mut bytes = Vec::new();
        loop {
            let place = self.place();
            match self.take() {
                None => return Err(error_at(start, "unterminated string")),
                Some(b'"') => return self.utf8(&bytes, start),
                Some(b'\\') => {
                    let char = self.escape().or(self.is_lenient.then_some(char::REPLACEMENT_CHARACTER));
                    let char = char.ok_or_else(|| error_at(place, "invalid escape sequence"))?;
                    bytes.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
                }
                Some(byte) => bytes.push(byte),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        Some(match self.take()? {
            b'n' => '\n',
            b't' => '\t',
            b'r' => '\r',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            byte @ (b'"' | b'\\' | b'/') => byte as char,
            b'u' => {
                let mut units = [self.code_unit()?, 0];
                if (0xd800..0xdc00).contains(&units[0]) && self.rest().starts_with(b"\\u") {
                    self.position.at += 2;
                    units[1] = self.code_unit()?;
                }
                char::decode_utf16(units).next()?.ok()?
            }
            _ => return None,
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let unit = u16::from_str_radix(std::str::from_utf8(self.rest().get(..4)?).ok()?, 16).ok()?;
        self.position.at += 4;
        Some(unit)
    }

    /// Parses `\a`, `\newline`, `\u0041` or `\(`.
    fn character(&mut self) -> Parsed<char> {
        let place = self.place();
        self.position.at += 1;
        let start = self.position.at;
        match self.take() {
            Some(0x80..) => _ = self.take_until(|byte| byte & 0xc0 != 0x80),
            Some(first) if first.is_ascii_alphanumeric() => {
                _ = self.take_until(|byte| !byte.is_ascii_alphanumeric());
            }
            _ => {}
        }
        let word = self.utf8(&self.bytes[start..self.position.at], place)?;
        let char = match word.as_str() {
            "newline" => Some('\n'),
            "return" => Some('\r'),
            "space" => Some(' '),
            "tab" => Some('\t'),
            "formfeed" => Some('\u{c}'),
            "backspace" => Some('\u{8}'),
            _ => word
                .parse()
                .ok()
                .or_else(|| char::from_u32(u32::from_str_radix(word.strip_prefix('u')?, 16).ok()?)),
        };
        char.ok_or_else(|| error_at(place, format!("invalid character `\\{}`", excerpt(&word))))
    }
}

/// The bytes that end a token, for each syntax.
static DELIMITERS: [[bool; 256]; 2] = [delimiters(b';'), delimiters(b':')];

const fn delimiters(extra: u8) -> [bool; 256] {
    let (mut table, mut bytes) = ([false; 256], b" \t\n\r\x0c,[](){}\"".as_slice());
    table[extra as usize] = true;
    while let [byte, rest @ ..] = bytes {
        table[*byte as usize] = true;
        bytes = rest;
    }
    table
}

#[cold]
fn error_at(place: Place, detail: impl Into<String>) -> Box<ParseError> {
    Box::new(ParseError::at(place, detail, "restore the file, or remove the damaged part"))
}

fn qualify(name: &mut String, namespace: &str) {
    if let Some(bare) = name.strip_prefix("_/") {
        *name = bare.to_owned();
    } else if !name.contains('/') {
        *name = format!("{namespace}/{name}");
    }
}

fn word_form(word: &str, syntax: Syntax) -> Option<Form> {
    if word.trim_start_matches(['+', '-']).starts_with(|char: char| char.is_ascii_digit()) {
        return number(word, syntax);
    }
    match (word, syntax) {
        ("##Inf" | "##-Inf" | "##NaN", Syntax::Edn) => Some(Form::Number(word.to_owned())),
        ("Infinity" | "-Infinity" | "NaN", Syntax::Json) => {
            Some(Form::Number(format!("##{}", word.trim_end_matches("inity"))))
        }
        (_, Syntax::Json) | (":" | "::", _) => None,
        _ if let Some(name) = word.strip_prefix(':') => Some(Form::Keyword(Cow::Owned(name.to_owned()))),
        _ => {
            let starts_symbol = |char: char| char.is_alphabetic() || "._*+!-?$%&=<>/|'~@`".contains(char);
            (word.starts_with(starts_symbol) || word.starts_with("#'")).then(|| Form::Symbol(word.to_owned()))
        }
    }
}

/// Parses `12`, `12N`, `0x1f`, `2r101`, `1/2`, `1.5e9` or `2.5M`. Equal numbers get the same spelling.
fn number(word: &str, syntax: Syntax) -> Option<Form> {
    let (sign, unsigned) = match word.strip_prefix('-') {
        Some(unsigned) => ("-", unsigned),
        None => ("", word.trim_prefix('+')),
    };
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let integer = |digits: &str| {
        let text = format!("{sign}{digits}");
        text.parse().map_or(Form::Number(text), Form::Int)
    };
    let digits = unsigned.trim_suffix('N');
    if is_digits(digits) {
        // Clojure reads `010` as 8, but its author may have meant 10.
        return (digits == "0" || !digits.starts_with('0')).then(|| integer(digits));
    }
    let hex = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")).map(|digits| ("16", digits));
    if let Some((radix, digits)) = hex.or_else(|| unsigned.split_once(['r', 'R'])) {
        let radix = radix.parse().ok().filter(|radix| (2..=36).contains(radix))?;
        return Some(integer(&u128::from_str_radix(digits, radix).ok()?.to_string()));
    }
    if let Some((numerator, denominator)) = unsigned.split_once('/') {
        return (is_digits(numerator) && is_digits(denominator))
            .then(|| Form::Number(format!("{sign}{unsigned}")));
    }
    let exact = unsigned.strip_suffix('M');
    let value = exact.unwrap_or(unsigned).parse::<f64>().ok().filter(|value| value.is_sign_positive())?;
    Some(match exact {
        Some(exact) if exact.contains('.') && !exact.contains(['e', 'E']) => {
            Form::Number(format!("{sign}{}M", exact.trim_end_matches('0').trim_end_matches('.')))
        }
        // JSON has one number type, so `1.0` is `1`. In EDN they differ.
        None if syntax == Syntax::Json && value.fract() == 0.0 => integer(&value.to_string()),
        None if value.is_finite() => Form::Number(format!("{sign}{value:?}")),
        _ => Form::Number(format!("{sign}{unsigned}")),
    })
}
