//! Learns which parts of file names vary, so that calls on generated names fall into one class.
//!
//! Names of one length in one directory form a *family* if, at each position, they all agree or hardly any do.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ordeal_base::mask;
use ordeal_output::secrets;

/// The fewest names of a family. Words need more, because `refs`, `logs` and `info` look alike too.
const MEMBERS_MIN: usize = 4;
const WORDS_MIN: usize = 12;

/// The character that all names have at each position, if they agree.
type Family = Vec<Option<char>>;

/// The families of each directory, by its masked path.
#[derive(Debug, Default)]
pub(super) struct Names(HashMap<String, Vec<Family>>);

impl Names {
    pub(super) fn learn<'a>(paths: impl IntoIterator<Item = &'a str>) -> Names {
        let mut names = Names::default();
        // The masked directory and the rest of each path, one level at a time.
        let mut level = BTreeSet::from_iter(paths.into_iter().map(|path| (String::new(), path)));
        while !level.is_empty() {
            let mut groups: BTreeMap<(&str, usize), BTreeSet<Vec<char>>> = BTreeMap::new();
            for (dir, rest) in &level {
                let name = Vec::from_iter(rest.chars().take_while(|letter| *letter != '/'));
                groups.entry((dir, name.len())).or_default().insert(name);
            }
            for ((dir, _), group) in groups {
                find_families(group.into_iter().collect(), names.0.entry(dir.to_owned()).or_default());
            }
            let descend = |(dir, rest): &(String, &'a str)| {
                let (name, rest) = rest.split_once('/')?;
                Some((format!("{dir}{}/", names.mask_name(dir, name)), rest))
            };
            level = level.iter().filter_map(descend).collect();
        }
        names
    }

    pub(super) fn mask(&self, path: &str) -> String {
        if let Some(class) = secrets::path_class(path) {
            return class;
        }
        path.split_inclusive('/').fold(String::new(), |dir, part| {
            let name = part.trim_end_matches('/');
            format!("{dir}{}{}", self.mask_name(&dir, name), &part[name.len()..])
        })
    }

    fn mask_name(&self, dir: &str, name: &str) -> String {
        let has = |family: &&Family| {
            family.len() == name.chars().count()
                && family.iter().zip(name.chars()).all(|(fixed, it)| fixed.is_none_or(|fixed| fixed == it))
        };
        match self.0.get(dir).and_then(|families| families.iter().find(has)) {
            Some(family) => mask::path(&String::from_iter(family.iter().map(|fixed| fixed.unwrap_or('0')))),
            None => mask::path(name),
        }
    }
}

/// Splits names of one length by their most common character until they form families.
fn find_families(mut names: Vec<Vec<char>>, families: &mut Vec<Family>) {
    while names.len() >= MEMBERS_MIN {
        let commonest = |at: usize| {
            let mut counts: BTreeMap<char, usize> = BTreeMap::new();
            names.iter().for_each(|name| *counts.entry(name[at]).or_default() += 1);
            counts.into_iter().map(|(letter, count)| (count, at, letter)).max().expect("there are names")
        };
        let columns = Vec::from_iter((0..names[0].len()).map(commonest));
        let varying = || columns.iter().filter(|(count, ..)| *count < names.len());
        let all_are = |at: usize, test: fn(&char) -> bool| names.iter().all(|name| test(&name[at]));
        // The leading digits of a counter often agree.
        let split = varying().filter(|(_, at, _)| !all_are(*at, char::is_ascii_hexdigit)).max().copied();
        let is_separated = |at: usize| !all_are(at, |it| it.is_alphanumeric() || matches!(it, '_' | '-'));
        let is_choice = |at: usize| BTreeSet::from_iter(names.iter().map(|name| name[at])).len() == 2;
        let is_mixed = |&(count, at, _): &(usize, usize, char)| {
            2 * count > names.len() || is_choice(at) || varying().any(|it| is_separated(it.1))
        };
        match split.filter(is_mixed) {
            Some((_, at, letter)) => {
                let (with, without) = names.into_iter().partition(|name| name[at] == letter);
                find_families(with, families);
                names = without;
            }
            None => {
                if split.is_none() || varying().count() < columns.len() || names.len() >= WORDS_MIN {
                    families.push(
                        columns.iter().map(|(count, _, it)| (*count == names.len()).then_some(*it)).collect(),
                    );
                }
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::seq::IndexedRandom;

    use super::*;

    #[test]
    fn generated_names_share_a_class_and_chosen_ones_keep_theirs() {
        let mut rng = rand_pcg::Pcg64Mcg::seed_from_u64(1);
        let mut random = |letters: &str, count| {
            String::from_iter((0..count).map(|_| char::from(*letters.as_bytes().choose(&mut rng).unwrap())))
        };
        let (hex, lower) = ("0123456789abcdef", "abcdefghijklmnopqrstuvwxyz0123456789_");
        let chosen = ["HEAD", "refs/", "logs/", "info/", "config.lock", "packed-refs", "objects/pack/"];
        let mut paths = Vec::from(chosen.map(str::to_owned));
        for number in 100..160 {
            paths.extend(["wal", "new"].map(|suffix| format!("log/{number}.{suffix}")));
            let object = format!("objects/{}", random(hex, 2));
            paths.extend([
                format!("{object}/{}", random(hex, 38)),
                format!("{object}/tmp_obj_{}", random(lower, 6)),
            ]);
            paths
                .extend([format!("tmp{}", random(lower, 8)), format!(".{}.part", random("qwertyuiopzx", 9))]);
        }
        let names = Names::learn(paths.iter().map(String::as_str));
        let generated = ["objects/#/#", "objects/#/tmp_obj_#", "tmp#", ".#.part", "log/#.wal", "log/#.new"];
        let expected = BTreeSet::from_iter(chosen.into_iter().chain(generated).map(str::to_owned));
        assert_eq!(BTreeSet::from_iter(paths.iter().map(|path| names.mask(path))), expected);
        assert_eq!(names.mask("objects/ff/tmp_obj_unseen"), "objects/#/tmp_obj_#");
    }
}
