//! Removes the rows that all readers have passed, and releases the versions that they retain.

use crate::logs::Logs;
use lakeport_metadata::MetadataError;
use lakeport_metadata::index::limits::{CHANGE_LOG_ROWS, TRIM_ROWS};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::{ChangePage, LogScope};

/// Commands for one group in one call, so that the others get their turn.
const PAGES_MAX: u64 = 200;

impl Logs {
    /// Trims a log up to the row `through` at most, and sets its limit.
    pub async fn trim(
        &self,
        group: u32,
        head: &ChangePage,
        through: u64,
        limit: u64,
    ) -> Result<(), MetadataError> {
        let log = head.log.unwrap_or_default();
        let limit = if limit == CHANGE_LOG_ROWS { 0 } else { limit };
        if log.limit != limit {
            self.change(group, Kind::Limit(limit)).await?;
        }
        let read = head.cursors.iter().fold(through, |at, cursor| at.min(cursor.position));
        let replicas = head.cursors.iter().filter(|cursor| cursor.scope() == LogScope::All);
        let replicated = replicas.fold(log.last, |at, cursor| at.min(cursor.position));
        let to_release =
            if log.n_retained > 0 { replicated.saturating_sub(log.released) } else { 0 };
        let n_rows = read.saturating_sub(log.trimmed).max(to_release);
        for _ in 0..n_rows.div_ceil(TRIM_ROWS).min(PAGES_MAX) {
            self.change(group, Kind::Trim(through)).await?;
        }
        Ok(())
    }
}
