//! Evaluates conditions on what is known of many rows: their bounds, or the partition values that are derived from them.

use super::eval::{cell_at, holds};
use super::literal::{Key, Literal};
use super::{Condition, Expr, fields_on};
use arrow::array::{ArrayRef, Date32Array, Int64Array, StringArray};
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::Comparison;
use lakeport_table_write::DerivedValue;
use std::cmp::Ordering;
use std::sync::Arc;

const ORDERS: [Ordering; 3] = [Ordering::Less, Ordering::Equal, Ordering::Greater];

/// The [`ORDERS`] that the values of a column can have to a literal; `None` if that is unknown.
type Orders<'a> = &'a dyn Fn(&[usize], &Literal) -> Option<[bool; 3]>;

impl Condition {
    /// Whether it may be true, or false, in a row group or page with these bounds. A null bound is unknown.
    pub fn may_be_within(
        &self,
        truth: bool,
        bounds: [&[Option<ArrayRef>]; 2],
        group: usize,
    ) -> bool {
        let orders = |path: &[usize], literal: &Literal| {
            let [lower, upper] =
                bounds.map(|columns| literal.order_of(cell_at(columns, path, group)?));
            let possible = Some(lower?..=upper?).filter(|possible| !possible.is_empty())?;
            Some(ORDERS.map(|order| possible.contains(&order)))
        };
        // Such strings are not ordered as they are stored.
        self.has_source_type || may_be(&self.expr, truth, &orders)
    }

    /// Whether the condition can have this result in a file with these partition values.
    pub fn may_be_in_partition(
        &self,
        truth: bool,
        fields: &[Field],
        partition: &[DerivedValue],
    ) -> bool {
        let orders = |path: &[usize], literal: &Literal| {
            let field = *fields_on(fields, path).last()?;
            let own = partition.iter().filter(|derived| field.id == Some(derived.column));
            let each = own.filter_map(|derived| derived.orders(&with_predecessor(literal, field)?));
            each.reduce(|a, b| std::array::from_fn(|at| a[at] && b[at]))
        };
        partition.is_empty() || self.has_source_type || may_be(&self.expr, truth, &orders)
    }
}

/// Returns a literal in the form that [`DerivedValue::orders`] takes.
fn with_predecessor(literal: &Literal, field: &Field) -> Option<ArrayRef> {
    Some(match (literal.key().filter(|_| !literal.has_remainder)?, field.type_name()) {
        (Key::Text(text), _) => Arc::new(StringArray::from(vec![text])),
        (Key::Whole(day), "date") => Arc::new(Date32Array::from(vec![
            i32::try_from(day).ok()?,
            i32::try_from(day - 1).ok()?,
        ])),
        (Key::Whole(n), "integer" | "long" | "timestamp" | "timestamp_ntz") => {
            Arc::new(Int64Array::from(vec![
                i64::try_from(n).ok().filter(|n| *n > i64::MIN / 2)?,
                i64::try_from(n - 1).ok()?,
            ]))
        }
        _ => return None,
    })
}

fn may_be(expr: &Expr, truth: bool, orders: Orders<'_>) -> bool {
    let compare = |path: &[usize], operator, literal: &Literal| {
        let mut all = ORDERS.into_iter().zip(orders(path, literal).unwrap_or([true; 3]));
        all.any(|(order, is_possible)| is_possible && holds(operator, order) == truth)
    };
    match (expr, truth) {
        (Expr::And(all), true) | (Expr::Or(all), false) => {
            all.iter().all(|expr| may_be(expr, truth, orders))
        }
        (Expr::And(all) | Expr::Or(all), _) => all.iter().any(|expr| may_be(expr, truth, orders)),
        (Expr::Not(inner), _) => may_be(inner, !truth, orders),
        (Expr::Compare(path, operator, literal), _) => compare(path, *operator, literal),
        (Expr::In(path, literals), true) => {
            literals.iter().any(|literal| compare(path, Comparison::Equal, literal))
        }
        (Expr::In(path, literals), false) => {
            literals.iter().all(|literal| compare(path, Comparison::Equal, literal))
        }
        (Expr::Constant(_) | Expr::IsNull(_) | Expr::Columns(..) | Expr::Like(..), _) => true,
    }
}
