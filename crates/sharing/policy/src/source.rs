//! Finds the table that a shared table refers to.

use crate::error::internal;
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{TableOptions, TableSource};
use lakeport_table_read::{Error, StoreError, TableRef};
use lakeport_table_store::CatalogTable;

/// Returns the location of a Delta table, with the other locations that it may refer to.
pub fn delta_table_ref(bucket: &str, location: &str, options: &TableOptions) -> TableRef {
    TableRef::new(bucket, location).allowing(&options.allowed_locations)
}

/// Looks at a table of the catalog. Its last version is control state, so the read is linearizable.
pub async fn in_catalog<T>(
    gateway: &Gateway,
    source: &TableSource,
    look: impl FnOnce(CatalogTable<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let TableSource::Uniform(source) = source else {
        return Err(internal("a Delta table is not in the catalog"));
    };
    let metadata = gateway.metadata();
    let view = metadata.control(Freshness::Linearizable).await;
    let view =
        view.map_err(|error| StoreError::Unavailable { what: format!("the catalog: {error}") })?;
    let absent = || Error::NotATable { table: source.to_string() };
    look(CatalogTable::find_published(&view, source)?.ok_or_else(absent)?)
}
