//! The columns of a table, indexed by field id and by name.

use lakeport_iceberg_format::{ColumnType, Schema, TableMetadata};
use lakeport_table_read::matching::Key;
use std::collections::{BTreeSet, HashMap};

/// The id of the enclosing column (`None` at the top level), and a name in it.
type Scoped = (Option<i32>, String);

pub(super) struct TableColumns {
    current: HashMap<i32, Current>,
    /// The names and ids of the current columns, by the id of their parent.
    children: HashMap<Option<i32>, Vec<(String, i32)>>,
    /// Every column that has had a name in any schema, by the name in lower case.
    history: HashMap<Scoped, BTreeSet<i32>>,
    last_id: i32,
}

struct Current {
    parent: Option<i32>,
    /// Such as `items.element.sku`.
    path: String,
    is_simple: bool,
}

impl TableColumns {
    /// `schema` is the one that counts as current.
    pub(super) fn new(table: &TableMetadata, schema: &Schema) -> Self {
        let mut history: HashMap<Scoped, BTreeSet<i32>> = HashMap::new();
        for schema in table.schemas() {
            let columns = schema.columns();
            for column in &columns {
                let parent = column.parent.map(|at| columns[at].id);
                let ids = history.entry((parent, column.name.to_lowercase()));
                ids.or_default().insert(column.id);
            }
        }
        let mut current = HashMap::<_, Current>::new();
        let mut children = HashMap::<_, Vec<_>>::new();
        let columns = schema.columns();
        for column in &columns {
            let parent = column.parent.map(|at| columns[at].id);
            let path = match parent.and_then(|id| current.get(&id)) {
                Some(Current { path, .. }) => format!("{path}.{}", column.name),
                None => column.name.to_owned(),
            };
            children.entry(parent).or_default().push((column.name.to_owned(), column.id));
            let is_simple = matches!(column.kind, ColumnType::Simple(_));
            current.insert(column.id, Current { parent, path, is_simple });
        }
        Self { current, children, history, last_id: table.last_column_id() }
    }

    /// The dotted name of a current column.
    pub(super) fn path(&self, id: i32) -> Option<&str> {
        self.current.get(&id).map(|column| column.path.as_str())
    }

    /// Whether the current schema has the column, but not directly in `parent`.
    pub(super) fn is_elsewhere(&self, id: i32, parent: Option<i32>) -> bool {
        self.current.get(&id).is_some_and(|c| c.parent != parent)
    }

    /// Whether it is a current column that has no columns in it.
    pub(super) fn is_simple(&self, id: i32) -> bool {
        self.current.get(&id).is_some_and(|column| column.is_simple)
    }

    /// Whether the table has ever assigned this field id.
    pub(super) fn is_assigned(&self, id: i32) -> bool {
        id <= self.last_id || self.current.contains_key(&id)
    }

    /// The current columns that are directly in `parent`.
    pub(super) fn children(&self, parent: Option<i32>) -> impl Iterator<Item = Key<'_>> {
        let children = self.children.get(&parent).into_iter().flatten();
        children.map(|(name, id)| Key::new(name, Some(*id)))
    }

    /// The column that has had this name, ignoring case, if there is exactly one.
    pub(super) fn only_named(&self, parent: Option<i32>, name: &str) -> Option<i32> {
        let ids = self.history.get(&(parent, name.to_lowercase()))?;
        ids.first().copied().filter(|_| ids.len() == 1)
    }
}
