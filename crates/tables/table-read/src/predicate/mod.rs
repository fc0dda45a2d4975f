//! File pruning by partition values and statistics.
//!
//! Clients send their filters as hints and apply them again to the rows they read. A file is therefore skipped only
//! when it certainly has no matching row, and any part of a hint that is not understood counts as "may match". An
//! owner's filter is the same kind of tree (`sql`), and prunes by the same rules.
//!
//! Neither side is exact: clients round literals, writers round and truncate statistics, and a timestamp may lack its
//! zone. Literals (`literal`) and a file's values (`bounds`) both become ranges that contain the true values, and
//! `eval` compares the ranges.

mod bounds;
mod columnar;
mod eval;
mod json;
mod partitions;
mod view;

pub(crate) use columnar::ColumnBounds;
pub use eval::Pruning;
pub use lakeport_predicate::{
    ColumnRef, Comparison, Kind, Literal, LiteralType, Predicate, Value, filter_implies,
    newly_tested_columns, parse_filter,
};
use lakeport_predicate::{ValueType, literal, sql, value};
pub use partitions::PartitionSource;
pub use view::{ViewQuery, ViewSelection};
