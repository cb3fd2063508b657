//! Small tools that every layer of the harness uses. The lab calls them for each packet and file-system call, so
//! development builds optimize them.

pub mod files;
pub mod latch;
pub mod log_line;
pub mod mask;
pub mod rng;
pub mod text;
pub mod threads;
pub mod units;
