//! Tests of the disk models, without FUSE. Each runs a script of calls, and lists every state that a power loss leaves.

mod real_ext4;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::time::{Duration, UNIX_EPOCH};

use DiskModel::{Ext4, Strict};
use nix::errno::Errno;
use nix::libc::{FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, S_IFDIR, S_IFSOCK};

use super::blocks::BLOCK;
use super::call::{Change, NewAttributes};
use super::content::Content;
use super::state::State;
use super::tree::{ROOT, Tree};
use super::{DiskFault, DiskModel, Loss, Lost, Piece, Time, Torn};

/// A disk with the durable files `f` and `g`, of two blocks of `a` and one of `g`.
fn disk(model: DiskModel) -> State {
    let mut state = State::new(Tree::new(model));
    run(&mut state, "create f; write f 0 aa; create g; write g 0 g; syncfs").unwrap();
    state
}

fn place(state: &State, path: &str) -> (u64, OsString) {
    let (dir, name) = path.rsplit_once('/').unwrap_or((".", path));
    (ino(state, dir), name.into())
}

fn ino(state: &State, path: &str) -> u64 {
    let names = path.split('/').filter(|name| *name != ".");
    names.fold(ROOT, |dir, name| state.tree.lookup((dir, name.as_ref())).expect(path))
}

/// Applies calls that are separated by semicolons. Offsets count blocks, and each letter of a text fills one. With a
/// `b` after the number, both count bytes.
fn run(state: &mut State, script: &str) -> Result<(), Errno> {
    for call in script.split("; ") {
        let words = Vec::from_iter(call.split(' '));
        let unit = if words.get(2).is_some_and(|number| number.ends_with('b')) { 1 } else { BLOCK };
        let number = || words[2].trim_end_matches('b').parse::<usize>().unwrap() * unit;
        let (file, (parent, name)) = (|| ino(state, words[1]), place(state, words.get(1).unwrap_or(&".")));
        let change = match words[0] {
            "create" => Change::Create { parent, name: Some(name), mode: 0o644 },
            "mkdir" => Change::MakeNode { parent, name, mode: S_IFDIR | 0o755 },
            "socket" => Change::MakeNode { parent, name, mode: S_IFSOCK | 0o755 },
            "symlink" => Change::Symlink { parent, name, target: words[2].into() },
            "link" => Change::Link { ino: ino(state, words[2]), parent, name },
            "remove" => Change::Remove { parent, name },
            "rename" | "exchange" => {
                let (to, new_name) = place(state, words[2]);
                Change::Rename { parent, name, to, new_name, exchanges: words[0] == "exchange" }
            }
            "write" => {
                Change::write(file(), number(), words[3].bytes().flat_map(|it| vec![it; unit]).collect())
            }
            "truncate" => Change::Resize { ino: file(), size: number() },
            "allocate" => Change::Allocate { ino: file(), offset: 0, length: number(), mode: 0 },
            "punch" => {
                let mode = FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE;
                Change::Allocate { ino: file(), offset: number(), length: unit, mode }
            }
            "touch" => {
                let modified = Some((UNIX_EPOCH + Duration::from_secs(7)).into());
                Change::SetAttributes {
                    ino: file(),
                    set: NewAttributes { modified, ..NewAttributes::default() },
                }
            }
            "tag" => {
                Change::SetExtended { ino: file(), name: "user.a".into(), value: Some(vec![1]), flags: 0 }
            }
            "close" => Change::Close { ino: file() },
            "fsync" if state.tree.entries(file()).is_ok() => Change::SyncDirectory { ino: file() },
            "fsync" | "fdatasync" => Change::Sync { ino: file(), data_only: words[0] == "fdatasync" },
            "flush" => Change::Flush { ino: file() },
            "wait" => Change::AwaitFlush { ino: file() },
            "syncfs" => Change::SyncAll,
            other => panic!("unknown call {other}"),
        };
        state.apply(&change)?;
    }
    Ok(())
}

/// Calls `visit` with each tree that a power loss can leave, until it returns true. `fixed` decides on some pieces.
fn any_outcome(
    tree: &Tree,
    fixed: impl Fn(Piece) -> Option<bool>,
    mut visit: impl FnMut(&Tree) -> bool,
) -> bool {
    let mut answers = Vec::new();
    loop {
        let (mut left, mut asked) = (tree.clone(), 0);
        left.lose_power(Torn::Block, &mut |piece| {
            fixed(piece).unwrap_or_else(|| {
                asked += 1;
                answers.resize(answers.len().max(asked), false);
                answers[asked - 1]
            })
        });
        if visit(&left) {
            return true;
        }
        while answers.pop_if(|answer| *answer).is_some() {}
        let Some(last) = answers.last_mut() else { return false };
        *last = true;
    }
}

