//! Evaluates conditions on columns of rows.

use super::literal::{Cell, Literal};
use super::{Condition, Expr};
use crate::error::internal;
use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, BooleanArray};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::kernels::cmp;
use arrow::compute::{and_kleene, not, or_kleene};
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type,
    Int64Type, TimeUnit, TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use lakeport_env::Mutant;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::Comparison;
use std::cmp::Ordering;

/// The result of each row: true, false or NULL.
type Truths = BooleanArray;
type Join = fn(&Truths, &Truths) -> Result<Truths, ArrowError>;
type Cells<'a> = Box<dyn Fn(usize) -> Cell<'a> + 'a>;

impl Condition {
    /// Clears `passes` for each row where it is false or NULL. `columns` are the table's top-level columns, as far as
    /// they were read.
    pub fn apply(&self, columns: &[Option<ArrayRef>], passes: &mut [bool]) -> Result<(), Error> {
        if Mutant::UnfilteredRows.is_on() {
            return Ok(());
        }
        let rows = Rows { columns, len: passes.len() };
        let truths = rows.evaluate(&self.expr)?;
        let are_true = match truths.nulls() {
            Some(nulls) => truths.values() & nulls.inner(),
            None => truths.values().clone(),
        };
        for (passes, bits) in passes.chunks_mut(64).zip(are_true.bit_chunks().iter_padded()) {
            for (at, passes) in passes.iter_mut().enumerate() {
                *passes &= (bits >> (at % 64)) & 1 == 1;
            }
        }
        Ok(())
    }
}

/// Passes on the values of a column that are not null, with their rows.
pub(super) fn for_each_value<'a>(
    columns: &'a [Option<ArrayRef>],
    path: &[usize],
    mut each: impl FnMut(u64, Cell<'a>),
) -> Result<(), Error> {
    let column = Rows { columns, len: 0 }.column(path)?;
    let cells = column.cells()?;
    for row in (0..column.values.len()).filter(|row| !column.is_null(*row)) {
        each(row as u64, cells(row));
    }
    Ok(())
}

/// The value of a top-level column in one row, unless it is null.
pub(super) fn cell_at<'a>(
    columns: &'a [Option<ArrayRef>],
    path: &[usize],
    row: usize,
) -> Option<Cell<'a>> {
    let column = Rows { columns, len: 0 }
        .column(path)
        .ok()
        .filter(|column| path.len() == 1 && !column.is_null(row))?;
    Some(column.cells().ok()?(row))
}

struct Rows<'a> {
    columns: &'a [Option<ArrayRef>],
    len: usize,
}

/// A column, which is also null where a struct around it is.
struct Column<'a> {
    values: &'a ArrayRef,
    nulls: Option<NullBuffer>,
}

impl<'a> Rows<'a> {
    fn evaluate(&self, expr: &Expr) -> Result<Truths, Error> {
        match expr {
            Expr::And(all) => self.combine(all, true, and_kleene),
            Expr::Or(all) => self.combine(all, false, or_kleene),
            Expr::Not(inner) => not(&self.evaluate(inner)?).map_err(internal),
            Expr::Constant(truth) => Ok(self.constant(*truth)),
            Expr::IsNull(path) => {
                let column = self.column(path)?;
                Ok((0..self.len).map(|row| Some(column.is_null(row))).collect())
            }
            Expr::Compare(path, operator, literal) => self.compare(path, *operator, literal),
            Expr::Columns(left, operator, right) => {
                let right = self.column(right)?;
                let cells = right.cells()?;
                self.each(left, |row, cell| {
                    let order = cell.order(cells(row)).filter(|_| !right.is_null(row));
                    order.map(|order| holds(*operator, order))
                })
            }
            Expr::In(path, literals) => self.each(path, |_, cell| {
                let found = literals.binary_search_by(|literal| {
                    literal.order_of(cell).map_or(Ordering::Less, Ordering::reverse)
                });
                Some(found.is_ok())
            }),
            Expr::Like(path, pattern) => self.each(path, |_, cell| match cell {
                Cell::Text(text) => Some(is_like(text, pattern)),
                _ => None,
            }),
        }
    }

    /// Joins conditions by AND or OR. `neutral` is the result if there are none.
    fn combine(&self, all: &[Expr], neutral: bool, join: Join) -> Result<Truths, Error> {
        all.iter().try_fold(self.constant(Some(neutral)), |truths, expr| {
            join(&truths, &self.evaluate(expr)?).map_err(internal)
        })
    }

    fn constant(&self, truth: Option<bool>) -> Truths {
        match truth {
            Some(true) => BooleanBuffer::new_set(self.len).into(),
            Some(false) => BooleanBuffer::new_unset(self.len).into(),
            None => BooleanArray::new_null(self.len),
        }
    }

