//! Compares row filters without a schema, to tell whether a change can add rows.

use super::{ColumnRef, Comparison, Kind, Literal, LiteralType, Predicate, parse_filter};
use std::cmp::Ordering;

/// Pairs of conditions or values that one proof may compare. Nested `AND` and `OR` could take exponential time.
const STEPS_MAX: usize = 1 << 20;

/// Whether every row that passes `narrow` certainly passes `wide`. An empty filter passes all rows.
pub fn filter_implies(narrow: &str, wide: &str) -> bool {
    if wide.is_empty() || narrow == wide {
        return true;
    }
    match (parse_filter(narrow), parse_filter(wide)) {
        (Ok(narrow), Ok(wide)) => Proof { n_steps: 0 }.implies(&narrow, &wide),
        _ => false,
    }
}

/// The conditions of a valid filter, without the `AND`, `OR` and `NOT` that join them.
fn conditions(filter: &str) -> Vec<Predicate> {
    let mut pending = Vec::from_iter(parse_filter(filter));
    let mut found = Vec::new();
    while let Some(predicate) = pending.pop() {
        match predicate {
            Predicate::And(all) | Predicate::Or(all) => pending.extend(all),
            Predicate::Not(inner) => pending.push(*inner),
            condition => found.push(condition),
        }
    }
    found
}

/// The top-level columns that a valid filter tests in a way that an `old` one does not, sorted. A part of one of its `IN`
/// lists is no new test.
pub fn newly_tested_columns(filter: &str, old: &str) -> Vec<String> {
    let old = conditions(old);
    let mut proof = Proof { n_steps: 0 };
    let mut columns = Vec::new();
    for condition in conditions(filter) {
        let covers = |known: &Predicate| {
            *known == condition
                || (matches!(known, Predicate::In(..)) && proof.implies(&condition, known))
        };
        if old.iter().any(covers) {
            continue;
        }
        match condition {
            Predicate::Compare { column, .. }
            | Predicate::In(column, _)
            | Predicate::Like(column, _)
            | Predicate::IsNull(column) => columns.push(column),
            Predicate::CompareColumns(left, _, right) => columns.extend([left, right]),
            Predicate::And(_)
            | Predicate::Or(_)
            | Predicate::Not(_)
            | Predicate::Constant(_)
            | Predicate::Unknown => {}
        }
    }
    let names = columns.into_iter().filter_map(|column| match column {
        ColumnRef::Sql(levels) => levels.into_iter().next(),
        ColumnRef::Json(name, _) => Some(name),
    });
    Vec::from_iter(std::collections::BTreeSet::from_iter(names))
}

struct Proof {
    n_steps: usize,
}

impl Proof {
    fn step(&mut self) -> bool {
        self.n_steps += 1;
        self.n_steps <= STEPS_MAX
    }

    fn implies(&mut self, a: &Predicate, b: &Predicate) -> bool {
        use Predicate::{And, Constant, In, Not, Or};
        match (a, b) {
            _ if !self.step() => false,
            _ if a == b => true,
            (Constant(false), _) | (_, Constant(true)) => true,
            (_, And(all)) => all.iter().all(|b| self.implies(a, b)),
            (Or(all), _) => all.iter().all(|a| self.implies(a, b)),
            (And(all), _) if all.iter().any(|a| self.implies(a, b)) => true,
            (_, Or(all)) => all.iter().any(|b| self.implies(a, b)),
            // Contraposition does not hold with NULL, but a longer NOT IN list passes fewer rows.
            (Not(a), Not(b)) => matches!((&**a, &**b), (In(..), In(..))) && self.implies(b, a),
            _ => alternatives(a).zip(alternatives(b)).is_some_and(
                |((column, p, xs), (other, q, ys))| {
                    column == other
                        && xs
                            .iter()
                            .all(|x| ys.iter().any(|y| self.step() && is_within(p, x, q, y)))
                },
            ),
        }
    }
}

/// A condition that holds if its column compares in this way with any of the values.
fn alternatives(condition: &Predicate) -> Option<(&ColumnRef, Comparison, &[Literal])> {
    match condition {
        Predicate::Compare { column, comparison, literal } => {
            Some((column, *comparison, std::slice::from_ref(literal)))
        }
        Predicate::In(column, literals) => Some((column, Comparison::Equal, literals.as_slice())),
        _ => None,
    }
}

fn is_within(p: Comparison, x: &Literal, q: Comparison, y: &Literal) -> bool {
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
    match (p, q) {
        _ if x == y => {
            p == q
                || matches!((p, q), (Less | Equal, LessOrEqual) | (Greater | Equal, GreaterOrEqual))
        }
        (Less | LessOrEqual | Equal, Less | LessOrEqual | NotEqual) if is_less(x, y) => true,
        (Greater | GreaterOrEqual | Equal, Greater | GreaterOrEqual | NotEqual) => is_less(y, x),
        _ => false,
    }
}

/// Whether that holds for every type of column. A string has no order here, because it may stand for a time.
fn is_less(x: &Literal, y: &Literal) -> bool {
    use LiteralType::{Date, Double, Number, Timestamp};
    let kinds: &[Kind] = match (x.written_as, y.written_as) {
        // Rounding to doubles can make numbers equal, but never reverses their order.
        (Number | Double, Number | Double) => &[Kind::Float],
        (Date, Date) => &[Kind::Date],
        (Timestamp, Timestamp) => &[Kind::Timestamp, Kind::TimestampNtz],
        _ => &[],
    };
    let order = |kind: &Kind| kind.parse(&x.text)?.compare(&kind.parse(&y.text)?);
    kinds.iter().find_map(order) == Some(Ordering::Less)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrower_filter_implies_a_wider_one_and_not_the_reverse() {
        for (narrow, wide) in [
            ("a = 1", ""),
            ("a = 1 AND b = 2", "b = 2"),
            ("a = 1", "b = 2 OR a = 1"),
            ("a = 1 AND b = 2 AND c", "(b = 2 AND a = 1) OR d"),
            ("a = 'x'", "a IN ('x', 'y')"),
            ("a NOT IN (1, NULL)", "a NOT IN (1)"),
            ("a > 10", "a > 9"),
            ("a > 1", "a >= 1"),
            ("a BETWEEN 2 AND 3", "a > 1.5 AND a <> 4"),
            ("a < DATE '2026-01-01'", "a < DATE '2026-01-02'"),
            (
                "a < TIMESTAMP '2026-01-01 01:00:00+02:00'",
                "a < TIMESTAMP '2026-01-01 00:00:00+00:00'",
            ),
        ] {
            assert!(filter_implies(narrow, wide) && !filter_implies(wide, narrow), "{narrow}");
        }
        for (a, b) in [
            ("a > 2", "b > 1"),
            ("a = 1", "a <> 1.0"),
            ("a > 1", "a > NULL"),
            ("a <> 1", "a <> 2"),
            ("a > 2", "a < 3"),
        ] {
            assert!(!filter_implies(a, b) && !filter_implies(b, a), "{a}");
        }
    }
}
