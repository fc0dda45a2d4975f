//! Queries of a bucket over several groups. A group answers only for the keys that it owns.

use super::{bodies, encode, export, list_objects, list_uploads, list_versions, measure, missing};
use crate::ApplyError;
use crate::index::apply::load_group;
use crate::index::deleted_ranges::DeletedRanges;
use crate::index::folders::WatchedFolders;
use crate::index::hosted;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use crate::index::limits::{MOVE_PAGE_ROWS, RESERVATION_TTL_MS, SCAN_BUDGET_ROWS};
use crate::index::rows::{bucket_head, read_message, scan_prefix};
use bytes::Bytes;
use lakeport_kv::{Direction, LogPosition, RowIter, Rows};
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::list_range::Kind as Listing;
use lakeport_proto::index::query::Kind as QueryKind;
use lakeport_proto::index::range_query::Kind;
use lakeport_proto::index::{
    FolderState, HoldRelease, ListRange, RangePage, RangeQuery, RangeState, Reason, Reference,
    ReferencePage, ReleasePage, WatchFolder,
};
use lakeport_types::{IndexGroupId, WriteId};
use prost::Message;
use std::ops::Bound;

/// Whether this group owns all keys that a query asks about.
pub(super) fn is_owned(rows: &dyn Rows, query: &QueryKind) -> Result<bool, ApplyError> {
    let (bucket_id, prefix) = match query {
        QueryKind::Lookup(q) => return hosted::owns(rows, q.bucket_id, &q.key),
        QueryKind::LookupInView(q) => return hosted::owns(rows, q.bucket_id, &q.key),
        QueryKind::GetUpload(q) => return hosted::owns(rows, q.bucket_id, &q.key),
        QueryKind::ListParts(q) => return hosted::owns(rows, q.bucket_id, &q.key),
        QueryKind::LocateObjects(q) => {
            return Ok(hosted::read(rows, q.bucket_id)?.is_none_or(|hosted| {
                q.keys.iter().all(|key| hosted::span_of(&hosted, key.as_bytes()).is_some())
            }));
        }
        QueryKind::ListObjects(q) => (q.bucket_id, q.prefix.as_bytes()),
        QueryKind::ListVersions(q) => (q.bucket_id, q.prefix.as_bytes()),
        QueryKind::ListUploads(q) => (q.bucket_id, q.prefix.as_bytes()),
        _ => return Ok(true),
    };
    Ok(hosted::read(rows, bucket_id)?.is_none_or(|hosted| {
        hosted::covers(&hosted, prefix, &keys::prefix_end(prefix).unwrap_or_default())
    }))
}

pub(super) fn run(
    rows: &dyn Rows,
    deleted: &DeletedRanges,
    folders: &WatchedFolders,
    home: IndexGroupId,
    q: RangeQuery,
) -> Result<Vec<u8>, ApplyError> {
    let answer = match q.kind {
        Some(Kind::State(bucket_id)) => {
            let group = load_group(rows)?;
            AnswerKind::RangeState(RangeState {
                hosted: hosted::read(rows, bucket_id)?,
                last_order: group.last_order,
                last_stamp_ms: group.last_stamp_ms,
                n_range_commands: group.n_range_commands,
            })
        }
        Some(Kind::List(q)) => list(rows, deleted, q)?,
        Some(Kind::Folder(q)) => watch(rows, folders, &q)?,
        Some(Kind::Bodies(q)) => bodies::in_span(rows, home, &q)?,
        Some(Kind::Export(q)) => export::run(rows, home, &q)?,
        Some(Kind::Releases(_)) => AnswerKind::Releases(releases(rows)?),
        Some(Kind::Measure(q)) => measure::run(rows, q)?,
        Some(Kind::Write(id)) => {
            let row: Option<Reference> = match WriteId::from_bytes(&id) {
                Some(id) => read_message(rows, &keys::write(&id), "write row")?,
                None => None,
            };
            AnswerKind::References(ReferencePage {
                items: row.into_iter().collect(),
                ..ReferencePage::default()
            })
        }
        None => missing(Reason::InvalidCommand),
    };
    Ok(encode(answer))
}

