//! Decides whether a Delta entry may have a location.
//!
//! The caller must already be allowed to list, read, write and delete everything there. The exception is an empty folder of the
//! warehouse's own bucket, as for Iceberg tables ([`crate::claim`]).

use super::check_level;
use crate::api::{CatalogApi, Warehouse};
use crate::change::decide;
use crate::error::{Error, Kind};
use crate::location::Location;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use crate::tables::purged_locations;
use crate::tables::validated::location_of;
use lakeport_diagnostics::Code;
use lakeport_gateway::Resource;
use lakeport_iam::Action as A;
use lakeport_metadata::control::{ControlView, entry_path};
use lakeport_object::{BucketHandle, ListObjects};
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::{EntryRow, StageTable, WarehouseRow};
use lakeport_types::BucketName;
use std::collections::HashMap;
use uuid::Uuid;

const LOG: &str = "_delta_log";
const PAGE: u32 = 1_000;

/// Checks the locations of one request against one view.
pub(super) struct LocationCheck<'a> {
    req: &'a CatalogRequest,
    view: &'a ControlView,
    warehouse: &'a Warehouse,
    /// The locations of pending purges, by bucket.
    purged: HashMap<String, Vec<Location>>,
}

/// What allows the caller to take a location.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Basis {
    /// The caller has all S3 permissions on it.
    Permissions,
    Empty,
    /// It was empty when it was staged for the caller.
    Staged(Uuid),
}

impl<'a> LocationCheck<'a> {
    pub(super) fn new(
        req: &'a CatalogRequest,
        view: &'a ControlView,
        warehouse: &'a Warehouse,
    ) -> Self {
        Self { req, view, warehouse, purged: HashMap::new() }
    }

    /// Checks that the caller may add a table of this name, and returns whether that includes creating a new one.
    pub(super) async fn authorize(
        &self,
        name: &Name<'_>,
        location: &Location,
    ) -> Result<bool, Error> {
        let warehouse = self.warehouse.name();
        match self.req.may(A::CreateTable, On::New(warehouse, name)).await {
            Err(error) if error.kind == Kind::Forbidden => {
                let url = location.url();
                let on = On::Registered(warehouse, name, &url);
                self.req.may(A::RegisterTable, on).await.map(|()| false).map_err(|other| {
                    if self.req.action == A::RegisterTable { other } else { error }
                })
            }
            allowed => allowed.map(|()| true),
        }
    }

    /// `may_create` is the result of [`Self::authorize`].
    pub(super) async fn check(
        &mut self,
        name: &Name<'_>,
        location: &Location,
        may_create: bool,
    ) -> Result<Basis, Error> {
        check_not_reserved(location)?;
        if location.key().is_empty() && self.view.warehouse(location.bucket())?.is_some() {
            return Err(Error::invalid(format!(
                "{} is a warehouse, which no table may fill: choose a folder in it",
                location.url()
            )));
        }
        let basis = match authorize_folder(self.req, location).await {
            Ok(()) => Basis::Permissions,
            Err(error) if error.kind == Kind::Forbidden && may_create => {
                self.without_permissions(location).await?.ok_or(error)?
            }
            Err(error) => return Err(error),
        };
        check_no_overlap(self.req, self.view, location)?;
        if basis == Basis::Permissions && has_objects(&self.req.api, location, "").await? {
            let url = location.url();
            let on = On::Registered(self.warehouse.name(), name, &url);
            self.req.refuse_if_denied(A::RegisterTable, on).await?;
            self.check_not_purged(location).await?;
        }
        Ok(basis)
    }

