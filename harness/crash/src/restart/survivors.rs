//! The states that a crash can leave: which unsynced pieces survive. They follow ALICE (Pillai et al., OSDI 2014).

use std::collections::{BTreeMap, BTreeSet};

use ordeal_lab::disk::image::{Image, Namer};
use ordeal_lab::disk::{DiskModel, Piece, Torn};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// The most states of one kind at one point.
const OF_A_KIND_MAX: usize = 8;
/// The unit in which a sector tears.
const WORD_BYTES: usize = 8;

/// A choice of the pieces that survive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Survivors {
    Nothing,
    /// Only the process dies. What was not synced stays that way, so a second crash can still lose it.
    Everything,
    /// A power loss that takes only the changes to mappings which the kernel has not written back.
    WrittenBack,
    /// Names and sizes, but no data.
    Metadata,
    AllBut(Piece, Torn),
    /// All but these pieces, as shrinking leaves them.
    Without(BTreeSet<Piece>, Torn),
    /// One name or size, or one block with all names and sizes.
    Only(Piece),
    /// All but the data of one file from an offset on.
    AllButTail {
        ino: u64,
        offset: usize,
        torn: Torn,
    },
    /// All names and sizes, and this many pieces of data.
    Prefix(usize, Torn),
    Random {
        percent: u32,
        torn: Torn,
        seed: u64,
    },
    /// Some words of one overwritten sector keep their old bytes. `lost` has a bit for each word.
    PartOfSector {
        ino: u64,
        offset: usize,
        lost: u64,
        /// Whether all other unsynced data survives, or none.
        keeps_rest: bool,
    },
}

impl Survivors {
    /// Lists the states of an image. After the extremes, the kinds alternate.
    pub fn list(image: &Image, seed: u64) -> Vec<Survivors> {
        let (blocks, sectors) = (image.unsynced(Torn::Block), image.unsynced(Torn::Sector));
        if blocks.is_empty() {
            return vec![Survivors::Everything, Survivors::Nothing];
        }
        let mut rng = Pcg64Mcg::seed_from_u64(seed);
        let prefixes = |pieces: &[Piece], torn| {
            (1..pieces.iter().filter(|it| is_data(it)).count())
                .map(|it| Survivors::Prefix(it, torn))
                .collect()
        };
        let all_but = |pieces: &[Piece], data: bool, torn| {
            let pieces = pieces.iter().filter(|piece| is_data(piece) == data);
            pieces.map(|piece| Survivors::AllBut(*piece, torn)).collect()
        };
        let mut random = |torn| {
            [10, 50, 50, 90].map(|percent| Survivors::Random { percent, torn, seed: rng.random() }).into()
        };
        let mut files = Vec::from_iter(blocks.iter().filter_map(|piece| match piece {
            Piece::Data { ino, .. } => {
                Some(Survivors::AllButTail { ino: *ino, offset: 0, torn: Torn::Block })
            }
            _ => None,
        }));
        files.dedup();
        let mut kinds: [Vec<Survivors>; 9] = [
            all_but(&blocks, false, Torn::Block),
            all_but(&blocks, true, Torn::Block),
            all_but(&sectors, true, Torn::Sector),
            blocks.iter().copied().map(Survivors::Only).collect(),
            files,
            prefixes(&blocks, Torn::Block),
            prefixes(&sectors, Torn::Sector),
            random(Torn::Block),
            random(Torn::Sector),
        ];
        kinds.iter_mut().for_each(|kind| kind.shuffle(&mut rng));
        kinds.shuffle(&mut rng);
        let mixed =
            (0..OF_A_KIND_MAX).flat_map(|at| kinds.iter().filter_map(move |kind| kind.get(at).cloned()));
        [Survivors::Nothing, Survivors::Metadata, Survivors::Everything].into_iter().chain(mixed).collect()
    }

