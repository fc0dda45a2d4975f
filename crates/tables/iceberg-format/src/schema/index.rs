use super::Schema;
use super::columns::{Column, ColumnType};
use std::collections::HashMap;

pub(crate) struct ColumnIndex<'a> {
    columns: Vec<Column<'a>>,
    by_id: HashMap<i32, usize>,
    by_name: HashMap<String, i32>,
}

impl<'a> ColumnIndex<'a> {
    pub(crate) fn new(schema: &'a Schema) -> Self {
        let columns = schema.columns();
        let positions = columns.iter().enumerate();
        let names = columns.iter().enumerate();
        Self {
            by_id: positions.map(|(at, c)| (c.id, at)).collect(),
            by_name: names.map(|(at, c)| (full_name(&columns, at), c.id)).collect(),
            columns,
        }
    }

    pub(crate) fn get(&self, id: i32) -> Option<&Column<'a>> {
        self.by_id.get(&id).map(|at| &self.columns[*at])
    }

    pub(crate) fn id_of(&self, full_name: &str) -> Option<i32> {
        self.by_name.get(full_name).copied()
    }

    /// The ancestors of a column, innermost first.
    pub(crate) fn ancestors(&self, column: &Column<'a>) -> impl Iterator<Item = &Column<'a>> {
        let parent = |column: &Column<'a>| column.parent.map(|at| &self.columns[at]);
        std::iter::successors(parent(column), move |c| parent(c))
    }

    /// Whether a column is in no list or map, as source columns and identifier fields must be.
    pub(crate) fn is_in_structs_only(&self, column: &Column<'a>) -> bool {
        self.ancestors(column).all(|c| c.kind == ColumnType::Struct)
    }
}

/// The full name, with dots, of the column at index `at` of [`crate::Schema::columns`].
pub fn full_name(columns: &[Column<'_>], at: usize) -> String {
    let column = &columns[at];
    match column.parent {
        None => column.name.to_owned(),
        Some(parent) => format!("{}.{}", full_name(columns, parent), column.name),
    }
}
