use super::facts;
use super::load::{Validated, execute};
use crate::api::Warehouse;
use crate::change::{Plan, Request};
use crate::error::Error;
use crate::files::Loaded;
use crate::location::Location;
use crate::memory::offload;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use crate::tables::check_free;
use crate::tables::validated::{create, next_file};
use async_trait::async_trait;
use axum::response::Response;
use lakeport_iam::Action as A;
use lakeport_iceberg_format::{CreateView, ViewMetadata};
use lakeport_metadata::control::ControlView;
use std::sync::Arc;
use uuid::Uuid;

/// `POST …/views`
pub(crate) async fn create_view(req: CatalogRequest) -> Result<Response, Error> {
    let (_, warehouse, levels) = req.namespace().await?;
    let mut wanted = req.parsed(CreateView::parse).await?;
    let view_name = std::mem::take(&mut wanted.name);
    let name = Name::view(&levels, &view_name);
    req.may(A::CreateView, On::New(warehouse.name(), &name)).await?;
    let uuid = req.api.new_uuid();
    let location = match &wanted.location {
        Some(location) => Location::parse(location)?,
        None => warehouse.default_location(uuid)?,
    };
    location.check_warehouse(warehouse.name())?;
    let url = location.url();
    let now = req.api.now();
    let build = move || wanted.metadata(uuid, &url, now).map(Loaded::of_view);
    let loaded = Arc::new(offload(req.body.len(), build).await??);
    let creation = Creation { req: &req, warehouse: &warehouse, name, uuid, location, loaded };
    execute(&req, &warehouse, &creation).await
}

struct Creation<'a> {
    req: &'a CatalogRequest,
    warehouse: &'a Warehouse,
    name: Name<'a>,
    uuid: Uuid,
    location: Location,
    loaded: Arc<Loaded<ViewMetadata>>,
}

#[async_trait]
impl Request for Creation<'_> {
    type Validated = Validated;

    async fn validate(&self, view: &ControlView) -> Result<Plan<Validated>, Error> {
        check_free(view, self.warehouse, &self.name)?;
        let metadata = &self.loaded.metadata;
        let text = self.loaded.json.clone();
        let uuid = self.req.api.new_uuid();
        let file = next_file(&self.location, metadata.properties(), None, uuid, text)?;
        let url = file.location.url();
        let facts = facts(metadata, &self.location, &url);
        Ok(Plan {
            changes: vec![create(&self.name, self.uuid, facts, Vec::new())],
            files: vec![file],
            validated: (url, Arc::clone(&self.loaded)),
        })
    }
}