    async fn without_permissions(&self, location: &Location) -> Result<Option<Basis>, Error> {
        let req = self.req;
        if location.bucket() != self.warehouse.name() {
            return Ok(None);
        }
        let url = location.url();
        // Staging records its claim where that of a replaced table is, which is looked up by a data file.
        let data = format!("{url}/data/");
        let staged = self.view.table_replaced_at(self.warehouse.id, &data, req.api.now())?;
        let basis = match staged.filter(|claim| req.has_claimed(*claim, location)) {
            Some(claim) => Basis::Staged(claim),
            None if req.is_empty(self.warehouse, location).await? => Basis::Empty,
            None => return Ok(None),
        };
        for action in [A::GetObject, A::PutObject, A::DeleteObject] {
            req.refuse_if_denied(action, On::Files(location)).await?;
        }
        // The writers of a table around the folder may put their files there later.
        let mut is_inside =
            !self.view.added_locations_overlapping(self.warehouse.id, &url)?.is_empty();
        let bucket = req.api.bucket(self.warehouse).await?;
        let key = location.key();
        let ends: Vec<usize> = key.match_indices('/').map(|(at, _)| at + 1).collect();
        for end in [0].into_iter().chain(ends) {
            let log = format!("{}{LOG}/", &key[..end]);
            is_inside = is_inside || has_keys(&req.api, &bucket, log).await?;
        }
        if is_inside {
            return Err(Error::invalid(format!(
                "Location {url} overlaps the folder of another table: choose another folder"
            )));
        }
        Ok(Some(basis))
    }

    async fn check_not_purged(&mut self, location: &Location) -> Result<(), Error> {
        let bucket = location.bucket();
        if !self.purged.contains_key(bucket) {
            let purged = match self.view.warehouse(bucket)? {
                Some(row) => {
                    Box::pin(purged_locations(&self.req.api, &Warehouse::of(row)?)).await?
                }
                None => Vec::new(),
            };
            self.purged.insert(bucket.to_owned(), purged);
        }
        let mut purged = self.purged.get(bucket).into_iter().flatten();
        let Some(other) = purged.find(|other| other.is_in(location) || location.is_in(other))
        else {
            return Ok(());
        };
        Err(Error::invalid(format!(
            "The files of a dropped table are being deleted in {}: try again when `lakeport table maintenance status \
             ALIAS/{bucket}` lists no purge",
            other.url()
        )))
    }
}

/// Checks that the caller may create a Delta table in a location, before they get credentials to write its first version.
/// An empty folder of the warehouse then stays theirs to take for a day.
pub async fn stage_location(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    name: &Name<'_>,
    location: &Location,
) -> Result<(), Error> {
    let view = req.api.view().await?;
    req.may(A::CreateTable, On::New(warehouse.name(), name)).await?;
    check_level(&view)?;
    let mut check = LocationCheck::new(req, &view, warehouse);
    let claim = match Box::pin(check.check(name, location, true)).await? {
        Basis::Permissions => return Ok(()),
        Basis::Staged(claim) => claim,
        Basis::Empty => {
            req.api.claims.claim(&req.principal(), location, req.api.now(), req.api.new_uuid())
        }
    };
    let stage = StageTable {
        warehouse_id: warehouse.row.warehouse_id.clone(),
        location: location.url(),
        replaced_table: claim.as_bytes().to_vec().into(),
    };
    decide(&req.api, Command::StageTable(stage)).await.map(drop)
}

/// Checks that a dropped entry may have its location again. Files that arrived there since the drop were never the table's, so
/// they need the same permissions as a registration.
pub(crate) async fn check_undrop(
    req: &CatalogRequest,
    view: &ControlView,
    row: &EntryRow,
    dropped_ms: u64,
) -> Result<(), Error> {
    let location = location_of(row)?;
    check_no_overlap(req, view, &location).map_err(|error| {
        let message = format!("Cannot undrop {}: {error}", Name::of(row));
        Error::new(Kind::AlreadyExists, message)
    })?;
    let bucket = bucket_of(&req.api, &location).await?;
    let denied = match authorize_folder(req, &location).await {
        Err(error) if error.kind == Kind::Forbidden => error,
        other => return other,
    };
    if view.bucket(location.bucket())?.is_none_or(|bucket| bucket.created.0 > dropped_ms) {
        return Err(denied);
    }
    let mut request = ListObjects::new(&bucket, location.prefix(), PAGE);
    loop {
        let page = req.api.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
        if page.objects.iter().any(|object| object.modified.0 > dropped_ms) {
            return Err(denied);
        }
        match page.next_after {
            Some(next) => request.after = next,
            None => return Ok(()),
        }
    }
}

