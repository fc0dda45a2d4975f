//! Vended credentials at the location where their table is being replaced.
//!
//! A client that replaces a table loads it, writes the first snapshot at the new location, and only then names that location
//! in a commit. So the first write stages the location for the table, if it is empty and the holder of the credentials could
//! move the table there. From then on the table's credentials are valid in `data/` and `metadata/` of that location.

use super::table_rights::{HoldingTable, Location, path_in_bucket, warehouse_at};
use super::{Check, Request};
use crate::authn::principal::{Principal, Session};
use crate::authz::authorize::{Denied, is_allowed};
use crate::authz::resource::{Context, Resource};
use crate::gateway::Gateway;
use async_trait::async_trait;
use lakeport_iam::{Action, Effect, concern};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::control::{EntryKind, EntryRow};
use lakeport_types::{ErrorClass, TimestampMs};
use std::sync::Weak;
use uuid::Uuid;

/// Stages new locations of tables. The catalog implements it, because it takes listing objects.
#[async_trait]
pub trait NewLocations: Send + Sync {
    /// Stages a folder of a warehouse for a table. Fails if the folder is not empty, overlaps
    /// another table, or can't be checked now.
    async fn stage(
        &self,
        view: &ControlView,
        warehouse: &str,
        folder: &str,
        table: Uuid,
    ) -> Result<(), ErrorClass>;
}

/// The location of a table that has a file with this key, in Iceberg's default layout.
fn location_of(key: &str) -> Option<&str> {
    let end = key.rfind("/data/").max(key.rfind("/metadata/"))?;
    Some(&key[..end])
}

impl Request<'_> {
    /// The table that the credentials were vended for.
    fn vended_for(&self) -> Option<Uuid> {
        let (_, uuid) = self.staged?.arn.as_ref()?.rsplit_once('/')?;
        Uuid::parse_str(uuid).ok()
    }

    /// That table, if the request is in a location that is staged for it and that no table owns.
    pub(super) fn replaced_table(
        &self,
        view: &ControlView,
    ) -> Result<Option<HoldingTable>, ReadError> {
        let (Some(table), Some((bucket, key))) =
            (self.vended_for(), path_in_bucket(self.resource, self.context))
        else {
            return Ok(None);
        };
        let Some(warehouse) = warehouse_at(view, bucket)? else {
            return Ok(None);
        };
        let path = format!("s3://{bucket}/{key}");
        let now = TimestampMs(self.context.now_ms);
        if view.table_replaced_at(warehouse, &path, now)? != Some(table) {
            return Ok(None);
        }
        let entry = view.entry_by_uuid(warehouse, table)?;
        Ok(entry.and_then(|entry| HoldingTable::of(bucket, entry)))
    }

    /// The row of `table`, if it is in this warehouse and the request is in no location of any table yet.
    fn table_to_stage(
        &self,
        view: &ControlView,
        bucket: &str,
        table: Uuid,
    ) -> Result<Option<EntryRow>, ReadError> {
        let is_free =
            matches!(Location::find(view, self.resource, self.context)?, Location::Free { .. });
        match warehouse_at(view, bucket)? {
            Some(warehouse) if is_free && self.replaced_table(view)?.is_none() => {
                let entry = view.entry_by_uuid(warehouse, table)?;
                Ok(entry.filter(|entry| entry.kind() == EntryKind::EntryTable))
            }
            _ => Ok(None),
        }
    }
}

fn may_write(session: &Session) -> bool {
    let put = Action::PutObject.as_str();
    let policy = session.policy.as_deref();
    policy.is_some_and(|policy| concern([policy], Effect::Allow, put))
}

impl Gateway {
    /// Until this is called, vended credentials are valid only in the locations that their table has.
    pub fn set_new_locations(&self, locations: Weak<dyn NewLocations>) {
        *self.new_locations.write() = Some(locations);
    }

    /// Stages the location of a denied write, if it can be the first of a replacement. The caller decides again either way: a
    /// concurrent write may have staged it.
    pub(super) async fn stage_new_location(&self, request: Request<'_>) -> Result<(), Denied> {
        let (Principal::Session(session), Action::PutObject, Resource::Object { bucket, key }) =
            (request.principal, request.action, request.resource)
        else {
            return Ok(());
        };
        let is_write = request.check == Check::Allow && request.context.over_s3;
        let (Some(uuid), Some(folder), true) =
            (request.vended_for(), location_of(key), is_write && may_write(session))
        else {
            return Ok(());
        };
        let unavailable = || Denied::unavailable("the table's new location can't be checked now");
        let view = self.metadata.control(Freshness::Linearizable).await;
        let view = view.map_err(|_| unavailable())?;
        let entry = request.table_to_stage(&view, bucket, uuid);
        let Some(entry) = entry.map_err(|_| unavailable())? else {
            return Ok(());
        };
        let context = Context {
            over_s3: false,
            namespace: Some(entry.levels),
            table_name: Some(entry.name),
            ..request.context.clone()
        };
        let table = Resource::Table { warehouse: bucket.clone(), uuid };
        let warehouse = Resource::Warehouse(bucket.clone());
        let files = Resource::folder(bucket, folder);
        // What the commit will need.
        for (action, resource, check) in [
            (Action::UpdateTable, &table, Check::Allow),
            (Action::CreateTable, &warehouse, Check::Allow),
            (Action::GetObject, &files, Check::NoDeny),
            (Action::PutObject, &files, Check::NoDeny),
        ] {
            let needed = Request::new(&session.holder, action, resource, &context);
            if !is_allowed(self.decide(needed.checking(check)).await)? {
                return Ok(());
            }
        }
        let locations = self.new_locations.read().as_ref().and_then(Weak::upgrade);
        let Some(locations) = locations else {
            return Ok(());
        };
        match locations.stage(&view, bucket, folder, uuid).await {
            Err(ErrorClass::Unavailable) => Err(unavailable()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::location_of;

    #[test]
    fn a_location_ends_before_the_last_data_or_metadata_folder() {
        for (key, location) in [
            ("t/data/day=1/0.parquet", Some("t")),
            ("a/data/t/metadata/snap-1.avro", Some("a/data/t")),
            ("a/metadata/t/data/0.parquet", Some("a/metadata/t")),
            ("data/0.parquet", None),
            ("t/data", None),
            ("t/0.parquet", None),
        ] {
            assert_eq!(location_of(key), location, "{key}");
        }
    }
}
