//! What replication and events read: the change log, and versions by their commit order.

use super::{missing, parts, retained};
use crate::ApplyError;
use crate::index::apply::load_group;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use crate::index::limits::{MAX_FOUND_VERSIONS, MAX_PAGE, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
use crate::index::rows::{self, scan_from};
use crate::index::version_row::VersionRow;
use crate::index::{class_of, hosted, queues};
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{
    Change, ChangePage, FoundVersion, FoundVersions, GetVersions, ListRetained, PartPage,
    ReadChanges, Reason, ScanVersions, ScannedVersions, VersionClass, VersionName, body,
};
use lakeport_types::IndexGroupId;
use prost::Message;

pub(super) fn read(rows: &dyn Rows, q: ReadChanges) -> Result<AnswerKind, ApplyError> {
    let group = load_group(rows)?;
    let log = group.log.unwrap_or_default();
    let after = q.after.max(log.trimmed);
    let mut changes = Vec::new();
    let mut queued = Vec::new();
    let mut bytes = 0;
    if let Some(from) = q.queue {
        queued = queues::read(rows, &from, MAX_PAGE.min(q.max as usize))?;
    } else if after < log.last && q.max > 0 {
        for row in scan_from(rows, &keys::change(after + 1), &[table::CHANGE])
            .take(MAX_PAGE.min(q.max as usize))
        {
            let (key, value) = row?;
            if bytes >= queues::PAGE_BYTES_MAX {
                break;
            }
            bytes += value.len();
            changes.push(
                Change::decode(value)
                    .map_err(|_| ApplyError::corrupt_row("change log row", &key))?,
            );
        }
    }
    Ok(AnswerKind::Changes(ChangePage {
        changes,
        log: Some(log),
        cursors: rows::cursors(rows)?,
        last_order: group.last_order,
        role: group.role,
        queues: queues::lengths(rows)?,
        queued,
        runs: rows::run_marks(rows)?,
    }))
}

/// A group that no longer owns a key still has the removed versions that are not replicated yet.
pub(super) fn get(
    rows: &dyn Rows,
    home: IndexGroupId,
    q: &GetVersions,
) -> Result<AnswerKind, ApplyError> {
    if q.versions.len() > MAX_FOUND_VERSIONS {
        return Ok(missing(Reason::InvalidCommand));
    }
    let hosted = hosted::read(rows, q.bucket_id)?;
    let mut versions = Vec::with_capacity(q.versions.len());
    for VersionName { key, commit_order } in &q.versions {
        let is_owned =
            hosted.as_ref().is_none_or(|hosted| hosted::span_of(hosted, key.as_bytes()).is_some());
        let live = rows::version_of_order(rows, q.bucket_id, key, *commit_order)?;
        let row = match live.filter(|_| is_owned) {
            _ if q.retained => {
                rows::retained(rows, q.bucket_id, key, *commit_order)?.filter(|_| is_owned)
            }
            Some((_, row)) => Some(row),
            None => rows::unreplicated(rows, q.bucket_id, key, *commit_order)?,
        };
        let mut object = row.map(|row| row.full()).transpose()?;
        match object.as_mut().and_then(|object| object.body.as_mut()?.kind.as_mut()) {
            Some(body::Kind::Multipart(set)) => set.home = set.home.or(Some(home.0)),
            Some(body::Kind::Striped(write)) => super::lookup::refresh_striped(rows, write)?,
            _ => {}
        }
        versions.push(FoundVersion {
            removed_order: object
                .as_mut()
                .map_or(0, |object| std::mem::take(&mut object.removed_order)),
            object,
            is_owned,
        });
    }
    Ok(AnswerKind::FoundVersions(FoundVersions { versions }))
}

pub(super) fn adopted_parts(rows: &dyn Rows, upload_id: &[u8]) -> Result<AnswerKind, ApplyError> {
    let mut parts: Vec<_> = parts::adopted(rows, upload_id).collect::<Result<_, _>>()?;
    for part in &mut parts {
        if let Some(lakeport_proto::index::part::Body::Striped(write)) = &mut part.body {
            super::lookup::refresh_striped(rows, write)?;
        }
    }
    Ok(AnswerKind::Parts(PartPage { parts, ..PartPage::default() }))
}

/// One page, within the owned span that contains its first key.
pub(super) fn scan(rows: &dyn Rows, q: &ScanVersions) -> Result<AnswerKind, ApplyError> {
    if q.class() == VersionClass::Retained {
        return scan_retained(rows, q);
    }
    let from = q.from.clone().unwrap_or_default();
    let Some(end) = hosted::end_of_span(rows, q.bucket_id, &from.key)? else {
        return Ok(missing(Reason::StaleRange));
    };
    let name = |key: &str, commit_order| VersionName { key: key.to_owned(), commit_order };
    let mut page =
        ScannedVersions { versions: Vec::new(), next: (!end.is_empty()).then(|| name(&end, 0)) };
    let has_older = rows::any_with_prefix(rows, &keys::of_bucket(table::OLDER, q.bucket_id))?;
    let mut n_rows = 0;
    let mut bytes = 0;
    'keys: for row in scan_from(
        rows,
        &keys::current(q.bucket_id, &from.key),
        &keys::of_bucket(table::CURRENT, q.bucket_id),
    ) {
        let (row_key, value) = row?;
        let key = std::str::from_utf8(&row_key[BUCKET_HEAD_LEN..])
            .map_err(|_| ApplyError::corrupt_row("version row", &row_key))?;
        if !end.is_empty() && key >= end.as_str() {
            break;
        }
        let below = Some(from.commit_order).filter(|order| *order > 0 && key == from.key);
        let highest = below.map_or(u64::MAX, |order| order - 1);
        let can_match =
            (class_of(key, false) == VersionClass::Pointer) == (q.class() == VersionClass::Pointer);
        let older = (has_older && can_match).then(|| {
            scan_from(
                rows,
                &keys::older(q.bucket_id, key, highest),
                &keys::older_of(q.bucket_id, key),
            )
        });
        for version in
            std::iter::once(Ok((row_key.clone(), value))).chain(older.into_iter().flatten())
        {
            let (row_key, value) = version?;
            (n_rows, bytes) = (n_rows + 1, bytes + value.len());
            let version = VersionRow::parse(value, &row_key)?.summary()?;
            if version.commit_order > highest {
                continue;
            }
            if class_of(key, version.delete_marker) == q.class() {
                page.versions.push(name(key, version.commit_order));
            }
            if page.versions.len() == MAX_PAGE
                || n_rows >= SCAN_BUDGET_ROWS
                || bytes >= SCAN_BUDGET_BYTES
            {
                page.next = Some(name(key, version.commit_order));
                break 'keys;
            }
        }
    }
    Ok(AnswerKind::ScannedVersions(page))
}

fn scan_retained(rows: &dyn Rows, q: &ScanVersions) -> Result<AnswerKind, ApplyError> {
    let ask = ListRetained { bucket_id: q.bucket_id, prefix: String::new(), from: q.from.clone() };
    let page = match retained::list(rows, &ask)? {
        AnswerKind::RetainedPage(page) => page,
        other => return Ok(other),
    };
    let versions = page.versions.into_iter().map(|listed| VersionName {
        key: listed.key,
        commit_order: listed.object.unwrap_or_default().commit_order,
    });
    Ok(AnswerKind::ScannedVersions(ScannedVersions {
        versions: versions.collect(),
        next: page.next,
    }))
}
