//! Deletes the copies of one table: on request, when it has left the catalog, and when their source files are gone.

use crate::cache::{
    Cache, ENTRIES, FILES, OWNER, SourceObject, folder_of, iceberg_table_of, unavailable,
};
use crate::eviction::PAGE;
use crate::internal;
use crate::retention::locations_of;
use crate::rewriter::Rewriter;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, IcebergSource, SharedTable, TableSource};
use lakeport_object::{DeleteItem, ListObjects, ObjectInfo, ObjectsPage, ReadView};
use lakeport_table_read::{Error, StoreError};
use lakeport_types::{ObjectKey, TimestampMs};
use std::collections::BTreeSet;
use std::time::Duration;

/// A file is stored before its entry. One that has none at this age will never be listed.
const WITHOUT_ENTRY_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Erased {
    pub files: u64,
    /// Their bytes, before erasure coding.
    pub bytes: u64,
}

impl std::ops::AddAssign for Erased {
    fn add_assign(&mut self, other: Self) {
        *self = Self { files: self.files + other.files, bytes: self.bytes + other.bytes };
    }
}

fn is_dropped(view: &ControlView, folder: &str) -> Result<bool, Error> {
    let Some((warehouse, table)) = iceberg_table_of(folder) else {
        return Ok(false);
    };
    let source = IcebergSource {
        warehouse: warehouse.to_owned(),
        namespace: Vec::new(),
        table: String::new(),
        uuid: Some(table),
        leave_out_columns: false,
        shared_revision: u64::MAX,
    };
    Ok(view.published_entry(&source)?.is_none())
}

impl Cache {
    /// The next page of a listing that began with `Some("")` in `next`.
    async fn page(
        &self,
        prefix: &str,
        delimiter: &str,
        next: &mut Option<String>,
    ) -> Result<Option<ObjectsPage>, Error> {
        let (Some(after), Some(bucket)) = (next.take(), self.existing_bucket().await?) else {
            return Ok(None);
        };
        let request = ListObjects {
            bucket: &bucket,
            prefix: prefix.to_owned(),
            delimiter: delimiter.to_owned(),
            after,
            max_keys: PAGE.into(),
        };
        let page = self.engine.list_objects(&request).await;
        let mut page = page.map_err(unavailable)?;
        *next = page.next_after.take();
        Ok(Some(page))
    }

    async fn delete_all(&self, objects: &[ObjectInfo]) -> Result<(), Error> {
        let bucket = self.existing_bucket().await?;
        let Some(bucket) = bucket.filter(|_| !objects.is_empty()) else {
            return Ok(());
        };
        let mut items = Vec::with_capacity(objects.len());
        for object in objects {
            let key = ObjectKey::new(object.key.as_str()).map_err(internal)?;
            items.push(DeleteItem::new(key, None));
        }
        let deleted = self.engine.delete_many(&bucket, items, OWNER).await;
        let mut deleted = deleted.map_err(unavailable)?.into_iter();
        deleted.try_for_each(|one| one.map(drop).map_err(unavailable))
    }

    /// Deletes the objects directly in a folder.
    async fn empty(&self, folder: &str) -> Result<Erased, Error> {
        let mut erased = Erased::default();
        let mut next = Some(String::new());
        while let Some(page) = self.page(folder, "/", &mut next).await? {
            self.delete_all(&page.objects).await?;
            erased.files += page.objects.len() as u64;
            erased.bytes += page.objects.iter().map(|object| object.size).sum::<u64>();
        }
        Ok(erased)
    }

    /// The entries go first: with one, a URL would write its file again.
    async fn erase(&self, folder: &str) -> Result<Erased, Error> {
        self.empty(&format!("{ENTRIES}{folder}")).await?;
        let erased = self.empty(&format!("{FILES}{folder}")).await;
        self.usage.forget().await;
        erased
    }
}

