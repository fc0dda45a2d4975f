//! Records which Delta log a shared table's version numbers belong to, and tells its owner when they no longer do.

use crate::versions::Versions;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{SharedTable, TableOptions, TableSource, VersionNumbering};
use lakeport_proto::control::{AlterTable, Basis, UpdateShare, command};
use lakeport_sharing_files::unavailable;
use lakeport_sharing_policy::delta_table_ref;
use lakeport_table_read::{At, Error, TableReader};
use std::sync::Arc;
use uuid::Uuid;

fn lacks_numbering(source: &TableSource, options: &TableOptions) -> bool {
    matches!(source, TableSource::Delta { .. }) && !options.by_name && options.numbering.is_none()
}

/// Ties the version numbers of shared Delta tables to their logs.
pub struct Numbering {
    pub(crate) reader: Arc<TableReader>,
    pub(crate) gateway: Arc<Gateway>,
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
            if lacks_numbering(source, options)
                && let TableSource::Delta { bucket, location } = source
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

    /// Records the numbering of tables that an earlier release shared, or whose history was turned on without reading them.
    pub async fn record_missing_numberings(&self) -> Result<(), Error> {
        let metadata = self.gateway.metadata();
        let view = || async {
            let view = metadata.control(Freshness::Linearizable).await;
            view.map_err(unavailable)
        };
        let mut missing: Vec<(Uuid, String, String)> = Vec::new();
        view().await?.for_each_shared_table(|share, table| {
            if table.history && lacks_numbering(&table.source, &table.options) {
                missing.push((share.id, table.schema, table.name));
            }
        })?;
        for (share_id, schema, name) in missing {
            let view = view().await?;
            let found = view.share_by_id(share_id)?;
            let Some((share, mut table)) = found.zip(view.table(share_id, &schema, &name)?) else {
                continue;
            };
            let recorded = self.record_numbering(&table.source, &mut table.options);
            if recorded.await.is_err() || table.options.numbering.is_none() {
                continue;
            }
            let update = UpdateShare {
                share_id: Bytes::copy_from_slice(share_id.as_bytes()),
                based_on: Some(Basis { absent: false, revision: share.revision }),
                alter_tables: vec![AlterTable {
                    schema,
                    table: name,
                    history: table.history,
                    start_version: table.start_version,
                    description: table.description,
                    options: Some(table.options),
                }],
                ..UpdateShare::default()
            };
            // If it is refused, the share has changed, which starts another round.
            let proposed = metadata.propose_control(command::Kind::UpdateShare(update));
            proposed.await.map_err(unavailable)?;
        }
        Ok(())
    }

    /// Explains why the history or the start version of a shared table is not what its owner set. `None` also if it can't be read.
    pub fn history_warning<'a>(&'a self, table: &'a SharedTable) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let options = &table.options;
            let start = table.start_version;
            let (latest, is_renumbered) = match &table.source {
                _ if !table.history && start == 0 => return None,
                TableSource::Delta { bucket, location } => {
                    let table_ref = delta_table_ref(bucket, location, options);
                    let latest = self.reader.open(&table_ref, At::Latest).await.ok()?;
                    let is_renumbered = self.reader.is_renumbered(&latest, options).await.ok()?;
                    (latest.version, is_renumbered)
                }
                TableSource::Uniform(_) if start == 0 => return None,
                TableSource::Uniform(_) => {
                    (self.versions.in_catalog(&table.source, |t| Ok(t.latest())).await.ok()?, false)
                }
            };
            let why = if is_renumbered {
                "it was deleted and written again, and its version numbers have started over, so recipients can read only \
                 its latest version: time travel, streams and change feeds are refused"
                    .to_owned()
            } else if start > latest {
                format!(
                    "its start version is {start}, but its latest version is {latest}, so recipients can't read it"
                )
            } else {
                return None;
            };
            let schema = &table.schema;
            let name = &table.name;
            let quoted = lakeport_diagnostics::shell_word(&format!("{schema}/{name}"));
            Some(format!(
                "table '{schema}.{name}': {why}. Have recipients restart their streams, and set the start version again with \
                 `lakeport table share update ALIAS/SHARE --table {quoted} --start-version current` (or 0, for all \
                 of its history)"
            ))
        })
    }
}
