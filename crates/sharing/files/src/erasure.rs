//! Deletes the copies of whole tables from the cache.

use crate::cache::{Cache, ENTRIES, FILES, OWNER, PAGE, folder_of, iceberg_table_of, unavailable};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, IcebergSource, TableSource};
use lakeport_object::{DeleteItem, ListObjects, ObjectInfo, ObjectsPage};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_types::ObjectKey;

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
    pub async fn erase(&self, folder: &str) -> Result<Erased, Error> {
        self.empty(&format!("{ENTRIES}{folder}")).await?;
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
        for root in [ENTRIES, FILES] {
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
