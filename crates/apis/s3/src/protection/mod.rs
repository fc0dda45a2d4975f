//! Delete protection: S3 requests can't remove the files that a table needs.
//!
//! The latest version of a shared Delta table is protected from deletes and overwrites if its share asks for that
//! ([`delta`]). The recent commits of every Iceberg table are protected from deletes ([`CatalogTables`]). A client
//! that deletes its files after a Delta commit of unknown outcome can't delete the data files of any Delta table.

mod delta;

pub use delta::SharedAs;

use delta::DeltaTables;
use futures::future::BoxFuture;
use http::HeaderMap;
use http::header::{HeaderValue, USER_AGENT};
use lakeport_diagnostics::clients::{Client, Quirk};
use lakeport_metadata::MetadataClient;
use lakeport_object::{BucketHandle, Engine, GetRequest};
use lakeport_table_read::TableReader;
use lakeport_types::ObjectKey;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Protected {
    /// A protected table needs it.
    #[error(
        "The latest version of table '{0}' needs this object, and its share has delete protection. Remove data through the \
         table (DELETE, then VACUUM), or turn the protection off: {remedy}",
        remedy = .0.code().advice()
    )]
    Needed(SharedAs),
    /// A protected table may need it.
    #[error(
        "Table '{0}' may need this object: its share has delete protection, and its log can't be read ({1}). To repair or \
         remove the table, turn the protection off: {remedy}",
        remedy = .0.code().advice()
    )]
    Unreadable(SharedAs, String),
    /// A recent commit to this Iceberg table needs it.
    #[error(
        "A recent commit to the Iceberg table '{0}' needs this object. If a writer reported that commit as failed, it has \
         succeeded. To delete the object, expire the snapshots that name it or drop the table; to damage the table on \
         purpose, first run: lakeport admin config set ALIAS s3.iceberg_delete_guard off"
    )]
    Committed(String),
    /// The client cleans up after a commit to the Delta table in this folder, which may have succeeded or may still do so.
    #[error(
        "This client can't delete the data files of the Delta table in '{0}', because a commit that it took for failed may \
         name them. Check whether the table has the rows before you insert them again. `lakeport table vacuum` deletes the \
         files that no commit names"
    )]
    MayBeCommitted(String),
    #[error("delete protection can't be checked now, try again")]
    Unavailable,
}

/// The tables of the Iceberg catalog, which is in a higher layer.
pub trait CatalogTables: Send + Sync {
    /// Returns for each key the name of a table whose recent commit needs it. The other keys must be deleted at once,
    /// because from now on the catalog refuses commits that add them.
    fn check_deletes<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        keys: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<Option<String>>, Protected>>;
}

/// Decides which objects S3 requests may delete.
pub struct DeleteProtection {
    engine: Engine,
    delta: DeltaTables,
    catalog: Arc<dyn CatalogTables>,
}

impl DeleteProtection {
    pub fn new(
        metadata: Arc<dyn MetadataClient>,
        engine: Engine,
        reader: Arc<TableReader>,
        catalog: Arc<dyn CatalogTables>,
    ) -> Self {
        Self { engine, delta: DeltaTables::new(metadata, reader), catalog }
    }

    /// Checks objects of a bucket, each a key with the version to delete if there is one. The results are in the same order.
    /// Fails as a whole if the catalog can't be asked, because clients repeat a request but not single keys of it.
    pub fn check_deletes<'a>(
        &'a self,
        headers: &HeaderMap,
        bucket: &'a BucketHandle,
        objects: &'a [(&'a ObjectKey, Option<&'a str>)],
    ) -> BoxFuture<'a, Result<Vec<Result<(), Protected>>, Protected>> {
        let client =
            Client::of(headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default());
        let cleans_up = client.has(Quirk::DeletesCommittedFiles);
        Box::pin(async move {
            let keys: Vec<&str> = objects.iter().map(|(key, _)| key.as_str()).collect();
            let mut results = self.delta.check_keys(bucket.name.as_str(), &keys).await;
            if cleans_up {
                let tables = self.delta.tables_of_data(bucket.name.as_str(), &keys).await?;
                for (result, table) in results.iter_mut().zip(tables) {
                    if let Some(table) = table {
                        *result = Err(Protected::MayBeCommitted(table.to_string()));
                    }
                }
            }
            let needed_by = self.catalog.check_deletes(bucket, &keys).await?;
            for (result, table) in results.iter_mut().zip(needed_by) {
                if let Some(table) = table {
                    *result = Err(Protected::Committed(table));
                }
            }
            for (result, (key, version)) in results.iter_mut().zip(objects) {
                if let (true, Some(version)) = (result.is_err(), version)
                    && self.is_dispensable(bucket, key, version).await
                {
                    *result = Ok(());
                }
            }
            Ok(results)
        })
    }

    /// Whether a key is in the folder of a table that is protected from overwrites, which may or may not need it.
    pub(crate) async fn covers(&self, bucket: &str, key: &str) -> Result<bool, Protected> {
        self.delta.covers(bucket, key).await
    }

    /// Checks whether the current object of a key may be overwritten.
    pub(crate) async fn check_key(&self, bucket: &str, key: &str) -> Result<(), Protected> {
        let results = self.delta.check_keys(bucket, &[key]).await;
        results.into_iter().collect()
    }

    /// Whether a version is known not to be the content of its key: it is a delete marker, or another version is current.
    async fn is_dispensable(&self, bucket: &BucketHandle, key: &ObjectKey, version: &str) -> bool {
        use lakeport_object::Error::{IsDeleteMarker, NoSuchVersion};
        let mut request = GetRequest::new(bucket, key.clone());
        let current = self.engine.head(&request).await;
        request.version_id = Some(version.to_owned());
        match (self.engine.head(&request).await, current) {
            (Err(IsDeleteMarker { .. } | NoSuchVersion), _) => true,
            (Ok(requested), Ok(current)) => requested.info.version_id != current.info.version_id,
            _ => false,
        }
    }
}
