//! The functions of an executable or a library at which threads may be stalled.
//!
//! Their entries come from Go's own table, or from the index that the unwinder uses. Both survive stripping, but the
//! second has no names, so a function without a symbol is named by its address, as in `postgres+0x1a2b30`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, ensure};
use object::read::{ReadCache, ReadCacheOps};
use object::{Architecture, Object, ObjectSection, ObjectSymbol, SymbolKind};
use ordeal_base::threads::Lock;

use super::{golang, names, unwind};

/// The instruction `int3`.
pub(super) const BREAKPOINT: u8 = 0xcc;
/// The bytes at the entry of a function by which it is recognized in memory.
pub(super) const FINGERPRINT_BYTES: usize = 16;

/// The tables of a run, each of which is read once.
pub struct Tables {
    /// Empty if all functions are wanted, except those of standard libraries.
    patterns: Vec<String>,
    /// By device and inode.
    by_file: Mutex<BTreeMap<String, Result<Arc<Table>, String>>>,
}

#[derive(Default)]
pub(super) struct Table {
    /// Unique in the run.
    pub(super) id: usize,
    /// The wanted functions, in the order of their offsets.
    pub(super) functions: Vec<Function>,
    pub(super) is_go: bool,
    /// Whether it has LeakSanitizer, which fails the exit of a process that is traced.
    pub(super) has_leak_check: bool,
    /// In CPython, the offset and the size of the interpreter's state.
    pub(super) python_state: Option<(u64, u64)>,
    /// The position of the switch interval in that, once it was found.
    pub(super) switch_interval_at: OnceLock<u64>,
}

pub(super) struct Function {
    /// Its position in the file.
    pub(super) offset: u64,
    pub(super) name: String,
    pub(super) fingerprint: [u8; FINGERPRINT_BYTES],
}

type Elf<'a> = object::File<'a, &'a ReadCache<Source>>;

/// Reads only the needed parts of a file, whose debugging information may be huge.
struct Source(File);

impl Tables {
    pub fn new(patterns: &[String]) -> Tables {
        Tables { patterns: patterns.to_vec(), by_file: Mutex::default() }
    }