/// Lists the files below a directory. A run of equal bytes is a letter for each block, or else a letter and its length.
fn show(tree: &Tree, dir: u64, prefix: &str) -> Vec<String> {
    let entry = |(name, &ino): (&OsString, &u64)| {
        let (path, inode) = (format!("{prefix}{}", name.display()), tree.inode(ino).unwrap());
        let Some(bytes) = inode.content().map(|content| content.read(0, usize::MAX)) else {
            return show(tree, ino, &format!("{path}/"));
        };
        let text = String::from_iter(bytes.chunk_by(u8::eq).map(|same| {
            let letter = char::from(same[0].max(b'0')).to_string();
            if same.len() % BLOCK == 0 {
                letter.repeat(same.len() / BLOCK)
            } else {
                format!("{letter}{}", same.len())
            }
        }));
        vec![format!("{path}={text}{}", if inode.attributes.has_chosen_time { "@" } else { "" })]
    };
    tree.entries(dir).unwrap().iter().flat_map(entry).filter(|file| file != "g=g").collect()
}

/// Checks the states after each script. `g` is left out while it is unchanged, and `@` marks a time that was set.
#[track_caller]
fn assert_outcomes(model: DiskModel, cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        let (mut state, mut outcomes) = (disk(model), BTreeSet::new());
        run(&mut state, script).unwrap();
        any_outcome(
            &state.tree,
            |_| None,
            |left| {
                outcomes.insert(show(left, ROOT, "").join(" "));
                false
            },
        );
        assert_eq!(outcomes, expected.split(" | ").map(str::to_owned).collect(), "{model:?}: {script}");
    }
}

#[test]
fn both_models_keep_what_was_synced_and_may_lose_any_overwritten_block() {
    for model in [Ext4, Strict] {
        assert_outcomes(
            model,
            &[
                ("write f 0 bc", "f=aa | f=ac | f=ba | f=bc"),
                ("write f 1 bc; fdatasync f", "f=abc"),
                ("write f 1 bc; rename f h; touch h; syncfs", "h=abc@"),
                ("remove f", "f=aa | "),
                ("truncate f 0", "f=aa | f="),
                ("truncate f 100b", "f=aa | f=a100"),
                ("touch f", "f=aa | f=aa@"),
                ("touch f; fdatasync f", "f=aa | f=aa@"),
                ("touch f; fsync f", "f=aa@"),
                ("rename f h", "f=aa | h=aa"),
                ("exchange f g", "f=aa | f=g g=aa"),
                ("rename f h; create f", "f=aa | h=aa | f= h=aa"),
                ("rename f h; rename h i", "f=aa | h=aa | i=aa"),
                ("mkdir d; rename f d/f", "f=aa | d/f=aa"),
                ("mkdir d; fsync .; rename f d/f; fsync d", "d/f=aa"),
                ("mkdir d; rename f d/f; syncfs; rename d/f f; remove d", "d/f=aa | f=aa"),
                ("allocate f 4; write f 3 b", "f=aa | f=aa00 | f=aa0b"),
            ],
        );
    }
}

#[test]
fn ext4_keeps_metadata_in_order() {
    assert_outcomes(
        Ext4,
        &[
            ("rename f h; truncate g 0", "f=aa | h=aa | g= h=aa"),
            ("rename f h; write g 1 b", "f=aa | h=aa | g=gb h=aa"),
            ("rename f h; write g 0 b", "f=aa | h=aa | f=aa g=b | g=b h=aa"),
            ("create h; remove f", "f=aa | f=aa h= | h="),
            ("write f 2 bc", "f=aa | f=aab | f=aabc"),
            ("truncate f 0; truncate f 2; write f 1 b", "f=aa | f= | f=00 | f=0b"),
            ("truncate f 1; write f 0 b", "f=aa | f=ba | f=a | f=b"),
            ("punch f 0; write f 0 b", "f=aa | f=0a | f=ba"),
        ],
    );
}

