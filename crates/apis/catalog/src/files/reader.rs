//! Reads the current metadata of tables and views for other crates.

use super::{Loaded, MetadataFiles, Origin};
use crate::error::Error;
use crate::tables::validated::file_of;
use lakeport_iceberg_format::{METADATA_BYTES_MAX, TableMetadata, ViewMetadata};
use lakeport_object::Engine;
use lakeport_proto::control::{EntryRow, WarehouseRow};
use std::sync::Arc;

/// Reads metadata files without a cache, and checks no permissions.
pub struct MetadataReader(MetadataFiles);

impl MetadataReader {
    pub fn new(engine: Engine) -> Self {
        Self(MetadataFiles::new(engine, METADATA_BYTES_MAX as u64))
    }

    pub async fn table(
        &self,
        warehouse: &WarehouseRow,
        entry: &EntryRow,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        let bucket = self.0.bucket(&warehouse.name, warehouse.bucket_id).await?;
        self.0.read(&bucket, file_of(entry), Origin::Committed, TableMetadata::parse).await
    }

    pub async fn view(
        &self,
        warehouse: &WarehouseRow,
        entry: &EntryRow,
    ) -> Result<Arc<Loaded<ViewMetadata>>, Error> {
        let bucket = self.0.bucket(&warehouse.name, warehouse.bucket_id).await?;
        self.0.read(&bucket, file_of(entry), Origin::Committed, ViewMetadata::parse).await
    }
}
