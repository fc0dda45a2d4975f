//! Applies an erasure of a table's deleted rows to its shares.

use crate::retention::locations::locations_of;
use crate::retention::release::Retention;
use crate::retention::survey::Keep;
use futures::future::BoxFuture;
use lakeport_metadata::control::{ControlView, Promised, SharedTable};
use lakeport_object::BucketHandle;
use lakeport_sharing_policy::Rules;
use lakeport_table_read::{At, Error, ListFrom, TableSnapshot};
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use std::sync::Arc;

impl Retention {
    /// The owner's latest version; `None` if the table is gone or can't be shared.
    async fn latest_of(&self, table: &SharedTable) -> Result<Option<Arc<TableSnapshot>>, Error> {
        let open = async {
            self.versions
                .open_source(
                    &table.source,
                    &Rules::of_owner(&self.gateway, &table.options)?,
                    At::Latest,
                )
                .await
        };
        match open.await {
            Err(error)
                if matches!(error.class(), ErrorClass::NotFound | ErrorClass::InvalidInput) =>
            {
                Ok(None)
            }
            opened => Ok(Some(opened?)),
        }
    }

    /// Makes all shares of the tables in a folder list the versions before the latest without the bounds of their files.
    pub fn withhold_earlier_bounds<'a>(
        &'a self,
        bucket: &'a str,
        folder: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let view = self.versions.catalog().await?;
            for table in self.locations.tables_around(&view, bucket, folder)? {
                if let Some(latest) = self.latest_of(&table).await? {
                    self.reads.record_erased(&view, &table, latest.version).await?;
                }
            }
            Ok(())
        })
    }

    /// Releases all that is retained under a prefix, except for published and pending versions.
    pub fn release_unpublished<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let keep = Keep { links: true, ..Keep::PUBLISHED };
            self.release(bucket, prefix, keep, TimestampMs(u64::MAX)).await.map(drop)
        })
    }

    /// Whether recipients may still download deleted rows: behind deletion vectors, or in files that only earlier versions have.
    pub fn serves_deleted_rows<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let Some(latest) = self.latest_of(table).await? else { return Ok(false) };
            let restrictions = table.restrictions();
            let lists_vectors = restrictions.shares_all_history() && !restrictions.rewrites_files;
            if latest.may_have_deletion_vectors() && lists_vectors {
                return Ok(true);
            }
            let from =
                |version: u64| Promised { from_version: Some(version + 1), ..Promised::default() };
            let shared =
                if table.history { from(table.start_version) } else { view.held(table, true) };
            let unpinned = SharedTable {
                publishing: lakeport_metadata::control::Publishing::Immediate,
                published: None,
                ..table.clone()
            };
            let earlier = self.promised.needs(view, table, &[shared]).await?;
            let current = self.promised.needs(view, &unpinned, &[from(latest.version)]).await?;
            for (bucket, prefix) in &locations_of(view, table)? {
                let mut next = Some(String::new());
                while let Some(after) = &next {
                    let page = self
                        .versions
                        .reader
                        .table_store()
                        .list(&ListFrom { bucket, prefix, is_recursive: true, after, max: 1_000 })
                        .await?;
                    let is_earlier = |key: &str| {
                        [&earlier, &current]
                            .map(|all| all.iter().any(|needs| needs.has_key(bucket, key)))
                            == [true, false]
                    };
                    let is_data = |key: &str| {
                        key.rsplit('.').next() == Some("parquet") && !key.contains("_delta_log/")
                    };
                    if page
                        .objects
                        .iter()
                        .any(|object| is_data(&object.key) && is_earlier(&object.key))
                    {
                        return Ok(true);
                    }
                    next = page.next_after;
                }
            }
            Ok(false)
        })
    }
}
