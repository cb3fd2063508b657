//! Tests of masking. They share the marks of one process, so each has secrets of its own.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;

/// Marks a secret, masks a text, and checks that the text can be restored. Each placeholder becomes `0`.
fn masked(secret: &str, text: &str) -> String {
    mark(|marks| marks.secret("A", secret));
    assert_eq!(restore(&mask(text)), text);
    assert_eq!(mask(&mask(text)), mask(text));
    as_numbers(&mask(text)).into_owned()
}

#[test]
fn a_secret_is_found_whichever_of_its_characters_are_escaped() {
    let secret = "ü<b\"c'd e/f&😀";
    for form in [
        secret,
        r#"\u00fc<b\"c'd e\/f&\ud83d\ude00"#,
        r#"ü\u003cb\"c\u0027d e/f\u0026😀"#,
        r#"\\u00FC<b\\\"c'd e/f&😀"#,
        r#"\xc3\xbc<b"c\'d e/f&\360\237\230\200"#,
        "%C3%BC%3Cb%22c%27d%20e/f%26%F0%9F%98%80",
        "%c3%bc%3cb%22c'd+e%252Ff%26😀",
        "ü&lt;b&quot;c&#39;d e/f&amp;😀",
        "ü<b\"c''d e/f&😀",
        r#"ü<b"c'\''d e/f&😀"#,
    ] {
        assert_eq!(masked(secret, &format!("-p{form}!")), "-p0!", "{form}");
    }
    for user in ["a:", "ab:", "abc:"] {
        assert!(masked(secret, &STANDARD.encode(format!("{user}{secret}"))).len() <= 10, "{user}");
    }
    assert_eq!(masked("!@#§", "a=%21%40%23%C2%A7 !@#"), "a=0 !@#");
}

#[test]
fn a_short_word_or_number_counts_only_as_a_whole() {
    assert_eq!(
        masked("482913", "requirepass 482913 1482913 \\n482913 \x1b[1m482913"),
        "requirepass 0 1482913 \\n0 \x1b[1m0"
    );
    assert_eq!(masked("quux", "quux quuxes mysql -pquux"), "0 quuxes mysql -p0");
    assert_eq!(masked("MY_PASSWORD", "ORDEAL_SECRET_MY_PASSWORD_000000000001 MY_PASSWORD"), "0 0");
}

#[test]
fn secrets_that_overlap_leave_nothing() {
    mark(|marks| marks.secret("B", "Ov1-left-and"));
    assert_eq!(masked("left-and-right2", "<Ov1-left-and-right2>"), "<0>");
}

#[test]
fn a_stream_masks_a_secret_that_arrives_in_pieces() {
    const SECRET: &str = "St2-in-pieces";
    mark(|marks| marks.secret("A", SECRET));
    let endless = format!("{SECRET}.").repeat(20_000);
    for (text, piece_bytes) in [(format!("a {SECRET}\nb {SECRET}"), 1), (endless, 65_536)] {
        let mut stream = Stream::default();
        let mut written = Vec::new();
        for piece in text.as_bytes().chunks(piece_bytes).chain([&[][..]]) {
            stream.write(piece, piece.is_empty(), |bytes| io::Write::write_all(&mut written, bytes)).unwrap();
        }
        assert!(written == mask(&text).as_bytes());
    }
}

#[test]
fn a_captured_value_leaves_the_logs_that_have_it_already() {
    let log = tempfile::NamedTempFile::new().unwrap();
    fs::write(&log, "root token: Ca3-early\n").unwrap();
    capture("root", "Ca3-early", &[log.path().to_owned()]).unwrap();
    assert_eq!(fs::read_to_string(&log).unwrap(), "root token: *********\n");
}

#[test]
fn a_secret_is_found_across_two_chunks_and_behind_a_terabyte_of_holes() {
    const SECRET: &str = "Tz4-in-a-file-7719";
    mark(|marks| marks.secret("A", SECRET));
    for offset in [(4 << 20) - 5, 1 << 40] {
        let path = tempfile::NamedTempFile::new().unwrap();
        let file = File::create(&path).unwrap();
        file.write_all_at(b"start", 0).unwrap();
        assert!(!is_in_file(path.path()));
        file.write_all_at(SECRET.as_bytes(), offset).unwrap();
        assert!(is_in_file(path.path()));
    }
}
