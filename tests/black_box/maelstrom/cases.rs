//! Runs each row of `tests/cases/maelstrom/EXPECTED.tsv`: a node, an exit code, a command line and a reason.

use super::concurrently;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases/maelstrom");

#[test]
#[ignore = "long"]
fn every_case_has_its_exit_code() {
    let table = std::fs::read_to_string(format!("{CASES}/EXPECTED.tsv")).unwrap();
    concurrently(table.lines().skip(1), |fixture, row| {
        let [node, code, line, reason] = Vec::from_iter(row.split('\t'))[..] else { panic!("{row}") };
        for file in [node, "nodes.txt"] {
            std::os::unix::fs::symlink(format!("{CASES}/{file}"), fixture.dir.path(file)).unwrap();
        }
        let output = fixture.run(line);
        assert_eq!(output.code, code.parse().ok(), "{line}\n{reason}\n{}\n{}", output.stdout, output.stderr);
    });
}
