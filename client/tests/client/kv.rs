//! `ordeal kv`: exit codes, stdout and stderr, and the examples in the help.

use std::io::{self, Write};

use clap::{CommandFactory, Parser};
use ordeal_client::cli::{Exit, KvArgs, execute};
use ordeal_client::wire::txn::TxnResult;
use ordeal_client::wire::{MemberChange, NodeId, RefusalReason, Reply, RequestBody};

use crate::fake::{Action, Fake, on_write, refuse, single_node, slots, version, written};

/// A stand-in for the binary's top-level command.
#[derive(Parser)]
#[command(name = "ordeal")]
enum Ordeal {
    Kv(KvArgs),
}

struct Output {
    exit: Exit,
    out: String,
    err: String,
}

fn run_cli(argv: &[&str], input: &str) -> Output {
    let Ordeal::Kv(args) = Ordeal::try_parse_from(["ordeal", "kv"].iter().chain(argv))
        .unwrap_or_else(|e| panic!("{argv:?}: {e}"));
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let exit = execute(args, &mut input.as_bytes(), &mut out, &mut err);
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Output { exit, out: text(out), err: text(err) }
}

fn run(node: &Fake, args: &[&str]) -> Output {
    // A long timeout avoids retries on a busy machine.
    let long_timeout: &[&str] = if args.contains(&"--timeout") { &[] } else { &["--timeout", "60s"] };
    run_cli(&[args, long_timeout, &["--endpoints", node.address()]].concat(), "")
}

fn check(script: impl Fn() -> Action + Send + 'static, args: &[&str], exit: Exit, out: &str, err: &str) {
    let node = single_node(move |request| match request.body {
        RequestBody::OpenSession { .. } => Action::Normal,
        _ => script(),
    });
    let output = run(&node, args);
    assert_eq!((output.exit, output.out.as_str()), (exit, out), "{args:?}: {}", output.err);
    assert!(output.err.contains(err), "{args:?}: `{}` does not say `{err}`", output.err);
    assert_eq!(output.err.is_empty(), err.is_empty(), "{args:?}: {}", output.err);
}

#[test]
fn results_go_to_stdout_and_outcomes_to_the_exit_code() {
    let value =
        |bytes: &'static [u8]| move || Action::Reply(Reply::Value(Some((bytes.to_vec(), version(7)))));
    check(value(b"hello"), &["get", "k"], Exit::Done, "hello\n", "");
    check(value(b""), &["get", "k"], Exit::Done, "\n", "");
    check(value(b"\0\n"), &["get", "k", "--raw"], Exit::Done, "\0\n", "");
    check(value(b"old"), &["get", "k", "--read-level", "stale"], Exit::Done, "old\n", "");
    check(|| Action::Reply(Reply::Value(None)), &["get", "k"], Exit::Not, "", "key \"k\" is absent");

    let done = |replaced| move || Action::Reply(Reply::Written { created: version(9), replaced });
    check(done(None), &["put", "k", "v"], Exit::Done, "version 1.9, the key was absent\n", "");
    check(done(Some(version(8))), &["append", "k", "v"], Exit::Done, "version 1.9, replaced 1.8\n", "");
    check(done(Some(version(8))), &["delete", "k"], Exit::Done, "version 1.9, replaced 1.8\n", "");
    check(
        done(Some(version(8))),
        &["cas", "k", "v", "--expect", "w"],
        Exit::Done,
        "version 1.9, replaced 1.8\n",
        "",
    );
    let cas_failed = || Action::Reply(Reply::CasFailed { found: Some((b"x\n".to_vec(), version(3))) });
    check(cas_failed, &["cas", "k", "v", "--absent"], Exit::Not, "", "key \"k\" is \"x\\n\" at version 1.3");
    check(
        || Action::Reply(Reply::CasFailed { found: None }),
        &["cas", "k", "v", "--expect", "w"],
        Exit::Not,
        "",
        "absent",
    );

    let txn = |succeeded| {
        move || {
            let found = TxnResult::Value(Some((b"x".to_vec(), version(7))));
            let results = vec![found, TxnResult::Written { replaced: None }];
            Action::Reply(Reply::Txn { succeeded, created: version(9), results })
        }
    };
    let lists = [
        "txn", "--if", "k = x", "--then", "get k", "--then", "put l v", "--else", "get m", "--else",
        "delete n",
    ];
    let expected = "then, version 1.9\nget \"k\": \"x\" at version 1.7\nput \"l\": the key was absent\n";
    check(txn(true), &lists, Exit::Done, expected, "");
    let expected = "else, version 1.9\nget \"m\": \"x\" at version 1.7\ndelete \"n\": the key was absent\n";
    check(txn(false), &lists, Exit::Not, expected, "");
    check(|| Action::Normal, &["txn", "--then", "put k 1", "--then", "delete k"], Exit::Usage, "", "k twice");
    check(|| Action::Normal, &["txn"], Exit::Usage, "", "without a key");

    let short_timeout = ["put", "k", "v", "--timeout", "1s"];
    check(|| Action::HangUp, &short_timeout, Exit::Unknown, "", "it may have happened");
    let too_long = || RefusalReason::TooLong { what: "value".to_owned(), bytes: 9, limit: 8 };
    check(move || refuse(too_long()), &["put", "k", "v"], Exit::NotDone, "", "the limit is 8");
    check(|| Action::HangUp, &["get", "k", "--timeout", "1s"], Exit::NotDone, "", "connection closed");
}

