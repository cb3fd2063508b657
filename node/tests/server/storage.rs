//! Tests `storage` against a model, with random multi-group writes and restarts. Disk usage must stay
//! bounded.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use ordeal_client::wire::{ClusterId, GroupId, Layout, NodeId};
use ordeal_node::engine::{Batch, BatchTicket};
use ordeal_node::raft::{
    Entry, HardState, LogId, Lost, Membership, Payload, Persist, Recovered, Snapshot, Ticket,
};
use ordeal_node::storage::{Identity, Options, Storage, StorageError};
use ordeal_wal::SyncMode;
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64;

const LAYOUT: Layout = Layout { groups: 2, replicas: None, shards: 64, kept_changes: None };
const OURS: Identity = Identity { cluster: ClusterId(0xc0ffee), node: NodeId(1), layout: LAYOUT };

const SEGMENT_BYTES: u64 = 32 << 10;

/// Uses small segments, so that a short test rolls over and frees many, and no syncs, because no test here
/// simulates power loss.
fn options() -> Options {
    Options {
        sync: SyncMode::Never,
        segment_bytes_first: SEGMENT_BYTES,
        segment_bytes_max: SEGMENT_BYTES,
        slack_bytes: 4 * SEGMENT_BYTES,
        free_bytes_min: 0,
    }
}

fn open(dir: &Path) -> (Storage, BTreeMap<GroupId, Recovered>) {
    Storage::open(dir, &OURS, options()).expect("the directory opens")
}

/// The expected durable state of one group, following the documentation of `Persist`.
#[derive(Debug, Clone)]
struct Model {
    recovered: Recovered,
    first: u64,
    tickets: u64,
}

impl Default for Model {
    fn default() -> Self {
        Model { recovered: Recovered::default(), first: 1, tickets: 0 }
    }
}

impl Model {
    fn snapshot(&self) -> LogId {
        self.recovered.snapshot.as_ref().map_or(LogId::ZERO, |snapshot| snapshot.last)
    }

    fn last(&self) -> LogId {
        self.recovered.entries.last().map_or(self.snapshot(), |entry| entry.id)
    }

    fn apply(&mut self, persist: &Persist) {
        let kept = &mut self.recovered;
        kept.hard_state = persist.hard_state.unwrap_or(kept.hard_state);
        if let Some(snapshot) = &persist.snapshot {
            if !kept.entries.iter().any(|entry| entry.id == snapshot.last) {
                kept.entries.clear();
            }
            kept.snapshot = Some(snapshot.clone());
        }
        if let Some(from) = persist.truncate_from {
            kept.entries.retain(|entry| entry.id.index < from);
        }
        kept.entries.extend(persist.entries.iter().cloned());
        kept.entries.retain(|entry| entry.id.index >= persist.first);
        self.first = persist.first;
    }

    fn append(&mut self, rng: &mut Pcg64, term: u64, after: u64) -> Vec<Entry> {
        let count = rng.random_range(1..8);
        (1..=count).map(|step| entry(after + step, term, rng)).collect()
    }

    /// Generates a valid write: appends, conflicts, and local or received snapshots.
    fn draw(&mut self, rng: &mut Pcg64) -> Persist {
        self.tickets += 1;
        let term = self.recovered.hard_state.term;
        let mut persist = Persist {
            ticket: Ticket(self.tickets),
            hard_state: None,
            snapshot: None,
            truncate_from: None,
            entries: Vec::new(),
            repairs: Vec::new(),
            first: self.first,
        };
        let (last, snapshot) = (self.last(), self.snapshot());
        match rng.random_range(0..10) {
            0 => {
                let candidate = NodeId(rng.random_range(1..4));
                let vote = rng.random_bool(0.5).then_some(candidate);
                persist.hard_state = Some(HardState { term: term + 1, vote });
            }
            1 if last.index > snapshot.index => {
                let from = rng.random_range(snapshot.index + 1..=last.index);
                persist.hard_state = Some(HardState { term: term + 1, vote: None });
                persist.truncate_from = Some(from);
                persist.entries = self.append(rng, term + 1, from - 1);
            }
            2 if last.index > snapshot.index => {
                let upto = self.recovered.entries[rng.random_range(0..self.recovered.entries.len())].id;
                if upto.index > snapshot.index {
                    persist.snapshot = Some(any_snapshot(upto, rng));
                    persist.first = self.first.max((upto.index + 1).saturating_sub(rng.random_range(0..6)));
                }
            }
            3 if rng.random_bool(0.2) => {
                let received = LogId::new(last.index + rng.random_range(1..9), term + 1);
                persist.hard_state = Some(HardState { term: term + 1, vote: None });
                persist.snapshot = Some(any_snapshot(received, rng));
                persist.first = received.index + 1;
                if rng.random_bool(0.5) {
                    persist.entries = self.append(rng, term + 1, received.index);
                }
            }
            _ => {
                persist.hard_state = (term == 0).then_some(HardState { term: 1, vote: None });
                persist.entries = self.append(rng, term.max(1), last.index);
            }
        }
        self.apply(&persist);
        persist
    }
}

