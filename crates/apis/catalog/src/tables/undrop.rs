//! Dropped tables that can be restored during their undrop period.
//!
//! Control state retains the row of such a table until it is released: by maintenance when the
//! period is over, or on request. Until then its purge waits, and lifecycle rules and the cleanup
//! of other tables spare its files.

use super::answer::{empty, json};
use super::purge::finish_purges;
use super::register::history;
use super::validated::{change, file_of};
use crate::api::{CatalogApi, Warehouse, id_of};
use crate::body::Body;
use crate::change::{Plan, Request, decide};
use crate::error::{Error, Kind};
use crate::files::NewFile;
use crate::names::{check_new, no_such_namespace};
use crate::owned_locations::OwnedLocations;
use crate::page;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use crate::table_files::{FileStatus, Target, owned_locations};
use async_trait::async_trait;
use axum::response::Response;
use http::StatusCode;
use lakeport_diagnostics::Code;
use lakeport_gateway::Resource;
use lakeport_iam::Action as A;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::{
    ChangeEntries, CreateEntry, DeltaVersionRow, EntryChange, EntryRow, ReleaseTable,
    RetainedTableRow,
};
use lakeport_settings::ICEBERG_UNDROP_PERIOD;
use serde_json::{Value, json as object};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How many dropped tables are listed or released at a time.
const PAGE: usize = 500;

/// A period that ends within this time is not left to maintenance, which runs every five minutes.
const SOON: Duration = Duration::from_mins(5);

/// Returns the configured undrop period, or `None` if undrop is off.
pub(super) fn period_ms(view: &ControlView) -> Result<Option<u64>, Error> {
    let Some(period) = ICEBERG_UNDROP_PERIOD.try_get(view)? else {
        return Ok(None);
    };
    Ok(u64::try_from(period.as_millis()).ok())
}

/// Returns the end of a dropped table's undrop period, or `None` if it has none or it can't be
/// read.
pub(super) async fn until_ms(
    api: &CatalogApi,
    warehouse: &Warehouse,
    table: &EntryRow,
) -> Option<u64> {
    let view = api.view().await.ok()?;
    let uuid = id_of("entry", &table.uuid).ok()?;
    Some(view.retained_table(warehouse.id, uuid).ok()??.until_ms)
}

/// No period ends while cluster time is paused, or a restore waits for its confirmation.
fn is_over(view: &ControlView, dropped: &RetainedTableRow) -> bool {
    view.cluster_time().is_ok_and(|now| now.0 >= dropped.until_ms)
        && !view.is_maintenance_suspended()
}

fn uuid_of(dropped: &RetainedTableRow) -> Result<Uuid, Error> {
    id_of("dropped table", dropped.entry.as_ref().map_or(&[][..], |entry| &entry.uuid[..]))
}

/// The dropped tables of a warehouse that have not been released.
pub(crate) fn retained_tables(
    view: &ControlView,
    warehouse: Uuid,
) -> Result<Vec<RetainedTableRow>, Error> {
    Ok(view.retained_tables(warehouse, None, usize::MAX)?)
}

fn release_of(dropped: &RetainedTableRow) -> EntryChange {
    let entry = dropped.entry.clone().unwrap_or_default();
    let release = ReleaseTable { uuid: entry.uuid.clone(), dropped_revision: dropped.revision };
    change(&Name::of(&entry), Change::Release(release))
}

/// Ends the undrop periods of these tables.
pub(crate) async fn release(
    api: &CatalogApi,
    warehouse: &Warehouse,
    dropped: &[RetainedTableRow],
) -> Result<(), Error> {
    for some in dropped.chunks(PAGE) {
        let command = ChangeEntries {
            warehouse_id: warehouse.row.warehouse_id.clone(),
            changes: some.iter().map(release_of).collect(),
            once: None,
        };
        match decide(api, Command::ChangeEntries(command)).await {
            // Another request released or undropped one of them. The rest follow in the next round.
            Err(error) if matches!(error.kind, Kind::NoSuchTable | Kind::CommitFailed) => {}
            done => drop(done?),
        }
    }
    Ok(())
}

/// Releases the tables whose period is over.
pub(super) async fn release_expired(api: &CatalogApi, warehouse: &Warehouse) -> Result<(), Error> {
    let view = api.view().await?;
    let mut dropped = retained_tables(&view, warehouse.id)?;
    dropped.retain(|dropped| is_over(&view, dropped));
    drop(view);
    release(api, warehouse, &dropped).await
}

/// Waits for the end of a short period, and releases the table.
pub(super) async fn release_if_soon(
    api: &CatalogApi,
    warehouse: &Warehouse,
    table: Uuid,
) -> Result<(), Error> {
    let Some(dropped) = api.view().await?.retained_table(warehouse.id, table)? else {
        return Ok(());
    };
    let left = Duration::from_millis(dropped.until_ms.saturating_sub(api.now().0));
    if left > SOON {
        return Ok(());
    }
    // The cluster time may be a little behind this node's.
    tokio::time::sleep(left + Duration::from_secs(1)).await;
    let is_due = is_over(&api.view().await?, &dropped);
    if is_due { release(api, warehouse, &[dropped]).await } else { Ok(()) }
}

