//! Tests of the disk models, without FUSE.

use std::ffi::OsStr;

use nix::errno::Errno;

use super::call::Change;
use super::content::{BLOCK, Content};
use super::state::State;
use super::tree::{Node, ROOT, Tree};
use super::{DiskFault, DiskModel, Loss, Lost, Piece, Torn};

fn name(text: &str) -> &OsStr {
    OsStr::new(text)
}

/// A disk with a file `f` of two synced blocks of `a`.
fn with_file() -> (State, u64) {
    with_file_on(DiskModel::Strict)
}

fn with_file_on(model: DiskModel) -> (State, u64) {
    let mut state = State::new(Tree::new(model));
    let (ino, _) = state.tree.create(ROOT, name("f"), 0o644).unwrap();
    state.write(ino, 0, &[b'a'; 2 * BLOCK]).unwrap();
    state.sync(ino).unwrap();
    state.sync_names(ROOT).unwrap();
    (state, ino)
}

fn all(state: &mut State, ino: u64) -> Vec<u8> {
    state.tree.file(ino).unwrap().read(0, usize::MAX)
}

#[test]
fn only_synced_data_survives_a_power_loss() {
    let (mut state, ino) = with_file();
    state.write(ino, 100, b"bbb").unwrap();
    state.write(ino, 2 * BLOCK, b"longer").unwrap();
    assert_eq!(all(&mut state, ino).len(), 2 * BLOCK + 6, "a write is visible at once");
    let lost = state.lose_power(&Loss::ALL);
    assert_eq!(lost, Lost { bytes: 2 * BLOCK, ..Lost::default() });
    assert_eq!(all(&mut state, ino), [b'a'; 2 * BLOCK]);
    assert_eq!(state.lose_power(&Loss::ALL), Lost::default(), "the surviving data is durable");
}

#[test]
fn a_held_sync_fails_if_errors_begin_while_it_waits() {
    let (mut state, ino) = with_file();
    state.hold(Some(1));
    assert!(state.is_held());
    state.inject(DiskFault::Errors { from: 1 });
    state.hold(None);
    assert!(!state.is_held());
    assert_eq!(state.sync(ino), Err(Errno::EIO));
}

#[test]
fn an_unsynced_truncation_is_undone() {
    let (mut state, ino) = with_file();
    state.resize(ino, 10).unwrap();
    state.resize(ino, 20).unwrap();
    assert_eq!(all(&mut state, ino)[8..], *b"aa\0\0\0\0\0\0\0\0\0\0");
    state.lose_power(&Loss::ALL);
    assert_eq!(all(&mut state, ino), [b'a'; 2 * BLOCK]);
}

/// SQLite discards its WAL index like this, and would trust the stale header.
#[test]
fn a_truncation_that_survives_hides_the_old_bytes_for_good() {
    let losses: [fn(&mut Content); 3] = [
        |file| _ = file.lose_power(1, Torn::Block, &mut |it| matches!(it, Piece::Size { .. })),
        |file| _ = file.lose_power_ordered(1, Torn::Sector, &mut |it| matches!(it, Piece::Size { .. })),
        Content::fail_sync,
    ];
    let grown = losses.map(|lose| {
        let mut file = Content::of(&[b'a'; 2 * BLOCK]);
        file.set_size(3);
        lose(&mut file);
        file.write(6, b"b");
        file.read(0, usize::MAX)
    });
    assert_eq!(grown, [b"aaa\0\0\0b"; 3]);
}

#[test]
fn sectors_survive_independently_and_whole() {
    let (mut seen_old, mut seen_new) = (0, 0);
    for seed in 0..50 {
        let (mut state, ino) = with_file();
        state.write(ino, 0, &[b'b'; 2 * BLOCK]).unwrap();
        let lost = state.lose_power(&Loss { keep_percent: 50, torn: Torn::Sector, seed });
        assert_eq!(lost.bytes + lost.bytes_kept, 2 * BLOCK);
        for sector in all(&mut state, ino).chunks(512) {
            assert!(sector.iter().all(|byte| *byte == sector[0]), "seed {seed}: a sector is torn");
            if sector[0] == b'a' { seen_old += 1 } else { seen_new += 1 }
        }
    }
    assert!(seen_old > 300 && seen_new > 300, "{seen_old} old and {seen_new} new of 800");
}