fn entry(index: u64, term: u64, rng: &mut Pcg64) -> Entry {
    let payload = match rng.random_range(0..20) {
        0 => Payload::Noop,
        1 => Payload::Membership(members(rng)),
        _ => Payload::Command(bytes(rng, 300)),
    };
    Entry { id: LogId::new(index, term), payload }
}

fn any_snapshot(last: LogId, rng: &mut Pcg64) -> Snapshot {
    Snapshot { last, membership: members(rng), data: Some(bytes(rng, 600).to_vec().into()) }
}

fn members(rng: &mut Pcg64) -> Arc<Membership> {
    let addresses = (1..rng.random_range(2..9)).map(|id| (NodeId(id), format!("n{id}:{}", id * 7)));
    Arc::new(Membership::of_voters(addresses.collect()))
}

fn bytes(rng: &mut Pcg64, max: usize) -> Arc<[u8]> {
    let mut bytes = vec![0; rng.random_range(0..max)];
    rng.fill_bytes(&mut bytes);
    bytes.into()
}

fn batch(number: u64, groups: Vec<(GroupId, Persist)>) -> Batch {
    Batch { ticket: BatchTicket(number), groups }
}

fn expected(models: &BTreeMap<GroupId, Model>) -> BTreeMap<GroupId, Recovered> {
    models.iter().map(|(&group, model)| (group, model.recovered.clone())).collect()
}

/// Writes random batches. Every group but the first is mostly idle.
fn run_script(seed: u64, batches: u64, mut restart_each: impl FnMut(u64) -> bool) {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = Pcg64::seed_from_u64(seed);
    let mut models: BTreeMap<GroupId, Model> = BTreeMap::new();
    let (mut storage, recovered) = open(dir.path());
    assert_eq!(recovered, BTreeMap::new());
    for number in 1..=batches {
        let mut groups = Vec::new();
        for (group, share) in [(GroupId(0), 0.05), (GroupId(1), 1.0), (GroupId(2), 0.3)] {
            if rng.random_bool(share) {
                groups.push((group, models.entry(group).or_default().draw(&mut rng)));
            }
        }
        storage.persist(&batch(number, groups)).unwrap();
        // Reclaim space only occasionally, like a busy node.
        assert!(number % 3 > 0 || storage.reclaim_space().unwrap());
        if restart_each(number) {
            drop(storage);
            let (opened, recovered) = open(dir.path());
            assert_eq!(recovered, expected(&models), "seed {seed}, after batch {number}");
            storage = opened;
        }
    }
    drop(storage);
    assert_eq!(open(dir.path()).1, expected(&models), "seed {seed}, at the end");
}

#[test]
fn persisted_state_is_recovered_after_any_batch() {
    for seed in 0..4 {
        run_script(seed, 60, |_| true);
    }
}

#[test]
fn persisted_state_is_recovered_after_many_rollovers() {
    for seed in 100..103 {
        run_script(seed, 600, |number| number % 97 == 0);
    }
}

