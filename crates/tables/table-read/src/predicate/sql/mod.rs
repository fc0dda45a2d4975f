//! SQL predicates: a recipient's `predicateHints`, and the row and partition filters of a table's owner.
//!
//! Both have one grammar. A filter decides what is withheld, so anything outside the grammar is an error. In a hint,
//! such an operand of `AND`, `OR` or `NOT` becomes [`Predicate::Unknown`], and the other operands stay in effect.

mod lexer;
mod parser;
#[cfg(test)]
mod tests;

use super::Predicate;

/// Longer filters are refused. Each row is compared with every part of one.
const FILTER_BYTES_MAX: usize = 64 * 1024;
const GRAMMAR: &str = "filters compare columns with literals or each other, with =, <>, <, <=, >, >=, IN, BETWEEN, LIKE \
                       and IS NULL, combined with AND, OR and NOT";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    /// Written by any engine, which may take double quotes for a string and may not quote keywords that name a column.
    Hint,
    /// Standard SQL, with backticks too.
    Filter,
}

/// What is not understood is [`Predicate::Unknown`].
pub(super) fn parse_hint(text: &str) -> Predicate {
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