#[test]
fn a_sync_on_ext4_commits_the_journal_only_as_far_as_its_file_needs() {
    assert_outcomes(
        Ext4,
        &[
            ("rename f h; fsync g", "f=aa | h=aa"),
            ("rename f h; write g 0 b; fdatasync g", "f=aa g=b | g=b h=aa"),
            ("rename f h; write g 0 b; fsync g", "g=b h=aa"),
            ("rename f h; write g 1 b; fdatasync g", "g=gb h=aa"),
            ("mkdir d; create d/h; fsync d/h; remove f", "d/h= f=aa | d/h="),
            (
                "truncate f 100b; write f 1 b; create h; fsync h",
                "f=a100 h= | f=a10008092 h= | f=a10003996b h=",
            ),
            ("write f 2 bc; allocate f 3; fsync .", "f=aa0 | f=aa00 | f=aa0c | f=aab | f=aab0 | f=aabc"),
            (
                "truncate f 3b; syncfs; write f 0b b; write f 2 c; fsync .",
                "f=a3 | f=b1a2 | f=a3012285 | f=b1a2012285 | f=a308189c | f=b1a208189c",
            ),
            // The write-back of new blocks may have begun before the commit, and end after it.
            ("write f 2 bc; fsync .", "f=aa | f=aa00 | f=aab | f=aab0 | f=aabc"),
            // The size of an append within a block does not wait for its data.
            ("truncate f 3b; syncfs; write f 3b bb; fsync .", "f=a302 | f=a3b2"),
        ],
    );
}

#[test]
fn replacing_a_file_on_ext4_commits_the_size_of_its_new_blocks_without_their_data() {
    assert_outcomes(
        Ext4,
        &[
            ("create t; write t 0 n; rename t f; fsync .", "f=0 | f=n"),
            ("create t; write t 0 no; rename t f; fsync .", "f=00 | f=n0 | f=no"),
            ("create t; write t 0 n; rename t f; fsync f", "f=n"),
            ("create t; write t 0 n; rename t f", "f=aa | f=aa t= | f=aa t=n | f=0 | f=n"),
            ("create t; write t 0 n; rename t h; fsync .", "f=aa h= | f=aa h=0 | f=aa h=n"),
            ("create t; allocate t 1; write t 0 n; rename t f; fsync .", "f=0 | f=n"),
            ("write g 0 n; rename g f; fsync .", "f=g | f=n"),
            ("truncate f 0; write f 0 n; close f; fsync .", "f=0 | f=n"),
            ("truncate f 0; write f 0 n; close f", "f=aa | f= | f=n"),
            ("create h; write h 0 n; flush h; fsync .", "f=aa h=0 | f=aa h=n"),
            ("create h; write h 0 n; flush h; wait h; fsync .", "f=aa h=n"),
            ("create h; write h 0 n; wait h; flush h; fsync .", "f=aa h=0 | f=aa h=n"),
        ],
    );
}

#[test]
fn the_strict_model_orders_nothing() {
    assert_outcomes(
        Strict,
        &[
            ("create h; remove f", "f=aa | f=aa h= | h= | "),
            ("create h; write h 0 n; fsync h", "f=aa | f=aa h=n"),
            ("mkdir d; create d/h; fsync d", "f=aa | d/h= f=aa"),
            ("write f 2 bc", "f=aa | f=aa00 | f=aab0 | f=aa0c | f=aabc"),
            ("create t; write t 0 n; rename t f; fsync .", "f= | f=0 | f=n"),
            ("truncate f 1; fsync g; fsync .", "f=aa | f=a"),
            ("truncate f 0; write f 0 bc", "f=aa | f= | f=00 | f=b0 | f=0c | f=bc"),
            ("truncate f 1; write f 0 b", "f=aa | f=ba | f=a | f=b"),
        ],
    );
}

#[test]
fn a_power_loss_names_the_changes_that_it_undoes() {
    for model in [Strict, Ext4] {
        for (script, expected) in [
            ("write f 100b bbb; fsync f", &[][..]),
            ("write f 100b bbb; write f 8192b longer", &["the bytes 100..103, 8192..8198 of f"]),
            ("truncate f 1", &["the truncation of f"]),
            (
                "create i; write i 0 i; remove f; rename g h; write h 1b x",
                &["the rename of g to h", "the creation of i", "the removal of f", "the bytes 1..2 of h"],
            ),
        ] {
            let mut state = disk(model);
            run(&mut state, script).unwrap();
            assert_eq!(state.lose_power(&Loss::ALL).changes, expected, "{model:?}: {script}");

            let mut state = disk(model);
            run(&mut state, script).unwrap();
            let changes = state.lose_power(&Loss { keep_percent: 100, ..Loss::ALL }).changes;
            assert!(changes.is_empty(), "{model:?}: {script}: all survived, but not {changes:?}");
        }
    }
}

