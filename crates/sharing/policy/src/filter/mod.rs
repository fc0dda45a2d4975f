//! Row and partition filters: SQL predicates, evaluated exactly in three-valued logic.
//!
//! Unlike a client's hints, a filter decides what is withheld. Whatever is not understood, or means different things in
//! different SQL dialects, is an error. The parser is that of hints, in `lakeport-table-read`.

mod arguments;
mod bind;
mod bounds;
mod eval;
mod fixed;
mod index;
mod literal;
mod properties;
mod source_type;
#[cfg(test)]
mod tests;

pub use arguments::{Arguments, parameters};
pub use fixed::FixedFilter;
pub use index::FilterIndex;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::{Comparison, Predicate, parse_filter};
use lakeport_table_read::{Error, Pruning};
use literal::Literal;
pub use properties::{PropertyProblem, PropertyUse};
use source_type::SourceType;
pub(crate) use source_type::mark as mark_source_types;

/// The positions of a column, from the top level down through structs.
pub type ColumnPath = Vec<usize>;

/// One operand of a filter's top-level `AND`.
#[derive(Clone, Debug)]
pub struct Condition {
    expr: Expr,
    /// The parsed predicate, for pruning.
    pub predicate: Predicate,
    /// The columns that it reads.
    pub columns: Vec<ColumnPath>,
    /// Whether one of them is a string only for recipients.
    pub(crate) has_source_type: bool,
    /// The values of each of its parameters.
    pub arguments: Vec<Vec<String>>,
    /// The hash of its text and those values. With its columns, that determines which rows pass.
    pub hash: blake3::Hash,
    /// Evaluates it on a file's statistics in the log, once a plan has set it.
    pub pruning: Pruning,
}

impl Condition {
    /// Identifies it in the decision of a file.
    pub fn id(&self) -> u64 {
        u64::from_le_bytes(std::array::from_fn(|at| self.hash.as_bytes()[at]))
    }
}

/// A predicate whose columns are resolved and whose literals have their column's type.
#[derive(Clone, Debug)]
enum Expr {
    And(Vec<Expr>),
    Or(Vec<Expr>),
    Not(Box<Expr>),
    /// `None` is NULL.
    Constant(Option<bool>),
    IsNull(ColumnPath),
    Compare(ColumnPath, Comparison, Literal),
    /// Two columns of one type.
    Columns(ColumnPath, Comparison, ColumnPath),
    /// A column and sorted values.
    In(ColumnPath, Vec<Literal>),
    Like(ColumnPath, Vec<char>),
}

/// Parses a filter on these columns. A row passes if all conditions are true.
pub(crate) fn parse(
    text: &str,
    fields: &[Field],
    values: &Arguments,
) -> Result<Vec<Condition>, Error> {
    let invalid = |what| Error::InvalidView { what };
    let mut conditions = Vec::new();
    let mut pending = Vec::new();
    if !text.is_empty() {
        pending.push(parse_filter(text).map_err(invalid)?);
    }
    while let Some(mut predicate) = pending.pop() {
        if let Predicate::And(all) = predicate {
            pending.extend(all.into_iter().rev());
            continue;
        }
        if values.skips(&predicate) {
            continue;
        }
        let written = format!("{predicate:?}");
        let mut arguments = Vec::new();
        values.substitute(&mut predicate, fields, &mut arguments)?;
        let expr = bind::bind(&predicate, fields).map_err(invalid)?;
        let mut columns = Vec::new();
        expr.collect_columns(&mut columns);
        let mut read = columns.iter().flat_map(|path| fields_on(fields, path));
        let has_source_type = read.any(|field| SourceType::of(field).is_some());
        conditions.push(Condition {
            expr,
            hash: blake3::hash(
                serde_json::json!([written, arguments, has_source_type]).to_string().as_bytes(),
            ),
            pruning: Pruning::default(),
            // Pruning would compare their statistics as strings.
            predicate: if has_source_type { Predicate::Unknown } else { predicate },
            columns,
            has_source_type,
            arguments,
        });
    }
    Ok(conditions)
}

/// Whether a column can hold the value of this text exactly.
pub(crate) fn is_value_of(text: &str, field: &Field) -> bool {
    let typed = literal::comparable(field)
        .and_then(|kind| Literal::new(&arguments::written(text, &kind), field));
    matches!(typed, Ok(Some(literal)) if !literal.has_remainder)
}

/// The columns on a path, from the top level down.
pub(crate) fn fields_on<'a>(fields: &'a [Field], path: &[usize]) -> Vec<&'a Field> {
    let mut level = fields;
    let step = |at: &usize| {
        let field = &level[*at];
        level = field.children();
        field
    };
    path.iter().map(step).collect()
}

/// The name of a column with dots between its levels.
pub fn name_of(fields: &[Field], path: &[usize]) -> String {
    let names = fields_on(fields, path).into_iter().map(|f| f.name.as_str());
    names.collect::<Vec<_>>().join(".")
}

impl Expr {
    fn collect_columns(&self, columns: &mut Vec<ColumnPath>) {
        match self {
            Self::And(all) | Self::Or(all) => all.iter().for_each(|e| e.collect_columns(columns)),
            Self::Not(inner) => inner.collect_columns(columns),
            Self::Constant(_) => {}
            Self::IsNull(path)
            | Self::Compare(path, ..)
            | Self::In(path, _)
            | Self::Like(path, _) => columns.push(path.clone()),
            Self::Columns(left, _, right) => columns.extend([left.clone(), right.clone()]),
        }
    }
}