impl Rewriter {
    /// Deletes the retained files and the copies of a source table for all its shares, which ends their URLs. The next
    /// query rewrites what the table has then. Copies from before feature level 11 don't say which table
    /// they belong to, so all of them go too. After an error, some copies may remain.
    pub fn erase_copies<'a>(
        &'a self,
        source: &'a TableSource,
    ) -> BoxFuture<'a, Result<Erased, Error>> {
        Box::pin(async move {
            let mut erased = self.erase_retained(source).await?;
            self.unstored.clear();
            self.listings.clear();
            erased += self.cache.erase("").await?;
            erased += self.cache.erase(&folder_of(source)).await?;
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
            let view = self.catalog().await?;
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
                self.unstored.clear();
                self.listings.clear();
                self.cache.erase(&folder).await?;
            }
            Ok(())
        })
    }

    pub(crate) async fn catalog(&self) -> Result<ControlView, Error> {
        let metadata = self.cache.gateway.metadata();
        let view = metadata.control(Freshness::Linearizable).await;
        view.map_err(unavailable)
    }

    /// After a rewrite, which may have ended later than [`Self::erase_dropped`].
    pub(crate) async fn erase_if_dropped(&self, source: &TableSource) -> Result<(), Error> {
        let folder = folder_of(source);
        if matches!(source, TableSource::Uniform(_)) && is_dropped(&self.catalog().await?, &folder)?
        {
            self.cache.erase(&folder).await?;
        }
        Ok(())
    }

    /// Deletes the copies of all Iceberg tables that have left the catalog.
    pub(crate) async fn erase_dropped(&self) -> Result<(), Error> {
        // Files from before feature level 11 have no folder, and may be of any table.
        self.cache.empty(FILES).await?;
        for root in [ENTRIES, FILES] {
            let mut next = Some(String::new());
            while let Some(page) = self.cache.page(root, "/", &mut next).await? {
                let view = self.catalog().await?;
                for prefix in &page.common_prefixes {
                    let folder = prefix.strip_prefix(root).unwrap_or_default();
                    if is_dropped(&view, folder)? {
                        self.cache.erase(folder).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether the object that a copy was made of is still there, or is retained for one of these tables.
    pub(crate) async fn has_source(
        &self,
        object: &SourceObject,
        view: &ControlView,
        tables: &[SharedTable],
        granted: TimestampMs,
    ) -> Result<bool, Error> {
        if self.is_readable(object, ReadView::Live).await? {
            return Ok(true);
        }
        for table in tables {
            if self.is_promised(view, table, &object.bucket, &object.key, granted).await? {
                return self.is_readable(object, ReadView::CommitOrder(object.identity)).await;
            }
        }
        Ok(false)
    }

    /// Whether a view has the object. The key of an encrypted one must be usable too.
    async fn is_readable(&self, object: &SourceObject, view: ReadView) -> Result<bool, Error> {
        let store = self.reader.table_store().with_view(view);
        let bucket = &object.bucket;
        let key = &object.key;
        let facts = if object.is_encrypted {
            store.read(bucket, key, Some(0..1)).await.map(|read| read.0)
        } else {
            store.head(bucket, key).await
        };
        match facts {
            Ok(facts) => Ok(facts.identity == object.identity),
            Err(StoreError::NotFound { .. } | StoreError::Range { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes the copies whose source was deleted or replaced, and the files that have no entry.
    pub(crate) async fn erase_orphans(&self) -> Result<(), Error> {
        let cache = &self.cache;
        let mut next = Some(String::new());
        while let Some(page) = cache.page(ENTRIES, "", &mut next).await? {
            let view = self.catalog().await?;
            for object in &page.objects {
                let name = object.key.strip_prefix(ENTRIES).unwrap_or_default();
                let source = cache.entry(name).await?.map(|(entry, _)| entry.object);
                if let Some(source) = source
                    && let tables = self.tables_around(&view, &source.bucket, &source.key)?
                    && self.has_source(&source, &view, &tables, TimestampMs(0)).await == Ok(false)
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