fn check_not_reserved(location: &Location) -> Result<(), Error> {
    let url = location.url();
    if location.key().split('/').any(|part| part == LOG) {
        let message = format!("{url} is part of a Delta log: name the folder that holds {LOG}");
        return Err(Error::invalid(message));
    }
    if BucketName::is_internal(location.bucket())
        || location.key().split('/').any(|part| part.starts_with(".lakeport"))
    {
        return Err(Error::invalid(format!(
            "{url} is reserved for the store: choose another folder"
        )));
    }
    Ok(())
}

/// Checks that the caller has every S3 permission that a Delta entry in the location would give.
async fn authorize_folder(req: &CatalogRequest, location: &Location) -> Result<(), Error> {
    req.authorize_files(location).await?;
    let mut context = req.caller.context();
    context.prefix = Some(location.prefix());
    let bucket = Resource::Bucket(location.bucket().to_owned());
    let allowed = req.api.gateway.allows(&req.caller.principal, A::ListBucket, &bucket, &context);
    if allowed.await? {
        return Ok(());
    }
    let message = format!(
        "a table at {} would give access to the files there, and you are not allowed to perform s3:ListBucket on them",
        location.url()
    );
    Err(Error::new(Kind::Forbidden, message).with_code(Code::DeniedByPolicy))
}

fn check_no_overlap(
    req: &CatalogRequest,
    view: &ControlView,
    location: &Location,
) -> Result<(), Error> {
    let url = location.url();
    let mut other = view.delta_entry_at(&url)?.or(view.delta_entries_within(&url, 1)?.pop());
    if other.is_none()
        && let Some(row) = view.warehouse(location.bucket())?
    {
        let id = Warehouse::of(row.clone())?.id;
        let entry = view.entry_at(id, &url)?.or(view.entries_within(id, &url, 1)?.pop());
        other = entry.map(|entry| (row, entry));
    }
    let Some((warehouse, entry)) = other else {
        return Ok(());
    };
    let other = visible_path(req, view, warehouse, &entry)?;
    let other = other.unwrap_or_else(|| "another table or view".to_owned());
    Err(Error::invalid(if location_of(&entry)? == *location {
        format!(
            "{url} is already the location of {other}. A table has one name: rename or drop that one"
        )
    } else {
        format!("{url} overlaps the location of {other}: tables can't lie inside each other")
    }))
}

/// Returns the path of an entry, if the caller may know it.
pub(super) fn visible_path(
    req: &CatalogRequest,
    view: &ControlView,
    warehouse: WarehouseRow,
    entry: &EntryRow,
) -> Result<Option<String>, Error> {
    let warehouse = Warehouse::of(warehouse)?;
    let is_visible = req.usable(view, &warehouse)?.includes(entry);
    Ok(is_visible.then(|| entry_path(warehouse.name(), entry)))
}

pub(super) async fn has_log(api: &CatalogApi, location: &Location) -> Result<bool, Error> {
    has_objects(api, location, &format!("{LOG}/")).await
}

async fn has_objects(api: &CatalogApi, location: &Location, below: &str) -> Result<bool, Error> {
    let bucket = bucket_of(api, location).await?;
    has_keys(api, &bucket, format!("{}{below}", location.prefix())).await
}

async fn has_keys(api: &CatalogApi, bucket: &BucketHandle, prefix: String) -> Result<bool, Error> {
    let mut request = ListObjects::new(bucket, prefix, 1);
    loop {
        let page = api.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &request.prefix))?;
        match page.next_after {
            Some(next) if page.objects.is_empty() => request.after = next,
            _ => return Ok(!page.objects.is_empty()),
        }
    }
}

async fn bucket_of(api: &CatalogApi, location: &Location) -> Result<BucketHandle, Error> {
    let name = location.bucket();
    let missing = || Error::new(Kind::NoSuchFile, format!("Bucket does not exist: {name}"));
    match api.engine.bucket(&BucketName::new(name).map_err(|_| missing())?).await {
        Ok(bucket) => Ok(bucket),
        Err(lakeport_object::Error::NoSuchBucket { .. }) => Err(missing()),
        Err(error) => Err(Error::of_file(&error, &location.url())),
    }
}
