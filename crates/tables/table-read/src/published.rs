//! Finds the version of a table that its share publishes.

use crate::error::Error;
use crate::iceberg::IcebergState;
use crate::iceberg::metadata_file::read_metadata;
use crate::kernel::Cancel;
use crate::limits::SNAPSHOT_DEADLINE;
use crate::overwritten::has_uuid_in_name;
use crate::reader::{At, TableReader};
use crate::retained::LogLife;
use crate::snapshot::TableSnapshot;
use crate::store::{KeyContent, ObjectFacts, ReadOnlyStore, StoreError};
use crate::table_ref::TableRef;
use crate::versions::Bound;
use futures::future::BoxFuture;
use lakeport_iceberg_format::{Snapshot, TableMetadata};
use lakeport_proto::control::{DeltaVersionRow, PublishedVersion};
use lakeport_types::{ReadView, TimestampMs};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Other snapshots at which a read can go on after a branch or tag has moved.
const RECENT_SNAPSHOTS: usize = 1_000;

/// The version that is the latest for recipients.
#[derive(Clone, Debug, Default)]
pub struct Head {
    pub version: u64,
    /// Whether it is that of an Iceberg branch or tag. Versions are then snapshots, and the catalog's numbers don't apply.
    pub is_reference: bool,
    /// Versions of an Iceberg table that the catalog may not have.
    pub states: BTreeMap<u64, DeltaVersionRow>,
    /// Of a Delta table: the id in this version's metadata.
    pub table_id: String,
    /// Of a Delta table: which of the logs that its folder has had.
    pub life: LogLife,
    /// Of a Delta table: this version as it was found.
    found: Option<Arc<TableSnapshot>>,
    pub files_view: ReadView,
    /// Of a pinned or delayed table: which objects its data files are, whatever has been written under their names since.
    pub files: Option<PublishedFiles>,
}

/// Selects the published object among those that a data file's key has had.
#[derive(Clone, Debug)]
pub struct PublishedFiles {
    /// A bucket, and the commit order at or below which its objects are published.
    pub order: Option<(String, u64)>,
    /// For other buckets, and where no order is known, the objects of this time are.
    pub time: LogLife,
    /// A key without such an object has the one that it had at this time: a tool that copies or restores a table may write
    /// data files after their commit.
    pub late: Option<TimestampMs>,
}

impl PublishedFiles {
    pub fn of_pin(bucket: &str, pin: &PublishedVersion, life: LogLife) -> Self {
        let time = TimestampMs(if pin.files_ms > 0 { pin.files_ms } else { pin.published_ms });
        match pin.files_order {
            Some(order) => Self {
                order: Some((bucket.to_owned(), order)),
                time: LogLife {
                    from: if pin.frozen { life.from } else { TimestampMs(0) },
                    to: time,
                },
                late: pin.late_files_ms.map(TimestampMs),
            },
            None => Self {
                order: None,
                time: life.until(time),
                late: Some(TimestampMs(pin.late_files_ms.unwrap_or(u64::MAX))),
            },
        }
    }

    /// The bound on the commit orders in a bucket, if there is one.
    pub fn order_in(&self, bucket: &str) -> Option<u64> {
        self.order.as_ref().filter(|(own, _)| own == bucket).map(|(_, order)| *order)
    }

    /// Whether an object is the first one of its key, judged by the earlier contents in its own record. A record misses those
    /// from before its table was shared, so the name must also be one that writers don't reuse.
    pub fn is_first_object(key: &str, recorded: &[KeyContent]) -> bool {
        recorded.is_empty() && has_uuid_in_name(key)
    }

    fn view_of(&self, bucket: &str) -> ReadView {
        self.order_in(bucket).map_or(self.time.view(), |order| ReadView::UpTo {
            order,
            removed_after: self.time.from,
        })
    }

    pub async fn find(
        &self,
        store: &ReadOnlyStore,
        bucket: &str,
        key: &str,
    ) -> Result<ObjectFacts, StoreError> {
        let removed_after = self.time.from;
        let published = store.with_view(self.view_of(bucket)).head(bucket, key).await;
        let found = match (published, self.late) {
            (Err(StoreError::NotFound { .. }), Some(at)) => {
                store.with_view(ReadView::AsOf { at, removed_after }).head(bucket, key).await
            }
            (found, _) => found,
        };
        match found {
            Err(missing @ StoreError::NotFound { .. }) if self.order_in(bucket).is_none() => {
                self.find_misdated(store, bucket, key).await?.ok_or(missing)
            }
            found => found,
        }
    }

    /// Where times select the objects, a wrong clock can date a file after its commit. Writers don't reuse a name with a UUID,
    /// so such a key that has had only one content has the committed file, whatever its time.
    async fn find_misdated(
        &self,
        store: &ReadOnlyStore,
        bucket: &str,
        key: &str,
    ) -> Result<Option<ObjectFacts>, StoreError> {
        if !has_uuid_in_name(key) {
            return Ok(None);
        }
        let last = store.with_view(ReadView::WITH_RETAINED.without_removed_by(self.time.from));
        let found = last.head(bucket, key).await?;
        let contents =
            store.with_view(ReadView::CommitOrder(found.identity)).contents(bucket, key).await?;
        Ok((contents.len() == 1).then_some(found))
    }
}

