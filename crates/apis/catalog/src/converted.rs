//! The Delta tables of the catalog, which Iceberg engines get as read-only Iceberg tables.

use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind};
use crate::request::CatalogRequest;
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::EntryRow;
use std::sync::{Arc, Weak};

/// The Iceberg metadata of one version of a Delta table.
pub struct ConvertedMetadata {
    /// The Delta version.
    pub version: u64,
    /// The URL of a metadata file with this content. It differs whenever the content does.
    pub file: String,
    pub json: Bytes,
    /// The names of its top-level columns.
    pub columns: Vec<String>,
}

/// Converts Delta tables. The crate that serves them to recipients implements it.
#[async_trait]
pub trait DeltaConverter: Send + Sync {
    /// Returns the latest version of the table in `row`, as the sender of `req` reads it correctly. The request must already be
    /// authorised.
    async fn convert(
        self: Arc<Self>,
        req: &CatalogRequest,
        view: &ControlView,
        warehouse: &Warehouse,
        row: &EntryRow,
    ) -> Result<ConvertedMetadata, Error>;
}

impl CatalogApi {
    /// Lets Iceberg engines load Delta tables. Only the first call has an effect.
    pub fn convert_delta_with(&self, converter: Weak<dyn DeltaConverter>) {
        self.delta_converter.get_or_init(|| converter);
    }

    pub(crate) fn delta_converter(&self) -> Result<Arc<dyn DeltaConverter>, Error> {
        let converter = self.delta_converter.get().and_then(Weak::upgrade);
        converter.ok_or_else(|| Error::new(Kind::NotNow, "the table can't be read now, try again"))
    }
}
