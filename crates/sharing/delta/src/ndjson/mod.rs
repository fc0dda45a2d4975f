//! The lines of an answer, written by hand: a million of them go through here in one query.

mod delta;
mod facts;
mod file;
mod json;
mod line;
mod parquet;
mod relay;

pub(crate) use facts::{TableFacts, Versioned};
pub(crate) use file::FileLines;
pub(crate) use line::{EndStreamAction, StateLines, head_lines};
