//! Mutant selection and `ordeal mutants`. Most of these tests need `--features mutants`.

use crate::{execute, ordeal};

#[test]
fn a_mutant_that_the_build_lacks_is_an_error() {
    let name = if cfg!(feature = "mutants") { "no-such-bug" } else { "vote-twice" };
    execute(ordeal(["run", "--dry-run"]).env("ORDEAL_MUTANT", name)).exits(2).reports_error("ORDEAL_MUTANT");
}

#[cfg(feature = "mutants")]
mod enabled {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use serde_json::json;

    use crate::{CommandOutput, execute, json, ordeal};

    #[test]
    fn the_catalogue_matches_the_call_sites() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut paths =
            ["node/src", "wal/src", "client/src", "client/mapreduce/src"].map(|dir| root.join(dir)).to_vec();
        let mut used = BTreeSet::from(["unmodified".to_owned()]);
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(path).unwrap();
                used.extend(
                    text.split("mutant(\"").skip(1).map(|rest| rest.split('"').next().unwrap().to_owned()),
                );
            }
        }
        let list = json(&execute(&mut ordeal(["mutants", "list", "--json"])).exits(0).stdout);
        for mutant in list["mutants"].as_array().unwrap() {
            assert!(used.remove(mutant["name"].as_str().unwrap()), "no call site, or listed twice: {mutant}");
            assert_eq!(
                mutant["proof"].is_null(),
                mutant["area"] == "controls",
                "bugs need a proof: {mutant}"
            );
        }
        assert!(used.is_empty(), "missing from the catalogue: {used:?}");
    }

    /// Scores a fake harness: `sh run ...` executes the script `run` in `dir`.
    fn score(dir: &Path, args: &str) -> CommandOutput {
        let script = r#"
            echo "$ORDEAL_MUTANT $*" >> calls
            end() { echo "{\"verdict\":\"$1\"}"; exit $2; }
            case "$ORDEAL_MUTANT $*" in
                vote-twice*) end 'unsafe' 10;;
                wal-no-salt*) echo '{"verdict":"unsafe","coverage":{"audit":{"confirmed":true}}}'; exit 10;;
                vote-by-index-only*) end valid 12;;
                vote-by-term-only*) end valid 13;;
                *--seed=3???) end not_linearizable 10;;
                vote-not-awaited*) end unknown 11;;
                old-term-commit*) exec sleep 60;;
                *) end valid 0;;
            esac"#;
        fs::write(dir.join("run"), script).unwrap();
        execute(ordeal(["mutants", "score", "--harness=sh", "--json"]).args(args.split(' ')).current_dir(dir))
    }

    #[test]
    fn oracles_are_counted_apart_and_a_resumed_budget_reruns_only_survivors() {
        let dir = tempfile::tempdir().unwrap();
        let votes = |flags: &str| score(dir.path(), &format!("vote-not-* vote-twice vote-by-* {flags}"));
        let first = json(&votes("--jobs=3 --require-caught=3").exits(14).stdout);
        assert_eq!(first["bugs"], json!({"state": 1, "crash": 1, "passed": 1, "unknown": 1, "error": 1}));
        assert_eq!(first["caught"], 2);

        votes("--jobs=1").exits(13).reports_error("runs.jsonl");
        votes("--resume -- --nodes=3").exits(13).reports_error("runs.jsonl");
        let second = json(&votes("--resume --budget=1h").exits(0).stdout);
        assert_eq!((&second["bugs"], &second["caught"]), (&first["bugs"], &json!(4)));
        assert_eq!(fs::read_to_string(dir.path().join("calls")).unwrap().lines().count(), 5 + 3 * 2);
        let audited = json(&score(dir.path(), "wal-no-salt --out=a").exits(0).stdout);
        assert_eq!(audited["bugs"], json!({"audit": 1}));
    }

    #[test]
    fn the_frozen_set_is_scored_apart_from_the_catalogue() {
        let dir = tempfile::tempdir().unwrap();
        let printed =
            json(&score(dir.path(), "frozen vote-twice half-is-a-majority --jobs=4 --out=a").exits(0).stdout);
        let catalogue = &printed["catalogue"];
        assert_eq!(
            catalogue["without_flags"],
            json!({"bugs": {"state": 1}, "tested": 1, "caught": 1, "caught_by_history": 0})
        );
        assert_eq!(catalogue["with_flags"]["bugs"], json!({"passed": 1}));
        assert_eq!(printed["frozen"]["all"]["bugs"], json!({"passed": 20}));
        assert_eq!(printed["bugs"], json!({"state": 1, "passed": 21}));
        let saved = |name: &str| fs::read_to_string(dir.path().join("a").join(name)).unwrap();
        assert_eq!(json(&saved("score.json")), printed);
        assert!(saved("score.md").contains("| Frozen, all | 0 of 20 "));
    }

    #[test]
    fn false_alarms_hung_runs_and_unknown_names_fail() {
        let dir = tempfile::tempdir().unwrap();
        let alarm = json(&score(dir.path(), "unmodified --seeds=3 --out=a").exits(1).stdout);
        assert_eq!(alarm["controls"], json!({"history": 1, "passed": 2}));
        let hung = json(&score(dir.path(), "old-term-commit --run-timeout=0.2s --out=b").exits(13).stdout);
        assert_eq!(hung["bugs"], json!({"error": 1}));
        score(dir.path(), "no-such-bug").exits(2);
    }
}
