//! What a restore from a backup changes in the rows of an index group.

use super::apply::load_group;
use super::keys::{self, BUCKET_HEAD_LEN, table};
use super::rows::incarnation_rows;
use super::version_id::VersionId;
use super::version_row::VersionRow;
use crate::ApplyError;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::{BucketRow, LockConfiguration, ObjectLock, Versioning};
use prost::Message;

/// A key with its new value; `None` deletes the row.
type RowChange = (Vec<u8>, Option<Vec<u8>>);

/// Moves write epochs and commit orders past those that the store handed out after the backup: `skip` maps the last
/// value in the backup to one that was never used. All writes that were in flight are over.
pub fn restore_changes(
    rows: &dyn Rows,
    skip: impl Fn(u64) -> u64,
) -> Result<Vec<RowChange>, ApplyError> {
    let mut group = load_group(rows)?;
    group.next_epoch = skip(group.next_epoch);
    group.fence = group.next_epoch;
    group.last_order = skip(group.last_order);
    let ended = incarnation_rows(rows)?.into_iter();
    let ended = ended.map(|incarnation| (keys::incarnation(incarnation.incarnation), None));
    Ok(ended.chain([(keys::group(), Some(group.encode_to_vec()))]).collect())
}

/// A row of a backup that Object Lock concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoredRow<'a> {
    /// The bucket with this ID.
    Bucket(u64),
    /// A version of this key in the bucket with this ID.
    Version(u64, &'a [u8]),
}

impl<'a> RestoredRow<'a> {
    /// What the row under `key` is; `None` for any other row.
    pub fn of(key: &'a [u8]) -> Option<Self> {
        let bucket = u64::from_be_bytes(*key.get(1..)?.first_chunk()?);
        let rest = key.get(BUCKET_HEAD_LEN..)?;
        match *key.first()? {
            table::BUCKET => Some(Self::Bucket(bucket)),
            table::CURRENT => Some(Self::Version(bucket, rest)),
            table::OLDER => Some(Self::Version(bucket, keys::parse_older(rest)?.0)),
            _ => None,
        }
    }

    /// The name of a bucket, and its row with Object Lock and versioning enabled; `None` if they are already.
    pub fn enable_lock(key: &[u8], value: Bytes) -> Result<Option<(String, Bytes)>, ApplyError> {
        let mut row =
            BucketRow::decode(value).map_err(|_| ApplyError::corrupt_row("bucket", key))?;
        let settings = row.settings.get_or_insert_default();
        if settings.object_lock.is_some() {
            return Ok(None);
        }
        settings.object_lock = Some(LockConfiguration::default());
        settings.set_versioning(Versioning::Enabled);
        let value = row.encode_to_vec().into();
        Ok(Some((row.name, value)))
    }

    /// Gives `edit` the ID and the lock of a version. Returns the new row if the lock was changed.
    pub fn edit_lock(
        key: &[u8],
        value: Bytes,
        edit: impl FnOnce(&str, &mut ObjectLock),
    ) -> Result<Option<Bytes>, ApplyError> {
        let mut version = VersionRow::parse(value, key)?.full()?;
        let before = version.lock.unwrap_or_default();
        let mut lock = before;
        if !version.delete_marker {
            edit(&VersionId::of(&version).to_string(), &mut lock);
        }
        version.lock = Some(lock);
        Ok((lock != before).then(|| VersionRow::encode(version)))
    }
}