/// `GET /{prefix}/dropped-tables`, with `namespace` for those of one namespace.
pub(crate) async fn list_dropped(req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let warehouse = req.warehouse(&view).await?;
    let separator = req.api.separator(&view)?;
    let wanted = req.query("namespace").map(|text| crate::names::levels(text, separator));
    let wanted = wanted.transpose()?;
    let on = match &wanted {
        Some(levels) => On::Namespace(warehouse.name(), levels),
        None => On::Warehouse(warehouse.name()),
    };
    req.may(req.action, on).await?;
    let scope = format!("dropped/{}", warehouse.id);
    let after = match req.query("pageToken") {
        None | Some("") => None,
        Some(token) => Uuid::parse_str(&page::open(token, &scope)?).ok(),
    };
    let rows = view.retained_tables(warehouse.id, after, PAGE)?;
    let last = rows.get(PAGE - 1).map(uuid_of).transpose()?;
    let resource = Resource::Warehouse(warehouse.name().to_owned());
    let mut tables = Vec::new();
    for dropped in &rows {
        let Some(entry) = &dropped.entry else {
            continue;
        };
        if is_over(&view, dropped) || wanted.as_ref().is_some_and(|levels| *levels != entry.levels)
        {
            continue;
        }
        let mut context = req.caller.context();
        context.namespace = Some(entry.levels.clone());
        let allowed =
            req.api.gateway.allows(&req.caller.principal, req.action, &resource, &context);
        if allowed.await? {
            tables.push(object!({
                "uuid": uuid_of(dropped)?.to_string(),
                "namespace": entry.levels,
                "name": entry.name,
                "dropped-ms": dropped.dropped_ms,
                "undrop-until-ms": dropped.until_ms,
                "purge": dropped.purges,
            }));
        }
    }
    let next = last.map(|last| page::token(&last.to_string(), &scope));
    Ok(json(&object!({"tables": tables, "next-page-token": next})))
}

/// Looks up the dropped table in the request path, and checks that the caller could have dropped
/// it.
async fn find(
    req: &CatalogRequest,
    view: &ControlView,
    warehouse: &Warehouse,
) -> Result<(RetainedTableRow, EntryRow), Error> {
    let uuid = Uuid::parse_str(req.param("uuid"));
    let uuid = uuid.map_err(|_| Error::malformed("a dropped table is named by its UUID"))?;
    let dropped = view.retained_table(warehouse.id, uuid)?;
    let Some(dropped) = dropped.filter(|dropped| !is_over(view, dropped)) else {
        let nameless = Name::table(&[], "");
        req.may(A::DeleteTable, On::Missing(warehouse.name(), &nameless)).await?;
        let message = format!(
            "Dropped table does not exist: {uuid}. It is not dropped, or its undrop period is over. If its files remain, \
             register it from its last metadata file"
        );
        return Err(Error::new(Kind::NoSuchTable, message));
    };
    let entry = dropped.entry.clone().unwrap_or_default();
    req.may(A::DeleteTable, On::Entry(warehouse.name(), &entry)).await?;
    Ok((dropped, entry))
}

/// `DELETE /{prefix}/dropped-tables/{uuid}`: ends the period now.
pub(crate) async fn release_dropped(req: CatalogRequest) -> Result<Response, Error> {
    let warehouse = req.warehouse(&req.api.view().await?).await?;
    let request = Release { req: &req, warehouse: &warehouse };
    let principal = req.principal();
    let once = req.once.as_ref();
    req.api.change(&warehouse, &principal, once, &request).await?;
    let api = Arc::clone(&req.api);
    tokio::spawn(async move {
        if let Err(error) = finish_purges(&api, &warehouse).await {
            tracing::warn!(%error, "a purge failed; maintenance will retry it");
        }
    });
    Ok(empty(StatusCode::NO_CONTENT))
}

struct Release<'a> {
    req: &'a CatalogRequest,
    warehouse: &'a Warehouse,
}

#[async_trait]
impl Request for Release<'_> {
    type Validated = ();

    async fn validate(&self, view: &ControlView) -> Result<Plan<()>, Error> {
        let (dropped, _) = find(self.req, view, self.warehouse).await?;
        Ok(Plan { files: Vec::new(), changes: vec![release_of(&dropped)], validated: () })
    }
}

