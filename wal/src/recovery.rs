//! The read-only phase of recovery. `log/` writes only after it succeeds, so a refused log stays untouched.
//!
//! ```text
//! locked, another store, unknown version or flags    refused
//! newest segment has no header                       refused: its contents are unknown
//! read error at the next frame, or hiding a vote     refused: it may be transient
//! any other read error                               corruption; the file is quarantined
//! newest segment is truncated                        corruption, unless the next frame was unwritten
//! <number>.tmp, or older than `oldest`               ignored and removed
//! one header copy is corrupt                         the other is used
//! older segment missing, duplicated or headerless    corruption; the next table lists its entries
//! a whole group may be missing                       corruption, recorded permanently in `HOLE`
//! ```
//!
//! The page cache is not trusted, because unsynced data looks intact there until the next power failure. The
//! last two segments are synced, evicted and reread, and everything not proven durable is rewritten to the
//! new segment. So are the entries of a segment whose table is lost, since interpreting them depended on an
//! older segment. On a full disk, `log/start.rs` rewrites the unproven frames in place instead.

use std::collections::{BTreeMap, BTreeSet};

use crate::bytes;
use crate::error::{WalError, io_error};
use crate::group::Piece;
use crate::groups::Groups;
use crate::layout::{BLOCK, HEADER_BYTES, HeaderFault, SEQUENCE_MAX, SegmentHeader};
use crate::media::{Media, Source};
use crate::mutant::mutant;
use crate::recovered::{Damage, Loss, Report};
use crate::replay::{Replay, Until};
use crate::scan::{self, Evidence};
use crate::window::{Unread, Window};

/// Marker file: a whole group may be missing.
pub(crate) const HOLE: &str = "HOLE";

/// The result of reading the log.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) groups: Groups,
    pub(crate) report: Report,
    /// Whether groups may be missing, and no start before has noted it.
    pub(crate) finds_hole: bool,
    /// Sizes of the live segments, by number.
    pub(crate) kept: BTreeMap<u64, u64>,
    /// Numbers of all segment files.
    pub(crate) segments: Vec<u64>,
    pub(crate) unfinished: Vec<String>,
    /// The newest segment, and where in it the proven frames end.
    pub(crate) newest: u64,
    pub(crate) proven_end: usize,
    /// Segments whose table could not be read.
    pub(crate) without_table: BTreeSet<u64>,
    /// The next segment's header, without salt and length.
    pub(crate) header: SegmentHeader,
    /// The end of the log, unless only a new segment can record what was recovered.
    pub(crate) tail: Option<Tail>,
}

/// Where the newest segment can be continued.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tail {
    pub(crate) header: SegmentHeader,
    /// The next frame's number and offset, and the last frame's checksum.
    pub(crate) next: u64,
    pub(crate) end: usize,
    pub(crate) last_checksum: u32,
}

/// The file of a segment.
pub(crate) fn segment_name(segment: u64) -> String {
    format!("{segment:016x}.wal")
}

/// The file of a segment while it is prepared.
pub(crate) fn unfinished_name(segment: u64) -> String {
    format!("{segment:016x}.tmp")
}

/// The kind of reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMode {
    /// The owning store, which trusts only the disk.
    Owner(u64),
    /// A read-only inspector, which must not sync and accepts cached data.
    Inspector,
}

/// Reads the log.
pub(crate) fn survey(media: &dyn Media, mode: ReadMode) -> Result<Survey, WalError> {
    let names = media.list().map_err(io_error("list", media.path("")))?;
    let mut segments: Vec<u64> = names.iter().filter_map(|name| number_of(name, ".wal")).collect();
    segments.sort_unstable();
    let had_hole = names.iter().any(|name| name == HOLE);
    let unfinished = names.into_iter().filter(|name| number_of(name, ".tmp").is_some()).collect();
    let mut replay = Replay::default();
    let mut headers = read_headers(media, &segments, mode, &mut replay)?;
    let newest = segments.last().copied().unwrap_or(0);
    let mut oldest = 0;
    let mut store_id = None;
    if let Some(header) = headers.get(&newest) {
        store_id = Some(header.store_id);
        if let ReadMode::Owner(_) = mode {
            settle_all(media, &headers, header)?;
        }
        let mut scanned = Window::of_parts(source(media, header)?, bytes::length(header.length));
        let evidence = scan::evidence(&mut scanned, header);
        oldest = evidence.oldest;
        headers = headers.split_off(&oldest);
        replay.report.damage.retain(|damage| damage.segment >= oldest);
        read_segments(media, &headers, (evidence, scanned), &mut replay)?;
    }
    replay.finish();
    if let Some(torn) = replay.report.torn.as_ref().filter(|_| mutant("torn-tail-refused")) {
        let path = media.path(&segment_name(torn.segment));
        return Err(WalError::Damaged { path, offset: torn.offset, what: torn.what });
    }
    let finds_hole = replay.report.groups_may_be_missing && !had_hole;
    replay.report.groups_may_be_missing |= had_hole;
    let header = SegmentHeader {
        store_id: match mode {
            ReadMode::Owner(store_id) => store_id,
            ReadMode::Inspector => store_id.unwrap_or(0),
        },
        segment: newest + 1,
        salt: 0,
        length: 0,
        first_frame: replay.proven + 1,
        durable: replay.proven,
        previous_segment: newest,
        oldest,
        previous_checksum: replay.proven_checksum,
    };
    // Leave headroom, so that the numbers written next are still valid.
    if header.first_frame > SEQUENCE_MAX / 2 || header.segment > SEQUENCE_MAX / 2 {
        let path = media.path(&segment_name(newest));
        return Err(WalError::Damaged { path, offset: 0, what: "numbers beyond those of any log" });
    }
    let tail = headers.get(&newest).and_then(|header| tail(&replay, header, oldest));
    Ok(Survey {
        tail,
        kept: headers.values().map(|header| (header.segment, header.length)).collect(),
        groups: replay.groups,
        report: replay.report,
        finds_hole,
        segments,
        unfinished,
        newest,
        proven_end: replay.proven_end,
        without_table: replay.without_table,
        header,
    })
}