#[test]
fn disk_usage_is_bounded_while_one_group_is_idle_and_the_other_keeps_compacting() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open(dir.path());
    let mut rng = Pcg64::seed_from_u64(7);
    let mut models: BTreeMap<GroupId, Model> = BTreeMap::new();
    let quiet = models.entry(GroupId(0)).or_default().draw_appends(&mut rng, 20, None);
    storage.persist(&batch(1, vec![(GroupId(0), quiet)])).unwrap();

    let mut longest = 0;
    for number in 2..1_000 {
        let model = models.entry(GroupId(1)).or_default();
        let compact = (number % 10 == 0).then_some(5);
        let persist = model.draw_appends(&mut rng, 10, compact);
        storage.persist(&batch(number, vec![(GroupId(1), persist)])).unwrap();
        assert!(storage.reclaim_space().unwrap());
        longest = longest.max(storage.log_disk_bytes());
    }
    // At most 20 entries of the idle group and 15 of the other are live, each up to 310 bytes: under 12 KiB.
    // The bound is twice that, plus four segments of slack and four more: the open one, the next one, one
    // started by relocation, and one waiting to be freed whole.
    let bound = 2 * (12 << 10) + 8 * SEGMENT_BYTES;
    assert!(longest <= bound, "the log took {longest} bytes, the bound is {bound}");
    let snapshots = fs::read_dir(dir.path().join("snapshots")).unwrap().count();
    assert_eq!(snapshots, 1, "older snapshots are removed");
    drop(storage);
    assert_eq!(open(dir.path()).1, expected(&models));
}

impl Model {
    /// Generates `count` entries. With `compact`, also snapshots up to the previous last entry and retains
    /// that many entries before it.
    fn draw_appends(&mut self, rng: &mut Pcg64, count: u64, compact: Option<u64>) -> Persist {
        self.tickets += 1;
        let last = self.last();
        let persist = Persist {
            ticket: Ticket(self.tickets),
            hard_state: (last == LogId::ZERO).then_some(HardState { term: 1, vote: None }),
            snapshot: compact.map(|_| any_snapshot(last, rng)),
            truncate_from: None,
            entries: (1..=count).map(|step| entry(last.index + step, 1, rng)).collect(),
            repairs: Vec::new(),
            first: compact.map_or(self.first, |kept| last.index + 1 - kept),
        };
        self.apply(&persist);
        persist
    }
}

#[test]
fn unfinished_and_unreferenced_snapshots_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let snapshots = dir.path().join("snapshots");
    fs::write(snapshots.join("g1-42-5.snap.tmp"), b"half").unwrap();
    fs::write(snapshots.join("g1-41-5.snap"), b"whole, but the log never heard of it").unwrap();
    assert_eq!(open(dir.path()).1, BTreeMap::new());
    assert_eq!(fs::read_dir(&snapshots).unwrap().count(), 0);
}

#[test]
fn a_missing_snapshot_is_fetched_from_peers_if_there_are_any() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open(dir.path());
    let mut rng = Pcg64::seed_from_u64(1);
    let mut model = Model::default();
    for number in 1..3 {
        let persist = model.draw_appends(&mut rng, 10, (number == 2).then_some(0));
        storage.persist(&batch(number, vec![(GroupId(1), persist)])).unwrap();
    }
    drop(storage);
    fs::remove_file(dir.path().join("snapshots/g1-10-1.snap")).unwrap();
    let (storage, recovered) = open(dir.path());
    let found = &recovered[&GroupId(1)];
    assert_eq!((&found.snapshot, found.state_lost), (&None, Some(LogId::new(10, 1))));
    assert_eq!(found.entries, model.recovered.entries);
    storage.first_members(&[(NodeId(1), "127.0.0.1:7101".to_owned())].into()).unwrap();
    drop(storage);
    // Repeated starts give the same error and do not fill the disk.
    let refused = || Storage::open(dir.path(), &OURS, options()).unwrap_err();
    (0..40).for_each(|_| assert!(matches!(refused(), StorageError::Unreadable { .. })));
    let segments = fs::read_dir(dir.path().join("wal")).unwrap().count();
    assert!(segments < 20, "{segments} files after 40 starts");
    let error = refused();
    assert!(error.to_string().ends_with("g1-10-1.snap: is missing, but the log refers to it"), "{error}");
}