impl Head {
    /// A version of a Delta table.
    pub fn of_delta(snapshot: &Arc<TableSnapshot>, life: LogLife, files: PublishedFiles) -> Self {
        Self {
            table_id: snapshot.metadata.id.clone(),
            found: Some(Arc::clone(snapshot)),
            files_view: life.until(files.time.to).view(),
            files: Some(files),
            life,
            ..Self::at(snapshot.version)
        }
    }

    /// The Delta table that has this version, whatever its folder holds now.
    pub fn locate(&self, mut table: TableRef) -> TableRef {
        if let Some(found) = &self.found {
            (table.log_view, table.files_view) = (found.table.log_view, self.files_view);
        }
        table
    }

    /// As [`Self::locate`], for a reader that stays in the table's bucket, where the commit order selects the files.
    pub fn locate_in_bucket(&self, table: TableRef) -> TableRef {
        let mut table = self.locate(table);
        if let Some(files) = &self.files {
            table.files_view = files.view_of(&table.bucket);
        }
        table
    }

    /// Whether this is a Delta version that was opened when the head was found.
    pub fn is_opened(&self) -> bool {
        self.found.is_some()
    }

    /// Returns that version as one of `table`, which [`Self::locate`] or [`Self::locate_in_bucket`] has returned.
    pub fn snapshot_of(&self, table: &TableRef) -> Option<Arc<TableSnapshot>> {
        let found = self.found.as_ref()?;
        Some(if found.table == *table {
            Arc::clone(found)
        } else {
            found.with_source(table.clone(), found.source.clone())
        })
    }

    /// One of the table's own versions.
    pub fn at(version: u64) -> Self {
        Self { version, ..Self::default() }
    }

    /// The version that the owner published.
    pub fn pinned(published: &PublishedVersion) -> Self {
        let states = published.state.iter().map(|state| (published.version, state.clone()));
        let is_reference = published.is_reference;
        Self { states: states.collect(), is_reference, ..Self::at(published.version) }
    }

    /// The pin that keeps this version. That of an Iceberg table also needs its state.
    pub fn pin(&self) -> PublishedVersion {
        PublishedVersion {
            version: self.version,
            table_id: self.table_id.clone(),
            is_reference: self.is_reference,
            files_ms: self
                .files
                .as_ref()
                .filter(|files| !files.time.is_last())
                .map_or(0, |files| files.time.to.0),
            files_order: self.files.as_ref().and_then(|files| Some(files.order.as_ref()?.1)),
            late_files_ms: self.files.as_ref().and_then(|files| Some(files.late?.0)),
            ..PublishedVersion::default()
        }
    }

    /// As in engines, a branch has the table's current schema, and a tag that of its snapshot.
    fn of_reference(table: &TableMetadata, name: &str) -> Option<Self> {
        let reference = table.refs().get(name)?;
        let state = |snapshot: &Snapshot| {
            let schema_id = snapshot.schema_id.filter(|_| reference.is_tag);
            let row = DeltaVersionRow {
                snapshot_id: Some(snapshot.id),
                schema_id: schema_id.unwrap_or(table.current_schema().id()),
                timestamp_ms: snapshot.timestamp_ms.max(0).unsigned_abs(),
                ..DeltaVersionRow::default()
            };
            // Format version 1 has no sequence numbers.
            match snapshot.sequence_number.unsigned_abs() {
                0 => (row.timestamp_ms, row),
                number => (number, row),
            }
        };
        let (version, own) = state(table.snapshot(reference.snapshot_id)?);
        let recent = table.snapshots().iter().rev().take(RECENT_SNAPSHOTS);
        let mut states: BTreeMap<_, _> = recent.map(state).collect();
        states.insert(version, own);
        Some(Self { version, is_reference: true, states, ..Self::default() })
    }
}

impl TableReader {
    /// The branch or tag with this name, if the table has it.
    pub fn reference(
        &self,
        latest: IcebergState,
        name: String,
    ) -> BoxFuture<'_, Result<Option<Head>, Error>> {
        Box::pin(async move {
            let files = self.files_in(latest.table_ref()?);
            let read = move |cancel: &Cancel| {
                let table = read_metadata(&files.until(cancel), &latest.metadata_location)?;
                Ok(Head::of_reference(&table, &name))
            };
            self.pool.run(SNAPSHOT_DEADLINE, read).await
        })
    }

    /// The last version of a Delta table that was committed by a time, in milliseconds since the epoch.
    pub fn committed_by<'a>(
        &'a self,
        table: &'a TableRef,
        time: i64,
    ) -> BoxFuture<'a, Result<Option<u64>, Error>> {
        Box::pin(async move {
            let latest = self.open(table, At::Latest).await?;
            self.last_by(&latest, time).await
        })
    }

    /// Opens the version that [`Self::committed_by`] finds.
    pub fn snapshot_by<'a>(
        &'a self,
        table: &'a TableRef,
        time: i64,
    ) -> BoxFuture<'a, Result<Option<Arc<TableSnapshot>>, Error>> {
        Box::pin(async move {
            let latest = self.open(table, At::Latest).await?;
            match self.last_by(&latest, time).await? {
                Some(version) if version == latest.version => Ok(Some(latest)),
                Some(version) => self.open(table, At::Version(version)).await.map(Some),
                None => Ok(None),
            }
        })
    }

    async fn last_by(&self, latest: &TableSnapshot, time: i64) -> Result<Option<u64>, Error> {
        match self.version_by_time(latest, time, Bound::LastAtOrBefore).await {
            Err(Error::NoSuchTimestamp { .. }) => Ok(None),
            found => found.map(Some),
        }
    }
}
