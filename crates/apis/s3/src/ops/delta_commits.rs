//! A commit of a shared Delta table is written once, also by a writer that sends no condition.
//!
//! Such a writer checks that a version is free and uploads it moments later, so it can only collide with a young commit. The copy of
//! a rebuilt table is recognised by also replacing the commits before it.

use crate::api::Operations;
use crate::convert::names;
use crate::error::{from_engine, from_protected};
use lakeport_metadata::Freshness;
use lakeport_metadata::index::commit_of_file;
use lakeport_object::{BucketHandle, Error, GetRequest};
use lakeport_settings::DELTA_COMMIT_GUARD;
use lakeport_table_read::commit_path;
use lakeport_types::TimestampMs;
use s3s::{S3Error, S3ErrorCode, S3Result};
use std::time::Duration;

/// A tool that copies files side by side gets this long to replace version 0.
const COPY_SKEW: Duration = Duration::from_secs(1);

/// What a write must respect.
#[derive(Default)]
pub(super) struct CommitRules {
    /// Whether it is refused if the commit exists with other content.
    pub(super) keeps_content: bool,
    /// Whether the same content keeps its time, which is that of the version.
    pub(super) keeps_time: bool,
}

impl CommitRules {
    pub(super) async fn of(api: &Operations, bucket: &BucketHandle, key: &str) -> S3Result<Self> {
        let Some((folder, version)) = commit_of_file(key) else { return Ok(Self::default()) };
        if !api
            .protection
            .is_shared(bucket.name.as_str(), folder.trim_end_matches('/'))
            .await
            .map_err(from_protected)?
        {
            return Ok(Self::default());
        }
        let view = api
            .gateway
            .metadata()
            .control(Freshness::Confirmed)
            .await
            .map_err(|error| from_engine(error.into()))?;
        let guard = DELTA_COMMIT_GUARD.get(&view);
        drop(view);
        let keeps_content = match guard {
            Some(guard) => Log { api, bucket, folder }.may_be_race(version, guard).await?,
            None => false,
        };
        Ok(Self { keeps_content, keeps_time: true })
    }
}

struct Log<'a> {
    api: &'a Operations,
    bucket: &'a BucketHandle,
    folder: &'a str,
}

impl Log<'_> {
    async fn time_of(&self, version: u64) -> S3Result<Option<TimestampMs>> {
        let key = names::key(&format!("{}{}", self.folder, commit_path(version)))?;
        match self.api.engine.head(&GetRequest::new(self.bucket, key)).await {
            Err(Error::NoSuchKey { .. }) => Ok(None),
            found => Ok(Some(found.map_err(from_engine)?.info.modified)),
        }
    }

    async fn may_be_race(&self, version: u64, guard: Duration) -> S3Result<bool> {
        let Some(written) = self.time_of(version).await? else { return Ok(true) };
        let age =
            Duration::from_millis(self.api.gateway.clock().wall().0.saturating_sub(written.0));
        if version == 0 || age > guard {
            return Ok(false);
        }
        for pause in [Duration::ZERO, COPY_SKEW] {
            tokio::time::sleep(pause).await;
            if self.time_of(0).await?.max(self.time_of(version - 1).await?) > Some(written) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

pub(super) fn refusal() -> S3Error {
    S3Error::with_message(
        S3ErrorCode::PreconditionFailed,
        "Another writer has just committed this version of a shared Delta table: repeat the transaction. To replace the commit on \
         purpose, delete it first, or run: lakeport admin config set ALIAS s3.delta_commit_guard off",
    )
}
