//! EDN and JSON: one value type, and a streaming parser that reports positions.

pub(crate) mod parser;
pub(crate) mod plain;
pub(crate) mod stream;
pub(crate) mod value;