#[test]
fn a_power_loss_counts_what_it_takes_and_leaves_the_rest_durable() {
    let mut state = disk(Strict);
    run(&mut state, "write f 100b bbb; write f 8192b longer; rename g h; create i").unwrap();
    assert_eq!(state.lose_power(&Loss::ALL).amount, Lost { bytes: 2 * BLOCK, names: 3, ..Lost::default() });
    assert_eq!(show(&state.tree, ROOT, ""), ["f=aa"]);
    assert_eq!(state.lose_power(&Loss::ALL).amount, Lost::default());
    let file = ino(&state, "f");
    run(&mut state, "remove f; fsync .").unwrap();
    assert!(state.tree.file(file).is_err(), "a synced removal frees the file");
}

#[test]
fn a_long_journal_becomes_durable_by_itself() {
    for model in [Ext4, Strict] {
        let mut state = disk(model);
        for size in 1..5000 {
            run(&mut state, &format!("rename f h; rename h f; write f {size}b b; truncate f {}b", size + 1))
                .unwrap();
        }
        assert!(state.tree.journal.records.len() <= 4096);
        let before = show(&state.tree, ROOT, "");
        state.tree.lose_power(Torn::Block, &mut |_| true);
        assert_eq!(show(&state.tree, ROOT, ""), before, "{model:?}");
    }
}

#[test]
fn a_held_sync_fails_if_errors_begin_while_it_waits() {
    let mut state = disk(Strict);
    state.hold(Some(1));
    assert!(state.is_held());
    state.inject(DiskFault::Errors { from: 1 });
    state.hold(None);
    assert!(!state.is_held());
    assert_eq!(run(&mut state, "fsync f"), Err(Errno::EIO));
}

/// SQLite discards its WAL index like this, and would trust the stale header.
#[test]
fn a_truncation_that_survives_hides_the_old_bytes_for_good() {
    for (model, fails) in [(Strict, false), (Ext4, false), (Strict, true)] {
        let mut state = disk(model);
        run(&mut state, "truncate f 3b").unwrap();
        match fails {
            true => state.fail(&Change::Sync { ino: ino(&state, "f"), data_only: false }, Errno::EIO),
            false => _ = state.tree.lose_power(Torn::Sector, &mut |it| !matches!(it, Piece::Data { .. })),
        }
        run(&mut state, "write f 6b b").unwrap();
        assert_eq!(show(&state.tree, ROOT, ""), ["f=a303b1"], "{model:?}");
    }
}

#[test]
fn overwritten_sectors_survive_independently_and_whole() {
    for model in [Ext4, Strict] {
        let (mut seen_old, mut seen_new) = (0, 0);
        for seed in 0..50 {
            let mut state = disk(model);
            run(&mut state, "write f 0 bb").unwrap();
            let lost = state.lose_power(&Loss { keep_percent: 50, torn: Torn::Sector, seed }).amount;
            assert_eq!(lost.bytes + lost.bytes_kept, 2 * BLOCK);
            for sector in state.tree.file(ino(&state, "f")).unwrap().read(0, usize::MAX).chunks(512) {
                assert!(sector.iter().all(|byte| *byte == sector[0]), "seed {seed}: a sector is torn");
                if sector[0] == b'a' { seen_old += 1 } else { seen_new += 1 }
            }
        }
        assert!(seen_old > 300 && seen_new > 300, "{seen_old} old and {seen_new} new of 800");
    }
}

#[test]
fn a_failed_sync_discards_its_data() {
    let mut state = disk(Strict);
    state.inject(DiskFault::Errors { from: 1 });
    assert_eq!(run(&mut state, "write f 0 b; fsync f"), Err(Errno::EIO));
    state.clear_faults();
    run(&mut state, "fsync f").unwrap();
    assert_eq!(show(&state.tree, ROOT, ""), ["f=aa"]);
}

#[test]
fn a_full_disk_refuses_only_new_blocks() {
    let mut state = disk(Strict);
    run(&mut state, "allocate g 2").unwrap();
    state.inject(DiskFault::Full);
    run(&mut state, "write f 0b fits; truncate f 4; allocate f 2; write g 1 r; create h").unwrap();
    for call in ["write f 2 b", "write f 4 b", "allocate f 3", "mkdir d"] {
        assert_eq!(run(&mut state, call), Err(Errno::ENOSPC), "{call}");
    }
}

