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
mod implication;
mod json;
mod literal;
mod sql;
mod value;

pub(crate) use columnar::ColumnBounds;
pub use eval::Pruning;
pub use implication::{filter_implies, newly_tested_columns};
pub use literal::{Literal, LiteralType};
pub use sql::{ViewQuery, ViewSelection, parse_filter};
pub use value::{Kind, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparison {
    /// The same with its sides exchanged.
    fn mirrored(self) -> Self {
        match self {
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
            same => same,
        }
    }
}

/// A `valueType` of a JSON hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    Bool,
    Int,
    Long,
    Float,
    Double,
    String,
    Date,
    Timestamp,
}

/// A column as a predicate names it.
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnRef {
    /// Logical names from the top level down.
    Sql(Vec<String>),
    /// A top-level name or a dotted path, and the type that the client casts the column to.
    Json(String, ValueType),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Predicate {
    Compare {
        column: ColumnRef,
        comparison: Comparison,
        literal: Literal,
    },
    CompareColumns(ColumnRef, Comparison, ColumnRef),
    /// `IN`, with at least one value.
    In(ColumnRef, Vec<Literal>),
    /// `LIKE` and its pattern.
    Like(ColumnRef, String),
    IsNull(ColumnRef),
    Constant(bool),
    And(Vec<Predicate>),
    Or(Vec<Predicate>),
    Not(Box<Predicate>),
    /// Not understood: may be true, false or null for any row.
    Unknown,
}

impl Predicate {
    /// A test of a boolean column.
    fn equals(column: ColumnRef, value: bool) -> Self {
        Self::Compare {
            column,
            comparison: Comparison::Equal,
            literal: Literal::new(value.to_string(), LiteralType::Bool),
        }
    }

    fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    /// Number of nodes: the work for one file.
    fn size(&self) -> usize {
        match self {
            Self::And(all) | Self::Or(all) => 1 + all.iter().map(Self::size).sum::<usize>(),
            Self::Not(inner) => 1 + inner.size(),
            Self::In(_, literals) => 1 + literals.len(),
            _ => 1,
        }
    }
}