#[test]
fn only_a_directory_sync_makes_a_name_durable() {
    let (mut state, ino) = with_file();
    state.tree.rename((ROOT, name("f")), (ROOT, name("g"))).unwrap();
    let (new, _) = state.tree.create(ROOT, name("new"), 0o644).unwrap();
    state.sync(new).unwrap();
    state.tree.closed(new);
    let lost = state.lose_power(&Loss::ALL);
    assert_eq!(lost.names, 3, "f, g and new");
    assert_eq!(state.tree.names(ROOT).unwrap().keys().collect::<Vec<_>>(), ["f"]);
    state.tree.remove(ROOT, name("f")).unwrap();
    state.lose_power(&Loss::ALL);
    assert_eq!(all(&mut state, ino), [b'a'; 2 * BLOCK], "an unsynced removal is undone");
    state.tree.remove(ROOT, name("f")).unwrap();
    state.sync_names(ROOT).unwrap();
    assert!(state.tree.file(ino).is_err(), "a synced removal frees the file");
}

#[test]
fn a_failed_sync_discards_its_data() {
    let (mut state, ino) = with_file();
    state.write(ino, 0, &[b'b'; BLOCK]).unwrap();
    state.fails_from = Some(state.syncs + 1);
    assert!(state.sync(ino).is_err());
    state.fails_from = None;
    state.sync(ino).unwrap();
    assert_eq!(all(&mut state, ino), [b'a'; 2 * BLOCK]);
}

#[test]
fn a_full_disk_allows_overwrites_but_not_growth() {
    let (mut state, ino) = with_file();
    state.full = true;
    state.write(ino, 0, b"fits").unwrap();
    assert!(state.write(ino, 2 * BLOCK - 1, b"does not").is_err());
    assert!(state.resize(ino, 3 * BLOCK).is_err());
}

