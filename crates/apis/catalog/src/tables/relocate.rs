//! Tables that get another location, by `set-location` or by being replaced. No file moves: the
//! table keeps owning its previous location.

use crate::api::{CatalogApi, Warehouse, id_of};
use crate::change::decide;
use crate::error::{Error, Kind};
use crate::files::NewFile;
use crate::location::Location;
use crate::owned_locations::OwnedLocations;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use async_trait::async_trait;
use lakeport_gateway::NewLocations;
use lakeport_iam::Action as A;
use lakeport_iceberg_format::{TableMetadata, TableUpdate};
use lakeport_metadata::control::limits::TABLE_LOCATIONS_MAX;
use lakeport_metadata::control::{ControlView, table_path};
use lakeport_object::ListObjects;
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::{EntryRow, StageTable};
use lakeport_table_read::location_remedy;
use lakeport_types::ErrorClass;
use uuid::Uuid;

/// How many top-level entries of a new location are checked. A table's own files make only a
/// handful.
const TOP_LEVEL_MAX: u32 = 100;

pub(super) struct Relocation<'a> {
    pub(super) req: &'a CatalogRequest,
    pub(super) view: &'a ControlView,
    pub(super) warehouse: &'a Warehouse,
    /// The table before the commit.
    pub(super) row: &'a EntryRow,
    pub(super) to: &'a Location,
}

impl Relocation<'_> {
    /// Checks that the table may move. `table` is its metadata after `updates`. If the location has
    /// been used before, this returns the arrival marker to write first, which keeps older files
    /// from being deleted as this table's. Fails if the location overlaps another table or other
    /// data, or the caller may not put a table there.
    pub(super) async fn check(
        &self,
        updates: &[TableUpdate],
        table: &TableMetadata,
    ) -> Result<Option<NewFile>, Error> {
        let req = self.req;
        let to = self.to;
        for action in [A::GetObject, A::PutObject] {
            req.refuse_if_denied(action, On::Files(to)).await?;
        }
        if OwnedLocations::of(self.row)?.own(to) {
            return Ok(None);
        }
        // Choosing a free location takes the same permission as for a new table.
        let name = Name::of(self.row);
        req.may(A::CreateTable, On::New(self.warehouse.name(), &name)).await?;
        let uuid = id_of("entry", &self.row.uuid)?;
        self.check_no_other_table()?;
        check_not_added(self.view, self.warehouse, to, uuid)?;
        let found = self.top_level().await?;
        let data = format!("{}/data/", to.url());
        let now = req.api.now();
        if self.view.table_replaced_at(self.warehouse.id, &data, now)? == Some(uuid) {
            // The location was empty when it was staged for this table.
            self.check_own_files(&found, updates, table)?;
            return Ok(None);
        }
        if !found.is_empty() {
            req.authorize_files(to).await?;
            self.check_own_files(&found, updates, table)?;
        }
        let is_used = !found.is_empty() || req.api.has_versions(self.warehouse, to).await?;
        is_used.then(|| req.api.arrival(to, uuid)).transpose()
    }

    fn check_no_other_table(&self) -> Result<(), Error> {
        let view = self.view;
        let warehouse = self.warehouse.id;
        let url = self.to.url();
        let mut there = view.entries_within(warehouse, &url, TABLE_LOCATIONS_MAX + 2)?;
        there.extend(view.entry_at(warehouse, &url)?);
        if there.iter().any(|other| other.uuid != self.row.uuid) {
            Err(location_taken(&url))
        } else {
            Ok(())
        }
    }

    /// Lists the keys of the objects and folders directly in the new location. Folders end in a
    /// slash.
    async fn top_level(&self) -> Result<Vec<String>, Error> {
        let api = &self.req.api;
        let bucket = api.bucket(self.warehouse).await?;
        let request = ListObjects {
            bucket: &bucket,
            prefix: format!("{}/", self.to.key()),
            delimiter: "/".to_owned(),
            after: String::new(),
            max_keys: TOP_LEVEL_MAX,
        };
        let page = api.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &self.to.url()))?;
        let objects = page.objects.into_iter().map(|object| object.key);
        // Some tools create an empty object for a folder.
        let objects = objects.filter(|key| *key != request.prefix);
        Ok(objects.chain(page.common_prefixes).collect())
    }

    /// Checks that the new location holds only what can be the table's own. A client that replaces
    /// a table writes the first snapshot there before it commits.
    fn check_own_files(
        &self,
        found: &[String],
        updates: &[TableUpdate],
        table: &TableMetadata,
    ) -> Result<(), Error> {
        let to = self.to;
        let snapshots = updates.iter().filter(|u| matches!(u, TableUpdate::AddSnapshot(_)));
        let mut lists = snapshots.flat_map(TableUpdate::locations);
        let mut expected = Vec::new();
        if lists.any(|list| to.inside(list).is_ok()) {
            let properties = table.properties().clone().into_iter().collect();
            let properties = TableUpdate::SetProperties(properties);
            let folders = properties.locations().into_iter().chain(["data", "metadata"]);
            expected.extend(folders.filter_map(|folder| to.inside(folder).ok()));
        }
        let owned = OwnedLocations::of(self.row)?;
        let is_own = |key: &&String| {
            let folder = key.ends_with('/').then(|| Location::new(to.bucket(), key).ok());
            folder.flatten().is_some_and(|folder| {
                // An earlier attempt or an earlier table may have left the store's own records.
                folder.key()[to.key().len()..].starts_with("/.lakeport")
                    || owned.own(&folder)
                    || expected.iter().any(|expected| expected.is_in(&folder))
            })
        };
        let Some(foreign) = found.iter().find(|key| !is_own(key)) else {
            return Ok(());
        };
        let url = to.url();
        let foreign = format!("s3://{}/{foreign}", to.bucket());
        let remedy = location_remedy(&table_path(self.row), &format!("{url}/file"));
        Err(Error::invalid(format!(
            "Cannot set location to {url}: it is not empty ({foreign}). Choose an empty folder; the table's existing files \
             stay where they are and need not be copied. To let the table read files in that folder, {remedy}"
        )))
    }
}

