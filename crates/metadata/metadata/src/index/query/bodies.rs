//! Which versions of a bucket have bytes in some placement groups: for who writes them again elsewhere.

use super::{missing, parts};
use crate::ApplyError;
use crate::index::hosted;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use crate::index::limits::{MAX_INTERNAL_PAGE, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
use crate::index::rows::{read_message, scan_from, scan_prefix};
use crate::index::version_id::VersionId;
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{
    BodyPage, ForeignHold, HostedRanges, KeySpan, ListBodies, ObjectVersion, Part, Reason,
    Reference, StoredBody, Striped, Upload, body, part,
};
use lakeport_types::{IndexGroupId, WriteId};
use prost::Message;
use std::collections::BTreeSet;

/// The tables of versions, in key order.
const TABLES: [u8; 4] = [table::CURRENT, table::OLDER, table::RETAINED, table::RECOVERABLE];

pub(super) fn run(
    rows: &dyn Rows,
    home: IndexGroupId,
    q: &ListBodies,
) -> Result<AnswerKind, ApplyError> {
    let max = usize::try_from(q.max).unwrap_or(usize::MAX);
    let mut search = Search::new(rows, home, q)?;
    let pending = [table::UPLOAD, table::UNREPLICATED].into_iter().filter(|_| q.with_pending);
    for table in TABLES.into_iter().chain(pending) {
        let head = keys::of_bucket(table, q.bucket_id);
        let from = match q.after.first() {
            Some(last) if *last > table => continue,
            Some(last) if *last == table => [&q.after[..], &[0]].concat(),
            _ => head.clone(),
        };
        for row in scan_from(rows, &from, &head) {
            let (key, value) = row?;
            match table {
                table::UPLOAD => search.look_at_upload(&key, value)?,
                _ => search.look_at(&key, &VersionRow::parse(value, &key)?)?,
            }
            if search.is_full(max.clamp(1, MAX_INTERNAL_PAGE)) {
                search.page.next = key;
                return Ok(AnswerKind::Bodies(search.page));
            }
        }
    }
    Ok(AnswerKind::Bodies(search.page))
}

/// The object key at a position of [`in_span`], whose owner has the next page.
pub(crate) fn key_at_position(position: &[u8]) -> &[u8] {
    let rest = position.get(1..).unwrap_or_default();
    rest.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// As [`run`], but the page ends with the span that this group owns. A position is the least row key of the next page
/// without its bucket ID. It means the same in every group, so moves between pages neither hide nor repeat a row.
pub(super) fn in_span(
    rows: &dyn Rows,
    home: IndexGroupId,
    q: &ListBodies,
) -> Result<AnswerKind, ApplyError> {
    let max = usize::try_from(q.max).unwrap_or(usize::MAX).clamp(1, MAX_INTERNAL_PAGE);
    let mut search = Search::new(rows, home, q)?;
    let span = match &search.hosted {
        Some(hosted) => hosted::span_of(hosted, key_at_position(&q.after)).cloned(),
        None => Some(KeySpan::default()),
    };
    let Some(span) = span else {
        return Ok(missing(Reason::StaleRange));
    };
    let first = q.after.first().copied().unwrap_or(table::CURRENT);
    let end = span.end.as_bytes();
    'tables: for table in TABLES.into_iter().filter(|table| *table >= first) {
        if table != first && !span.start.is_empty() {
            search.page.next = vec![table].into();
            break;
        }
        let head = keys::of_bucket(table, q.bucket_id);
        let start = q.after.get(1..).filter(|_| table == first).unwrap_or_default();
        let from = [&head[..], start].concat();
        for row in scan_from(rows, &from, &head) {
            let (key, value) = row?;
            let rest = &key[BUCKET_HEAD_LEN..];
            if !end.is_empty() && rest >= end {
                break;
            }
            search.look_at(&key, &VersionRow::parse(value, &key)?)?;
            if search.is_full(max) {
                search.page.next = [&[table][..], rest, &[0]].concat().into();
                break 'tables;
            }
        }
        if !end.is_empty() {
            search.page.next = [&[table][..], end].concat().into();
            break;
        }
    }
    Ok(AnswerKind::Bodies(search.page))
}

struct Search<'r> {
    rows: &'r dyn Rows,
    home: IndexGroupId,
    hosted: Option<HostedRanges>,
    groups: BTreeSet<u32>,
    keys: &'r [Bytes],
    page: BodyPage,
    n_rows: usize,
    n_bytes: usize,
}

impl<'r> Search<'r> {
    fn new(rows: &'r dyn Rows, home: IndexGroupId, q: &'r ListBodies) -> Result<Self, ApplyError> {
        Ok(Self {
            rows,
            home,
            hosted: hosted::read(rows, q.bucket_id)?,
            groups: q.placement_groups.iter().copied().collect(),
            keys: &q.bucket_key_ids,
            page: BodyPage {
                has_searched_keys: !q.bucket_key_ids.is_empty(),
                ..BodyPage::default()
            },
            n_rows: 0,
            n_bytes: 0,
        })
    }

    fn is_full(&self, max: usize) -> bool {
        self.page.bodies.len() + self.page.encrypted.len() + self.page.foreign_sets.len() >= max
            || self.n_rows >= SCAN_BUDGET_ROWS
            || self.n_bytes >= SCAN_BUDGET_BYTES
    }

    /// An unreplicated version stays in its group when its range moves.
    fn owns(&self, row_key: &[u8]) -> Result<bool, ApplyError> {
        match &self.hosted {
            Some(hosted) if row_key.first() != Some(&table::UNREPLICATED) => {
                Ok(hosted::span_of(hosted, object_key(row_key)?.as_bytes()).is_some())
            }
            _ => Ok(true),
        }
    }

