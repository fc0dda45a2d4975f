//! Records which contents a key has held, so that a share can tell whether a table's file still has the bytes that a past
//! version listed. Neither table format has checksums of its files.
//!
//! The history is part of the version, so it is moved, replicated and backed up with it. A second table has a row for each
//! current or retained version whose key has held other bytes, which finds them without a scan of the table's files.
//! A third keeps the history of a shared table's deleted files, until their keys are written again or no version needs it.

use super::buckets::Bucket;
use super::{Step, Tx};
use crate::index::keys::{self, table};
use crate::index::limits::MAX_PAGE;
use crate::index::rows::scan_prefix;
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_proto::index::{Content, ObjectVersion};

/// Entries of one version. Four are enough to recognise a file that was overwritten twice and then restored.
const CONTENTS_MAX: usize = 4;
/// Delete markers that are skipped in search of the object that a key had before.
const MARKERS_MAX: usize = 8;

/// The history of a new version, which already has its commit order and its time.
pub(super) fn of_new(
    tx: &Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    object: &ObjectVersion,
    current: Option<&VersionRow>,
) -> Step<Vec<Content>> {
    let Some(before) = predecessor(tx, bucket, key, current)? else {
        return Ok(Vec::new());
    };
    let old = content_of(&before);
    let new = content_of(object);
    let mut contents = if before.contents.is_empty() { vec![old] } else { before.contents };
    let is_same = match old.crc64nvme.zip(new.crc64nvme) {
        Some((old, new)) => old == new,
        None => before.etag == object.etag,
    };
    if !is_same || old.size != new.size {
        contents.push(new);
    }
    if contents.len() > CONTENTS_MAX {
        contents.remove(1);
        (contents[0].size, contents[0].crc64nvme) = (None, None);
    }
    Ok(contents)
}

fn content_of(object: &ObjectVersion) -> Content {
    Content {
        since_order: object.commit_order,
        since_ms: object.modified_ms,
        size: Some(object.size),
        crc64nvme: object.has_crc64nvme.then_some(object.crc64nvme),
    }
}

/// Keeps the contents of an object that is deleted, if the command asks for that.
pub(super) fn keep_checksum(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    row: &VersionRow,
) -> Step<()> {
    if !tx.keeps_checksum || row.is_delete_marker() {
        return Ok(());
    }
    let object = row.full()?;
    let kept = ObjectVersion {
        commit_order: object.commit_order,
        modified_ms: object.modified_ms,
        removed_ms: tx.stamp_ms,
        size: object.size,
        etag: object.etag,
        crc64nvme: object.crc64nvme,
        has_crc64nvme: object.has_crc64nvme,
        contents: object.contents,
        ..ObjectVersion::default()
    };
    tx.put_raw(keys::checksum(bucket.id, key, kept.commit_order), VersionRow::encode(kept));
    Ok(())
}

/// Removes one page of the kept checksums whose rows have this prefix, and returns their number.
pub(super) fn forget_checksums(tx: &mut Tx<'_, '_>, prefix: &[u8]) -> Step<u64> {
    let page = scan_prefix(tx.rows(), prefix).take(MAX_PAGE);
    let page: Vec<Bytes> = page.map(|row| row.map(|(key, _)| key)).collect::<Result<_, _>>()?;
    for row_key in &page {
        tx.delete(row_key.to_vec());
    }
    Ok(page.len() as u64)
}

/// Finds the key's current object, or else the newest one of which the index has a record.
fn predecessor(
    tx: &Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    current: Option<&VersionRow>,
) -> Step<Option<ObjectVersion>> {
    if let Some(row) = current.filter(|row| !row.is_delete_marker()) {
        return Ok(Some(row.full()?));
    }
    let mut found = Vec::new();
    for (table, may_have) in [
        (table::OLDER, current.is_some()),
        (table::RETAINED, tx.retains),
        (table::CHECKSUM, tx.keeps_checksum),
        (table::RECOVERABLE, tx.keeps_checksum),
    ] {
        if may_have {
            found.extend(newest_object(tx, &keys::versions_in(table, bucket.id, key))?);
        }
    }
    Ok(found.into_iter().max_by_key(|object| object.commit_order))
}

fn newest_object(tx: &Tx<'_, '_>, prefix: &[u8]) -> Step<Option<ObjectVersion>> {
    for row in scan_prefix(tx.rows(), prefix).take(MARKERS_MAX + 1) {
        let (row_key, value) = row?;
        let row = VersionRow::parse(value, &row_key)?;
        if !row.is_delete_marker() {
            return Ok(Some(row.full()?));
        }
    }
    Ok(None)
}

/// Keeps the table of overwritten keys in step when a row changes. Only current and retained versions are in it.
pub(super) fn update_index(
    tx: &mut Tx<'_, '_>,
    row_key: &[u8],
    before: Option<&Bytes>,
    after: Option<&Bytes>,
) -> Step<()> {
    if !matches!(row_key.first(), Some(&(table::CURRENT | table::RETAINED))) {
        return Ok(());
    }
    let changes_in = |value: Option<&Bytes>| -> Step<Option<Vec<Content>>> {
        let Some(value) = value else { return Ok(None) };
        let contents = VersionRow::parse(value.clone(), row_key)?.summary()?.contents;
        Ok(Some(contents).filter(|contents| contents.len() > 1))
    };
    match changes_in(after)? {
        Some(contents) => {
            let value = VersionRow::encode(ObjectVersion { contents, ..ObjectVersion::default() });
            tx.put_raw(keys::overwritten(row_key), value);
        }
        None if changes_in(before)?.is_some() => tx.delete(keys::overwritten(row_key)),
        None => {}
    }
    Ok(())
}