#[test]
fn the_old_snapshot_stays_until_the_log_refers_to_the_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open(dir.path());
    let mut rng = Pcg64::seed_from_u64(1);
    let mut model = Model::default();
    for number in 1..3 {
        let persist = model.draw_appends(&mut rng, 10, (number == 2).then_some(0));
        storage.persist(&batch(number, vec![(GroupId(1), persist)])).unwrap();
    }
    let durable = model.recovered.clone();
    // The second group's snapshot has no data, so the batch fails between the first file and the frame.
    let newer = model.draw_appends(&mut rng, 1, Some(0));
    let snapshot = newer.snapshot.clone().map(|snapshot| Snapshot { data: None, ..snapshot });
    let failing = Persist { snapshot, ..newer.clone() };
    storage.persist(&batch(3, vec![(GroupId(1), newer), (GroupId(2), failing)])).unwrap_err();
    drop(storage);
    assert_eq!(open(dir.path()).1[&GroupId(1)], durable);
}

/// Writes three entries and then corrupts the second on disk.
fn with_a_damaged_entry(dir: &Path, payload: &Payload, found_by: &[u8]) -> Vec<Entry> {
    let (mut storage, _) = open(dir);
    let mut rng = Pcg64::seed_from_u64(1);
    let mut model = Model::default();
    let mut persist = model.draw_appends(&mut rng, 3, None);
    persist.entries[1].payload = payload.clone();
    let entries = persist.entries.clone();
    storage.persist(&batch(1, vec![(GroupId(1), persist)])).unwrap();
    storage.mark().unwrap();
    drop(storage);
    let path = dir.join("wal/0000000000000001.wal");
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(found_by.len()).position(|window| window == found_by).expect("it is in the log");
    bytes[at] ^= 1;
    fs::write(&path, bytes).unwrap();
    entries
}

#[test]
fn a_corrupt_durable_entry_is_reported_until_it_is_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let marked = b"a command that is easily found";
    let payload = Payload::Command(Arc::from(&marked[..]));
    let entries = with_a_damaged_entry(dir.path(), &payload, marked);
    for _ in 0..2 {
        let (_, recovered) = open(dir.path());
        let found = &recovered[&GroupId(1)];
        assert_eq!(found.lost, [Lost { id: LogId::new(2, 1), may_be_membership: false }]);
        assert_eq!(found.entries, [entries[0].clone(), entries[2].clone()]);
    }
    let (mut storage, _) = open(dir.path());
    let repair = Persist {
        ticket: Ticket(1),
        hard_state: None,
        snapshot: None,
        truncate_from: None,
        entries: Vec::new(),
        repairs: vec![entries[1].clone()],
        first: 1,
    };
    storage.persist(&batch(1, vec![(GroupId(1), repair)])).unwrap();
    drop(storage);
    let (_, recovered) = open(dir.path());
    assert_eq!((&recovered[&GroupId(1)].lost[..], &recovered[&GroupId(1)].entries), (&[][..], &entries));
}

/// The voters are unknown without this entry, so the log must report its kind even though it is lost.
#[test]
fn a_corrupt_configuration_entry_is_recognised_as_a_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let address = "a-name-that-is-easily-found:1";
    let members = Membership::of_voters([(NodeId(1), address.to_owned())].into());
    with_a_damaged_entry(dir.path(), &Payload::Membership(members.into()), address.as_bytes());
    let (_, recovered) = open(dir.path());
    assert_eq!(recovered[&GroupId(1)].lost, [Lost { id: LogId::new(2, 1), may_be_membership: true }]);
}

/// Entries that a snapshot covers are not needed.
#[test]
fn a_damaged_entry_before_the_end_of_the_snapshot_is_left_out() {
    let dir = tempfile::tempdir().unwrap();
    let marked = b"a command that is easily found";
    let payload = Payload::Command(Arc::from(&marked[..]));
    let entries = with_a_damaged_entry(dir.path(), &payload, marked);
    let mut rng = Pcg64::seed_from_u64(1);
    let (mut storage, _) = open(dir.path());
    let snapshot = Persist {
        ticket: Ticket(1),
        hard_state: None,
        snapshot: Some(any_snapshot(LogId::new(2, 1), &mut rng)),
        truncate_from: None,
        entries: Vec::new(),
        repairs: Vec::new(),
        first: 1,
    };
    storage.persist(&batch(1, vec![(GroupId(1), snapshot)])).unwrap();
    drop(storage);
    let (_, recovered) = open(dir.path());
    let found = &recovered[&GroupId(1)];
    assert_eq!((found.lost.len(), &found.entries[..]), (0, &entries[2..]));
}

