//! The lines of an answer, written by hand: a million of them go through here in one query.

mod delta;
mod json;
mod line;
mod parquet;
mod relay;

pub(crate) use line::{EndStreamAction, FileLines, StateLines, TableFacts, Versioned, head_lines};
