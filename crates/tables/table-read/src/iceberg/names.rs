//! What the schemas of a table say about the past of its columns.
//!
//! Schemas can be removed or replaced, and files can come from elsewhere, so this never proves what a
//! data file contains. It supplies stable physical names, and reasons for caution.

use lakeport_iceberg_format::{Column, Schema, TableMetadata};
use std::collections::{HashMap, HashSet};

/// The parent of top-level columns. No column has this id.
const TOP: i32 = -1;

/// Names of all columns in the schemas that a table still has.
pub(crate) struct NameHistory {
    columns: HashMap<i32, Past>,
    /// By the id of the parent and the lower-case name.
    ids_of_name: HashMap<(i32, String), HashSet<i32>>,
    is_complete: bool,
}

struct Past {
    parent: i32,
    /// The first name, with a suffix if another column had it before.
    physical: String,
    was_optional: bool,
}

impl NameHistory {
    pub(crate) fn new(table: &TableMetadata) -> Self {
        let mut this = Self {
            columns: HashMap::new(),
            ids_of_name: HashMap::new(),
            is_complete: table.has_all_schemas(),
        };
        for schema in table.schemas() {
            this.add(schema);
        }
        this
    }

    fn add(&mut self, schema: &Schema) {
        let columns = schema.columns();
        for column in &columns {
            let parent = column.parent.map_or(TOP, |at| columns[at].id);
            match self.columns.get_mut(&column.id) {
                Some(past) => past.was_optional |= !column.required,
                None => {
                    let past = Past {
                        parent,
                        physical: self.free_name(parent, column),
                        was_optional: !column.required,
                    };
                    self.columns.insert(column.id, past);
                }
            }
            let key = (parent, column.name.to_lowercase());
            self.ids_of_name.entry(key).or_default().insert(column.id);
        }
    }

    fn free_name(&mut self, parent: i32, column: &Column<'_>) -> String {
        let mut free = column.name.to_owned();
        while self.names_another(parent, &free, column.id) {
            free = format!("{free}-{}", column.id);
        }
        let key = (parent, free.to_lowercase());
        self.ids_of_name.entry(key).or_default().insert(column.id);
        free
    }

    fn names_another(&self, parent: i32, name: &str, id: i32) -> bool {
        let ids = self.ids_of_name.get(&(parent, name.to_lowercase()));
        ids.is_some_and(|ids| ids.iter().any(|other| *other != id))
    }

    /// A name that no sibling had before, and that stays when the column is renamed.
    pub(crate) fn physical(&self, id: i32) -> &str {
        self.columns.get(&id).map_or("", |past| &past.physical)
    }

    /// Whether any schema allows nulls in the column.
    pub(crate) fn was_optional(&self, id: i32) -> bool {
        self.columns.get(&id).is_none_or(|past| past.was_optional)
    }

    /// Whether a name of this column may once have meant one of its siblings.
    pub(crate) fn may_be_reused(&self, id: i32, name: &str) -> bool {
        let past = self.columns.get(&id);
        !self.is_complete || past.is_none_or(|past| self.names_another(past.parent, name, id))
    }
}
