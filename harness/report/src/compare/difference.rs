//! Finds what differs between two texts, so that it can be marked and is never shortened away.
//!
//! A text is split into tokens, which are words and single signs. A token differs unless it is part of a longest common
//! subsequence, as in `diff`.

use maud::{Html, html};
use ordeal_output::escape::ends;

use crate::markup::Text;

/// A longer word is split, so that a difference deep inside it is near the start of a token.
const TOKEN_CHARS_MAX: usize = 24;
/// The most characters that are shown of a piece that differs.
const DIFFERING_CHARS_MAX: usize = 200;
/// The search takes quadratic time. With more tokens from the first difference to the last, all of those are marked.
const SEARCHED_TOKENS_MAX: usize = 1_000;

/// One of two texts, as alternating common and differing pieces.
pub(super) struct MarkedText(Vec<Piece>);

struct Piece {
    text: String,
    differs: bool,
}

impl MarkedText {
    /// Compares two texts. Common pieces are shortened to `common_chars_max` characters.
    pub(super) fn pair(texts: [&str; 2], common_chars_max: usize) -> [MarkedText; 2] {
        let [one, other] = texts.map(tokens);
        let [of_one, of_other] = differing_tokens(&one, &other);
        [(one, of_one), (other, of_other)].map(|(tokens, differing)| {
            let mut marked = MarkedText(Vec::new());
            for (token, differs) in tokens.into_iter().zip(differing) {
                marked.push(token, differs);
            }
            marked.shorten(common_chars_max);
            marked
        })
    }

    pub(super) fn text(&self) -> String {
        self.0.iter().map(|piece| piece.text.as_str()).collect()
    }

    /// Returns a line that has `^` under each character that differs.
    pub(super) fn underline(&self) -> String {
        let mut line = String::new();
        for Piece { text, differs } in &self.0 {
            line += &if *differs { "^" } else { " " }.repeat(text.chars().count());
        }
        line.trim_end().to_owned()
    }

    pub(super) fn html(&self) -> Html {
        html! {
            @for Piece { text, differs } in &self.0 {
                @if *differs { mark { (Text(text)) } } @else { (Text(text)) }
            }
        }
    }

    fn push(&mut self, token: &str, differs: bool) {
        match self.0.last_mut() {
            Some(last) if last.differs == differs => last.text += token,
            _ => self.0.push(Piece { text: token.to_owned(), differs }),
        }
    }

    fn shorten(&mut self, common_chars_max: usize) {
        for piece in &mut self.0 {
            piece.text =
                ends(&piece.text, if piece.differs { DIFFERING_CHARS_MAX } else { common_chars_max });
        }
    }
}

/// Returns for each token of both texts whether it differs.
fn differing_tokens(one: &[&str], other: &[&str]) -> [Vec<bool>; 2] {
    // 1. The tokens that both begin and end with are common.
    let prefix = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    let from_the_end = one[prefix..].iter().rev().zip(other[prefix..].iter().rev());
    let suffix = from_the_end.take_while(|(a, b)| a == b).count();
    let mut differs = [one, other].map(|all| {
        let mut differs = vec![false; all.len()];
        differs[prefix..all.len() - suffix].fill(true);
        differs
    });
    let [one, other] = [one, other].map(|all| &all[prefix..all.len() - suffix]);
    if one.len().max(other.len()) > SEARCHED_TOKENS_MAX {
        return differs;
    }

    // 2. Between them, `lengths[i][j]` is the length of the longest common subsequence of `one[i..]` and `other[j..]`.
    let mut lengths = vec![vec![0_u16; other.len() + 1]; one.len() + 1];
    for i in (0..one.len()).rev() {
        for j in (0..other.len()).rev() {
            lengths[i][j] = if one[i] == other[j] {
                lengths[i + 1][j + 1] + 1
            } else {
                lengths[i + 1][j].max(lengths[i][j + 1])
            };
        }
    }

    // 3. Follow one such subsequence.
    let mut i = 0;
    let mut j = 0;
    while i < one.len() && j < other.len() {
        if one[i] == other[j] {
            differs[0][prefix + i] = false;
            differs[1][prefix + j] = false;
            i += 1;
            j += 1;
        } else if lengths[i + 1][j] >= lengths[i][j + 1] {
            i += 1;
        } else {
            j += 1;
        }
    }
    differs
}

fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let word = rest.chars().take(TOKEN_CHARS_MAX).take_while(|c| c.is_alphanumeric());
        let word_bytes: usize = word.map(char::len_utf8).sum();
        let (token, after) = rest.split_at(word_bytes.max(first.len_utf8()));
        tokens.push(token);
        rest = after;
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;

    fn html(one: &str, other: &str) -> [String; 2] {
        MarkedText::pair([one, other], 9).map(|marked| marked.html().into_string())
    }

    #[test]
    fn each_difference_is_marked_and_only_common_text_is_shortened() {
        assert_eq!(
            html("--first-argument=1 --second=<a>", "--first-argument=2 --second=<b>"),
            [
                "--fi…ent=<mark>1</mark> --s…nd=&lt;<mark>a</mark>&gt;",
                "--fi…ent=<mark>2</mark> --s…nd=&lt;<mark>b</mark>&gt;"
            ]
        );
        assert_eq!(html("kill,ü", "kill,ü,pause"), ["kill,ü", "kill,ü<mark>,pause</mark>"]);
        assert_eq!(
            html("a x=5 y=1 b", "c x=1 y=5 d"),
            [
                "<mark>a</mark> x=<mark>5</mark> y=<mark>1</mark> <mark>b</mark>",
                "<mark>c</mark> x=<mark>1</mark> y=<mark>5</mark> <mark>d</mark>"
            ]
        );
        assert_eq!(html("a a", "a a a"), ["a a", "a a<mark> a</mark>"]);
    }

    #[test]
    fn a_difference_deep_inside_a_long_word_is_shown() {
        let [one, other] = ["7", "9"].map(|digit| format!("{0}{digit}{0}", "x".repeat(1_000)));
        let [one, other] = MarkedText::pair([&one, &other], 9);
        assert!(one.text().contains('7') && other.text().contains('9') && one.text().len() < 60);
        let at = one.text().chars().position(|c| c == '7').unwrap();
        assert_eq!(one.underline().chars().nth(at), Some('^'));
    }
}
