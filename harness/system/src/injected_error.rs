//! Recognizes the words with which a program reports an error that a disk or resource fault injects.

/// In lower case: the messages of the C library and of Go, the names of the errors, and the runtimes' own words.
const REPORTS: [&str; 14] = [
    "no space left",
    "enospc",
    "disk is full",
    "input/output error",
    "i/o error",
    "too many open files",
    "emfile",
    "cannot allocate memory",
    "enomem",
    "out of memory",
    "outofmemory",
    "memoryerror",
    "memory allocation of",
    "bad_alloc",
];

/// Returns whether some output names a full or failing disk, or a lack of memory or of descriptors.
#[must_use]
pub fn is_reported_in(output: &str) -> bool {
    let output = output.to_ascii_lowercase();
    REPORTS.iter().any(|report| output.contains(report))
}
