//! Loading, listing and dropping views, and the commit step that all view changes share.

use super::view_response;
use crate::api::Warehouse;
use crate::change::{Changed, Request};
use crate::error::{Error, Kind, UNKNOWN};
use crate::files::Loaded;
use crate::request::CatalogRequest;
use crate::rights::Name;
use crate::tables::validated::file_of;
use crate::tables::{answer, exists, leave, list};
use axum::response::Response;
use http::StatusCode;
use lakeport_iam::Action as A;
use lakeport_iceberg_format::ViewMetadata;
use lakeport_proto::control::{EntryKind, EntryRow};
use std::sync::Arc;

/// `GET …/views/{view}`
pub(crate) async fn load_view(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::view(&levels, req.param("view"));
    let row = req.entry(&view, &warehouse, &name, A::GetView).await?;
    let file = file_of(&row);
    let key = format!("{} view {file}", row.revision);
    let render =
        Box::pin(async { Ok((req.api.view_of(&warehouse, &row).await?.json.clone(), ())) });
    req.api
        .files
        .memory
        .respond_with_shared(key, render, |json, ()| view_response(file, json))
        .await
}

/// `HEAD …/views/{view}`
pub(crate) async fn view_exists(req: CatalogRequest) -> Result<Response, Error> {
    exists(&req, EntryKind::EntryView, req.param("view"), A::GetView).await
}

/// `GET …/views`
pub(crate) async fn list_views(req: CatalogRequest) -> Result<Response, Error> {
    list(&req, &[EntryKind::EntryView], A::ListViews).await
}

/// `DELETE …/views/{view}`
pub(crate) async fn drop_view(req: CatalogRequest) -> Result<Response, Error> {
    let (_, warehouse, levels) = req.namespace().await?;
    let name = Name::view(&levels, req.param("view"));
    leave(&req, &warehouse, name, A::DeleteView).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

impl crate::api::CatalogApi {
    /// Loads the metadata that a view's row points to, through the cache.
    pub(crate) async fn view_of(
        &self,
        warehouse: &Warehouse,
        row: &EntryRow,
    ) -> Result<Arc<Loaded<ViewMetadata>>, Error> {
        let bucket = self.bucket(warehouse).await?;
        self.files.view(&bucket, file_of(row), row.revision).await
    }
}

/// The URL and content of a view's metadata file after a validated change.
pub(super) type Validated = (String, Arc<Loaded<ViewMetadata>>);

/// Commits a request that creates or changes a view, and responds with the resulting view.
pub(super) async fn execute<R: Request<Validated = Validated>>(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    request: &R,
) -> Result<Response, Error> {
    let api = &req.api;
    let once = req.once.as_ref();
    let principal = req.principal();
    let changed = api.change(warehouse, &principal, once, request);
    match changed.await? {
        Changed::Now((file, loaded), rows) => {
            if let Some(row) = rows.first() {
                api.files.keep_view(&file, row.revision, Arc::clone(&loaded));
            }
            Ok(view_response(&file, &loaded.json))
        }
        Changed::Unchanged((file, loaded)) => Ok(view_response(&file, &loaded.json)),
        Changed::Before(rows) => {
            let unknown = || Error::new(Kind::Unknown, UNKNOWN);
            let row = rows.first().ok_or_else(unknown)?;
            let loaded = api.view_of(warehouse, row).await.map_err(|_| unknown())?;
            Ok(view_response(file_of(row), &loaded.json))
        }
    }
}
