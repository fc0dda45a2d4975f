//! Which versions of a bucket have bytes in some placement groups: for who writes them again elsewhere.

use super::parts;
use crate::ApplyError;
use crate::index::hosted;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use crate::index::limits::{MAX_INTERNAL_PAGE, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
use crate::index::rows::{read_message, scan_from};
use crate::index::version_id::VersionId;
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{
    BodyPage, ForeignHold, HostedRanges, ListBodies, ObjectVersion, Reference, StoredBody, Striped,
    body, part,
};
use lakeport_types::{IndexGroupId, WriteId};
use std::collections::BTreeSet;

pub(super) fn run(
    rows: &dyn Rows,
    home: IndexGroupId,
    q: &ListBodies,
) -> Result<AnswerKind, ApplyError> {
    let max = usize::try_from(q.max).unwrap_or(usize::MAX);
    let mut search = Search {
        rows,
        home,
        hosted: hosted::read(rows, q.bucket_id)?,
        groups: q.placement_groups.iter().copied().collect(),
        keys: &q.bucket_key_ids,
        page: BodyPage { has_searched_keys: !q.bucket_key_ids.is_empty(), ..BodyPage::default() },
        n_rows: 0,
        n_bytes: 0,
    };
    for table in [table::CURRENT, table::OLDER, table::RETAINED, table::RECOVERABLE] {
        let head = keys::of_bucket(table, q.bucket_id);
        let from = match q.after.first() {
            Some(last) if *last > table => continue,
            Some(last) if *last == table => [&q.after[..], &[0]].concat(),
            _ => head.clone(),
        };
        for row in scan_from(rows, &from, &head) {
            let (key, value) = row?;
            search.look_at(&key, &VersionRow::parse(value, &key)?)?;
            if search.is_full(max.clamp(1, MAX_INTERNAL_PAGE)) {
                search.page.next = key;
                return Ok(AnswerKind::Bodies(search.page));
            }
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

impl Search<'_> {
    fn is_full(&self, max: usize) -> bool {
        self.page.bodies.len() + self.page.encrypted.len() + self.page.foreign_sets.len() >= max
            || self.n_rows >= SCAN_BUDGET_ROWS
            || self.n_bytes >= SCAN_BUDGET_BYTES
    }

    fn look_at(&mut self, row_key: &[u8], row: &VersionRow) -> Result<(), ApplyError> {
        self.n_rows += 1;
        self.n_bytes += row.raw().len();
        if row.is_delete_marker() {
            return Ok(());
        }
        if let Some(hosted) = &self.hosted
            && hosted::span_of(hosted, object_key(row_key)?.as_bytes()).is_none()
        {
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
            let part = part?;
            self.n_rows += 1;
            let Some(part::Body::Striped(write)) = part.body else {
                continue;
            };
            if self.is_wanted(&write) {
                let of_part = StoredBody {
                    start: part.start,
                    part_number: part.number,
                    crc64nvme: part.crc64nvme,
                    has_crc64nvme: part.has_crc64nvme,
                    plaintext_size: if part.salt.is_empty() { 0 } else { part.size },
                    ..found.clone()
                };
                self.take(of_part, write)?;
            }
        }
        Ok(())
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
        _ => rest,
    };
    String::from_utf8(key.to_vec()).map_err(|_| corrupt())
}
