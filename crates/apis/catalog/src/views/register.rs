use super::facts;
use super::load::{Validated, execute};
use crate::api::Warehouse;
use crate::body::Body;
use crate::change::{Plan, Request};
use crate::error::Error;
use crate::files::{Loaded, Origin};
use crate::location::Location;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use crate::tables::validated::create;
use crate::tables::{answer, check_free};
use async_trait::async_trait;
use axum::response::Response;
use lakeport_iam::Action as A;
use lakeport_iceberg_format::ViewMetadata;
use lakeport_metadata::control::ControlView;
use std::sync::Arc;

/// `POST …/register-view`
pub(crate) async fn register_view(req: CatalogRequest) -> Result<Response, Error> {
    register(req, false).await
}

/// `POST …/register-view/dry-run`
pub(crate) async fn check_view(req: CatalogRequest) -> Result<Response, Error> {
    register(req, true).await
}

async fn register(req: CatalogRequest, is_dry_run: bool) -> Result<Response, Error> {
    let (_, warehouse, levels) = req.namespace().await?;
    let body = req.parsed(Body::parse).await?;
    let name = Name::view(&levels, body.text("name")?);
    let file = Location::parse(body.text("metadata-location")?)?;
    let url = file.url();
    let on = On::Registered(warehouse.name(), &name, &url);
    req.may(A::RegisterView, on).await?;

    file.check_warehouse(warehouse.name())?;
    req.refuse_if_denied(A::GetObject, On::File(&file)).await?;
    let bucket = req.api.bucket(&warehouse).await?;
    let loaded =
        req.api.files.read(&bucket, &url, Origin::Foreign, ViewMetadata::parse_foreign).await?;
    let location = Location::parse(loaded.metadata.location())?;
    location.check_warehouse(warehouse.name())?;
    location.inside(&url)?;
    if let Some(path) = loaded.metadata.properties().get("write.metadata.path") {
        location.inside(path)?;
    }
    let registration = Registration { warehouse: &warehouse, name, url, location, loaded };
    if is_dry_run {
        crate::dry_run::registered(&req, &registration).await?;
        let uuid = registration.loaded.metadata.uuid().to_string();
        return Ok(answer::json(&serde_json::json!({ "uuid": uuid })));
    }
    execute(&req, &warehouse, &registration).await
}

struct Registration<'a> {
    warehouse: &'a Warehouse,
    name: Name<'a>,
    url: String,
    location: Location,
    loaded: Arc<Loaded<ViewMetadata>>,
}

#[async_trait]
impl Request for Registration<'_> {
    type Validated = Validated;

    async fn validate(&self, view: &ControlView) -> Result<Plan<Validated>, Error> {
        check_free(view, self.warehouse, &self.name)?;
        let metadata = &self.loaded.metadata;
        let facts = facts(metadata, &self.location, &self.url);
        Ok(Plan {
            files: Vec::new(),
            changes: vec![create(&self.name, metadata.uuid(), facts, Vec::new())],
            validated: (self.url.clone(), Arc::clone(&self.loaded)),
        })
    }
}
