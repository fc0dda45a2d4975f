use super::ControlView;
use crate::control::keys as key;
use crate::control::limits::STAGED_TABLE_KEPT_MS;
use crate::control::read_error::ReadError;
use crate::control::rows::lookup;
use lakeport_proto::control::StagedTableRow;
use lakeport_types::TimestampMs;
use uuid::Uuid;

impl ControlView {
    /// Whether a path (`s3://…`) is in the location of a table that is staged, and neither created nor abandoned at `now`.
    pub fn is_staged(
        &self,
        warehouse: Uuid,
        path: &str,
        now: TimestampMs,
    ) -> Result<bool, ReadError> {
        Ok(self.staged_around(warehouse, path, now)?.is_some())
    }

    /// The table that is being replaced at a new location, if a path (`s3://…`) is in `data/` or `metadata/` there.
    pub fn table_replaced_at(
        &self,
        warehouse: Uuid,
        path: &str,
        now: TimestampMs,
    ) -> Result<Option<Uuid>, ReadError> {
        let staged = self.staged_around(warehouse, path, now)?;
        let staged =
            staged.filter(|(_, rest)| rest.starts_with("/data/") || rest.starts_with("/metadata/"));
        Ok(staged.and_then(|(row, _)| Uuid::from_slice(&row.replaced_table).ok()))
    }

    /// The innermost staged location around a path, and the rest of the path.
    fn staged_around<'a>(
        &self,
        warehouse: Uuid,
        path: &'a str,
        now: TimestampMs,
    ) -> Result<Option<(StagedTableRow, &'a str)>, ReadError> {
        for (end, _) in path.rmatch_indices('/') {
            let row_key = key::staged_table(warehouse, &path[..end]);
            let row: Option<StagedTableRow> = lookup(self.rows(), "staged table", &row_key)?;
            if let Some(row) = row
                && now.0 < row.staged_ms.saturating_add(STAGED_TABLE_KEPT_MS)
            {
                return Ok(Some((row, &path[end..])));
            }
        }
        Ok(None)
    }
}
