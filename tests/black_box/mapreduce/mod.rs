//! `ordeal mr` with real mappers and reducers.
