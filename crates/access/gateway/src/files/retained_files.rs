//! Reads the files of a shared table for a recipient, including those that were deleted or replaced after they were promised.

use crate::files::grant::Grant;
use crate::gateway::Gateway;
use async_trait::async_trait;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_object::{
    BucketHandle, Engine, Error, GetAnswer, GetRequest, HeadAnswer, ObjectInfo, ReadAhead, ReadView,
};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Weak;

/// Knows which files the promised versions of shared tables have.
#[async_trait]
pub trait RetainedFiles: Send + Sync {
    /// The commit order of the object that the table's recipients get at a bucket and key, if it may be another than the
    /// live one.
    async fn promised_object(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        bucket: &str,
        key: &str,
        live: Option<&ObjectInfo>,
    ) -> Result<Option<u64>, Error>;
}

impl Gateway {
    /// Until this is called, recipients read only live objects.
    pub fn set_retained_files(&self, files: Weak<dyn RetainedFiles>) {
        self.retained_files.get_or_init(|| files);
    }

    /// As [`Engine::get`], for a grant that was allowed to read the key.
    pub fn get_shared<'a>(
        &'a self,
        engine: &'a Engine,
        grant: &'a Grant,
        request: &'a GetRequest<'a>,
    ) -> BoxFuture<'a, Result<GetAnswer, Error>> {
        Box::pin(async move {
            let live = ReadAhead::for_recipient(engine.get(request)).await;
            let info = live.as_ref().map(|answer| &answer.info);
            let Some(bucket) = &self.promised_view(grant, request, info).await? else {
                return live;
            };
            drop(live);
            ReadAhead::for_recipient(engine.get(&GetRequest { bucket, ..request.clone() })).await
        })
    }

    /// The same for [`Engine::head`].
    pub fn head_shared<'a>(
        &'a self,
        engine: &'a Engine,
        grant: &'a Grant,
        request: &'a GetRequest<'a>,
    ) -> BoxFuture<'a, Result<HeadAnswer, Error>> {
        Box::pin(async move {
            let live = engine.head(request).await;
            let info = live.as_ref().map(|answer| &answer.info);
            match &self.promised_view(grant, request, info).await? {
                Some(bucket) => engine.head(&GetRequest { bucket, ..request.clone() }).await,
                None => live,
            }
        })
    }

    async fn promised_view(
        &self,
        grant: &Grant,
        request: &GetRequest<'_>,
        live: Result<&ObjectInfo, &Error>,
    ) -> Result<Option<BucketHandle>, Error> {
        let (live, freshness) = match live {
            Ok(info) => (Some(info), Freshness::Confirmed),
            Err(error)
                if matches!(error.class(), ErrorClass::Unavailable | ErrorClass::Throttled) =>
            {
                return Ok(None);
            }
            Err(_) => (None, Freshness::Linearizable),
        };
        let view = self.metadata.control(freshness).await?;
        let rows = self.grants.rows(&view, grant);
        let rows = rows.map_err(|error| Error::Unavailable { what: error.to_string() })?;
        let files = self.retained_files.get().and_then(Weak::upgrade);
        let (Some(files), Some(table), None) = (files, &rows.table, &request.version_id) else {
            return Ok(None);
        };
        let found = files
            .promised_object(
                &view,
                table,
                grant,
                request.bucket.name.as_str(),
                request.key.as_str(),
                live,
            )
            .await?;
        Ok(found.map(|order| request.bucket.with_view(ReadView::CommitOrder(order))))
    }
}
