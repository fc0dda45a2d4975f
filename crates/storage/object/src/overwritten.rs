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
}
