//! Opens a version of a source table together with the context of its files.

use lakeport_metadata::control::TableSource;
use lakeport_sharing_files::{Context, Resources};
use lakeport_sharing_history::Versions;
use lakeport_sharing_policy::Rules;
use lakeport_table_read::{At, Error, TableSnapshot};
use std::sync::Arc;

/// Opens a version of a source table for planning or rewriting.
pub(crate) async fn open_source(
    versions: &Versions,
    resources: &Arc<Resources>,
    source: &TableSource,
    rules: &Rules,
    at: At,
) -> Result<(Arc<Context>, Arc<TableSnapshot>), Error> {
    let snapshot = versions.open_source(source, rules, at).await?;
    Ok((Context::new(resources, source, rules, &snapshot), snapshot))
}
