//! SQL predicates: a recipient's `predicateHints`, the row and partition filters of a table's owner, and the queries of views.
//!
//! All have one grammar. A filter decides what is withheld, so anything outside the grammar is an error. In a hint,
//! such an operand of `AND`, `OR` or `NOT` becomes [`Predicate::Unknown`], and the other operands stay in effect.

mod lexer;
mod parser;
pub mod select;
#[cfg(test)]
mod tests;
mod timestamps;

pub use timestamps::timestamp;

use super::Predicate;

/// Longer filters are refused. Each row is compared with every part of one.
const FILTER_BYTES_MAX: usize = 64 * 1024;
const GRAMMAR: &str = "filters compare columns with literals or each other, with =, <>, <, <=, >, >=, IN, BETWEEN, LIKE \
                       and IS NULL, combined with AND, OR and NOT";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Written by any engine, which may take double quotes for a string and may not quote keywords that name a column.
    Hint,
    /// Standard SQL, with backticks too.
    Filter,
    /// A view in Spark SQL with its default settings: double quotes make a string, and a backslash escapes.
    Spark,
    /// A view in Trino's SQL.
    Trino,
}

impl Dialect {
    fn is_of_view(self) -> bool {
        matches!(self, Self::Spark | Self::Trino)
    }
}

/// What is not understood is [`Predicate::Unknown`].
pub fn parse_hint(text: &str) -> Predicate {
    parser::parse(text, Dialect::Hint).unwrap_or(Predicate::Unknown)
}

/// Parses a row or partition filter. No part of the result is [`Predicate::Unknown`]. The error is
/// for the table's owner.
pub fn parse_filter(text: &str) -> Result<Predicate, String> {
    if text.len() > FILTER_BYTES_MAX {
        return Err(format!("it is longer than {FILTER_BYTES_MAX} bytes"));
    }
    parser::parse(text, Dialect::Filter)
}
