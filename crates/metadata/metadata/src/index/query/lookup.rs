use super::{missing, missing_in, view};
use crate::ApplyError;
use crate::index::keys;
use crate::index::rows::{self, read_message};
use crate::index::version_id::VersionId;
use crate::index::version_row::VersionRow;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{
    Lookup, LookupInView, Missing, ObjectVersion, Reason, Reference, Striped, body,
};
use lakeport_types::WriteId;

/// One version of a key with its body: the newest, or the one named.
pub(super) fn run(rows: &dyn Rows, q: &Lookup) -> Result<AnswerKind, ApplyError> {
    let (found, not_there) = if q.version_id.is_empty() {
        (rows::current(rows, q.bucket_id, &q.key)?, Reason::NoSuchKey)
    } else {
        let found = match VersionId::parse(&q.version_id) {
            Some(id) => rows::version(rows, q.bucket_id, &q.key, id)?,
            None => None,
        };
        (found.map(|(_, row)| row), Reason::NoSuchVersion)
    };
    let Some(row) = found else {
        return missing_in(rows, q.bucket_id, not_there);
    };
    if row.is_delete_marker() {
        return delete_marker(&row, q);
    }
    let mut object = row.full()?;
    refresh_flushed(rows, &mut object)?;
    Ok(AnswerKind::Object(object))
}

/// The object of a key that a view selects, with its body.
pub(super) fn in_view(rows: &dyn Rows, q: &LookupInView) -> Result<AnswerKind, ApplyError> {
    let Some(row) = view::find(rows, q.bucket_id, &q.key, q.view.unwrap_or_default())? else {
        return missing_in(rows, q.bucket_id, Reason::NoSuchKey);
    };
    let mut object = row.full()?;
    refresh_flushed(rows, &mut object)?;
    Ok(AnswerKind::Object(object))
}

/// A delete marker is absent as a key, and is no object when it is named.
fn delete_marker(row: &VersionRow, q: &Lookup) -> Result<AnswerKind, ApplyError> {
    let marker = row.summary()?;
    let reason = if q.version_id.is_empty() { Reason::NoSuchKey } else { Reason::MethodNotAllowed };
    let mut answer = missing(reason);
    if let AnswerKind::Missing(missing) = &mut answer {
        *missing = Missing {
            delete_marker: true,
            version_id: VersionId::of(&marker).to_string(),
            modified_ms: marker.modified_ms,
            ..missing.clone()
        };
    }
    Ok(answer)
}

/// A body committed with missing shards tells which of its shards are there today. One that had none at its
/// commit needs no second read.
fn refresh_flushed(rows: &dyn Rows, object: &mut ObjectVersion) -> Result<(), ApplyError> {
    let Some(body::Kind::Striped(striped)) = object.body.as_mut().and_then(|b| b.kind.as_mut())
    else {
        return Ok(());
    };
    refresh_striped(rows, striped)
}

/// As [`refresh_flushed`], of the body itself.
pub(super) fn refresh_striped(rows: &dyn Rows, striped: &mut Striped) -> Result<(), ApplyError> {
    let width = striped.data.saturating_add(striped.parity);
    if striped.flushed.count_ones() == width {
        return Ok(());
    }
    let id = WriteId::from_bytes(&striped.write_id)
        .ok_or_else(|| ApplyError::corrupt_message("stored write id"))?;
    let row: Option<Reference> = read_message(rows, &keys::write(&id), "write row")?;
    if let Some(today) = row.and_then(|row| row.write) {
        striped.flushed = today.flushed;
    }
    Ok(())
}
