//! Deletes the copies and retained files of a table on request, and the copies whose source files are gone.

use crate::retention::locations::{LocationIndex, locations_of};
use crate::retention::needs::PromisedFiles;
use crate::retention::release::Retention;
use crate::versions::Versions;
use futures::future::BoxFuture;
use lakeport_metadata::control::TableSource;
use lakeport_sharing_files::{ENTRIES, Erased, FILES, Resources, folder_of};
use lakeport_table_read::Error;
use lakeport_types::TimestampMs;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A file is stored before its entry. One that has none at this age will never be listed.
const WITHOUT_ENTRY_MAX: Duration = Duration::from_secs(600);

/// Ends the life of copies.
pub struct CopyErasure {
    pub(crate) resources: Arc<Resources>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) locations: Arc<LocationIndex>,
    pub(crate) promised: Arc<PromisedFiles>,
    pub(crate) retention: Arc<Retention>,
}

impl CopyErasure {
    /// Deletes the retained files and the copies of a source table for all its shares, which ends their URLs. The next
    /// query rewrites what the table has then. Copies from before feature level 11 don't say which table
    /// they belong to, so all of them go too. After an error, some copies may remain.
    pub fn erase_copies<'a>(
        &'a self,
        source: &'a TableSource,
    ) -> BoxFuture<'a, Result<Erased, Error>> {
        Box::pin(async move {
            let mut erased = self.retention.erase_retained(source).await?;
            self.resources.forget_copies();
            erased += self.resources.cache.erase("").await?;
            erased += self.resources.cache.erase(&folder_of(source)).await?;
            Ok(erased)
        })
    }

    /// Deletes the copies of all shared tables that can have files with this prefix.
    pub fn erase_copies_under<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let view = self.versions.catalog().await?;
            let mut tables = Vec::new();
            let mut folders = BTreeSet::new();
            view.for_each_shared_table(|_, table| {
                tables.push((folder_of(&table.source), locations_of(&view, &table)));
            })?;
            let overlaps = |(name, location): &(String, String)| {
                let is_inside = location.is_empty() || prefix.starts_with(&format!("{location}/"));
                name == bucket && (is_inside || location.starts_with(prefix))
            };
            for (folder, locations) in tables {
                if locations?.iter().any(overlaps) {
                    folders.extend([String::new(), folder]);
                }
            }
            for folder in folders {
                self.resources.forget_copies();
                self.resources.cache.erase(&folder).await?;
            }
            Ok(())
        })
    }

    /// Deletes the copies whose source was deleted or replaced, and the files that have no entry.
    pub async fn erase_orphans(&self) -> Result<(), Error> {
        let cache = &self.resources.cache;
        let mut next = Some(String::new());
        while let Some(page) = cache.page(ENTRIES, "", &mut next).await? {
            let view = self.versions.catalog().await?;
            for object in &page.objects {
                let name = object.key.strip_prefix(ENTRIES).unwrap_or_default();
                let source = cache.entry(name).await?.map(|(entry, _)| entry.object);
                if let Some(source) = source
                    && let tables =
                        self.locations.tables_around(&view, &source.bucket, &source.key)?
                    && self.promised.has_source(&source, &view, &tables, TimestampMs(0)).await
                        == Ok(false)
                {
                    cache.delete(FILES, name).await?;
                    cache.delete(ENTRIES, name).await?;
                }
            }
        }
        let mut next = Some(String::new());
        while let Some(page) = cache.page(FILES, "", &mut next).await? {
            for object in &page.objects {
                let name = object.key.strip_prefix(FILES).unwrap_or_default();
                if cache.age(object) > WITHOUT_ENTRY_MAX
                    && cache.head(ENTRIES, name).await?.is_none()
                {
                    cache.delete(FILES, name).await?;
                }
            }
        }
        cache.usage.forget().await;
        Ok(())
    }
}
