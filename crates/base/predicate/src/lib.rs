//! Predicates over the rows of a table: their syntax tree, their SQL grammar, and proofs that one implies another.

mod implication;
pub mod literal;
pub mod sql;
pub mod value;

pub use implication::{filter_implies, newly_tested_columns};
pub use literal::{Literal, LiteralType};
pub use sql::parse_filter;
pub use value::{Kind, Value};

/// Comparisons in all hints of one query. Each costs up to a microsecond for every file. Further ones are ignored, because
/// clients filter the rows again.
pub const COMPARISONS_MAX: usize = 1_000;
/// Depth of a predicate; the reference server has the same limit.
pub const PREDICATE_DEPTH_MAX: usize = 100;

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
    pub fn mirrored(self) -> Self {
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

impl ValueType {
    /// Whether casting a column of this kind keeps its order and makes no new nulls.
    pub fn preserves(self, column: Kind) -> bool {
        matches!(
            (column, self),
            (Kind::Bool, Self::Bool)
                | (Kind::Int, Self::Int | Self::Long)
                | (Kind::Single | Kind::Float, Self::Float | Self::Double)
                | (Kind::String, Self::String)
                | (Kind::Date, Self::Date)
                | (Kind::Timestamp | Kind::TimestampNtz, Self::Date | Self::Timestamp)
        )
    }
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
    pub fn equals(column: ColumnRef, value: bool) -> Self {
        Self::Compare {
            column,
            comparison: Comparison::Equal,
            literal: Literal::new(value.to_string(), LiteralType::Bool),
        }
    }

    pub fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    /// Number of nodes: the work for one file.
    pub fn size(&self) -> usize {
        match self {
            Self::And(all) | Self::Or(all) => 1 + all.iter().map(Self::size).sum::<usize>(),
            Self::Not(inner) => 1 + inner.size(),
            Self::In(_, literals) => 1 + literals.len(),
            _ => 1,
        }
    }
}
