//! The rows of a source file that are left after its deletion vectors.

use lakeport_iceberg_format::DeletedRows;

/// The rows of a file that count, by their positions.
#[derive(Default)]
pub struct Selection {
    pub deleted: DeletedRows,
    pub(crate) only: Option<DeletedRows>,
}

impl Selection {
    pub(crate) fn contains(&self, row: u64) -> bool {
        !self.deleted.contains(row) && self.only.as_ref().is_none_or(|only| only.contains(row))
    }
}
