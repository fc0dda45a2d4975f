//! Deletes objects from the cache, and the copies of whole tables.

use crate::cache::{
    Cache, ENTRIES, FILES, GENERATION, MAPPINGS, OWNER, PAGE, folder_of, iceberg_table_of,
    unavailable,
};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, IcebergSource, TableSource};
use lakeport_object::{DeleteItem, ListObjects, ObjectInfo, ObjectsPage};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_types::ObjectKey;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Erased {
    pub files: u64,
    /// The bytes of these files, before erasure coding.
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

fn keys_of(objects: &[ObjectInfo]) -> Vec<String> {
    objects.iter().map(|object| object.key.clone()).collect()
}

/// The folder of the table whose entry has this key.
fn table_of_entry(key: &str) -> Option<&str> {
    let name = key.strip_prefix(ENTRIES)?;
    Some(&name[..=name.find('/')?])
}

impl Cache {
    /// The next page of a listing that began with `Some("")` in `next`.
    pub async fn page(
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

    /// Deletes up to a [`PAGE`] of objects, and returns how many existed.
    ///
    /// Deleting an entry ends the saved mappings of its table. They end before, in case this node dies, and again afterwards,
    /// because another node may have saved some in between.
    pub(crate) async fn delete_keys(&self, keys: &[String]) -> Result<u64, Error> {
        let tables: BTreeSet<&str> = keys.iter().filter_map(|key| table_of_entry(key)).collect();
        for table in &tables {
            self.erase_saved_mappings(table).await?;
        }
        let deleted = self.delete_objects(keys).await;
        for table in &tables {
            self.erase_saved_mappings(table).await?;
        }
        deleted
    }

    async fn delete_objects(&self, keys: &[String]) -> Result<u64, Error> {
        let bucket = self.existing_bucket().await?;
        let Some(bucket) = bucket.filter(|_| !keys.is_empty()) else {
            return Ok(0);
        };
        let mut items = Vec::with_capacity(keys.len());
        for key in keys {
            items.push(DeleteItem::new(ObjectKey::new(key.as_str()).map_err(internal)?, None));
        }
        let mut n_existing = 0;
        for deleted in self.engine.delete_many(&bucket, items, OWNER).await.map_err(unavailable)? {
            n_existing += u64::from(deleted.map_err(unavailable)?.existed);
        }
        Ok(n_existing)
    }

    async fn erase_saved_mappings(&self, folder: &str) -> Result<(), Error> {
        let generation = format!("{folder}{GENERATION}");
        if self.head(ENTRIES, &generation).await?.is_some() {
            self.delete_objects(&[format!("{ENTRIES}{generation}")]).await?;
        }
        let segments = format!("{MAPPINGS}{folder}");
        let mut next = Some(String::new());
        while let Some(page) = self.page(&segments, "/", &mut next).await? {
            self.delete_objects(&keys_of(&page.objects)).await?;
        }
        Ok(())
    }

    /// Deletes the objects directly in a folder.
    async fn empty(&self, folder: &str) -> Result<Erased, Error> {
        let mut erased = Erased::default();
        let mut next = Some(String::new());
        while let Some(page) = self.page(folder, "/", &mut next).await? {
            Box::pin(self.delete_keys(&keys_of(&page.objects))).await?;
            erased.files += page.objects.len() as u64;
            erased.bytes += page.objects.iter().map(|object| object.size).sum::<u64>();
        }
        Ok(erased)
    }

    /// The entries go first: with one, a URL would write its file again.
    pub async fn erase(&self, folder: &str) -> Result<Erased, Error> {
        self.empty(&format!("{ENTRIES}{folder}")).await?;
        self.erase_saved_mappings(folder).await?;
        let erased = self.empty(&format!("{FILES}{folder}")).await;
        self.usage.forget().await;
        erased
    }

    async fn catalog(&self) -> Result<ControlView, Error> {
        let metadata = self.gateway.metadata();
        let view = metadata.control(Freshness::Linearizable).await;
        view.map_err(unavailable)
    }

    /// Erases the copies of a dropped table after a rewrite, which may have ended later than [`Self::erase_dropped`].
    pub(crate) async fn erase_if_dropped(&self, source: &TableSource) -> Result<(), Error> {
        let folder = folder_of(source);
        if matches!(source, TableSource::Uniform(_)) && is_dropped(&self.catalog().await?, &folder)?
        {
            self.erase(&folder).await?;
        }
        Ok(())
    }

    /// Deletes the copies of all Iceberg tables that have left the catalog.
    pub async fn erase_dropped(&self) -> Result<(), Error> {
        // Files from before feature level 11 have no folder, and may be of any table.
        self.empty(FILES).await?;
        for root in [ENTRIES, FILES, MAPPINGS] {
            let mut next = Some(String::new());
            while let Some(page) = self.page(root, "/", &mut next).await? {
                let view = self.catalog().await?;
                for prefix in &page.common_prefixes {
                    let folder = prefix.strip_prefix(root).unwrap_or_default();
                    if is_dropped(&view, folder)? {
                        self.erase(folder).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
