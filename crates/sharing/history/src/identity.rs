//! Tells a shared Delta table from another one that was written at its path.
//!
//! **Invariant:** recipients never read another table under the row of a shared one. A table that follows its name gets a
//! new row, and any other is refused until its owner attaches it again.

use futures::future::BoxFuture;
use lakeport_metadata::control::{SharedTable, TableSource};
use lakeport_sharing_policy::delta_table_ref;
use lakeport_table_read::{At, Error, TableReader, TableSnapshot};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// Outdated rows that a node notes between two rounds of discovery. Polling finds the others.
const OUTDATED_MAX: usize = 1_000;

/// Compares the id in a Delta table's metadata with the one that its share has recorded.
pub struct Identities {
    reader: Arc<TableReader>,
    /// The shared tables whose successors requests have met.
    outdated: Mutex<BTreeSet<Uuid>>,
}

impl Identities {
    pub fn new(reader: &Arc<TableReader>) -> Self {
        Self { reader: Arc::clone(reader), outdated: Mutex::default() }
    }

    /// Fails with [`Error::Replaced`] or [`Error::BeingReplaced`] if a snapshot is of another table than the shared one.
    pub fn check<'a>(
        &'a self,
        table: &'a SharedTable,
        snapshot: &'a TableSnapshot,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(id) = table.delta_id().filter(|id| *id != snapshot.metadata.id) else {
                return Ok(());
            };
            if !table.follows_name() {
                // A commit can change the id. The version that was shared then tells that it is the same log.
                let is_same_log =
                    table.options.numbering.iter().any(|shared| shared.table_id == id)
                        && !self.reader.is_renumbered(snapshot, &table.options).await?;
                return if is_same_log { Ok(()) } else { Err(Error::Replaced) };
            }
            // A published version is looked up by the id, and an earlier one may have had another.
            if table.is_held_back()
                || self.reader.open(&snapshot.table, At::Latest).await?.metadata.id == id
            {
                return Ok(());
            }
            let mut outdated = self.outdated.lock();
            if outdated.len() < OUTDATED_MAX {
                outdated.insert(table.id);
            }
            Err(Error::BeingReplaced)
        })
    }

    /// Runs [`Self::check`] for the table that is at the path now.
    pub fn check_latest<'a>(&'a self, table: &'a SharedTable) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let TableSource::Delta { bucket, location, .. } = &table.source else {
                return Ok(());
            };
            let live = delta_table_ref(bucket, location, &table.options);
            let latest = self.reader.open(&live, At::Latest).await?;
            self.check(table, &latest).await
        })
    }

    /// Returns the ids of the shared tables whose successors requests have met since the last call.
    pub fn take_outdated(&self) -> BTreeSet<Uuid> {
        std::mem::take(&mut *self.outdated.lock())
    }
}