#[test]
fn another_nodes_directory_is_rejected_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    for other in [Identity { node: NodeId(2), ..OURS }, Identity { cluster: ClusterId(0xdead_beef), ..OURS }]
    {
        let error = Storage::open(dir.path(), &other, options()).unwrap_err();
        let text = "belongs to cluster 0000000000c0ffee node n1, not to cluster";
        assert!(error.to_string().contains(text), "{error}");
        assert!(error.hint().contains("--dir"));
    }
    assert_eq!(open(dir.path()).1, BTreeMap::new());
}

#[test]
fn a_directory_in_use_and_a_full_disk_are_distinguished() {
    let dir = tempfile::tempdir().unwrap();
    let _held = open(dir.path());
    let error = Storage::open(dir.path(), &OURS, options()).unwrap_err();
    assert!(matches!(error, StorageError::Locked { .. }), "{error}");

    let other = tempfile::tempdir().unwrap();
    let needs_all_space = Options { free_bytes_min: u64::MAX, ..options() };
    let error = Storage::open(other.path(), &OURS, needs_all_space).unwrap_err();
    assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
    assert!(error.hint().contains("df -h"));
}

/// Its disk may be unmounted. A node that started afresh would vote again and remove its snapshots.
#[test]
fn a_node_without_its_log_does_not_start_as_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, _) = open(dir.path());
    storage.first_members(&BTreeMap::from([(NodeId(1), "127.0.0.1:1".to_owned())])).unwrap();
    drop(storage);
    let (wal, elsewhere) = (dir.path().join("wal"), dir.path().join("elsewhere"));
    fs::rename(&wal, &elsewhere).unwrap();
    fs::create_dir(&wal).unwrap();
    let error =
        Storage::open(dir.path(), &OURS, Options { sync: SyncMode::Always, ..options() }).unwrap_err();
    assert!(error.to_string().contains("is its disk mounted?"), "{error}");
    fs::remove_dir_all(&wal).unwrap();
    fs::rename(&elsewhere, &wal).unwrap();
    open(dir.path());
}

/// All of a group's records were in one lost region, so the group may have voted.
#[test]
fn a_hole_is_remembered_across_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let large_segments = || Options { segment_bytes_first: 1 << 20, segment_bytes_max: 1 << 20, ..options() };
    let (mut storage, _) = Storage::open(dir.path(), &OURS, large_segments()).unwrap();
    let wrote = |group: u32, index: u64, term: u64, text: &str| {
        let entry = Entry { id: LogId::new(index, term), payload: Payload::Command(text.as_bytes().into()) };
        let persist = Persist {
            ticket: Ticket(index),
            hard_state: Some(HardState { term, vote: None }),
            snapshot: None,
            truncate_from: None,
            entries: vec![entry],
            repairs: Vec::new(),
            first: 1,
        };
        vec![(GroupId(group), persist)]
    };
    let writes = [wrote(1, 1, 1, "the first"), wrote(2, 1, 1, "the other"), wrote(1, 2, 2, "the last")];
    for (number, write) in (1..).zip(writes) {
        storage.persist(&batch(number, write)).unwrap();
    }
    storage.mark().unwrap();
    drop(storage);
    let path = dir.path().join("wal/0000000000000001.wal");
    let mut bytes = fs::read(&path).unwrap();
    let block_of = |text: &str| {
        let text = text.as_bytes();
        bytes.windows(text.len()).position(|window| window == text).expect("it is in the log") / 4096
    };
    let lost = block_of("the first") + 1..block_of("the last");
    bytes[lost.start * 4096..lost.end * 4096].fill(0);
    fs::write(path, bytes).unwrap();
    for _start in 0..3 {
        let error = Storage::open(dir.path(), &OURS, large_segments()).unwrap_err();
        assert!(matches!(error, StorageError::Holes { .. }), "{error}");
    }
}
