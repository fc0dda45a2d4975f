//! Restores a warehouse and its namespaces, and chooses the entries to restore.

use super::iceberg::IMMOVABLE;
use super::{Place, Run, Tables, folder, time};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::restore::retrying;
use bytes::Bytes;
use futures::FutureExt;
use lakeport_metadata::control::past_catalog::{CatalogAsOf, PastEntry, PastWarehouse};
use lakeport_metadata::control::{TABLE_GRANTS, entry_path};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    CreateNamespace, CreateWarehouse, EntryKind, EntryRow, UpdateWarehouse,
};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The warehouse that the restore's path names, as the source had it.
pub(super) async fn warehouse(run: &Run) -> Result<Option<&PastWarehouse>> {
    let name = Place::parse(&run.spec.path)?.bucket;
    let found = run.warehouse.get_or_try_init(|| warehouse_at(run, &name, run.at_ms).boxed());
    Ok(found.await?.as_ref())
}

pub(super) async fn warehouse_at(
    run: &Run,
    name: &str,
    at_ms: u64,
) -> Result<Option<PastWarehouse>> {
    let mut catalog = CatalogAsOf::new(name, at_ms);
    let mut after = Bytes::new();
    loop {
        let rows = run.source.catalog_rows(after).await?;
        let Some(last) = rows.last() else {
            break;
        };
        after = last.key.clone();
        rows.into_iter().try_for_each(|row| catalog.add(row))?;
    }
    let from_ms = catalog.complete_from_ms;
    match catalog.finish()? {
        Some(_) if at_ms < from_ms => Err(Error::new(
            "TimeNotRestorable",
            format!("the history of the catalog begins at {}", time(from_ms)),
            "choose a later time, or register each table from its restored metadata file",
        )),
        found => Ok(found),
    }
}

pub(super) fn named<'a>(warehouse: &'a PastWarehouse, name: &str) -> Option<&'a PastEntry> {
    let (namespace, name) = name.split_once('/').or_else(|| name.rsplit_once('.'))?;
    let mut entries = warehouse.entries.iter();
    entries.find(|entry| entry.row.name == name && entry.row.levels.join(".") == namespace)
}

/// The folder of a table or view.
pub(super) fn place_of(row: &EntryRow) -> Place {
    let location = row.facts.as_ref().map_or("", |facts| &facts.location);
    let path = location.trim_start_matches("s3://");
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    Place { bucket: bucket.to_owned(), prefix: folder(prefix) }
}

/// Creates a warehouse and some of its namespaces. What exists keeps its properties.
pub(super) async fn create_namespaces(
    node: &Replication,
    past: &PastWarehouse,
    is_wanted: impl Fn(&[String]) -> bool,
) -> Result<()> {
    let row = past.row.clone();
    let view = node.view().await?;
    let live = view.warehouse(&row.name)?;
    let warehouse_id = live.as_ref().unwrap_or(&row).warehouse_id.clone();
    if live.is_none() {
        let name = row.name;
        let owner = row.owner;
        let properties = row.properties;
        let id = warehouse_id.clone();
        let create = CreateWarehouse { warehouse_id: id, name, owner, properties, once: None };
        node.propose(Kind::CreateWarehouse(create)).await?;
        let warehouse_id = warehouse_id.clone();
        let kms_key = Some(row.kms_key);
        let update = UpdateWarehouse { warehouse_id, kms_key, ..UpdateWarehouse::default() };
        node.propose(Kind::UpdateWarehouse(update)).await?;
    }
    let id = Uuid::from_slice(&warehouse_id).unwrap_or_default();
    let has_grants = view.has_level(TABLE_GRANTS)?;
    for namespace in &past.namespaces {
        if is_wanted(&namespace.levels) && view.namespace(id, &namespace.levels)?.is_none() {
            // The revisions of another store may be ahead, and no grant would apply until this one reaches them.
            let created_revision = namespace.created_revision.min(view.revision());
            node.propose(Kind::CreateNamespace(CreateNamespace {
                created_revision: has_grants.then_some(created_revision),
                warehouse_id: warehouse_id.clone(),
                levels: namespace.levels.clone(),
                properties: namespace.properties.clone(),
                once: None,
            }))
            .await?;
        }
    }
    Ok(())
}

impl Tables<'_> {
    fn is_whole_warehouse(&self) -> bool {
        self.run.spec.table.is_none() && self.area.from.prefix.is_empty()
    }

    /// The entries that the restore covers. A Delta table that is named by its folder is restored without its entry.
    pub(super) fn choose_entries<'p>(&self, past: &'p PastWarehouse) -> Vec<&'p PastEntry> {
        let from = &self.area.from;
        if let Some(name) = &self.run.spec.table {
            return Vec::from_iter(named(past, name));
        }
        let is_covered = |entry: &&PastEntry| {
            let place = place_of(&entry.row);
            self.is_whole_warehouse()
                || place.bucket == from.bucket && place.prefix.starts_with(&from.prefix)
        };
        past.entries.iter().filter(is_covered).collect()
    }

    pub(super) async fn restore_warehouse(
        &self,
        past: &PastWarehouse,
        chosen: &[&PastEntry],
    ) -> Result<()> {
        let run = self.run;
        let warehouse = &past.row.name;
        if chosen.is_empty() && !self.is_whole_warehouse() {
            return Ok(());
        }
        if !self.is_in_place() {
            let is_delta = |entry: &&PastEntry| entry.row.kind() == EntryKind::EntryDelta;
            if chosen.iter().any(is_delta) {
                run.note(format!(
                    "The copy has only the Delta tables in bucket '{}', without names or grants; \
                     `lakeport table register` names them.",
                    self.area.from.bucket
                ));
            }
            if chosen.is_empty() || !chosen.iter().all(is_delta) {
                run.note(format!(
                    "Only the files of warehouse '{warehouse}' are copied: {IMMOVABLE}."
                ));
            }
            return Ok(());
        }
        if !run.spec.dry_run {
            if *warehouse != self.area.from.bucket
                && run.node.view().await?.bucket(warehouse)?.is_none()
            {
                let whole = || Place { bucket: warehouse.clone(), prefix: String::new() };
                retrying(|| run.open(whole(), whole()).boxed()).await?;
            }
            let levels = chosen.iter().map(|entry| &entry.row.levels);
            let needed: BTreeSet<&[String]> =
                levels.flat_map(|levels| (1..=levels.len()).map(|n| &levels[..n])).collect();
            let is_whole = self.is_whole_warehouse();
            create_namespaces(&run.node, past, |own| is_whole || needed.contains(own)).await?;
        }
        for entry in chosen {
            let name = entry_path(warehouse, &entry.row);
            let restored = if entry.row.kind() == EntryKind::EntryDelta {
                self.restore_delta_entry(&name, warehouse, entry).boxed().await
            } else {
                self.restore_iceberg(&name, warehouse, entry).boxed().await
            };
            self.report(&name, restored);
        }
        Ok(())
    }
}