impl Survey {
    /// The live segments with an unreadable header or unrepaired corruption.
    pub(crate) fn unread(&self) -> Vec<u64> {
        let damage = self.report.damage.iter().filter(|damage| damage.loss != Loss::Nothing);
        let damaged: BTreeSet<u64> = damage.map(|damage| damage.segment).collect();
        let is_unread = |segment: &u64| !self.kept.contains_key(segment) || damaged.contains(segment);
        let live_segments = self.segments.iter().copied().filter(|segment| *segment >= self.header.oldest);
        live_segments.filter(is_unread).collect()
    }

    /// The entries that must be rewritten: those not proven durable, and those in a segment without a table.
    pub(crate) fn to_be_copied(&self) -> Vec<(u64, Piece)> {
        self.groups.pieces_where(|location| {
            let is_unproven =
                location.segment == self.newest && bytes::length(location.contents.into()) >= self.proven_end;
            is_unproven || self.without_table.contains(&location.segment)
        })
    }
}

/// The end of the newest segment, if the log would be recovered the same without what follows it.
fn tail(replay: &Replay, header: &SegmentHeader, oldest: u64) -> Option<Tail> {
    let is_lost = |damage: &Damage| damage.segment == header.segment && damage.loss != Loss::Nothing;
    let has_losses = replay.report.groups_may_be_missing || replay.report.damage.iter().any(is_lost);
    let lacks_table = replay.without_table.contains(&header.segment)
        || !replay
            .groups
            .pieces_where(|location| replay.without_table.contains(&location.segment))
            .is_empty();
    let needs_torn_frames = replay.has_torn_votes || replay.oldest < oldest;
    let tail = Tail { header: *header, next: replay.next, end: replay.at, last_checksum: replay.previous };
    (!has_losses && !lacks_table && !needs_torn_frames).then_some(tail)
}

/// Replays the live segments, oldest first.
fn read_segments(
    media: &dyn Media,
    headers: &BTreeMap<u64, SegmentHeader>,
    (Evidence { durable, oldest, end }, scanned): (Evidence, Window),
    replay: &mut Replay,
) -> Result<(), WalError> {
    let (mut last, mut done) = (None, None);
    for (&segment, header) in headers {
        let expected = header.previous_segment;
        let joined = last.map_or(segment <= oldest || expected < oldest, |last| last == expected);
        if !joined {
            let missing = if expected >= oldest { expected } else { oldest };
            replay.miss_segment(missing, "no segment");
        }
        let next = headers.range(segment + 1..).next();
        let file = source(media, header)?;
        let length = bytes::length(header.length);
        let (until, length) = match next {
            None => (Until::Proven(durable), end.min(length)),
            Some((_, next)) if next.previous_segment == segment => (Until::Frame(next.first_frame), length),
            Some(_) => (Until::LastFound, length),
        };
        let mut window = Window::new(file, length).reusing(done);
        replay.segment(&mut window, header, until);
        last = Some(segment);
        if next.is_none() {
            return check_end(media, header, [window, scanned], replay);
        }
        done = Some(window);
    }
    Ok(())
}

