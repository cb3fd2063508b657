//! Builds the patched copy of a vDSO image.
//!
//! The copy only forwards calls: each exported function becomes a five-byte jump to a trampoline, which leads
//! to the replacement code or to the real vDSO. The functions' own sizes therefore do not matter. That is
//! needed on kernels, such as some of Ubuntu's, whose exported functions are only short jumps.

use anyhow::{Context, ensure};
use object::{Object, ObjectSymbol, SymbolKind};

use super::code::Code;
use crate::clocks::page::PAGE_BYTES;

/// The opcode of `jmp rel32`.
pub(super) const NEAR_JUMP: u8 = 0xe9;
pub(super) const NEAR_JUMP_BYTES: usize = 5;
/// `jmp [rip]`, which the target address follows.
pub(super) const ABSOLUTE_JUMP: [u8; 6] = [0xff, 0x25, 0, 0, 0, 0];

/// A vDSO image.
pub(super) struct Vdso<'a> {
    image: &'a [u8],
    /// Its address.
    at: u64,
    functions: Vec<(&'a str, usize)>,
}

impl Vdso<'_> {
    pub(super) fn parse(image: &[u8], at: u64) -> anyhow::Result<Vdso<'_>> {
        Ok(Vdso { image, at, functions: functions(image)? })
    }

    pub(super) fn address_of(&self, function: &str) -> anyhow::Result<u64> {
        let found = self.functions.iter().find(|(name, _)| *name == function);
        found
            .map(|&(_, offset)| self.at + offset as u64)
            .with_context(|| format!("its vDSO has no {function}"))
    }

    /// Returns a copy whose time functions are those of `code`, followed by at most one page of trampolines.
    pub(super) fn patched(&self, code: &Code) -> anyhow::Result<Vec<u8>> {
        let mut bytes = self.image.to_vec();
        for &(name, offset) in &self.functions {
            let target = match name {
                "clock_gettime" => code.clock_gettime,
                "gettimeofday" => code.gettimeofday,
                "time" => code.time,
                _ => self.at + offset as u64,
            };
            let end = offset + NEAR_JUMP_BYTES;
            let distance = i32::try_from(bytes.len() - end)?;
            bytes[offset] = NEAR_JUMP;
            bytes[offset + 1..end].copy_from_slice(&distance.to_le_bytes());
            bytes.extend(ABSOLUTE_JUMP.into_iter().chain(target.to_le_bytes()));
        }
        ensure!((bytes.len() - self.image.len()) as u64 <= PAGE_BYTES, "its vDSO has too many functions");
        Ok(bytes)
    }
}

