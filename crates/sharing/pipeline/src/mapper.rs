//! Decides whether a request gets the source's files as they are, and otherwise opens their mapping.

use futures::future::BoxFuture;
use lakeport_sharing_files::{
    ChangesView, Context, Copier, KnownPartitions, Mapping, Partition, SourceFile,
};
use lakeport_sharing_history::{ResolvedTable, Streams, Versions};
use lakeport_table_read::{At, Commits, Error, TableSnapshot, needs_view};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::Mutex;
use uuid::Uuid;

/// Partitions that one request looks for. Each takes a pass over the table's files.
const PARTITIONS_MAX: usize = 256;

/// Opens the mapping of a request.
pub(crate) struct Mapper {
    pub(crate) copier: Arc<Copier>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) streams: Arc<Streams>,
}

impl Mapper {
    /// Returns `None` if recipients get the source as it is. `head` is the snapshot whose metadata begins the response.
    pub(crate) async fn open(
        self: &Arc<Self>,
        table: &ResolvedTable,
        head: &Arc<TableSnapshot>,
        changes: Option<(&Arc<Commits>, ChangesView)>,
    ) -> Result<Option<Arc<Mapping>>, Error> {
        if !needs_view(&table.options) && !head.is_for_rewrite() {
            return Ok(None);
        }
        let rules = Box::pin(self.streams.rules_for_renewal(table, head)).await?;
        let context = Context::new(&self.copier.resources, &table.source, &rules, head);
        let known = (table.timeline.erased_below > 0).then(|| -> Box<dyn KnownPartitions> {
            Box::new(LatestPartitions {
                mapper: Arc::clone(self),
                table: table.clone(),
                found: Mutex::default(),
            })
        });
        Mapping::open(&self.copier, context, head, changes, known).await.map(Some)
    }
}

/// The partitions in which a recipient has rows in the latest version of a table that has had an erasure.
struct LatestPartitions {
    mapper: Arc<Mapper>,
    table: ResolvedTable,
    found: Mutex<HashSet<Box<Partition>>>,
}

impl KnownPartitions for LatestPartitions {
    fn contains<'a>(&'a self, partition: &'a Partition) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let mut found = self.found.lock().await;
            if !found.contains(partition)
                && found.len() < PARTITIONS_MAX
                && self.has_rows(partition).await?
            {
                found.insert(partition.into());
            }
            Ok(found.contains(partition))
        })
    }
}

impl LatestPartitions {
    async fn has_rows(&self, partition: &Partition) -> Result<bool, Error> {
        let latest = self.mapper.versions.published_snapshot(&self.table, At::Latest).await?;
        let mapping = self.mapper.open(&self.table, &latest, None).await?;
        let mut files = self.mapper.copier.resources.reader.files_for(&latest, Uuid::nil()).await?;
        while let Some(batch) = files.next().await.transpose()? {
            for at in 0..batch.len() {
                let own = SourceFile::of(&batch.row(at), None).partition_values;
                if !partition.iter().all(|value| own.contains(value)) {
                    continue;
                }
                let Some(mapping) = &mapping else {
                    return Ok(true);
                };
                let mapped =
                    Arc::clone(mapping).files(latest.version, None, batch.take(&[at])?, false);
                if mapped.await?.iter().any(Option::is_some) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
