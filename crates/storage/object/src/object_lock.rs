//! Retention and legal holds of object versions. The index enforces them.

use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::object_info::ObjectInfo;
use futures::future::BoxFuture;
use lakeport_proto::index::{self, ObjectLock, command};
use lakeport_types::ObjectKey;

impl Engine {
    /// Whether Object Lock keeps a version from being deleted, by the cluster time.
    pub fn is_locked(&self, version: &ObjectInfo) -> bool {
        version
            .lock
            .is_some_and(|lock| self.metadata().clock().is_locked(&lock, version.modified.0))
    }

    /// Sets the legal hold of a version if `lock` has one, and otherwise its retention. Returns the
    /// version's ID. Fails with [`Error::Locked`] if that would weaken a retention that is in
    /// force.
    pub fn set_object_lock<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a ObjectKey,
        version: Option<&'a str>,
        lock: ObjectLock,
        bypass_governance: bool,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let make = |range_epoch| {
                command::Kind::SetObjectLock(index::SetObjectLock {
                    bucket_id: bucket.id.0,
                    range_epoch,
                    key: key.as_str().to_owned(),
                    version_id: version.unwrap_or_default().to_owned(),
                    lock: Some(lock),
                    bypass_governance,
                })
            };
            Ok(match self.commit(bucket, None, make).await? {
                index::outcome::Kind::Committed(done) if !done.version_id.is_empty() => {
                    done.version_id
                }
                _ => "null".to_owned(),
            })
        })
    }

    /// Refuses a write before its body is read, if the index would refuse its lock.
    pub(crate) async fn check_lock(
        &self,
        bucket: &BucketHandle,
        lock: Option<ObjectLock>,
    ) -> Result<(), Error> {
        let is_enabled = |bucket: &BucketHandle| bucket.settings.object_lock.is_some();
        if lock.is_none()
            || is_enabled(bucket)
            || is_enabled(&Box::pin(self.refresh_bucket(bucket)).await?)
        {
            Ok(())
        } else {
            Err(Error::LOCK_NOT_ENABLED)
        }
    }
}
