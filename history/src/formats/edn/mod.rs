//! EDN and JSON: values and a streaming parser.

mod cursor;
pub(crate) mod parser;
pub(crate) mod value;
