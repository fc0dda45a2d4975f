//! Pages of the rows of a range that is moving: first all of them, then those that changed meanwhile.

use super::lookup::refresh_striped;
use super::missing;
use crate::ApplyError;
use crate::index::apply::load_group;
use crate::index::hosted;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use crate::index::limits::{MOVE_PAGE_BYTES, MOVE_PAGE_ROWS, SCAN_BUDGET_ROWS};
use crate::index::moved_rows::{self, RowKind};
use crate::index::rows::{scan_from, scan_prefix};
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{
    ExportRows, ExportedRows, KeySpan, MovedRow, Reason, TransferPhase, body,
};
use lakeport_types::IndexGroupId;

pub(super) fn run(
    rows: &dyn Rows,
    home: IndexGroupId,
    q: &ExportRows,
) -> Result<AnswerKind, ApplyError> {
    let hosted = hosted::read(rows, q.bucket_id)?.unwrap_or_default();
    let phases = [TransferPhase::Exporting, TransferPhase::Frozen];
    let Some(transfer) = hosted::transfer(&hosted, q.move_id, &phases) else {
        return Ok(missing(Reason::StaleRange));
    };
    let mut export = Export {
        rows,
        home,
        bytes: 0,
        page: ExportedRows {
            last_mark: load_group(rows)?.last_mark,
            is_frozen: transfer.phase() == TransferPhase::Frozen,
            ..ExportedRows::default()
        },
    };
    let next = if q.dirty {
        export.dirty(q.bucket_id)?
    } else {
        export.scan(q, &transfer.span.clone().unwrap_or_default())?
    };
    export.page.next = next;
    Ok(AnswerKind::Exported(export.page))
}

struct Export<'r> {
    rows: &'r dyn Rows,
    home: IndexGroupId,
    bytes: usize,
    page: ExportedRows,
}

impl Export<'_> {
    fn is_full(&self) -> bool {
        self.page.rows.len().max(self.page.marks.len()) >= MOVE_PAGE_ROWS
            || self.bytes >= MOVE_PAGE_BYTES
    }

    /// Returns the first row that is not in the page.
    fn scan(&mut self, q: &ExportRows, span: &KeySpan) -> Result<Bytes, ApplyError> {
        let rows = self.rows;
        for row in moved_rows::of_span(rows, q.bucket_id, span, &q.from) {
            let (key, value) = row?;
            if self.is_full() {
                return Ok(key.into());
            }
            self.push(&key, Some(value))?;
        }
        let head = [table::REMEMBERED];
        for (n, row) in scan_from(rows, std::cmp::max(&q.from[..], &head[..]), &head).enumerate() {
            let (key, value) = row?;
            if self.is_full() || n == SCAN_BUDGET_ROWS {
                return Ok(key);
            }
            if moved_rows::moves_with(&key, Some(&value), q.bucket_id, span)? {
                self.push(&key, Some(value))?;
            }
        }
        Ok(Bytes::new())
    }

    /// Returns the first mark that is not in the page.
    fn dirty(&mut self, bucket_id: u64) -> Result<Bytes, ApplyError> {
        let rows = self.rows;
        for mark in scan_prefix(rows, &keys::of_bucket(table::DIRTY, bucket_id)) {
            let key = mark?.0.slice(BUCKET_HEAD_LEN..);
            if self.is_full() {
                return Ok(key);
            }
            let kind = RowKind::of(&key)?;
            let value = rows.get(&kind.stored_key(&key))?;
            match kind {
                RowKind::Remembered(_) if value.is_none() => {}
                // A part never travels without its upload, and those of an upload that is over stay here.
                RowKind::Part(upload, ..) => {
                    let row = rows.get(upload)?;
                    let is_live = row.is_some();
                    if !self.page.marks.last().is_some_and(|last| last.starts_with(upload)) {
                        self.push(upload, row)?;
                    }
                    if is_live {
                        self.push(&key, value)?;
                    }
                }
                _ => self.push(&key, value)?,
            }
            self.bytes += key.len();
            self.page.marks.push(key);
        }
        Ok(Bytes::new())
    }

    fn push(&mut self, key: &[u8], value: Option<Bytes>) -> Result<(), ApplyError> {
        let value = match (RowKind::of(key)?, value) {
            (RowKind::Version, Some(value)) => Some(self.portable(key, value)?),
            (_, value) => value,
        };
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        let key = Bytes::copy_from_slice(key);
        self.page.rows.push(MovedRow { key, value });
        Ok(())
    }

    /// A version's row with what only this group knows: that its parts are here, or which shards were healed.
    fn portable(&self, key: &[u8], value: Bytes) -> Result<Bytes, ApplyError> {
        let mut version = VersionRow::parse(value.clone(), key)?.full()?;
        match version.body.as_mut().and_then(|body| body.kind.as_mut()) {
            Some(body::Kind::Multipart(set)) => set.home = set.home.or(Some(self.home.0)),
            Some(body::Kind::Striped(write)) => refresh_striped(self.rows, write)?,
            Some(body::Kind::Inline(_)) | None => return Ok(value),
        }
        Ok(VersionRow::encode(version))
    }
}
