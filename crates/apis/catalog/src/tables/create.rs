//! Creating and staging tables.

use super::answer::{self, TableResponse, tag};
use super::relocate::{check_not_added, location_taken};
use super::validated::{Validated, create, facts, file_of, next_file};
use crate::access::{Access, etag_suffix};
use crate::api::Warehouse;
use crate::change::{Changed, Plan, Request, decide};
use crate::error::{Error, Kind};
use crate::files::Loaded;
use crate::location::Location;
use crate::memory::offload;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use async_trait::async_trait;
use axum::response::Response;
use lakeport_iam::Action as A;
use lakeport_iceberg_format::{
    CreateTable, DELETE_OLD_METADATA, NewTable, TableMetadata, TableUpdate,
};
use lakeport_metadata::control::{ControlView, TableLocations};
use lakeport_proto::control::StageTable;
use lakeport_proto::control::command::Kind as Command;
use std::sync::Arc;
use uuid::Uuid;

/// `POST …/tables`
pub(crate) async fn create_table(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let mut wanted = req.parsed(CreateTable::parse).await?;
    wanted.properties.entry(DELETE_OLD_METADATA.to_owned()).or_insert_with(|| "true".to_owned());
    let table_name = std::mem::take(&mut wanted.name);
    let name = Name::table(&levels, &table_name);
    req.may(A::CreateTable, On::New(warehouse.name(), &name)).await?;

    let mut uuid = req.api.new_uuid();
    let mut is_used = false;
    let location = match &wanted.location {
        Some(location) => {
            let location = Location::parse(location)?;
            location.check_warehouse(warehouse.name())?;
            check_not_added(&view, &warehouse, &location, uuid)?;
            is_used = req.check_new_location(&warehouse, &location, None).await?;
            if !is_used && !wanted.is_staged {
                // Staged tables skip this: they need an empty location, and a marker would make it
                // non-empty.
                is_used = req.api.has_versions(&warehouse, &location).await?;
            }
            location
        }
        None => warehouse.default_location(uuid)?,
    };
    if wanted.is_staged {
        let principal = req.principal();
        let now = req.api.now();
        uuid = req.api.claims.claim(&principal, &location, now, uuid);
    }
    let properties = wanted.properties.clone().into_iter().collect();
    location.check_updates(&[TableUpdate::SetProperties(properties)])?;
    let is_staged = wanted.is_staged;
    let url = location.url();
    let now = req.api.now();
    let build =
        move || wanted.metadata(&NewTable { uuid, location: &url, now }).map(Loaded::of_table);
    let table = Arc::new(offload(req.body.len(), build).await??);
    if !is_used && check_free(&view, &warehouse, &name).is_ok() {
        let engine = &req.api.engine;
        engine.place_new_folder(warehouse.name(), location.key()).await;
    }
    let creation =
        Creation { req: &req, warehouse: &warehouse, name, uuid, location, is_used, table };
    if is_staged { creation.stage(&view).await } else { creation.commit().await }
}

struct Creation<'a> {
    req: &'a CatalogRequest,
    warehouse: &'a Warehouse,
    name: Name<'a>,
    uuid: Uuid,
    location: Location,
    /// Whether the location already holds files, or versions of deleted ones.
    is_used: bool,
    table: Arc<Loaded<TableMetadata>>,
}

impl Creation<'_> {
    /// Returns the metadata that the table would have. The client writes its files and then creates
    /// the table with a commit, which is validated again. The location must already be free,
    /// because the client gets credentials for it here.
    async fn stage(&self, view: &ControlView) -> Result<Response, Error> {
        check_free(view, self.warehouse, &self.name)?;
        let location = self.location.url();
        if view.is_taken(self.warehouse.id, &location)? {
            return Err(location_taken(&location));
        }
        // Staging the location in control state makes lifecycle rules spare its files.
        let stage = StageTable {
            warehouse_id: self.warehouse.row.warehouse_id.clone(),
            location,
            ..StageTable::default()
        };
        decide(&self.req.api, Command::StageTable(stage)).await?;
        if self.is_used {
            // The marker must precede the files that the client is about to write.
            let api = &self.req.api;
            let bucket = api.bucket(self.warehouse).await?;
            let arrival = api.arrival(&self.location, self.uuid)?;
            let owner = self.req.principal();
            api.files.write(&bucket, &arrival, &owner).await?;
        }
        let req = self.req;
        let name = &self.name;
        Ok(answer::table(&TableResponse {
            file: None,
            json: &self.table.json,
            access: Access::to_staged(req, name, &self.location, self.uuid).await,
            tag: None,
        }))
    }

    async fn commit(&self) -> Result<Response, Error> {
        let api = &self.req.api;
        let once = self.req.once.as_ref();
        let principal = self.req.principal();
        let changed = api.change(self.warehouse, &principal, once, self).await?;
        let (validated, rows) = match changed {
            Changed::Now(validated, rows) => (validated, rows),
            Changed::Before(rows) => return answer::replay(self.req, self.warehouse, rows).await,
            Changed::Unchanged(_) => {
                return Err(Error::new(Kind::Internal, "the table was not created"));
            }
        };
        // The table is committed, so nothing below may return an error.
        let locations = TableLocations::single(&self.location.url());
        let access = Access::to(self.req, &self.name, &locations).await;
        if let Some(row) = rows.first() {
            api.files.keep_table(file_of(row), row.revision, Arc::clone(&validated.loaded));
            access.record_credentials(self.warehouse, row);
        }
        Ok(answer::table(&TableResponse {
            tag: Some(tag(&validated.file, "all", &etag_suffix(self.req))),
            file: Some(&validated.file),
            json: &validated.loaded.json,
            access,
        }))
    }
}

#[async_trait]
impl Request for Creation<'_> {
    type Validated = Validated;

    async fn validate(&self, view: &ControlView) -> Result<Plan<Validated>, Error> {
        check_free(view, self.warehouse, &self.name)?;
        let table = &self.table.metadata;
        let text = self.table.json.clone();
        let uuid = self.req.api.new_uuid();
        let file = next_file(&self.location, table.properties(), None, uuid, text)?;
        let url = file.location.url();
        let facts = facts(table, &self.location, &url);
        let arrival = || self.req.api.arrival(&self.location, self.uuid);
        let arrival = self.is_used.then(arrival).transpose()?;
        Ok(Plan {
            changes: vec![create(&self.name, self.uuid, facts, Vec::new())],
            files: arrival.into_iter().chain([file]).collect(),
            validated: Validated {
                loaded: Arc::clone(&self.table),
                file: url,
                expired: Vec::new(),
            },
        })
    }
}

/// Checks that a name is available for a new table or view. The namespace must exist, and the name
/// must be usable in a URL path.
pub(crate) fn check_free(
    view: &ControlView,
    warehouse: &Warehouse,
    name: &Name<'_>,
) -> Result<(), Error> {
    crate::names::check_new([name.name])?;
    if view.namespace(warehouse.id, name.levels)?.is_none() {
        return Err(crate::names::no_such_namespace(name.levels));
    }
    match view.entry(warehouse.id, name.levels, name.name)? {
        Some(there) => Err(name.is_taken_by(there.kind())),
        None => Ok(()),
    }
}
