//! Versions that existed in another store before, and keep their id, time and ETag.

use super::buckets::Bucket;
use super::{Step, Stop, Tx, replica};
use crate::index::rows;
use crate::index::version_id::VersionId;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::{
    CommitVersion, ObjectVersion, Origin, Versioning, commit_shared, range_command,
};

const ETAG_BYTES_MAX: usize = 128;

/// The version that a command commits, also with a body of another group.
pub(super) fn commit_of(command: &Command) -> Option<&CommitVersion> {
    match command {
        Command::CommitVersion(c) => Some(c),
        Command::Range(range) => match range.kind.as_ref()? {
            range_command::Kind::Commit(shared) => match shared.kind.as_ref()? {
                commit_shared::Kind::Version(c) => Some(c),
                commit_shared::Kind::Part(_) => None,
            },
            _ => None,
        },
        _ => None,
    }
}

/// The validated origin of a command's version.
pub(super) fn of(tx: &mut Tx<'_, '_>, command: &Command) -> Step<Option<Origin>> {
    let origin = match command {
        Command::CompleteUpload(c) => c.origin.as_ref(),
        Command::DeleteObject(c) => c.origin.as_ref(),
        Command::ReplicateChange(c) => c.origin.as_ref(),
        other => commit_of(other).and_then(|c| c.origin.as_ref()),
    };
    let Some(origin) = origin else {
        return Ok(None);
    };
    if !matches!(origin.version_id.len(), 0 | 16) || origin.etag.len() > ETAG_BYTES_MAX {
        return Err(Stop::invalid("the origin has a malformed version id or ETag"));
    }
    if origin.session != 0 {
        replica::enter_session(tx, origin.session)?;
    }
    Ok(Some(origin.clone()))
}

/// Gives a new version the identity that it had. Returns the stored version that takes its place, if there is one.
pub(super) fn import(
    tx: &Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    origin: Origin,
    object: &mut ObjectVersion,
) -> Step<Option<ObjectVersion>> {
    if origin.modified_ms != 0 {
        object.modified_ms = origin.modified_ms;
    }
    if !origin.etag.is_empty() && !object.delete_marker {
        object.etag = origin.etag;
    }
    if origin.is_null_version || bucket.versioning == Versioning::Unversioned {
        object.is_null_version = true;
    } else if origin.version_id.is_empty() {
        return Ok(None);
    } else {
        object.is_null_version = false;
        object.imported_id = origin.version_id;
    }
    let Some((_, row)) = rows::version(tx.rows(), bucket.id, key, VersionId::of(object))? else {
        return Ok(None);
    };
    // A null version is replaced, unless it has a lock.
    let there = row.full()?;
    Ok((!there.is_null_version || there.lock.is_some()).then_some(there))
}
