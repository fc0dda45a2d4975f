//! Finds the shared tables and volumes that have files among some objects, so that clients can warn before a delete.

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::share_access::visible_shares;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::{ObjectSelection, SharedUse, SharedUses};
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable, TableLocations, TableSource};
use std::collections::BTreeSet;

struct Selection {
    bucket: String,
    keys: BTreeSet<String>,
    prefix: Option<String>,
}

impl Selection {
    /// Whether a selected object is in a folder, or is the single file that `location` names.
    fn overlaps(&self, bucket: &str, location: &str) -> bool {
        if bucket != self.bucket {
            return false;
        }
        let location = location.trim_end_matches('/');
        let folder = if location.is_empty() { String::new() } else { format!("{location}/") };
        let by_prefix = |prefix: &String| prefix.starts_with(&folder) || folder.starts_with(prefix);
        let first_key = self.keys.range(folder.clone()..).next();
        self.prefix.as_ref().is_some_and(by_prefix)
            || first_key.is_some_and(|key| key.starts_with(&folder))
            || self.keys.contains(location)
    }

    fn overlaps_table(&self, view: &ControlView, table: &SharedTable) -> Result<bool, AdminError> {
        let overlaps_any = |locations: TableLocations| {
            locations.iter().any(|(key, _)| self.overlaps(locations.bucket(), key))
        };
        let in_own_location = match &table.source {
            TableSource::Delta { bucket, location, .. } => self.overlaps(bucket, location),
            TableSource::Uniform(_) => view
                .entry_for_recipients(table)?
                .is_some_and(|(_, entry)| overlaps_any(TableLocations::of(&entry))),
        };
        let mut allowed = table.options.allowed_locations.iter();
        Ok(in_own_location || allowed.any(|url| overlaps_any(TableLocations::single(url))))
    }
}

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(bucket): Path<String>,
    body: Body<ObjectSelection>,
) -> Result<Json<SharedUses>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let ObjectSelection { keys, prefix } = body.parse()?;
    let selection = Selection { bucket, keys: keys.into_iter().collect(), prefix };
    let view = admin.control(Freshness::Linearizable).await?;
    let mut uses = Vec::new();
    for share in visible_shares(&caller, &view).await? {
        for schema in view.schemas(share.id, None, usize::MAX)? {
            let mut add = |name, is_volume| {
                let share = share.name.clone();
                uses.push(SharedUse { share, schema: schema.name.clone(), name, is_volume });
            };
            for table in view.tables_of_schema(share.id, &schema.name, None, usize::MAX)? {
                if selection.overlaps_table(&view, &table)? {
                    add(table.name, false);
                }
            }
            for volume in view.volumes_of_schema(share.id, &schema.name, None, usize::MAX)? {
                if selection.overlaps(&volume.bucket, &volume.location) {
                    add(volume.name, true);
                }
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(Json(SharedUses { uses }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_whole_folders_and_prefixes_match_any_start() {
        let select = |keys: &[&str], prefix: Option<&str>| Selection {
            bucket: "b".to_owned(),
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            prefix: prefix.map(str::to_owned),
        };
        assert!(select(&["a", "sales-2/x", "sales/x"], None).overlaps("b", "sales"));
        assert!(select(&["x"], None).overlaps("b", ""));
        assert!(!select(&["sales2/x", "sal"], None).overlaps("b", "sales"));
        for prefix in ["", "sal", "sales/", "sales/_delta_log/0"] {
            assert!(select(&[], Some(prefix)).overlaps("b", "sales"), "{prefix}");
        }
        assert!(!select(&[], Some("sales2")).overlaps("b", "sales"));
        assert!(!select(&[], Some("")).overlaps("other", "sales"));
    }
}