#[test]
fn a_tree_is_written_as_plain_files_and_read_again() {
    let (mut state, _) = with_file();
    let (dir, _) = state.tree.make_directory(ROOT, name("dir"), 0o755).unwrap();
    let (sparse, _) = state.tree.create(dir, name("sparse"), 0o644).unwrap();
    state.resize(sparse, 3 * BLOCK).unwrap();
    state.write(sparse, BLOCK + 5, b"here").unwrap();
    let place = tempfile::tempdir().unwrap();
    state.tree.write(place.path()).unwrap();
    assert_eq!(std::fs::read(place.path().join("f")).unwrap(), [b'a'; 2 * BLOCK]);
    let mut again = Tree::read(place.path(), DiskModel::Strict).unwrap();
    let (dir, _) = again.lookup(ROOT, name("dir")).unwrap();
    let (ino, _) = again.lookup(dir, name("sparse")).unwrap();
    let bytes = again.file(ino).unwrap().read(0, usize::MAX);
    assert_eq!((bytes.len(), &bytes[BLOCK + 5..BLOCK + 9]), (3 * BLOCK, &b"here"[..]));
    assert_eq!(again.lose_power(Torn::Block, &mut || false), Lost::default(), "loaded files are durable");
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
fn syncing_a_file_saves_its_path_only_on_ext4() {
    for (model, survives) in [(DiskModel::Ext4, true), (DiskModel::Strict, false)] {
        let (mut state, _) = with_file_on(model);
        let (dir, _) = state.tree.make_directory(ROOT, name("dir"), 0o755).unwrap();
        let (ino, _) = state.tree.create(dir, name("log"), 0o644).unwrap();
        state.sync(ino).unwrap();
        state.tree.create(ROOT, name("later"), 0o644).unwrap();
        state.lose_power(&Loss::ALL);
        assert_eq!(state.tree.lookup(dir, name("log")).is_ok(), survives, "{model:?}");
        assert!(state.tree.lookup(ROOT, name("later")).is_err(), "{model:?}");
    }
}

#[test]
fn on_ext4_an_unsynced_append_survives_as_a_prefix() {
    let mut lengths = std::collections::BTreeSet::new();
    for seed in 0..50 {
        let (mut state, ino) = with_file_on(DiskModel::Ext4);
        state.resize(ino, 100).unwrap();
        state.sync(ino).unwrap();
        state.write(ino, 100, &[b'b'; BLOCK]).unwrap();
        let written = all(&mut state, ino);
        state.lose_power(&Loss { keep_percent: 70, torn: Torn::Sector, seed });
        let left = all(&mut state, ino);
        assert!(written.starts_with(&left), "seed {seed}");
        lengths.insert(left.len());
    }
    assert!(lengths.first() == Some(&100) && lengths.len() > 3, "{lengths:?}");
}

#[test]
fn on_ext4_an_explicit_size_survives_whole_or_not_at_all() {
    for (is_truncated, expected) in [(false, "aa aa00 aa0b"), (true, "0000 000b aa")] {
        let outcomes = std::collections::BTreeSet::from_iter((0..50).map(|seed| {
            let (mut state, ino) = with_file_on(DiskModel::Ext4);
            if is_truncated {
                state.resize(ino, 0).unwrap();
            }
            state.resize(ino, 4 * BLOCK).unwrap();
            state.write(ino, 3 * BLOCK, &[b'b'; BLOCK]).unwrap();
            state.lose_power(&Loss { keep_percent: 50, torn: Torn::Block, seed });
            String::from_iter(all(&mut state, ino).chunks(BLOCK).map(|block| char::from(block[0].max(b'0'))))
        }));
        assert_eq!(Vec::from_iter(outcomes).join(" "), expected);
    }
}

#[test]
fn a_sync_of_another_file_commits_a_truncation_only_on_ext4() {
    for (model, size) in [(DiskModel::Ext4, 100), (DiskModel::Strict, 2 * BLOCK)] {
        let (mut state, ino) = with_file_on(model);
        state.resize(ino, 100).unwrap();
        state.write(ino, 100, b"unsynced").unwrap();
        let (other, _) = state.tree.create(ROOT, name("g"), 0o644).unwrap();
        state.sync(other).unwrap();
        state.lose_power(&Loss::ALL);
        assert_eq!(all(&mut state, ino), vec![b'a'; size], "{model:?}");
    }
}

#[test]
fn on_ext4_replacing_a_file_by_rename_is_atomic() {
    for seed in 0..20 {
        let (mut state, _) = with_file_on(DiskModel::Ext4);
        let (new, _) = state.tree.create(ROOT, name("tmp"), 0o644).unwrap();
        state.write(new, 0, b"new").unwrap();
        state.tree.rename((ROOT, name("tmp")), (ROOT, name("f"))).unwrap();
        state.lose_power(&Loss { keep_percent: 50, torn: Torn::Sector, seed });
        let (ino, _) = state.tree.lookup(ROOT, name("f")).unwrap();
        let left = all(&mut state, ino);
        assert!(left == b"new" || left == [b'a'; 2 * BLOCK], "seed {seed}");
    }
}

#[test]
fn links_and_modes_survive_a_baseline_and_a_copy() {
    let (mut state, ino) = with_file();
    state.tree.link(ino, ROOT, name("hard")).unwrap();
    state.tree.symlink(ROOT, name("soft"), "hard".as_ref()).unwrap();
    state.tree.chmod(ino, 0o600).unwrap();
    state.tree.sync_all();
    state.lose_power(&Loss::ALL);
    assert!(matches!(state.tree.node(ino), Ok(Node::File { links: 2, .. })));
    state.tree.remove(ROOT, name("f")).unwrap();
    let place = tempfile::tempdir().unwrap();
    state.tree.write(place.path()).unwrap();
    assert_eq!(std::fs::read(place.path().join("soft")).unwrap(), [b'a'; 2 * BLOCK]);
    let copy = Tree::read(place.path(), DiskModel::Strict).unwrap();
    assert!(matches!(copy.lookup(ROOT, name("hard")), Ok((_, Node::File { mode: 0o100_600, .. }))));
    assert!(matches!(copy.lookup(ROOT, name("soft")), Ok((_, Node::File { mode: 0o120_777, .. }))));
}

#[test]
fn a_write_sets_the_modification_time_and_a_copy_keeps_it() {
    let (mut state, ino) = with_file();
    state.tree.file(ino).unwrap().modified = Some(std::time::UNIX_EPOCH);
    let start = std::time::SystemTime::now();
    state.apply(&super::call::Change::Write { ino, offset: 0, bytes: vec![1] }).unwrap();
    state.lose_power(&Loss::ALL);
    let modified = state.tree.file(ino).unwrap().modified;
    assert!(modified >= Some(start));
    let dir = tempfile::tempdir().unwrap();
    state.tree.write(dir.path()).unwrap();
    assert_eq!(Tree::read(dir.path(), DiskModel::Strict).unwrap().file(ino).unwrap().modified, modified);
}

#[test]
fn fallocate_extends_and_punches_holes() {
    use nix::libc::{FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE};
    let (mut state, ino) = with_file();
    state.allocate(ino, 0, 3 * BLOCK, 0).unwrap();
    state.allocate(ino, 0, 9 * BLOCK, FALLOC_FL_KEEP_SIZE).unwrap();
    state.allocate(ino, 1, 2, FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE).unwrap();
    let bytes = all(&mut state, ino);
    assert_eq!((bytes.len(), &bytes[..4]), (3 * BLOCK, &b"a\0\0a"[..]));
    assert_eq!(state.allocate(ino, 0, usize::MAX, 0), Err(Errno::EFBIG));
    state.full = true;
    assert_eq!(state.allocate(ino, 0, 4 * BLOCK, 0), Err(Errno::ENOSPC));
}

#[test]
fn a_sync_covers_only_what_was_written_before_it_began() {
    for model in [DiskModel::Strict, DiskModel::Ext4] {
        let (mut state, ino) = (State::new(Tree::new(model)), ROOT + 1);
        let append = |block: u8| Change::Write {
            ino,
            offset: usize::from(block) * 4096,
            bytes: vec![block + 1; 4096],
        };
        let create = Change::Create { parent: ROOT, name: "log".into(), mode: 0o600 };
        let (sync, mut begun) = (Change::Sync { ino }, Vec::new());
        state.apply(&create).and_then(|()| state.apply(&Change::SyncDirectory { ino: ROOT })).unwrap();
        for block in 0..3 {
            state.apply(&append(block)).unwrap();
            begun.push(state.begin(&sync));
        }
        // The second sync overtakes the first, and the third never ends.
        begun.into_iter().take(2).rev().for_each(|covered| state.finish(&sync, covered).unwrap());
        state.lose_power(&Loss::ALL);
        assert_eq!(state.tree.file(ino).unwrap().read(0, usize::MAX), [[1; 4096], [2; 4096]].concat());
    }
}

#[test]
fn a_sync_fails_if_one_that_overlaps_it_discards_its_data() {
    let (mut state, ino) = with_file();
    let sync = Change::Sync { ino };
    state.apply(&Change::Write { ino, offset: 0, bytes: b"new".to_vec() }).unwrap();
    let covered = state.begin(&sync);
    state.fail(&sync, Errno::EIO);
    assert_eq!(state.finish(&sync, covered), Err(Errno::EIO));
}
