//! The files that expiration spares because a table may need them.
//!
//! That is everything in a location of a catalog table or view, of a staged table, or of a Delta table: older snapshots
//! and commits in flight need files too, and the table's own maintenance knows best which can go. It is also every file
//! that a catalog table has imported, or may have if its metadata can't be read.

use crate::Error;
use async_trait::async_trait;
use lakeport_metadata::control::{ControlView, ReadError, TableSource};
use lakeport_object::{BucketHandle, Engine, ObjectInfo, folders_of, has_delta_log};
use lakeport_types::TimestampMs;
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

/// Returns the reason to keep an object, if there is one.
pub type Imports = Box<dyn Fn(&ObjectInfo) -> Option<String> + Send + Sync>;

/// Reads the manifests of the catalog's tables.
#[async_trait]
pub trait ImportedFiles: Send + Sync {
    /// The files of a bucket that tables of any warehouse use, or may use, outside their own locations.
    async fn in_bucket(&self, name: &str) -> Result<Imports, String>;
}

/// What tables need in one bucket. It is read again when shares or the catalog have changed.
pub(crate) struct Tables {
    engine: Engine,
    source: Arc<dyn ImportedFiles>,
    /// Names of shared tables by folder, with the revision of the shares.
    shared: Option<(u64, HashMap<String, String>)>,
    /// With the revision of the catalog.
    imported: Option<(u64, Imports)>,
    /// Whether folders have a Delta log, for one batch of keys.
    logs: HashMap<String, bool>,
}

impl Tables {
    pub(crate) fn new(engine: Engine, source: Arc<dyn ImportedFiles>) -> Self {
        Self { engine, source, shared: None, imported: None, logs: HashMap::new() }
    }

    /// Starts a batch of keys: a Delta table may have been created since the last one.
    pub(crate) fn begin_batch(&mut self) {
        self.logs.clear();
    }

    /// The catalog table or shared table that may need this object, as the reason to keep it.
    pub(crate) async fn needing(
        &mut self,
        view: &ControlView,
        bucket: &BucketHandle,
        object: &ObjectInfo,
        now: TimestampMs,
    ) -> Result<Option<String>, Error> {
        let name = bucket.name.as_str();
        let key = object.key.as_str();
        if self.shared.as_ref().is_none_or(|(at, _)| *at != view.shares_revision()) {
            self.shared = Some((view.shares_revision(), shared_folders(view, name)?));
        }
        let shared = folders_of(key)
            .find_map(|folder| self.shared.as_ref()?.1.get(folder.trim_end_matches('/')));
        if let Some(table) = shared {
            return Ok(Some(format!("shared table {table}")));
        }
        if let Some(table) = catalog_table_at(view, bucket, key, now)? {
            return Ok(Some(table));
        }
        if self.imported.as_ref().is_none_or(|(at, _)| *at != view.catalog_revision()) {
            let files = self.source.in_bucket(name).await.map_err(Error::Tables)?;
            self.imported = Some((view.catalog_revision(), files));
        }
        Ok(self.imported.as_ref().and_then(|(_, reason)| reason(object)))
    }

    /// The Delta table in whose folder the key is, as the reason to keep it.
    pub(crate) async fn delta_table(
        &mut self,
        bucket: &BucketHandle,
        key: &str,
    ) -> Result<Option<String>, Error> {
        for folder in folders_of(key) {
            let has_log = match self.logs.get(folder) {
                Some(has_log) => *has_log,
                None => has_delta_log(&self.engine, bucket, folder).await?,
            };
            self.logs.insert(folder.to_owned(), has_log);
            if has_log {
                return Ok(Some(format!("Delta table s3://{}/{folder}", bucket.name)));
            }
        }
        Ok(None)
    }
}

/// The catalog's table, view or staged table in one of whose locations a key is, as the reason to keep it.
pub fn catalog_table_at(
    view: &ControlView,
    bucket: &BucketHandle,
    key: &str,
    now: TimestampMs,
) -> Result<Option<String>, ReadError> {
    let name = bucket.name.as_str();
    let warehouse = view.warehouse(name)?.filter(|warehouse| warehouse.bucket_id == bucket.id.0);
    let Some(id) = warehouse.and_then(|warehouse| Uuid::from_slice(&warehouse.warehouse_id).ok())
    else {
        return Ok(None);
    };
    let path = format!("s3://{name}/{key}");
    let entry = match view.entry_at(id, &path)? {
        Some(owner) => Some(owner),
        None => view.tables_reading(id, &path)?.into_iter().next(),
    };
    Ok(match entry {
        Some(entry) => Some(format!("catalog table {}.{}", entry.levels.join("."), entry.name)),
        None => view.is_staged(id, &path, now)?.then(|| "a table that is being created".to_owned()),
    })
}

/// The folders of shared Delta tables in a bucket, and those in which shallow clones may have files.
fn shared_folders(view: &ControlView, bucket: &str) -> Result<HashMap<String, String>, Error> {
    let mut folders = HashMap::new();
    view.for_each_shared_table(|share, table| {
        let own = match &table.source {
            TableSource::Delta { bucket, location, .. } => {
                Some((bucket.as_str(), location.as_str()))
            }
            _ => None,
        };
        let allowed = table.options.allowed_locations.iter().filter_map(|url| {
            let path = url.split_once("://")?.1;
            Some(path.split_once('/').unwrap_or((path, "")))
        });
        for (_, folder) in own.into_iter().chain(allowed).filter(|(found, _)| *found == bucket) {
            let name = || format!("{}.{}.{}", share.name, table.schema, table.name);
            folders.entry(folder.trim_end_matches('/').to_owned()).or_insert_with(name);
        }
    })?;
    Ok(folders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_top_of_the_bucket_is_a_folder_too() {
        let folders = |key| folders_of(key).collect::<Vec<_>>();
        assert_eq!(folders("f"), [""]);
        assert_eq!(folders("a.b//c d/f"), ["", "a.b/", "a.b//", "a.b//c d/"]);
    }
}