/// `POST /{prefix}/dropped-tables/{uuid}/undrop`, with an optional `destination` that renames the
/// table.
pub(crate) async fn undrop_table(req: CatalogRequest) -> Result<Response, Error> {
    let warehouse = req.warehouse(&req.api.view().await?).await?;
    let is_empty = |body: Value| body.as_object().is_some_and(serde_json::Map::is_empty);
    let destination =
        if req.body.is_empty() || serde_json::from_slice(&req.body).is_ok_and(is_empty) {
            None
        } else {
            Some(Body::parse(&req.body)?.identifier("destination")?)
        };
    let request = Undrop { req: &req, warehouse: &warehouse, destination };
    let principal = req.principal();
    let once = req.once.as_ref();
    req.api.change(&warehouse, &principal, once, &request).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

struct Undrop<'a> {
    req: &'a CatalogRequest,
    warehouse: &'a Warehouse,
    destination: Option<(Vec<String>, String)>,
}

#[async_trait]
impl Request for Undrop<'_> {
    type Validated = ();

    async fn validate(&self, view: &ControlView) -> Result<Plan<()>, Error> {
        let (_, row) = find(self.req, view, self.warehouse).await?;
        let to = match &self.destination {
            Some((levels, name)) => Name::table(levels, name),
            None => Name::of(&row),
        };
        self.check_name(view, &row, &to).await?;
        let files = self.arrivals(view, &row).await?;
        let create = CreateEntry {
            uuid: row.uuid.clone(),
            facts: row.facts.clone(),
            history: self.history(view, &row).await?,
        };
        Ok(Plan { files, changes: vec![change(&to, Change::Undrop(create))], validated: () })
    }
}

impl Undrop<'_> {
    async fn check_name(
        &self,
        view: &ControlView,
        row: &EntryRow,
        to: &Name<'_>,
    ) -> Result<(), Error> {
        let req = self.req;
        let warehouse = self.warehouse.name();
        req.may(A::CreateTable, On::New(warehouse, to)).await?;
        if to.levels != row.levels.as_slice() || to.name != row.name {
            // Policies may depend on names, so a new name needs the permission to rename.
            req.may(A::RenameTable, On::Entry(warehouse, row)).await?;
            req.may(A::RenameTable, On::Renamed(warehouse, row, to)).await?;
            check_new([to.name])?;
        }
        let (error, remedy) = match view.entry(self.warehouse.id, to.levels, to.name)? {
            Some(there) => (to.is_taken_by(there.kind()), "Rename or drop it"),
            None if view.namespace(self.warehouse.id, to.levels)?.is_none() => {
                (no_such_namespace(to.levels), "Create it")
            }
            None => return Ok(()),
        };
        let message = format!("{error}. {remedy}, or undrop the table under another name");
        Err(Error::new(error.kind, message).with_code(Code::UndropNameUnavailable))
    }

    /// Checks that the table's locations are free. Returns arrival markers for those that another
    /// table has used since, so that this table never deletes that table's files.
    async fn arrivals(&self, view: &ControlView, row: &EntryRow) -> Result<Vec<NewFile>, Error> {
        let api = &self.req.api;
        let uuid = id_of("entry", &row.uuid)?;
        let bucket = api.bucket(self.warehouse).await?;
        let mut marks = Vec::new();
        for location in owned_locations(row)? {
            if view.is_taken(self.warehouse.id, &location.url())? {
                let message = format!(
                    "Cannot undrop {}: another table or view now has a location at, in or around {}. Drop that one first, \
                     without purge",
                    Name::of(row),
                    location.url()
                );
                return Err(Error::new(Kind::AlreadyExists, message));
            }
            if api.arrivals(&bucket, &location, uuid).await?.is_outdated() {
                self.req.authorize_files(&location).await?;
                marks.push(api.arrival(&location, uuid)?);
            }
        }
        Ok(marks)
    }

    /// Returns the table's history, after checking that its metadata file and current manifest list
    /// still exist.
    async fn history(
        &self,
        view: &ControlView,
        row: &EntryRow,
    ) -> Result<Vec<DeltaVersionRow>, Error> {
        let api = &self.req.api;
        let warehouse = self.warehouse;
        let file = file_of(row);
        let owned = OwnedLocations::of(row)?;
        self.check_exists(view, &owned, file).await?;
        let loaded = api.table(warehouse, row).await?;
        let snapshot = loaded.metadata.current_snapshot();
        if let Some(list) = snapshot.and_then(|snapshot| snapshot.manifest_list()) {
            self.check_exists(view, &owned, list).await?;
        }
        Ok(history(&loaded.metadata, file))
    }

    async fn check_exists(
        &self,
        view: &ControlView,
        owned: &OwnedLocations,
        file: &str,
    ) -> Result<(), Error> {
        // A registered table may have the file in an added location, which it only reads.
        let Ok(inside) = owned.inside(file) else {
            return Ok(());
        };
        let target = Target {
            api: &self.req.api,
            view,
            warehouse: self.warehouse,
            location: owned.holding(file),
            table: None,
        };
        if target.file_status(&inside).await? == FileStatus::Stays {
            return Ok(());
        }
        let message = format!(
            "Cannot undrop: {file} was deleted after the drop. Spark's DROP TABLE PURGE deletes files itself. If the \
             bucket keeps versions, restore the table's files first"
        );
        Err(Error::new(Kind::NoSuchFile, message))
    }
}