/// Stages the location where a client with vended credentials has begun to replace `table`.
async fn stage(
    api: &CatalogApi,
    view: &ControlView,
    bucket: &str,
    folder: &str,
    table: Uuid,
) -> Result<(), Error> {
    let warehouse = Warehouse::find(view, bucket)?;
    let target = Location::new(bucket, folder)?;
    let location = target.url();
    if view.is_taken(warehouse.id, &location)? {
        return Err(location_taken(&location));
    }
    check_not_added(view, &warehouse, &target, table)?;
    if api.has_versions(&warehouse, &target).await? {
        return Err(Error::invalid("it has objects, or versions of deleted ones"));
    }
    let stage = StageTable {
        warehouse_id: warehouse.row.warehouse_id.clone(),
        location,
        replaced_table: table.as_bytes().to_vec().into(),
    };
    decide(api, Command::StageTable(stage)).await.map(drop)
}

#[async_trait]
impl NewLocations for CatalogApi {
    async fn stage(
        &self,
        view: &ControlView,
        warehouse: &str,
        folder: &str,
        table: Uuid,
    ) -> Result<(), ErrorClass> {
        let staged = stage(self, view, warehouse, folder, table).await;
        staged.map_err(|error| {
            tracing::info!(%error, %table, warehouse, folder, "a new location was not staged for vended credentials");
            match error.kind {
                Kind::NotNow | Kind::Unknown | Kind::Internal => ErrorClass::Unavailable,
                _ => ErrorClass::Forbidden,
            }
        })
    }
}

/// Checks that no other table has added a location at or inside `location`, because its readers
/// would gain access to the files of `table`.
pub(super) fn check_not_added(
    view: &ControlView,
    warehouse: &Warehouse,
    location: &Location,
    table: Uuid,
) -> Result<(), Error> {
    let url = location.url();
    for added in view.added_locations_overlapping(warehouse.id, &url)? {
        if added.table != table && Location::parse(&added.location)?.is_in(location) {
            return Err(Error::invalid(format!(
                "Location {url} overlaps a location that another table (UUID {}) has added: choose another folder",
                added.table
            )));
        }
    }
    Ok(())
}

pub(crate) fn location_taken(url: &str) -> Error {
    Error::invalid(format!(
        "Location {url} overlaps the location of another table or view: choose another folder"
    ))
}