    /// Draws a state in which one file lacks a piece, or all from that piece on.
    pub(crate) fn tearing(image: &Image, file: u64, rng: &mut Pcg64Mcg) -> Option<Survivors> {
        let is_of_file = |piece: &Piece| matches!(piece, Piece::Data { ino, .. } if *ino == file);
        let pieces = |torn| Vec::from_iter(image.unsynced(torn).into_iter().filter(is_of_file));
        let torn =
            if pieces(Torn::Block).len() < 2 || rng.random_ratio(1, 3) { Torn::Sector } else { Torn::Block };
        let piece = *pieces(torn).choose(rng)?;
        Some(match piece {
            Piece::Data { ino, offset } if rng.random_ratio(1, 3) => {
                Survivors::AllButTail { ino, offset, torn }
            }
            _ => Survivors::AllBut(piece, torn),
        })
    }

    /// Draws a state in which a prefix, a suffix or a subset of the changed words of a sector is lost.
    pub(crate) fn tearing_sector(
        image: &Image,
        ino: u64,
        offset: usize,
        rng: &mut Pcg64Mcg,
    ) -> Option<Survivors> {
        let (old, new) = (synced_sector(image, ino, offset), image.bytes(ino, offset, Torn::Sector.bytes()));
        let words = old.chunks(WORD_BYTES).zip(new.chunks(WORD_BYTES));
        let mut changed =
            Vec::from_iter((0..).zip(words).filter(|(_, (old, new))| old != new).map(|(at, _)| at));
        if changed.len() < 2 {
            return None;
        }
        match rng.random_range(0..3) {
            0 => changed.reverse(),
            1 => changed.shuffle(rng),
            _ => {}
        }
        changed.truncate(rng.random_range(1..changed.len()));
        let lost = changed.iter().map(|at| 1_u64 << at).sum();
        Some(Survivors::PartOfSector { ino, offset, lost, keeps_rest: rng.random() })
    }

    /// Returns the image after the crash, and the pieces that were lost.
    pub fn apply(&self, image: &Image) -> (Image, Vec<Piece>) {
        let (after, fates) = self.decide(image);
        (after, fates.into_iter().filter(|(_, survives)| !survives).map(|(piece, _)| piece).collect())
    }

    /// Returns the pieces that are lost, with those that they take along.
    pub(crate) fn all_lost(&self, image: &Image) -> BTreeSet<Piece> {
        if *self == Survivors::Everything {
            return BTreeSet::new();
        }
        let (_, mut fates) = self.decide(image);
        for piece in image.unsynced(self.torn()) {
            fates.entry(piece).or_insert(false);
        }
        fates.into_iter().filter(|(_, survives)| !survives).map(|(piece, _)| piece).collect()
    }

    /// Returns the image after the crash, and for each piece that could survive whether it does.
    fn decide(&self, image: &Image) -> (Image, BTreeMap<Piece, bool>) {
        let mut random = match *self {
            Survivors::Everything => return (image.clone(), BTreeMap::new()),
            Survivors::Random { percent, seed, .. } => Some(image.random_survivors(percent, seed)),
            _ => None,
        };
        let (is_ordered, mut data_seen, mut fates) = (image.model() == DiskModel::Ext4, 0, BTreeMap::new());
        let after = image.lose_power(self.torn(), |piece| {
            data_seen += usize::from(is_data(&piece));
            let survives = match self {
                Survivors::Nothing => false,
                Survivors::Everything | Survivors::WrittenBack => true,
                Survivors::PartOfSector { ino, offset, keeps_rest, .. } => {
                    *keeps_rest || !is_data(&piece) || piece == Piece::Data { ino: *ino, offset: *offset }
                }
                Survivors::Metadata => !is_data(&piece),
                Survivors::AllBut(other, _) => piece != *other,
                Survivors::Without(lost, _) => !lost.contains(&piece),
                Survivors::Only(last @ Piece::Record { .. }) if is_ordered => piece <= *last,
                Survivors::Only(other) => piece == *other || (is_data(other) && !is_data(&piece)),
                Survivors::AllButTail { ino: file, offset: from, .. } => {
                    !matches!(piece, Piece::Data { ino, offset } if ino == *file && offset >= *from)
                }
                Survivors::Prefix(count, _) => !is_data(&piece) || data_seen <= *count,
                Survivors::Random { .. } => random.as_mut().is_some_and(|survives| survives(piece)),
            };
            if piece != Piece::Times {
                *fates.entry(piece).or_insert(true) &= survives;
            }
            survives
        });
        let Survivors::PartOfSector { ino, offset, lost: words, .. } = *self else { return (after, fates) };
        (with_words(after, ino, offset, &synced_sector(image, ino, offset), words), fates)
    }

