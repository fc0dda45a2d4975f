use super::facts;
use super::load::{Validated, execute};
use crate::api::Warehouse;
use crate::change::{Plan, Request, answered};
use crate::error::Error;
use crate::files::Loaded;
use crate::location::Location;
use crate::request::CatalogRequest;
use crate::rights::Name;
use crate::tables::validated::{file_of, next_file, swap};
use async_trait::async_trait;
use axum::response::Response;
use lakeport_iam::Action as A;
use lakeport_iceberg_format::{CommittedView, ViewCommit, commit_view};
use lakeport_metadata::control::ControlView;
use std::sync::Arc;

/// `POST …/views/{view}`
pub(crate) async fn replace_view(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let replacement = Replacement {
        req: &req,
        warehouse: &warehouse,
        name: Name::view(&levels, req.param("view")),
        commit: Arc::new(req.parsed(ViewCommit::parse).await?),
    };
    // Unauthorised callers must not queue for the lock. A retry of a committed request is never
    // refused.
    if answered(&view, warehouse.id, &req.principal(), req.once.as_ref())?.is_none() {
        let row = req.entry(&view, &warehouse, &replacement.name, A::UpdateView);
        row.await?;
    }
    let name = (&levels[..], req.param("view"));
    let _lock = req.api.lock_for_commit(warehouse.id, &[name], std::future::ready(false)).await?;
    execute(&req, &warehouse, &replacement).await
}

struct Replacement<'a> {
    req: &'a CatalogRequest,
    warehouse: &'a Warehouse,
    name: Name<'a>,
    commit: Arc<ViewCommit>,
}

#[async_trait]
impl Request for Replacement<'_> {
    type Validated = Validated;

    async fn validate(&self, view: &ControlView) -> Result<Plan<Validated>, Error> {
        let api = &self.req.api;
        let warehouse = self.warehouse;
        let row = self.req.entry(view, warehouse, &self.name, A::UpdateView);
        let row = row.await?;
        let base = api.view_of(warehouse, &row).await?;
        let current = Arc::clone(&base);
        let commit = Arc::clone(&self.commit);
        let now = api.now();
        let apply = move || {
            let ViewCommit { requirements, updates, .. } = &*commit;
            let committed = commit_view(Some(&current.metadata), requirements, updates, now);
            committed.map(|committed| match committed {
                CommittedView::Changed(metadata) => Some(Arc::new(Loaded::of_view(*metadata))),
                CommittedView::Unchanged => None,
            })
        };
        let memory = &api.files.memory;
        let committed = memory.run(base.memory_bytes() + self.req.body.len(), apply).await?;
        let committed = committed.map_err(|error| match error {
            lakeport_iceberg_format::Error::NotFound => self.name.is_missing(),
            error => error.into(),
        })?;
        let Some(loaded) = committed else {
            return Ok(Plan {
                files: Vec::new(),
                changes: Vec::new(),
                validated: (file_of(&row).to_owned(), base),
            });
        };
        memory.check_metadata(loaded.parsed_bytes, base.parsed_bytes)?;
        // A view can move freely, because its only files are its metadata.
        let location = Location::parse(loaded.metadata.location())?;
        location.check_warehouse(warehouse.name())?;
        let properties = loaded.metadata.properties();
        let text = loaded.json.clone();
        let uuid = api.new_uuid();
        let file = next_file(&location, properties, Some(file_of(&row)), uuid, text)?;
        let url = file.location.url();
        Ok(Plan {
            changes: vec![swap(&row, facts(&loaded.metadata, &location, &url), false)],
            files: vec![file],
            validated: (url, loaded),
        })
    }
}
