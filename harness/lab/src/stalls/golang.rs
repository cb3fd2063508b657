//! Reads the table of functions that Go's linker writes to `.gopclntab`, and that survives stripping.

use super::table::BREAKPOINT;

/// Go's code begins at a multiple of this within `.text`.
const ALIGNMENT_BYTES: usize = 16;
/// The functions with which a start is tried before all are.
const SAMPLES: usize = 16;
/// The top-level packages of the runtime and the standard library, and the prefixes of generated code.
const STANDARD: &str = "archive bufio bytes cmp compress container context crypto database debug embed encoding errors \
    expvar flag fmt go hash html image index internal io iter log maps math mime net os path plugin reflect regexp \
    runtime slices sort strconv strings sync syscall testing text time type unicode unique vendor weak";

/// Returns the address and the name of each function. Since Go 1.18, addresses count from the start of Go's code, which
/// is `text` unless the table states it.
pub(super) fn functions(table: &[u8], text: u64) -> Option<Vec<(u64, &str)>> {
    let word = |at: u64| bytes_at(table, at).map(u64::from_le_bytes);
    let half = |at: u64| bytes_at(table, at).map(u32::from_le_bytes).map(u64::from);
    let header = |index: u64| word(8 + 8 * index).filter(|value| *value < table.len() as u64);
    let magic = half(0)?;
    let function = |index: u64| {
        let (address, name_at) = match magic {
            // Up to Go 1.15.
            0xffff_fffb => (word(16 + 16 * index)?, half(header(2 + 2 * index)? + 8)?),
            // Go 1.16 and 1.17.
            0xffff_fffa => {
                let entry = header(6)? + 16 * index;
                (word(entry)?, header(2)? + half(word(entry + 8)?.checked_add(header(6)? + 8)?)?)
            }
            0xffff_fff0 | 0xffff_fff1 => {
                let entry = header(7)? + 8 * index;
                let start = word(24).filter(|start| *start != 0).unwrap_or(text);
                (start.checked_add(half(entry)?)?, header(3)? + half(header(7)? + half(entry + 4)? + 4)?)
            }
            _ => return None,
        };
        let name = std::ffi::CStr::from_bytes_until_nul(table.get(usize::try_from(name_at).ok()?..)?).ok()?;
        Some((address, name.to_str().ok()?))
    };
    (0..header(0)?).map(function).collect()
}

/// Returns by how much the `offsets` of the functions must be moved to fit `code`, if any amount makes them fit.
///
/// With cgo, C code comes first in `.text`. Since Go 1.26 the table no longer says where Go's begins, and a stripped
/// program has no symbol for that. But Go pads its functions with `int3`, so at the right place most follow one.
pub(super) fn find_shift(code: &[u8], offsets: &[u64]) -> Option<u64> {
    let sample = Vec::from_iter(offsets.iter().copied().step_by((offsets.len() / SAMPLES).max(1)));
    let count_padded = |offsets: &[u64], shift: u64| {
        let follows_padding = |offset: &&u64| {
            let before = usize::try_from(offset.wrapping_add(shift).wrapping_sub(1));
            before.is_ok_and(|before| code.get(before) == Some(&BREAKPOINT))
        };
        offsets.iter().filter(follows_padding).count()
    };
    let fits = |offsets: &[u64], shift: u64| 3 * count_padded(offsets, shift) > 2 * offsets.len();
    if fits(offsets, 0) {
        return Some(0);
    }
    // Generated code can repeat itself, so that a wrong place fits nearly as well as the right one.
    let room = (code.len() as u64).checked_sub(*offsets.last()?)?;
    let candidates = (0..room).step_by(ALIGNMENT_BYTES).filter(|&shift| fits(&sample, shift));
    let best = candidates.max_by_key(|&shift| count_padded(offsets, shift))?;
    fits(offsets, best).then_some(best)
}

/// Returns whether a function belongs to the runtime or the standard library.
pub(super) fn is_standard(name: &str) -> bool {
    let path = name.split('[').next().unwrap_or(name);
    let root = match path.split_once('/') {
        Some((root, _)) => Some(root),
        None => path.split_once('.').map(|(package, _)| package),
    };
    // Code in assembly has no package. Generated code has names like `type..eq.a/b.C` and `type:.eq.a/b.C`.
    root.is_none_or(|root| {
        root.contains(':') || root.contains("..") || STANDARD.split(' ').any(|standard| standard == root)
    })
}

fn bytes_at<const N: usize>(table: &[u8], at: u64) -> Option<[u8; N]> {
    table.get(usize::try_from(at).ok()?..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runtime_and_the_standard_library_are_told_from_the_program() {
        for name in
            ["runtime.mallocgc", "net/http.(*conn).serve", "type..eq.a.io/b.C", "type:.eq.a/b.C", "gogo"]
        {
            assert!(is_standard(name), "{name}");
        }
        for name in ["main.main", "go.etcd.io/etcd/raft.(*raft).restore", "shop/cart.Add", "main.f[a/b.C]"] {
            assert!(!is_standard(name), "{name}");
        }
    }

    #[test]
    fn a_table_is_read_unless_it_is_cut_short() {
        let header = [0xffff_fff1, 1, 0, 0, 88, 0, 0, 0, 72].map(u64::to_le_bytes).concat();
        let table = [&header[..], &[0x20, 8, 0x20, 0].map(u32::to_le_bytes).concat(), b"main.f\0"].concat();
        assert_eq!(functions(&table, 0x1000), Some(vec![(0x1020, "main.f")]));
        for length in 0..table.len() {
            assert_eq!(functions(&table[..length], 0x1000), None);
        }
    }

    #[test]
    fn the_start_of_the_code_is_found_behind_that_of_c() {
        let mut code = vec![0x90; 4_000];
        let mut offsets = Vec::new();
        for number in 0..200 {
            offsets.push(code.len() as u64 - 4_000);
            code.resize(code.len() + 32 * (1 + number * number % 11) - 3, 0x90);
            code.extend([BREAKPOINT; 3]);
        }
        assert_eq!(find_shift(&code, &offsets), Some(4_000));
        assert_eq!(find_shift(&code[4_000..], &offsets), Some(0));
        assert_eq!(find_shift(&vec![0x90; code.len()], &offsets), None);
    }
}