    fn look_at_upload(&mut self, row_key: &[u8], value: Bytes) -> Result<(), ApplyError> {
        self.n_rows += 1;
        self.n_bytes += value.len();
        if !self.owns(row_key)? {
            return Ok(());
        }
        let corrupt = || ApplyError::corrupt_row("upload row", row_key);
        let (_, id) =
            row_key.get(BUCKET_HEAD_LEN..).and_then(keys::parse_upload).ok_or_else(corrupt)?;
        let upload = Upload::decode(value).map_err(|_| corrupt())?;
        let found = StoredBody {
            key: object_key(row_key)?,
            storage_class: upload.object.unwrap_or_default().storage_class,
            upload_id: Bytes::copy_from_slice(&id),
            ..StoredBody::default()
        };
        for row in scan_prefix(self.rows, &keys::parts_of(&id)) {
            let (key, value) = row?;
            let part =
                Part::decode(value).map_err(|_| ApplyError::corrupt_row("part row", &key))?;
            self.look_at_part(&found, part)?;
        }
        Ok(())
    }

    fn look_at(&mut self, row_key: &[u8], row: &VersionRow) -> Result<(), ApplyError> {
        self.n_rows += 1;
        self.n_bytes += row.raw().len();
        if row.is_delete_marker() {
            return Ok(());
        }
        if !self.owns(row_key)? {
            return Ok(());
        }
        self.page.n_objects +=
            u64::from(matches!(row_key.first(), Some(&(table::CURRENT | table::OLDER))));
        if !self.keys.is_empty()
            && let Some(encryption) = row.rest()?.encryption
            && self.keys.contains(&encryption.bucket_key_id)
        {
            self.page.encrypted.push(of_version(row_key, &row.full()?)?);
        }
        match row.body()?.and_then(|body| body.kind) {
            Some(body::Kind::Striped(write)) if self.is_wanted(&write) => {
                let found = of_version(row_key, &row.full()?)?;
                self.take(found, write)
            }
            Some(body::Kind::Multipart(set)) => {
                let found = of_version(row_key, &row.full()?)?;
                if set.home.is_none_or(|home| home == self.home.0) {
                    return self.look_at_parts(&found, &set.upload_id);
                }
                if !self.groups.is_empty() {
                    let part_set = Some(set);
                    self.page.foreign_sets.push(StoredBody { part_set, ..found });
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn look_at_parts(&mut self, found: &StoredBody, set: &[u8]) -> Result<(), ApplyError> {
        for part in parts::adopted(self.rows, set) {
            self.look_at_part(found, part?)?;
        }
        Ok(())
    }

    fn look_at_part(&mut self, found: &StoredBody, part: Part) -> Result<(), ApplyError> {
        self.n_rows += 1;
        match part.body {
            Some(part::Body::Striped(write)) if self.is_wanted(&write) => {
                let of_part = StoredBody {
                    start: part.start,
                    part_number: part.number,
                    crc64nvme: part.crc64nvme,
                    has_crc64nvme: part.has_crc64nvme,
                    plaintext_size: if part.salt.is_empty() { 0 } else { part.size },
                    ..found.clone()
                };
                self.take(of_part, write)
            }
            _ => Ok(()),
        }
    }

    fn is_wanted(&self, write: &Striped) -> bool {
        self.groups.contains(&write.placement_group)
    }

    fn take(&mut self, found: StoredBody, write: Striped) -> Result<(), ApplyError> {
        let id = WriteId::from_bytes(&write.write_id)
            .ok_or_else(|| ApplyError::corrupt_message("stored write id"))?;
        let n_holders = if id.group == self.home {
            let row: Option<Reference> = read_message(self.rows, &keys::write(&id), "write row")?;
            row.map_or(0, |row| row.n_holders)
        } else {
            let key = keys::foreign(&write.write_id);
            let row: Option<ForeignHold> = read_message(self.rows, &key, "foreign hold")?;
            row.map_or(0, |row| row.n_holders)
        };
        self.page.bodies.push(StoredBody { write: Some(write), n_holders, ..found });
        Ok(())
    }
}

/// What is told of a version with each of its bodies.
fn of_version(row: &[u8], object: &ObjectVersion) -> Result<StoredBody, ApplyError> {
    Ok(StoredBody {
        key: object_key(row)?,
        version_id: VersionId::of(object).to_string(),
        commit_order: object.commit_order,
        is_retained: object.removed_ms != 0,
        is_recoverable: row.first() == Some(&table::RECOVERABLE),
        is_unreplicated: row.first() == Some(&table::UNREPLICATED),
        storage_class: object.storage_class.clone(),
        crc64nvme: object.crc64nvme,
        has_crc64nvme: object.has_crc64nvme,
        plaintext_size: object.encryption.as_ref().map_or(0, |_| object.size),
        ..StoredBody::default()
    })
}

fn object_key(row: &[u8]) -> Result<String, ApplyError> {
    let corrupt = || ApplyError::corrupt_row("version row", row);
    let rest = row.get(BUCKET_HEAD_LEN..).ok_or_else(corrupt)?;
    let key = match row.first() {
        Some(&(table::OLDER | table::RETAINED | table::RECOVERABLE)) => {
            keys::parse_older(rest).ok_or_else(corrupt)?.0
        }
        Some(&table::UPLOAD) => keys::parse_upload(rest).ok_or_else(corrupt)?.0,
        // The commit order comes first.
        Some(&table::UNREPLICATED) => rest.get(size_of::<u64>()..).ok_or_else(corrupt)?,
        _ => rest,
    };
    String::from_utf8(key.to_vec()).map_err(|_| corrupt())
}