/// Verifies the apparent end of the log, since unread bytes may hide an acknowledged frame. Truncation is a
/// loss. A read error there, or one that would cause permanent amnesia, is returned so that it can be
/// retried.
fn check_end(
    media: &dyn Media,
    header: &SegmentHeader,
    windows: [Window; 2],
    replay: &mut Replay,
) -> Result<(), WalError> {
    let may_lack_votes = replay.may_lack_votes();
    let from = if may_lack_votes { 0 } else { replay.at };
    let unread = windows.into_iter().filter_map(|mut window| window.take_unread(from));
    // Prefer a read error, which may be transient, to truncation.
    let Some(unread) = unread.min_by_key(|unread| matches!(unread, Unread::Cut)) else { return Ok(()) };
    let mut end = Window::of_parts(source(media, header)?, bytes::length(header.length));
    // Frames are contiguous, so a blank next block means that nothing later was acknowledged.
    let is_blank = bytes::is_zero(end.at(replay.at, BLOCK)) && end.take_unread(replay.at).is_none();
    match unread {
        Unread::Cut if mutant("wal-truncation-taken-for-end") => {}
        Unread::Cut => replay.miss_end(header.segment, is_blank),
        Unread::Failed(_) if mutant("wal-read-error-taken-for-end") => {}
        Unread::Failed(_) if is_blank && !may_lack_votes => {}
        Unread::Failed(error) => {
            return Err(io_error("read", media.path(&segment_name(header.segment)))(error));
        }
    }
    Ok(())
}

/// Reads all headers. A foreign or incompatible segment is an error, and so is a newest segment without a
/// header.
fn read_headers(
    media: &dyn Media,
    segments: &[u64],
    mode: ReadMode,
    replay: &mut Replay,
) -> Result<BTreeMap<u64, SegmentHeader>, WalError> {
    let mut headers = BTreeMap::new();
    let mut expected = match mode {
        ReadMode::Owner(store_id) => Some(store_id),
        ReadMode::Inspector => None,
    };
    for &segment in segments {
        let path = media.path(&segment_name(segment));
        let source = media.open(&segment_name(segment)).map_err(io_error("open", path.clone()))?;
        let mut window = Window::new(source, 2 * BLOCK);
        let copies = [0, BLOCK].map(|at| SegmentHeader::decode(window.at(at, HEADER_BYTES)));
        for copy in &copies {
            match *copy {
                Err(HeaderFault::Version(found)) => return Err(WalError::Version { path, found }),
                Err(HeaderFault::Flags(flags)) => return Err(WalError::Flags { path, flags }),
                Ok(header) if *expected.get_or_insert(header.store_id) != header.store_id => {
                    let (found, expected) = (header.store_id, expected.unwrap_or_default());
                    return Err(WalError::Foreign { path, found, expected });
                }
                Ok(_) | Err(HeaderFault::Damaged(_)) => {}
            }
        }
        let what = match copies {
            [Ok(one), Ok(two)] if one != two => "two different copies of the header",
            [Ok(header), _] | [_, Ok(header)] if header.segment != segment => "header of another segment",
            [Ok(header), other] | [other, Ok(header)] => {
                if let Err(HeaderFault::Damaged(what)) = other {
                    replay.report.damage.push(Damage { segment, offset: 0, what, loss: Loss::Nothing });
                }
                headers.insert(segment, header);
                continue;
            }
            [Err(HeaderFault::Damaged(what)), _] => what,
            [Err(_), _] => "header",
        };
        if segments.last() == Some(&segment) {
            if let Some(Unread::Failed(error)) = window.take_unread(0) {
                return Err(io_error("read", path)(error));
            }
            return Err(WalError::Damaged { path, offset: 0, what });
        }
    }
    Ok(headers)
}

/// Syncs the directory, and syncs and evicts the last two segments.
fn settle_all(
    media: &dyn Media,
    headers: &BTreeMap<u64, SegmentHeader>,
    newest: &SegmentHeader,
) -> Result<(), WalError> {
    // The names may be unsynced too. The next segment must not survive a power failure without this one.
    media.sync_names().map_err(io_error("sync", media.path("")))?;
    for (&segment, header) in headers.range(newest.previous_segment.max(1)..) {
        settle(media, segment, header)?;
    }
    Ok(())
}

fn settle(media: &dyn Media, segment: u64, header: &SegmentHeader) -> Result<(), WalError> {
    let path = media.path(&segment_name(segment));
    let source = media.open(&segment_name(segment)).map_err(io_error("open", path.clone()))?;
    if !mutant("wal-page-cache-believed") {
        source.settle().map_err(io_error("sync", path.clone()))?;
    }
    // The header was read from the cache, so check it against the disk.
    let mut window = Window::new(source, 2 * BLOCK);
    let same = [0, BLOCK].iter().any(|&at| SegmentHeader::decode(window.at(at, HEADER_BYTES)) == Ok(*header));
    match window.take_unread(0) {
        _ if same => Ok(()),
        Some(Unread::Failed(error)) => Err(io_error("read", path)(error)),
        Some(Unread::Cut) | None => Err(WalError::Damaged { path, offset: 0, what: "header" }),
    }
}

pub(crate) fn source(media: &dyn Media, header: &SegmentHeader) -> Result<Box<dyn Source>, WalError> {
    let name = segment_name(header.segment);
    media.open(&name).map_err(io_error("open", media.path(&name)))
}

/// The number that a file's name says, if it is written exactly as we write it.
pub(crate) fn number_of(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    let ours = digits.len() == 16 && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if ours { u64::from_str_radix(digits, 16).ok() } else { None }
}