    pub fn torn(&self) -> Torn {
        match self {
            Survivors::AllBut(_, torn)
            | Survivors::Without(_, torn)
            | Survivors::AllButTail { torn, .. }
            | Survivors::Prefix(_, torn)
            | Survivors::Random { torn, .. } => *torn,
            Survivors::PartOfSector { .. } => Torn::Sector,
            _ => Torn::Block,
        }
    }

    /// Describes the state of an image in one clause.
    pub fn describe(&self, image: &Image) -> String {
        let (namer, bytes) = (image.namer(), self.torn().bytes());
        match self {
            Survivors::Nothing => "nothing unsynced survives".to_owned(),
            Survivors::Everything => "everything that was written survives".to_owned(),
            Survivors::WrittenBack => "all survives but the latest changes to shared mappings".to_owned(),
            Survivors::Metadata => "unsynced names and sizes survive, but no unsynced data".to_owned(),
            Survivors::AllBut(piece, torn) => format!("all survives but {}", name(&namer, *piece, *torn)),
            Survivors::Without(lost, torn) => format!("all survives but {}", names(&namer, lost, *torn)),
            Survivors::Only(piece) if is_data(piece) => {
                format!("of the unsynced data, only {} survives", namer.piece(*piece, Torn::Block))
            }
            Survivors::Only(piece) if namer.has_neighbours(*piece).1 => {
                format!(
                    "no unsynced data survives, and the metadata up to {}",
                    namer.piece(*piece, Torn::Block)
                )
            }
            Survivors::Only(piece) => {
                format!("nothing unsynced survives but {}", namer.piece(*piece, Torn::Block))
            }
            Survivors::AllButTail { ino, offset, .. } => {
                format!("all survives but the unsynced data of {} from byte {offset} on", namer.path(*ino))
            }
            Survivors::Prefix(count, _) => {
                format!("the first {count} unsynced pieces of {bytes} bytes survive")
            }
            Survivors::Random { percent, .. } => {
                format!("a random {percent}% of the unsynced names, sizes and {bytes}-byte pieces survive")
            }
            Survivors::PartOfSector { ino, offset, lost, keeps_rest } => {
                let starts =
                    (0..64).filter(|at| lost >> at & 1 == 1).map(|at| (offset + at * WORD_BYTES).to_string());
                let starts = Vec::from_iter(starts).join(", ");
                let (path, kept) = (
                    namer.path(*ino),
                    if *keeps_rest { "all survives" } else { "only one sector survives," },
                );
                format!("{kept} but without the {WORD_BYTES} bytes at {starts} of {path}")
            }
        }
    }
}

/// Names a piece that is lost, with what it takes along.
pub fn name(namer: &Namer<'_>, piece: Piece, torn: Torn) -> String {
    namer.piece(piece, torn) + if namer.has_neighbours(piece).0 { " and all later metadata" } else { "" }
}

