//! Gives compaction the same deleted rows and column names that queries find, from the same caches.

use super::deletes::{Applicable, DeleteIndex, DeleteTarget};
use super::equality::KeyColumns;
use super::files::Files;
use super::gather::{DeleteCaches, Gatherer, RecentKeys};
use super::state::shared_names;
use crate::error::Error;
use lakeport_iceberg_format::{DeletedRows, TableMetadata};
use std::collections::HashMap;
use std::sync::Arc;

/// Reads the delete files of Iceberg tables. Its methods block.
pub struct DeleteReader(pub(crate) Arc<DeleteCaches>);

impl DeleteReader {
    /// The rows of a data file that its deletion vector and position deletes remove.
    pub fn by_position(
        &self,
        files: &Files,
        index: &DeleteIndex,
        columns: &KeyColumns,
        target: &DeleteTarget<'_>,
        deletes: &Applicable,
    ) -> Result<DeletedRows, Error> {
        let gatherer =
            Gatherer { files, index, columns, caches: &self.0, recent: RecentKeys::default() };
        gatherer.by_position(target, deletes)
    }

    /// The names by which recipients find columns in the table's data files, by field id. New files must use them too.
    pub fn shared_names(&self, files: &Files, table: &TableMetadata) -> HashMap<i32, String> {
        shared_names(files, table, &self.0)
    }
}