#[test]
fn json_is_one_versioned_line() {
    let json = |script: fn() -> Action, args: &[&str]| -> (Exit, serde_json::Value) {
        let node = single_node(on_write(move |_, _| script()));
        let output = run(&node, &[args, &["--json"]].concat());
        assert_eq!(output.out.lines().count(), 1, "{}", output.out);
        (output.exit, serde_json::from_str(&output.out).expect("json"))
    };
    let done = serde_json::json!({
        "v": 1, "command": "put", "outcome": "done", "key": "k", "made": "1.9", "replaced": null, "node": "n1",
    });
    assert_eq!(json(|| Action::Reply(written(9)), &["put", "k", "v"]), (Exit::Done, done));
    let got = serde_json::json!({
        "v": 1, "command": "get", "outcome": "done", "key": "k", "value": "value", "version": "1.7", "node": "n1",
    });
    assert_eq!(json(|| Action::Normal, &["get", "k"]), (Exit::Done, got));
    let (exit, unknown) = json(|| Action::HangUp, &["append", "k", "v", "--timeout", "1s"]);
    assert_eq!((exit, &unknown["outcome"]), (Exit::Unknown, &serde_json::json!("unknown")));
    let binary = || Action::Reply(Reply::CasFailed { found: Some((vec![0xff, 0], version(3))) });
    let (exit, differs) = json(binary, &["cas", "k", "v", "--absent"]);
    assert_eq!((exit, &differs["value_hex"]), (Exit::Not, &serde_json::json!("ff00")));
    let (exit, status) = json(|| Action::Normal, &["status"]);
    assert_eq!((exit, &status["groups"][0]["digest"]), (Exit::Done, &serde_json::json!("0000000000d16e57")));
}

#[test]
fn a_value_comes_from_standard_input_too() {
    let node = single_node(|_| Action::Normal);
    let output = run_cli(&["put", "k", "-", "--endpoints", node.address()], "from\nstdin");
    assert_eq!(output.exit, Exit::Done, "{}", output.err);
    let last = node.seen().pop().expect("a write");
    let RequestBody::Write { op, .. } = last else { panic!("{last:?}") };
    assert_eq!(op, ordeal_client::wire::WriteOp::Put(b"from\nstdin".to_vec()));
}

#[test]
fn status_lists_reachable_and_unreachable_nodes() {
    let node = single_node(|_| Action::Normal);
    let [empty] = slots();
    let dead_address = empty.address.clone();
    drop(empty);
    let both = format!("{},{dead_address}", node.address());
    let Output { exit, out, err } = run_cli(&["status", "--endpoints", &both], "");
    assert_eq!(exit, Exit::Done, "{err}");
    let lines: Vec<Vec<&str>> = out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0][..4], ["endpoint", "node", "group", "role"]);
    let row = [node.address(), "n1", "g1", "leader", "3", "n1", "42", "5"];
    assert_eq!(lines[1], row, "the default table fits 80 columns");
    assert_eq!(lines[3], ["leader", "group", "peer", "match", "next", "mode", "in", "flight", "heard"]);
    assert_eq!(lines[4], ["n1", "g1", "n2", "41", "44", "replicate", "2", "30", "ms", "ago"]);
    assert_eq!(lines[5][..4], [dead_address.as_str(), "does", "not", "answer:"]);

    let wide = run_cli(&["status", "--wide", "--endpoints", &both], "");
    let cells: Vec<&str> = wide.out.lines().nth(1).expect("a row").split_whitespace().collect();
    let more = ["41", "10..43", "2048", "9/1234", "0000000000d16e57", "2"];
    assert_eq!(cells, [&row[..], &more].concat());

    let unreachable = run_cli(&["status", "--endpoints", &dead_address], "");
    assert_eq!(unreachable.exit, Exit::NotDone);
    assert!(
        unreachable.out.contains("does not answer") && unreachable.err.contains("hint:"),
        "{}",
        unreachable.err
    );
}

