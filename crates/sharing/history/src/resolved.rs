//! A shared table for one request: its rules, its published version, and the client's stream.

use crate::reads::Reader;
use crate::stream::{Epoch, Stream};
use lakeport_metadata::control::{ControlView, ReadError, SharedTable, VersionOffset};
use lakeport_sharing_policy::Rules;
use lakeport_table_read::At;
use std::ops::Deref;

/// A shared table as one request may read it. Only such a table can be opened.
#[derive(Clone)]
pub struct ResolvedTable {
    pub table: SharedTable,
    pub rules: Rules,
    /// The epoch of the recipient's properties.
    pub epoch: u32,
    /// Translates version numbers for Delta Sharing, which sets it. Other readers have the table's own.
    pub offset: VersionOffset,
    pub(crate) stream: Option<Stream>,
    /// The reader who repeats this query to renew its URLs, and where the query begins.
    pub(crate) renewal: Option<(Reader, At)>,
}

impl Deref for ResolvedTable {
    type Target = SharedTable;

    fn deref(&self) -> &SharedTable {
        &self.table
    }
}

/// A table as one recipient reads it, in a state of control.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    pub view: &'a ControlView,
    pub table: &'a ResolvedTable,
    pub reader: Reader,
}

impl ResolvedTable {
    /// Returns a table without a stream. `epoch` is that of the recipient's properties.
    pub fn new(table: SharedTable, rules: Rules, epoch: u32) -> Self {
        Self { table, rules, epoch, offset: VersionOffset::default(), stream: None, renewal: None }
    }

    /// Whether the client may keep a position in the files of a version.
    pub fn is_streamed(&self) -> bool {
        self.stream.is_some()
    }

    /// Returns what a token must be bound to besides the table and the recipient; empty without properties and claims.
    pub fn token_scope(&self) -> Vec<u8> {
        let claims = &self.rules.arguments.claims;
        if self.epoch == 0 && claims.is_empty() {
            Vec::new()
        } else {
            serde_json::json!([self.epoch, claims]).to_string().into_bytes()
        }
    }

    /// The value of `current_date` in days since the epoch, if a filter uses it.
    pub fn day(&self) -> Option<i32> {
        self.rules.arguments.day
    }

    /// Returns the table for a read that began on [`Self::day`]. It can go on past one midnight, and is `None` after that.
    pub fn on_day(&self, day: Option<i32>) -> Option<Self> {
        let mut table = self.clone();
        if let Some(today) = self.day() {
            table.rules.arguments.day = Some(day.filter(|day| day.abs_diff(today) <= 1)?);
        }
        Some(table)
    }

    pub fn stream_epoch(&self) -> Epoch {
        self.stream.as_ref().map(|stream| stream.epoch).unwrap_or_default()
    }

    /// Prepares for listing the versions from `first` on, whose order may depend on filters that have been removed.
    pub fn list_from(&mut self, first: u64) {
        let last_filtered = self.stream.as_ref().and_then(|stream| stream.last_filtered);
        self.rules.needs_partitions = last_filtered >= Some(first);
    }

    /// Whether [`Self::list_from`] has changed how an Iceberg table's files are described.
    pub fn needs_partitions(&self) -> bool {
        self.rules.needs_partitions
    }

    /// Marks a query that begins at `start`, and that its client repeats to renew its URLs.
    pub fn expect_renewal(&mut self, reader: Reader, start: At) {
        self.renewal = Some((reader, start));
    }

    /// Hides the files that were deleted before a reader's grant. The versions of a pinned or delayed table may need
    /// them, so there each download is checked instead.
    pub fn limit_to_grant(&mut self, view: &ControlView, reader: Reader) -> Result<(), ReadError> {
        if !self.rules.promised.is_empty() && !self.is_held_back() {
            let granted_ms = view.granted_ms(reader.recipient, reader.share)?.unwrap_or(u64::MAX);
            // Nothing that old is retained, and recipients without a limit share their cached versions.
            let is_recent =
                granted_ms.saturating_add(view.history_window_ms()) > view.clock().running_time().0;
            self.rules.promised.deleted_after_ms = if is_recent { granted_ms } else { 0 };
        }
        Ok(())
    }
}
