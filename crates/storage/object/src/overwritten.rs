//! The contents that keys have held. See [`crate::ObjectInfo::contents`].

use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::retained::{RetainedName, RetainedPage};
use futures::future::BoxFuture;
use lakeport_proto::index::{Precondition, command, query};

/// The precondition of a command that commits an object.
pub(crate) fn precondition_of_write(
    command: &mut command::Kind,
) -> Option<&mut Option<Precondition>> {
    match command {
        command::Kind::CommitVersion(c) => Some(&mut c.precondition),
        command::Kind::CompleteUpload(c) => Some(&mut c.precondition),
        command::Kind::CopyVersion(c) => Some(&mut c.precondition),
        _ => None,
    }
}

impl Engine {
    /// A page of the current and retained objects under a prefix whose keys have held other bytes. Only their keys and
    /// contents are set. Linearizable.
    pub fn list_overwritten<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        prefix: &'a str,
        after: Option<&'a RetainedName>,
    ) -> BoxFuture<'a, Result<RetainedPage, Error>> {
        self.list_by_version(query::Kind::ListOverwritten, bucket, prefix, after)
    }

    /// A page of the deleted objects whose checksums a bucket keeps. Linearizable.
    pub fn list_checksums<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        after: Option<&'a RetainedName>,
    ) -> BoxFuture<'a, Result<RetainedPage, Error>> {
        self.list_by_version(query::Kind::ListChecksums, bucket, "", after)
    }

    /// Removes the checksums of deleted objects. It is safe to repeat.
    pub async fn forget_checksums(
        &self,
        bucket: &BucketHandle,
        names: &[RetainedName],
    ) -> Result<(), Error> {
        self.release_all(bucket, names, true).await.map(drop)
    }
}