#[test]
fn adding_an_unreachable_node_prints_progress_and_a_hint() {
    let add = ["member", "add", "n4=127.0.0.1:7104"];
    let in_progress_for = |mut polls: u32| {
        single_node(move |request| match request.body {
            RequestBody::Status => Action::StatusOfAllGroups,
            RequestBody::ChangeMembers { .. } if polls > 0 => {
                polls -= 1;
                Action::Reply(Reply::Members { done: false })
            }
            _ => Action::Normal,
        })
    };
    let Output { exit, out, err } =
        run(&in_progress_for(u32::MAX), &[&add[..], &["--timeout", "1s"]].concat());
    assert_eq!((exit, out.as_str()), (Exit::Unknown, ""), "{err}");
    assert!(err.contains("ordeal kv member remove n4"), "{err}");

    // Polls are at least 25 ms apart, so this takes more than 2 s.
    let Output { exit, err, .. } = run(&in_progress_for(100), &add);
    assert_eq!((exit, err.as_str()), (Exit::Done, "g0: waiting until n4 is a voter\n"));
}

#[test]
fn a_replacement_is_refused_before_any_change_if_a_node_cannot_decode_it() {
    let old = single_node(|request| match request.body {
        RequestBody::Status => Action::StatusOfAllGroups,
        RequestBody::ChangeMembers { change: MemberChange::Replace { .. }, .. } => Action::HangUp,
        _ => Action::Normal,
    });
    let [mut slot] = slots();
    slot.node = NodeId(4);
    let member = format!("n4={}", slot.address);
    let _new = slot.start(&[(old.node(), old.address().to_owned())], |_| Action::Normal);

    let Output { exit, out, err } = run(&old, &["member", "replace", "n1", &member]);
    assert_eq!((exit, out.as_str()), (Exit::NotDone, ""), "{err}");
    assert!(err.contains("n1 runs an older version") && err.contains("kv member add"), "{err}");
    let is_change =
        |body: &RequestBody| matches!(body, RequestBody::ChangeMembers { group, .. } if group.0 <= 2);
    assert!(!old.seen().iter().any(is_change), "{:?}", old.seen());
}

/// An output that closes after a number of bytes.
struct Reader {
    seen: Vec<u8>,
    limit: usize,
}

impl std::io::Write for Reader {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.seen.len() >= self.limit {
            return Err(std::io::ErrorKind::BrokenPipe.into());
        }
        self.seen.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn status_watch_repeats_until_stdout_closes() {
    let node = single_node(|_| Action::Normal);
    let argv = ["status", "--watch", "--interval", "100ms", "--json", "--endpoints", node.address()];
    let Ordeal::Kv(args) = Ordeal::try_parse_from(["ordeal", "kv"].iter().chain(&argv)).expect("flags");
    let mut out = Reader { seen: Vec::new(), limit: 1_200 };
    let exit = execute(args, &mut std::io::empty(), &mut out, &mut Vec::new());
    assert_eq!(exit, Exit::Done);
    let text = String::from_utf8(out.seen).expect("text");
    let lines: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).expect("json")).collect();
    assert!(lines.len() > 1, "{text}");
    for line in lines {
        assert_eq!((&line["v"], &line["groups"][0]["peers"][0]["mode"]), (&1.into(), &"replicate".into()));
    }
    let refused = Ordeal::try_parse_from(["ordeal", "kv", "status", "--interval", "1s"]);
    assert!(refused.is_err(), "an interval requires --watch");
}

#[test]
fn missing_or_invalid_endpoints_are_a_usage_error_with_a_hint() {
    for args in [&["get", "k", "--endpoints", ""], &["get", "k", "--endpoints", "nowhere"]] {
        for command in [args.to_vec(), vec!["status", args[2], args[3]]] {
            let output = run_cli(&command, "");
            assert_eq!((output.exit, output.out.as_str()), (Exit::Usage, ""), "{command:?}");
            assert!(output.err.contains("hint: "), "{command:?}: {}", output.err);
        }
    }
    let output = run_cli(&["get", "k", "--endpoints", ""], "");
    assert!(
        output.err.contains("ordeal cluster up") && output.err.contains("ORDEAL_ENDPOINTS"),
        "{}",
        output.err
    );
}

