//! The files that expiration spares because a table may need them.
//!
//! That is everything in a location of a catalog table or view, or of a shared Delta table: older snapshots and commits in
//! flight need files too, and the table's own maintenance knows best which can go. It is also every file that a catalog
//! table has imported from elsewhere in its warehouse.

use crate::Error;
use async_trait::async_trait;
use lakeport_metadata::control::{ControlView, TableSource};
use lakeport_object::BucketHandle;
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

/// Says whether it has a key.
pub type KeySet = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Reads the manifests of a warehouse.
#[async_trait]
pub trait ImportedFiles: Send + Sync {
    /// The files that tables of the warehouse use outside their own locations.
    ///
    /// # Errors
    /// They can't be determined now.
    async fn in_warehouse(&self, name: &str) -> Result<KeySet, String>;
}

/// What the tables of one bucket need. It is read again when shares or the catalog have changed.
pub(crate) struct Tables {
    source: Arc<dyn ImportedFiles>,
    /// Names of shared tables by folder, with the revision of the shares.
    shared: Option<(u64, HashMap<String, String>)>,
    /// With the revision of the catalog.
    imported: Option<(u64, KeySet)>,
}

impl Tables {
    pub(crate) fn new(source: Arc<dyn ImportedFiles>) -> Self {
        Self {
            source,
            shared: None,
            imported: None,
        }
    }

    /// The table that may need this key, as the reason to keep it.
    pub(crate) async fn needing(
        &mut self,
        view: &ControlView,
        bucket: &BucketHandle,
        key: &str,
    ) -> Result<Option<String>, Error> {
        let name = bucket.name.as_str();
        if self
            .shared
            .as_ref()
            .is_none_or(|(at, _)| *at != view.sharing_revision())
        {
            self.shared = Some((view.sharing_revision(), shared_folders(view, name)?));
        }
        let folders = key.match_indices('/').map(|(at, _)| &key[..at]);
        let shared = [""]
            .into_iter()
            .chain(folders)
            .find_map(|folder| self.shared.as_ref()?.1.get(folder));
        if let Some(table) = shared {
            return Ok(Some(format!("shared table {table}")));
        }
        let warehouse = view
            .warehouse(name)?
            .filter(|warehouse| warehouse.bucket_id == bucket.id.0);
        let Some(id) =
            warehouse.and_then(|warehouse| Uuid::from_slice(&warehouse.warehouse_id).ok())
        else {
            return Ok(None);
        };
        let path = format!("s3://{name}/{key}");
        let entry = match view.entry_at(id, &path)? {
            Some(owner) => Some(owner),
            None => view.tables_reading(id, &path)?.into_iter().next(),
        };
        if let Some(entry) = entry {
            return Ok(Some(format!(
                "catalog table {}.{}",
                entry.levels.join("."),
                entry.name
            )));
        }
        if self
            .imported
            .as_ref()
            .is_none_or(|(at, _)| *at != view.catalog_revision())
        {
            let files = self
                .source
                .in_warehouse(name)
                .await
                .map_err(Error::Tables)?;
            self.imported = Some((view.catalog_revision(), files));
        }
        let is_imported = self.imported.as_ref().is_some_and(|(_, has)| has(key));
        Ok(is_imported.then(|| "imported by a catalog table".to_owned()))
    }
}

/// The folders of shared Delta tables in a bucket, and those in which shallow clones may have files.
fn shared_folders(view: &ControlView, bucket: &str) -> Result<HashMap<String, String>, Error> {
    let mut folders = HashMap::new();
    view.for_each_shared_table(|share, table| {
        let own = match &table.source {
            TableSource::Delta { bucket, location } => Some((bucket.as_str(), location.as_str())),
            _ => None,
        };
        let allowed = table.options.allowed_locations.iter().filter_map(|url| {
            let path = url.split_once("://")?.1;
            Some(path.split_once('/').unwrap_or((path, "")))
        });
        for (_, folder) in own
            .into_iter()
            .chain(allowed)
            .filter(|(found, _)| *found == bucket)
        {
            let name = || format!("{}.{}.{}", share.name, table.schema, table.name);
            folders
                .entry(folder.trim_end_matches('/').to_owned())
                .or_insert_with(name);
        }
    })?;
    Ok(folders)
}
