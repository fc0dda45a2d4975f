//! Gives compaction the same deleted rows and column names that queries find, from the same caches.

use super::deletes::{Applicable, DeleteTarget};
use super::files::Files;
use super::gather::DeleteCaches;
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
        target: &DeleteTarget<'_>,
        deletes: &Applicable,
    ) -> Result<DeletedRows, Error> {
        self.0.by_position(files, target, deletes)
    }

    /// The names by which recipients find columns in the table's data files, by field id. New files must use them too.
    pub fn shared_names(&self, files: &Files, table: &TableMetadata) -> HashMap<i32, String> {
        shared_names(files, table, &self.0)
    }
}