    pub(super) fn is_aimed(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// Returns the patterns that have matched no function so far.
    pub fn unmatched(&self) -> Vec<String> {
        let by_file = self.by_file.locked();
        let functions = || by_file.values().flatten().flat_map(|table| &table.functions);
        let is_unmatched = |pattern: &&String| !functions().any(|it| names::matches(pattern, &it.name));
        self.patterns.iter().filter(is_unmatched).cloned().collect()
    }

    /// Returns the table of the file with this `key` and `name`, or the reason why it has none. It returns `None` if the
    /// file cannot be opened, since its process may just have exited.
    pub(super) fn get(
        &self,
        key: &str,
        name: &str,
        open: impl FnOnce() -> Option<File>,
    ) -> Option<Result<Arc<Table>, String>> {
        let mut by_file = self.by_file.locked();
        if !by_file.contains_key(key) {
            let table = self.read(open()?, name).map(|table| Arc::new(Table { id: by_file.len(), ..table }));
            by_file.insert(key.to_owned(), table.map_err(|error| error.to_string()));
        }
        by_file.get(key).cloned()
    }

    fn read(&self, file: File, file_name: &str) -> anyhow::Result<Table> {
        let cache = ReadCache::new(Source(file));
        let elf = Elf::parse(&cache).ok().filter(|elf| elf.architecture() == Architecture::X86_64);
        let elf = elf.context("it is not a program for x86-64")?;
        let text = elf.section_by_name(".text").context("it has no table of sections")?;
        let (code, (text_offset, _)) = text.data().ok().zip(text.file_range()).context("it has no code")?;
        let offset_of = |address: u64| address.wrapping_sub(text.address()).wrapping_add(text_offset);
        let code_at = |address: u64| code.get(usize::try_from(address.checked_sub(text.address())?).ok()?..);

        let mut table = Table::default();
        let mut symbols = BTreeMap::new();
        let mut go_text = text.address();
        let mut is_free_threaded = false;
        for symbol in elf.symbols().chain(elf.dynamic_symbols()) {
            match symbol.name().unwrap_or_default() {
                "__asan_init" | "__lsan_init" => table.has_leak_check = true,
                _ if !symbol.is_definition() => {}
                "_PyRuntime" => table.python_state = Some((offset_of(symbol.address()), symbol.size())),
                "_Py_DecRefShared" => is_free_threaded = true,
                "runtime.text" => go_text = symbol.address(),
                name if symbol.kind() == SymbolKind::Text && !name.is_empty() => {
                    symbols.insert(symbol.address(), name);
                }
                _ => {}
            }
        }
        // Without the global interpreter lock, a held thread stops no other, so CPython is a program like any other.
        if is_free_threaded {
            table.python_state = None;
        }
        let mut entries = BTreeMap::new();
        if let Some(section) =
            [".gopclntab", ".data.rel.ro.gopclntab"].iter().find_map(|it| elf.section_by_name(it))
        {
            let functions = section.data().ok().and_then(|data| golang::functions(data, go_text));
            let functions = functions.context("its table of Go functions has an unknown format")?;
            // A breakpoint at a wrong address would corrupt an instruction.
            let offsets =
                Vec::from_iter(functions.iter().map(|(address, _)| address.wrapping_sub(text.address())));
            let shift = golang::find_shift(code, &offsets)
                .context("its table of Go functions does not fit its code")?;
            table.is_go = true;
            // The runtime also runs in signal handlers, so not even a pattern selects it.
            let own = functions.into_iter().filter(|(_, name)| !golang::is_standard(name));
            entries.extend(own.map(|(address, name)| (address.wrapping_add(shift), name.to_owned())));
        } else {
            let addresses = unwind_entries(&elf).unwrap_or_else(|| symbols.keys().copied().collect());
            ensure!(!addresses.is_empty(), "it has no table of functions: neither .eh_frame nor symbols");
            for address in addresses {
                let name = symbols.get(&address).map(|symbol| names::demangle(symbol));
                entries.insert(address, name.unwrap_or_else(|| format!("{file_name}+{address:#x}")));
            }
        }
        for (address, name) in entries {
            if let Some(&fingerprint) = code_at(address).and_then(<[u8]>::first_chunk)
                && fingerprint[0] != BREAKPOINT
                && self.wants(&name)
            {
                table.functions.push(Function { offset: offset_of(address), name, fingerprint });
            }
        }
        Ok(table)
    }

    fn wants(&self, name: &str) -> bool {
        match self.is_aimed() {
            true => self.patterns.iter().any(|pattern| names::matches(pattern, name)),
            false => !names::is_standard(name),
        }
    }
}

/// Returns the functions that the unwinder knows. A static program may lack its index.
fn unwind_entries(elf: &Elf<'_>) -> Option<Vec<u64>> {
    if let Some(index) = elf.section_by_name(".eh_frame_hdr") {
        return unwind::from_index(index.data().ok()?, index.address());
    }
    let frames = elf.section_by_name(".eh_frame")?;
    unwind::from_frames(frames.data().ok()?, frames.address())
}

impl ReadCacheOps for Source {
    fn len(&mut self) -> Result<u64, ()> {
        self.0.metadata().map(|metadata| metadata.len()).map_err(drop)
    }

    fn seek(&mut self, position: u64) -> Result<u64, ()> {
        self.0.seek(SeekFrom::Start(position)).map_err(drop)
    }

    fn read(&mut self, buffer: &mut [u8]) -> Result<usize, ()> {
        self.0.read(buffer).map_err(drop)
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), ()> {
        self.0.read_exact(buffer).map_err(drop)
    }
}
