//! Volumes: shared folders of any files, which recipients read with temporary credentials.

use super::page::Page;
use crate::api::SharingApi;
use crate::error::{Error, json};
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use lakeport_gateway::{Caller, Directory};
use lakeport_metadata::control::{Share, Volume};
use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VolumeItem {
    name: String,
    schema: String,
    share: String,
    share_id: String,
    id: String,
    storage_location: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    comment: String,
}

impl VolumeItem {
    fn of(share: &Share, volume: Volume) -> Self {
        Self {
            storage_location: Directory::of_volume(&volume).uri(),
            name: volume.name,
            schema: volume.schema,
            share: share.name.clone(),
            share_id: share.id.to_string(),
            id: volume.id.to_string(),
            comment: volume.description,
        }
    }
}

pub(crate) async fn volume(
    api: &SharingApi,
    caller: &Caller,
    share: &str,
    schema: &str,
    name: &str,
) -> Result<Response, Error> {
    let (found, volume) = api.volume(caller, share, schema, name).await?;
    Ok(json(StatusCode::OK, &VolumeItem::of(&found.share, volume)))
}

pub(crate) async fn volumes(
    api: &SharingApi,
    caller: &Caller,
    share: &str,
    schema: &str,
    request: &Parts,
) -> Result<Response, Error> {
    let found = api.share_to_list(caller, share).await?;
    let share = &found.share;
    let schema = found.schema(schema)?;
    let page = Page::of(request, format!("volumes/{}/{schema}", share.id))?;
    let after = page.behind::<1>()?.map(|[name]| name);
    let volumes = found.view.volumes_of_schema(share.id, &schema, after, page.max + 1)?;
    let items = volumes.into_iter().map(|v| VolumeItem::of(share, v));
    Ok(page.respond(items, |item| vec![item.name.clone()]))
}

pub(crate) async fn all_volumes(
    api: &SharingApi,
    caller: &Caller,
    share: &str,
    request: &Parts,
) -> Result<Response, Error> {
    let found = api.share_to_list(caller, share).await?;
    let page = Page::of(request, format!("all-volumes/{}", found.share.id))?;
    let after = page.behind::<2>()?.map(|[schema, name]| (schema, name));
    let volumes = found.view.volumes(found.share.id, after, page.max + 1)?;
    let items = volumes.into_iter().map(|v| VolumeItem::of(&found.share, v));
    Ok(page.respond(items, |item| vec![item.schema.clone(), item.name.clone()]))
}