#[test]
fn a_write_is_short_before_one_fails() {
    let mut state = disk(Strict);
    state.free_blocks = Some(1);
    let file = ino(&state, "f");
    let mut write = |offset| state.apply(&Change::write(file, offset, vec![b'b'; 3 * BLOCK]));
    assert_eq!([BLOCK, 3 * BLOCK].map(&mut write), [Ok(2 * BLOCK), Err(Errno::ENOSPC)]);
    assert_eq!(show(&state.tree, ROOT, ""), ["f=abb"]);
}

#[test]
fn a_file_may_be_as_large_as_on_ext4() {
    let mut state = disk(Ext4);
    run(&mut state, "write f 4294967294 z; fsync f").unwrap();
    assert_eq!(state.tree.allocated(), 4 * BLOCK);
    assert_eq!(run(&mut state, "truncate f 4294967296"), Err(Errno::EFBIG));
}

#[test]
fn plain_files_keep_holes_links_sockets_and_attributes() {
    let (mut state, dir) = (disk(Strict), tempfile::tempdir().unwrap());
    run(
        &mut state,
        "mkdir d; link d/hard f; symlink soft f; socket s; tag f; write f 300000000 z; touch f; touch d",
    )
    .unwrap();
    state.tree.save(dir.path()).unwrap();
    let metadata = |path| std::fs::symlink_metadata(dir.path().join(path)).unwrap();
    assert_eq!((metadata("f").nlink(), metadata("f").mtime(), metadata("d").mtime()), (2, 7, 7));
    assert!(
        metadata("s").file_type().is_socket()
            && metadata("soft").is_symlink()
            && metadata("f").blocks() < 100
    );
    let mut copy = State::new(Tree::load(dir.path(), Strict).unwrap());
    assert_eq!(copy.lose_power(&Loss::ALL).amount, Lost::default(), "loaded files are durable");
    assert_eq!(ino(&copy, "f"), ino(&copy, "d/hard"));
    for path in ["f", "d", "soft", "s"] {
        let [before, after] = [&state, &copy].map(|state| {
            let inode = state.tree.inode(ino(state, path)).unwrap();
            let blocks = inode.content().map(|it| (it.size(), Vec::from_iter(it.blocks().nonzero())));
            (inode.attributes.mode, inode.attributes.modified, &inode.attributes.extended, blocks)
        });
        assert_eq!(before, after, "{path}");
    }
}

#[test]
fn times_follow_their_calls_and_outlast_a_crash_once_synced() {
    for model in [Ext4, Strict] {
        let (mut state, start) = (disk(model), Time::now());
        let times = |state: &State| {
            ["f", "."].map(|it| state.tree.inode(ino(state, it)).unwrap().attributes.modified)
        };
        run(&mut state, "write f 0 b; fsync f; create h; fsync .").unwrap();
        let synced = times(&state);
        assert!(synced.iter().all(|time| *time >= start));
        run(&mut state, "write f 0 c; remove h").unwrap();
        assert_ne!(times(&state), synced);
        state.lose_power(&Loss::ALL);
        assert_eq!(times(&state), synced, "{model:?}");
    }
}

#[test]
fn a_file_of_any_length_reads_as_it_was_written() {
    for length in [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK + 7] {
        let bytes: Vec<u8> = (0..length).map(|at| u8::try_from(at % 251).unwrap()).collect();
        let content = Content::of(&bytes);
        assert_eq!(content.read(0, length + 10), bytes);
        assert_eq!(content.read(length / 2, 5), bytes[length / 2..(length / 2 + 5).min(length)]);
        assert!(content.read(length + 1, 5).is_empty());
    }
}

#[test]
fn a_sync_covers_only_what_was_written_before_it_began() {
    for model in [Strict, Ext4] {
        let (mut state, mut begun) = (disk(model), Vec::new());
        let sync = Change::Sync { ino: ino(&state, "f"), data_only: true };
        for append in ["write f 2 b", "write f 3 c", "write f 4 d"] {
            run(&mut state, append).unwrap();
            begun.push(state.begin(&sync));
        }
        // The second sync overtakes the first, and the third never ends.
        begun.into_iter().take(2).rev().for_each(|covered| _ = state.finish(&sync, covered).unwrap());
        state.lose_power(&Loss::ALL);
        assert_eq!(show(&state.tree, ROOT, ""), ["f=aabc"]);
    }
}

#[test]
fn a_sync_fails_if_one_that_overlaps_it_discards_its_data() {
    let mut state = disk(Strict);
    let sync = Change::Sync { ino: ino(&state, "f"), data_only: false };
    run(&mut state, "write f 0b new").unwrap();
    let covered = state.begin(&sync);
    state.fail(&sync, Errno::EIO);
    assert_eq!(state.finish(&sync, covered), Err(Errno::EIO));
}
