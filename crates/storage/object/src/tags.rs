use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::object_info::version_id;
use crate::object_meta::{from_tags, to_tags};
use crate::put::committed;
use futures::future::BoxFuture;
use lakeport_proto::index::{self, command};
use lakeport_types::ObjectKey;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectTags {
    pub version_id: String,
    pub tags: Vec<(String, String)>,
}

impl Engine {
    /// Reads the tags of a version; of the current one when none is named. Linearizable.
    pub fn tags<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a ObjectKey,
        version: Option<&'a str>,
    ) -> BoxFuture<'a, Result<ObjectTags, Error>> {
        Box::pin(async move {
            let record = self.lookup(bucket, key, version).await?;
            Ok(ObjectTags { version_id: version_id(&record), tags: from_tags(record.tags) })
        })
    }

    /// Sets all tags of a version; none removes them. Returns the version's id.
    ///
    /// # Durability
    /// When `Ok`, the change is committed.
    pub fn set_tags<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a ObjectKey,
        version: Option<&'a str>,
        tags: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let make = |range_epoch| {
                command::Kind::SetTags(index::SetTags {
                    bucket_id: bucket.id.0,
                    range_epoch,
                    key: key.as_str().to_owned(),
                    version_id: version.unwrap_or_default().to_owned(),
                    tags: to_tags(tags),
                })
            };
            let done = committed(self.commit(bucket, None, make).await?)?;
            Ok(done.version_id)
        })
    }
}