/// Returns the name, without `__vdso_`, and the offset of each exported function. Checks that each has space
/// for a jump before the next one.
fn functions(image: &[u8]) -> anyhow::Result<Vec<(&str, usize)>> {
    let elf = object::File::parse(image).context("read its vDSO as ELF")?;
    let mut functions = Vec::new();
    for symbol in elf.dynamic_symbols().filter(|symbol| symbol.kind() == SymbolKind::Text) {
        let name = symbol.name().context("read a vDSO symbol")?.trim_start_matches("__vdso_");
        functions.push((name, usize::try_from(symbol.address())?));
    }
    for &(name, offset) in &functions {
        ensure!(offset < image.len(), "vDSO function {name} lies outside the image");
        let later = functions.iter().map(|&(_, other)| other).filter(|&other| other > offset);
        let space = later.fold(image.len(), usize::min) - offset;
        ensure!(space >= NEAR_JUMP_BYTES, "vDSO function {name} has only {space} bytes, too few for a jump");
    }
    Ok(functions)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REAL_AT: u64 = 0x7fff_0000_0000;
    const CODE: Code = Code { bytes: Vec::new(), clock_gettime: 1, gettimeofday: 2, time: 3 };
    const IMAGE_BYTES: usize = 4096;
    const TEXT_AT: u64 = 2048;
    const NAMES: [&str; 4] = ["clock_gettime", "gettimeofday", "time", "getcpu"];

    /// Builds a minimal ELF image that exports each function with and without the `__vdso_` prefix.
    fn image(functions: &[(&str, u64)], size: u64) -> Vec<u8> {
        let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
        let (mut symbols, mut names) = (vec![0; 24], vec![0]);
        for (name, offset) in functions {
            for prefix in ["__vdso_", ""] {
                // A global function (0x12) in section 1.
                symbols.extend(words(&[names.len() as u64 | 0x12 << 32 | 1 << 48, *offset, size]));
                names.extend(format!("{prefix}{name}\0").bytes());
            }
        }
        let section = |kind: u64, at: usize, bytes: usize, link: u64| {
            words(&[kind << 32, 0, 0, at as u64, bytes as u64, link, 8, 0])
        };
        let mut image = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
        // An x86-64 shared object with three sections at offset 64, of which the last holds the names.
        image.extend(words(&[3 | 62 << 16 | 1 << 32, 0, 0, 64, 64 << 32, 64 << 16 | 3 << 32 | 2 << 48]));
        let symbols_at = 4 * 64;
        image.extend(section(0, 0, 0, 0));
        image.extend(section(11, symbols_at, symbols.len(), 2));
        image.extend(section(3, symbols_at + symbols.len(), names.len(), 0));
        image.extend(symbols.into_iter().chain(names));
        image.resize(IMAGE_BYTES, 0xcc);
        image
    }

    fn spaced(stride: u64) -> Vec<(&'static str, u64)> {
        NAMES.into_iter().zip(0..).map(|(name, index)| (name, TEXT_AT + index * stride)).collect()
    }

    fn patched(image: &[u8]) -> anyhow::Result<Vec<u8>> {
        let vdso = Vdso::parse(image, REAL_AT)?;
        vdso.address_of("clock_gettime").and_then(|_| vdso.patched(&CODE))
    }

    /// Follows the near jump at `offset` and its trampoline.
    fn destination(bytes: &[u8], offset: u64) -> u64 {
        let jump = &bytes[usize::try_from(offset).unwrap()..];
        assert_eq!(jump[0], NEAR_JUMP);
        let distance = usize::try_from(i32::from_le_bytes(jump[1..5].try_into().unwrap())).unwrap();
        let trampoline = &jump[NEAR_JUMP_BYTES + distance..];
        assert_eq!(trampoline[..6], ABSOLUTE_JUMP);
        u64::from_le_bytes(trampoline[6..14].try_into().unwrap())
    }

    #[test]
    fn functions_of_any_size_are_redirected() {
        // Whole functions, aligned and packed near jumps, short jumps, and symbols without a size.
        for (size, stride) in [(200, 256), (5, 16), (5, 5), (2, 16), (0, 16)] {
            let functions = spaced(stride);
            let copy = patched(&image(&functions, size)).unwrap();
            let found: Vec<u64> = functions.iter().map(|&(_, at)| destination(&copy, at)).collect();
            let expected = [CODE.clock_gettime, CODE.gettimeofday, CODE.time, REAL_AT + functions[3].1];
            assert_eq!(found, expected, "{size} bytes every {stride}");
        }
    }

    #[test]
    fn an_image_that_cannot_be_patched_is_refused() {
        let with = |name, offset| image(&[spaced(16), vec![(name, offset)]].concat(), 5);
        for (image, reason) in [
            (image(&spaced(4), 2), "clock_gettime has only 4 bytes"),
            (with("last", PAGE_BYTES - 2), "last has only 2 bytes"),
            (with("prelinked", 0xffff_ffff_ff70_0000), "prelinked lies outside the image"),
            (image(&spaced(16)[1..], 5), "has no clock_gettime"),
            (vec![0; IMAGE_BYTES], "read its vDSO as ELF"),
        ] {
            let error = patched(&image).expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
