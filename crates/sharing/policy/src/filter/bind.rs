//! Binds a parsed filter to a schema: resolves its columns, and converts its literals to their types.

use super::literal::{Literal, comparable};
use super::source_type::SourceType;
use super::{ColumnPath, Expr, name_of};
use arrow::datatypes::DataType;
use lakeport_table_read::delta_schema::{Field, Kind, find};
use lakeport_table_read::low_level::{ColumnRef, Predicate};
use std::cmp::Ordering;

const NOT_A_FILTER: &str = "a part of it is not an SQL condition";

pub(super) fn bind(predicate: &Predicate, fields: &[Field]) -> Result<Expr, String> {
    let bind_all = |all: &[Predicate]| -> Result<Vec<Expr>, String> {
        all.iter().map(|one| bind(one, fields)).collect()
    };
    Ok(match predicate {
        Predicate::And(all) => Expr::And(bind_all(all)?),
        Predicate::Or(all) => Expr::Or(bind_all(all)?),
        Predicate::Not(inner) => Expr::Not(Box::new(bind(inner, fields)?)),
        Predicate::Constant(value) => Expr::Constant(Some(*value)),
        Predicate::IsNull(column) => Expr::IsNull(resolve(column, fields)?.0),
        Predicate::Compare { column, comparison, literal } => {
            let (path, field) = resolve(column, fields)?;
            match Literal::new(literal, field)? {
                Some(literal) => Expr::Compare(path, *comparison, literal),
                None => Expr::Constant(None),
            }
        }
        Predicate::CompareColumns(left, comparison, right) => {
            let (left, a) = resolve(left, fields)?;
            let (right, b) = resolve(right, fields)?;
            if let Some(padded) =
                [a, b].into_iter().find(|f| SourceType::of(f) == Some(SourceType::Char))
            {
                return Err(format!(
                    "column '{}' is a CHAR, which engines pad differently, so it can only be compared with literals",
                    padded.name
                ));
            }
            let is_same_source = SourceType::of(a) == SourceType::of(b);
            let a = comparable(a)?;
            let b = comparable(b)?;
            if !is_same_source || (a != b && !(a.is_integer() && b.is_integer())) {
                let left = name_of(fields, &left);
                let right = name_of(fields, &right);
                return Err(format!("columns '{left}' and '{right}' have different types"));
            }
            Expr::Columns(left, *comparison, right)
        }
        Predicate::In(column, list) => {
            let (path, field) = resolve(column, fields)?;
            let mut literals = Vec::new();
            let mut has_null = false;
            for written in list {
                match Literal::new(written, field)? {
                    Some(literal) if literal.has_remainder => {}
                    Some(literal) => literals.push(literal),
                    None => has_null = true,
                }
            }
            literals.sort_by(|a, b| a.cell().order(b.cell()).unwrap_or(Ordering::Equal));
            let list = Expr::In(path, literals);
            if has_null { Expr::Or(vec![list, Expr::Constant(None)]) } else { list }
        }
        Predicate::Like(column, pattern) => {
            let (path, field) = resolve(column, fields)?;
            let is_text = matches!(SourceType::of(field), None | Some(SourceType::Char));
            if comparable(field)? != DataType::Utf8 || !is_text {
                return Err(format!("LIKE takes a string column, not '{}'", field.name));
            }
            Expr::Like(path, pattern.chars().collect())
        }
        Predicate::Unknown => return Err(NOT_A_FILTER.to_owned()),
    })
}

pub(super) fn resolve<'a>(
    column: &ColumnRef,
    fields: &'a [Field],
) -> Result<(ColumnPath, &'a Field), String> {
    let ColumnRef::Sql(names) = column else {
        return Err(NOT_A_FILTER.to_owned());
    };
    let mut path = Vec::new();
    let mut found: Option<&Field> = None;
    for name in names {
        let level = match found.map(|outer| (&outer.name, &outer.kind)) {
            None => fields,
            Some((_, Kind::Struct(inner))) => inner.as_slice(),
            Some((outer, _)) => return Err(format!("column '{outer}' is not a struct")),
        };
        let at = find(level, name).ok_or_else(|| {
            format!("the table has no column '{name}' (strings take single quotes)")
        })?;
        path.push(at);
        found = Some(&level[at]);
    }
    Ok((path, found.ok_or(NOT_A_FILTER)?))
}
