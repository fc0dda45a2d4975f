//! The partitions that a recipient sees in a table's latest version. An erased file may be listed with one of those, although
//! nobody can tell any more whether it had rows for the recipient.

use crate::files::{SourceBatch, SourceItem};
use crate::rewriter::Rewriter;
use crate::rules::ResolvedTable;
use crate::source::SourceFile;
use futures::future::BoxFuture;
use lakeport_table_read::{At, Error};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::Mutex;
use uuid::Uuid;

/// Each takes a pass over the table's files.
const PARTITIONS_MAX: usize = 256;

type Partition = Vec<(String, Option<String>)>;

pub(crate) struct KnownPartitions {
    table: ResolvedTable,
    found: Mutex<HashSet<Partition>>,
}

impl KnownPartitions {
    /// `None` unless the table has had an erasure.
    pub(crate) fn of(table: &ResolvedTable) -> Option<Box<Self>> {
        (table.timeline.erased_below > 0).then(|| {
            Box::new(Self {
                table: ResolvedTable { stream: None, ..table.clone() },
                found: Mutex::default(),
            })
        })
    }

    pub(crate) fn contains<'a>(
        &'a self,
        rewriter: &'a Arc<Rewriter>,
        partition: &'a Partition,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let mut found = self.found.lock().await;
            if !found.contains(partition)
                && found.len() < PARTITIONS_MAX
                && self.has_rows(rewriter, partition).await?
            {
                found.insert(partition.clone());
            }
            Ok(found.contains(partition))
        })
    }

    async fn has_rows(
        &self,
        rewriter: &Arc<Rewriter>,
        partition: &Partition,
    ) -> Result<bool, Error> {
        let latest = rewriter.open(&self.table, At::Latest).await?;
        let view = latest.view(None).await?;
        let mut files = latest.files(Uuid::nil(), false).await?;
        while let Some(SourceItem::Files(batch, _)) = files.next(&view).await? {
            for at in 0..batch.n_files() {
                let own = SourceFile::of(&batch.files.row(at), None).partition_values;
                if partition.iter().all(|value| own.contains(value))
                    && !view.files(SourceBatch::clone(&batch), vec![at]).await?.1.is_empty()
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