/// Names several pieces. Those of one file's data are named together.
fn names(namer: &Namer<'_>, pieces: &BTreeSet<Piece>, torn: Torn) -> String {
    let pieces = Vec::from_iter(pieces.iter().copied());
    let is_same_file =
        |one: &Piece, other: &Piece| is_data(one) && is_data(other) && one.ino() == other.ino();
    let mut names = Vec::new();
    for group in pieces.chunk_by(is_same_file) {
        names.push(match group {
            [Piece::Data { ino, .. }, _, ..] => {
                let unit = if torn == Torn::Sector { "sectors" } else { "blocks" };
                format!("{} {unit} of {}", group.len(), namer.path(*ino))
            }
            _ => name(namer, group[0], torn),
        });
    }
    names.join(", and ")
}

/// Returns the bytes that a sector has if its unsynced write is lost. They are fewer if the write appended.
fn synced_sector(image: &Image, ino: u64, offset: usize) -> Vec<u8> {
    let lost = Piece::Data { ino, offset };
    image.lose_power(Torn::Sector, |piece| piece != lost).bytes(ino, offset, Torn::Sector.bytes())
}

/// Writes the words of `old` that have a bit in `lost`, durably.
fn with_words(image: Image, ino: u64, offset: usize, old: &[u8], lost: u64) -> Image {
    let words = old.chunks(WORD_BYTES).enumerate().filter(|(at, _)| lost >> at & 1 == 1);
    words.fold(image, |image, (at, bytes)| image.overwrite(ino, offset + at * WORD_BYTES, bytes))
}

fn is_data(piece: &Piece) -> bool {
    matches!(piece, Piece::Data { .. })
}

#[cfg(test)]
mod tests {
    use ordeal_lab::disk::Time;
    use ordeal_lab::disk::call::Change;

    use super::*;

    /// Returns the first byte of each block of a file in all its states, after an append of two blocks.
    fn outcomes(model: DiskModel, is_synced: bool) -> BTreeSet<String> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("log"), [b'a'; 4096]).unwrap();
        let image = Image::read(dir.path(), model).unwrap();
        let ino = image.files()[0].ino;
        let append = Change::write(ino, 4096, [[b'b'; 4096], [b'c'; 4096]].concat());
        let changes = [append].into_iter().chain(is_synced.then_some(Change::Sync { ino, data_only: true }));
        let image = image.apply(changes.map(|change| (change, Some(Time::now()))));
        let starts = |state: &Survivors| {
            let bytes = state.apply(&image).0.bytes(ino, 0, usize::MAX);
            bytes.chunks(4096).map(|block| char::from(block[0].max(b'0'))).collect()
        };
        Survivors::list(&image, 1).iter().map(starts).collect()
    }

    #[test]
    fn a_torn_sector_mixes_old_and_new_words_in_every_way() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("header"), [b'a'; 24]).unwrap();
        let image = Image::read(dir.path(), DiskModel::Ext4).unwrap();
        let (ino, mut rng) = (image.files()[0].ino, Pcg64Mcg::seed_from_u64(1));
        assert_eq!(Survivors::tearing_sector(&image, ino, 0, &mut rng), None, "nothing is unsynced");
        let image = image.apply([(Change::write(ino, 0, vec![b'b'; 24]), Some(Time::now()))]);
        let outcomes = BTreeSet::from_iter((0..200).map(|_| {
            let (torn, _) = Survivors::tearing_sector(&image, ino, 0, &mut rng).unwrap().apply(&image);
            assert_eq!(torn.unsynced(Torn::Sector), []);
            String::from_iter(torn.bytes(ino, 0, 24).chunks(WORD_BYTES).map(|word| char::from(word[0])))
        }));
        assert_eq!(Vec::from_iter(outcomes).join(" "), "aab aba abb baa bab bba");
    }

    #[test]
    fn an_append_has_exactly_the_states_that_the_model_allows() {
        for (model, is_synced, expected) in [
            (DiskModel::Strict, true, "abc"),
            (DiskModel::Ext4, false, "a ab abc"),
            (DiskModel::Strict, false, "a a00 a0c ab0 abc"),
        ] {
            assert_eq!(Vec::from_iter(outcomes(model, is_synced)).join(" "), expected, "{model:?}");
        }
    }
}
