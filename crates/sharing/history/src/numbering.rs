//! Records which Delta log a table was shared from, and tells its owner of a start version that the table has not reached.

use crate::versions::Versions;

use futures::future::BoxFuture;

use lakeport_metadata::control::{SharedTable, TableOptions, TableSource, VersionNumbering};

use lakeport_sharing_policy::delta_table_ref;
use lakeport_table_read::{At, Error, TableReader};
use std::sync::Arc;

/// Ties the version numbers of shared Delta tables to their logs.
pub struct Numbering {
    pub(crate) reader: Arc<TableReader>,

    pub(crate) versions: Arc<Versions>,
}

impl Numbering {
    /// Ties the version numbers of a Delta table to its present log, unless `options` has one.
    pub fn record_numbering<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a mut TableOptions,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !options.by_name
                && options.numbering.is_none()
                && let TableSource::Delta { bucket, location, .. } = source
            {
                let table_ref = delta_table_ref(bucket, location, options);
                let latest = self.reader.open(&table_ref, At::Latest).await?;
                options.numbering = Some(VersionNumbering {
                    table_id: latest.metadata.id.clone(),
                    version: latest.version,
                });
            }
            Ok(())
        })
    }

    /// Warns of a start version after a table's latest one. Returns `None` also if the table can't be read.
    pub fn history_warning<'a>(&'a self, table: &'a SharedTable) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let start = table.start_version;
            let latest = match &table.source {
                _ if start == 0 => return None,
                TableSource::Delta { bucket, location, .. } => {
                    let table_ref = delta_table_ref(bucket, location, &table.options);
                    let latest = self.reader.open(&table_ref, At::Latest).await.ok()?;
                    self.versions.identities.check(table, &latest).await.ok()?;
                    latest.version
                }
                TableSource::Uniform(_) => {
                    self.versions.in_catalog(&table.source, |t| Ok(t.latest())).await.ok()?
                }
            };
            let schema = &table.schema;
            let name = &table.name;
            let quoted = lakeport_diagnostics::shell_word(&format!("{schema}/{name}"));
            (start > latest).then(|| format!(
                "table '{schema}.{name}': its start version is {start}, but its latest version is {latest}, so recipients can't \
                 read it. Have recipients restart their streams, and set the start version again with \
                 `lakeport table share update ALIAS/SHARE --table {quoted} --start-version current` (or 0, for all \
                 of its history)"
            ))
        })
    }
}