    /// Compares by Arrow's kernels where the literal is a value of the column's type, and otherwise row by row.
    fn compare(
        &self,
        path: &[usize],
        comparison: Comparison,
        literal: &Literal,
    ) -> Result<Truths, Error> {
        let column = self.column(path)?;
        let Some(scalar) = literal.scalar(column.values.data_type()) else {
            return self.each(path, |_, cell| {
                literal.order_of(cell).map(|order| holds(comparison, order))
            });
        };
        let kernel = match comparison {
            Comparison::Equal => cmp::eq,
            Comparison::NotEqual => cmp::neq,
            Comparison::Less => cmp::lt,
            Comparison::LessOrEqual => cmp::lt_eq,
            Comparison::Greater => cmp::gt,
            Comparison::GreaterOrEqual => cmp::gt_eq,
        };
        let (values, _) = kernel(column.values, &scalar).map_err(internal)?.into_parts();
        Ok(BooleanArray::new(values, column.nulls).slice(0, self.len))
    }

    /// NULL where the column is.
    fn each(
        &self,
        path: &[usize],
        test: impl Fn(usize, Cell<'a>) -> Option<bool>,
    ) -> Result<Truths, Error> {
        let column = self.column(path)?;
        let cells = column.cells()?;
        let truth = |row| if column.is_null(row) { None } else { test(row, cells(row)) };
        Ok((0..self.len).map(truth).collect())
    }

    fn column(&self, path: &[usize]) -> Result<Column<'a>, Error> {
        let missing = || internal("a filter's column was not read");
        let mut values = self.columns[path[0]].as_ref().ok_or_else(missing)?;
        let mut nulls = values.logical_nulls();
        for at in &path[1..] {
            values = values.as_struct_opt().ok_or_else(missing)?.column(*at);
            nulls = NullBuffer::union(nulls.as_ref(), values.logical_nulls().as_ref());
        }
        Ok(Column { values, nulls })
    }
}

impl<'a> Column<'a> {
    fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    fn cells(&self) -> Result<Cells<'a>, Error> {
        fn whole<T: ArrowPrimitiveType<Native: Into<i128>>>(values: &ArrayRef) -> Cells<'_> {
            let values = values.as_primitive::<T>();
            Box::new(move |row| Cell::Whole(values.value(row).into()))
        }
        fn float<T: ArrowPrimitiveType<Native: Into<f64>>>(values: &ArrayRef) -> Cells<'_> {
            let values = values.as_primitive::<T>();
            Box::new(move |row| Cell::Float(values.value(row).into()))
        }
        let values = self.values;
        Ok(match values.data_type() {
            DataType::Boolean => {
                let values = values.as_boolean();
                Box::new(move |row| Cell::Whole(values.value(row).into()))
            }
            DataType::Utf8 => {
                let values = values.as_string::<i32>();
                Box::new(move |row| Cell::Text(values.value(row)))
            }
            DataType::Utf8View => {
                let values = values.as_string_view();
                Box::new(move |row| Cell::Text(values.value(row)))
            }
            DataType::Int8 => whole::<Int8Type>(values),
            DataType::Int16 => whole::<Int16Type>(values),
            DataType::Int32 => whole::<Int32Type>(values),
            DataType::Int64 => whole::<Int64Type>(values),
            DataType::Decimal128(..) => whole::<Decimal128Type>(values),
            DataType::Date32 => whole::<Date32Type>(values),
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                whole::<TimestampMicrosecondType>(values)
            }
            DataType::Float32 => float::<Float32Type>(values),
            DataType::Float64 => float::<Float64Type>(values),
            other => return Err(internal(format!("a filter compares {other}"))),
        })
    }
}

pub(super) fn holds(comparison: Comparison, order: Ordering) -> bool {
    match comparison {
        Comparison::Equal => order.is_eq(),
        Comparison::NotEqual => order.is_ne(),
        Comparison::Less => order.is_lt(),
        Comparison::LessOrEqual => order.is_le(),
        Comparison::Greater => order.is_gt(),
        Comparison::GreaterOrEqual => order.is_ge(),
    }
}

/// `%` matches any characters and `_` one. After a mismatch the last `%` takes one character more.
fn is_like(text: &str, pattern: &[char]) -> bool {
    let mut text = text.chars();
    let mut at = 0;
    let mut retry = None;
    loop {
        if pattern.get(at) == Some(&'%') {
            at += 1;
            retry = Some((text.clone(), at));
            continue;
        }
        match (text.next(), pattern.get(at)) {
            (None, rest) => return rest.is_none(),
            (Some(found), Some(wanted)) if *wanted == '_' || found == *wanted => at += 1,
            _ => {
                let Some((from, after)) = &mut retry else {
                    return false;
                };
                from.next();
                (text, at) = (from.clone(), *after);
            }
        }
    }
}
