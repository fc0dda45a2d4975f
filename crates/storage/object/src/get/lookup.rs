use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::{DeleteMarker, Error};
use crate::object_info::version_id;
use lakeport_env::Mutant;
use lakeport_metadata::ranges::{refresh_flushed, set_home};
use lakeport_proto::index::{self, Reason, answer, query};
use lakeport_types::{ObjectKey, TimestampMs};
use std::time::Duration;

/// How long a lookup waits for a hint from the home group of a write.
const HOME_WAIT: Duration = Duration::from_millis(500);

impl Engine {
    /// The record of a version; of the one in the handle's view when none is named. Linearizable.
    pub(crate) async fn lookup(
        &self,
        bucket: &BucketHandle,
        key: &ObjectKey,
        version: Option<&str>,
    ) -> Result<index::ObjectVersion, Error> {
        let bucket_id = bucket.id.0;
        let name = key.as_str().to_owned();
        let ask = match Self::view_of(bucket).filter(|_| version.is_none()) {
            None => query::Kind::Lookup(index::Lookup {
                bucket_id,
                key: name,
                version_id: version.unwrap_or_default().to_owned(),
            }),
            view => query::Kind::LookupInView(index::LookupInView { bucket_id, key: name, view }),
        };
        let answer = self.query_key(bucket, key.as_str(), &ask).await;
        if answer.is_err() && Mutant::SilenceIsAbsence.is_on() {
            return Err(Error::NoSuchKey { marker: None });
        }
        let (group, answer) = answer?;
        match answer {
            answer::Kind::Object(record) if record.delete_marker => Err(Error::IsDeleteMarker {
                marker: DeleteMarker {
                    version_id: version_id(&record),
                    modified: TimestampMs(record.modified_ms),
                },
            }),
            answer::Kind::Object(mut record) => {
                match record.body.as_mut().and_then(|body| body.kind.as_mut()) {
                    // From here on, a part set without a home is in the home of the bucket.
                    Some(index::body::Kind::Multipart(parts)) if group != bucket.group => {
                        parts.home = Some(set_home(parts, group).0);
                    }
                    // Without this, a read rebuilds shards that were healed since their record moved.
                    Some(index::body::Kind::Striped(write)) if self.has_ranges(bucket) => {
                        let refresh = Box::pin(refresh_flushed(self.metadata(), group, write));
                        let _ = tokio::time::timeout(HOME_WAIT, refresh).await;
                    }
                    _ => {}
                }
                Ok(record)
            }
            answer::Kind::Missing(missing) => Err(Error::of_missing(&missing, bucket)),
            other => Err(Error::unexpected("Object", &other)),
        }
    }
}

impl Error {
    /// What "missing" means to a caller.
    pub(crate) fn of_missing(missing: &index::Missing, bucket: &BucketHandle) -> Self {
        let marker = DeleteMarker {
            version_id: missing.version_id.clone(),
            modified: TimestampMs(missing.modified_ms),
        };
        match missing.reason() {
            Reason::NoSuchKey => {
                Self::NoSuchKey { marker: missing.delete_marker.then_some(marker) }
            }
            Reason::MethodNotAllowed => Self::IsDeleteMarker { marker },
            reason => Self::of_refusal(
                &index::Refused { reason: reason.into(), detail: String::new() },
                bucket.name.as_str(),
            ),
        }
    }
}