fn watch(
    rows: &dyn Rows,
    folders: &WatchedFolders,
    q: &WatchFolder,
) -> Result<AnswerKind, ApplyError> {
    if bucket_head(rows, q.bucket_id)?.is_none() {
        return Ok(missing(Reason::NoSuchBucket));
    }
    let Some(end) = hosted::end_of_span(rows, q.bucket_id, &q.from)? else {
        return Ok(missing(Reason::StaleRange));
    };
    // Rows without a log, such as those of a backup, have no changes to tell of.
    let Some(position) = rows.log_position() else {
        return Ok(missing(Reason::InvalidCommand));
    };
    Ok(AnswerKind::Folder(FolderState { end, ..folders.watch(q.bucket_id, &q.folder, position) }))
}

fn list(rows: &dyn Rows, deleted: &DeletedRanges, q: ListRange) -> Result<AnswerKind, ApplyError> {
    let Some(listing) = q.kind else {
        return Ok(missing(Reason::InvalidCommand));
    };
    let bucket_id = match &listing {
        Listing::Objects(q) => q.bucket_id,
        Listing::Versions(q) => q.bucket_id,
        Listing::Uploads(q) => q.bucket_id,
    };
    let end = match hosted::read(rows, bucket_id)? {
        None => String::new(),
        Some(hosted) => match hosted::span_of(&hosted, &q.from) {
            Some(span) => span.end.clone(),
            None => return Ok(missing(Reason::StaleRange)),
        },
    };
    let clipped = Clipped { rows, start: &q.from, end: end.as_bytes() };
    let answer = match &listing {
        Listing::Objects(q) => list_objects::run(&clipped, deleted, q)?,
        Listing::Versions(q) => list_versions::run(&clipped, q)?,
        Listing::Uploads(q) => encode(list_uploads::run(&clipped, q)?),
    };
    Ok(AnswerKind::RangePage(RangePage { answer: answer.into(), end }))
}

/// Rows whose scans see only the object keys of one span. Every scan of a listing starts with a table and a bucket.
struct Clipped<'r> {
    rows: &'r dyn Rows,
    start: &'r [u8],
    /// Empty: no bound.
    end: &'r [u8],
}

impl Rows for Clipped<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, lakeport_kv::Error> {
        self.rows.get(key)
    }

    fn log_position(&self) -> Option<LogPosition> {
        self.rows.log_position()
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        let Bound::Included(first) = from else {
            return self.rows.scan(from, to, dir);
        };
        let head = first.get(..BUCKET_HEAD_LEN).unwrap_or(first);
        let start = [head, self.start].concat();
        let end = [head, self.end].concat();
        let to = match to {
            _ if self.end.is_empty() => to,
            Bound::Included(last) | Bound::Excluded(last) if last < &end[..] => to,
            _ => Bound::Excluded(&end[..]),
        };
        self.rows.scan(Bound::Included(first.max(&start[..])), to, dir)
    }
}

/// The first releases of the outbox, and the reservations among them that nobody will use any more.
fn releases(rows: &dyn Rows) -> Result<ReleasePage, ApplyError> {
    let now_ms = load_group(rows)?.last_stamp_ms;
    let mut page = ReleasePage::default();
    let mut n_held = 0;
    for row in scan_prefix(rows, &[table::OUTBOX]).take(SCAN_BUDGET_ROWS) {
        let (key, value) = row?;
        let row =
            HoldRelease::decode(value).map_err(|_| ApplyError::corrupt_row("outbox row", &key))?;
        // One that ends too late was dated by a wrong clock.
        let running = now_ms..now_ms.saturating_add(2 * RESERVATION_TTL_MS);
        if row.reserved_until_ms == 0 {
            n_held += row.held.len().max(1);
            page.due.push(row);
        } else if !running.contains(&row.reserved_until_ms) {
            page.expired.push(row.id);
        }
        if n_held + page.expired.len() >= MOVE_PAGE_ROWS {
            break;
        }
    }
    Ok(page)
}