#[test]
fn conflicting_or_missing_flags_are_refused() {
    let invalid: [&[&str]; 6] = [
        &["cas", "k", "v"],
        &["cas", "k", "v", "--absent", "--expect", "w"],
        &["put", "k"],
        &["get", "k", "--timeout", "5"],
        &["get", "k", "--read-level", "eventual"],
        &["fetch", "k"],
    ];
    for args in invalid {
        let parsed = Ordeal::try_parse_from(["ordeal", "kv"].iter().chain(args));
        let error = parsed.err().unwrap_or_else(|| panic!("{args:?} was accepted"));
        assert_eq!(error.exit_code(), 2, "{args:?}");
    }
}

/// An output whose reader has exited.
struct ClosedPipe;

impl Write for ClosedPipe {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_closed_pipe_is_success() {
    let node = single_node(|_| Action::Normal);
    for command in [&["get", "k"][..], &["status"], &["get", "k", "--json"]] {
        let argv = [&["ordeal", "kv"], command, &["--endpoints", node.address()]].concat();
        let Ordeal::Kv(args) = Ordeal::try_parse_from(argv).unwrap_or_else(|error| panic!("{error}"));
        let mut err = Vec::new();
        assert_eq!(execute(args, &mut io::empty(), &mut ClosedPipe, &mut err), Exit::Done);
        assert!(err.is_empty(), "{err:?}");
    }
}

#[test]
fn every_command_has_two_examples_and_they_work() {
    let mut ordeal = Ordeal::command();
    ordeal.build();
    let kv = ordeal.find_subcommand_mut("kv").expect("there").clone();
    let commands = kv.get_subcommands().filter(|command| command.get_name() != "help");
    let mut names = Vec::new();
    for command in std::iter::once(&kv).chain(commands) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let help = help.replace("\\\n", "");
        let examples: Vec<&str> = help.lines().filter_map(|line| line.strip_prefix("  ordeal kv ")).collect();
        assert_eq!(examples.len(), 2, "{}: {help}", command.get_name());
        examples.into_iter().for_each(example_works);
        names.push(command.get_name());
    }
    assert_eq!(
        names,
        [
            "kv", "get", "put", "append", "delete", "cas", "txn", "watch", "list", "backup", "health",
            "status", "bench", "member", "transfer", "shards", "groups"
        ]
    );
}

#[test]
fn help_mentions_surprising_behaviour() {
    let mut ordeal = Ordeal::command();
    ordeal.build();
    for (path, args) in [
        ("kv list", "exactly once"),
        ("kv status", "at least one node answers, not that a majority does"),
        ("kv member remove", "Keep its data if it may return"),
    ] {
        let command =
            path.split(' ').fold(&ordeal, |command, name| command.find_subcommand(name).expect("there"));
        let help = command.get_after_help().expect("it has one").to_string();
        assert!(help.contains(args), "{path}: {help}");
    }
}

/// Runs an example unchanged, except for the address.
fn example_works(example: &str) {
    let node = single_node(|request| match request.body {
        RequestBody::Status => Action::StatusOfAllGroups,
        _ => Action::Normal,
    });
    let (command, endpoints) = example.split_once(" --endpoints ").expect("endpoints come last");
    assert!(endpoints.split(',').all(|endpoint| endpoint.starts_with("127.0.0.1:710")), "{example}");
    let mut args: Vec<String> = Vec::new();
    for (at, part) in command.split('\'').enumerate() {
        if at % 2 == 1 {
            args.push(part.to_owned());
        } else {
            args.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    let dir = tempfile::tempdir().expect("a directory");
    if args[0] == "backup" {
        args[1] = dir.path().join(&args[1]).display().to_string();
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    if args[0] == "watch" {
        // It runs until interrupted, so it is only parsed.
        assert!(Ordeal::try_parse_from(["ordeal", "kv"].iter().chain(&args)).is_ok(), "{example}");
        return;
    }
    let output = run(&node, &args);
    assert_eq!(output.exit, Exit::Done, "{example}: {}", output.err);
    assert!(!output.out.is_empty(), "{example}");
}
