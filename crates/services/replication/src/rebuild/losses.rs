//! What a rebuild has left out, and the tables that this affects.

use crate::error::Result;
use crate::node::Replication;
use crate::wire::Item;
use lakeport_admin_api::{RebuildLoss, RebuildReport};
use lakeport_metadata::control::{entry_path, table_path};
use lakeport_metadata::index::log_folder;
use lakeport_object::ListObjects;
use lakeport_types::BucketName;
use std::collections::{BTreeMap, BTreeSet};

/// Losses and tables that the status lists.
const LISTED_MAX: usize = 1_000;
/// Folders with losses that are searched for tables.
const FOLDERS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Losses {
    report: RebuildReport,
    /// One lost key for each bucket and folder.
    folders: BTreeMap<(String, String), String>,
    /// Those that have lost objects of unknown keys.
    buckets: BTreeSet<String>,
}

impl Losses {
    pub(super) fn is_empty(&self) -> bool {
        self.report.count == 0
    }

    pub(super) fn add(&mut self, name: String, error: String) {
        tracing::error!(item = name, error, "the rebuild leaves out an item of the copy");
        self.report.count += 1;
        if self.report.items.len() < LISTED_MAX {
            self.report.items.push(RebuildLoss { name, error });
        }
    }

    pub(super) fn add_version(&mut self, item: &Item, error: &str) {
        self.add(item.path(), format!("{error} (version {:016x})", item.commit_order));
        let bucket = item.bucket.name.clone();
        let key = item.key.clone();
        if self.folders.len() < FOLDERS_MAX && !key.is_empty() {
            self.folders.insert((bucket, key[..key.rfind('/').unwrap_or(0)].to_owned()), key);
        } else {
            self.buckets.insert(bucket);
        }
    }

    /// Its key was in its record.
    pub(super) fn add_record(&mut self, bucket: &str, error: String) {
        self.add(format!("an object in bucket {bucket}"), error);
        self.buckets.insert(bucket.to_owned());
    }

    pub(super) async fn report(&self, node: &Replication) -> Result<RebuildReport> {
        let view = node.view().await?;
        let mut tables: BTreeSet<String> =
            self.buckets.iter().map(|bucket| format!("any in s3://{bucket}")).collect();
        for ((bucket, _), key) in &self.folders {
            let path = format!("s3://{bucket}/{key}");
            if let Some(id) =
                view.warehouse(bucket)?.and_then(|row| row.warehouse_id.to_vec().try_into().ok())
            {
                tables.extend(view.entry_at(id, &path)?.iter().map(table_path));
                tables.extend(view.tables_reading(id, &path)?.iter().map(table_path));
            }
            if let Some((warehouse, entry)) = view.delta_entry_at(&path)? {
                tables.insert(entry_path(&warehouse.name, &entry));
            } else if let Some(root) = delta_root(node, bucket, key).await? {
                tables.insert(format!("s3://{bucket}/{root}").trim_end_matches('/').to_owned());
            }
        }
        let tables = tables.into_iter().take(LISTED_MAX).collect();
        Ok(RebuildReport { tables, ..self.report.clone() })
    }
}

/// The nearest folder around a key that has a Delta log.
async fn delta_root<'a>(node: &Replication, bucket: &str, key: &'a str) -> Result<Option<&'a str>> {
    if let Some(log) = log_folder(key) {
        return Ok(log.strip_suffix("_delta_log/"));
    }
    let (Some(_), Ok(name)) = (node.view().await?.bucket(bucket)?, BucketName::new(bucket)) else {
        return Ok(None);
    };
    let engine = &node.deps.engine;
    let bucket = engine.bucket(&name).await?;
    let roots: Vec<&str> = key.rmatch_indices('/').map(|(at, _)| &key[..=at]).chain([""]).collect();
    for root in roots {
        let log = format!("{root}_delta_log/");
        // It may be too long for a key.
        if lakeport_types::ObjectKey::new(log.as_str()).is_ok()
            && !engine.list_objects(&ListObjects::new(&bucket, log, 1)).await?.objects.is_empty()
        {
            return Ok(Some(root));
        }
    }
    Ok(None)
}
