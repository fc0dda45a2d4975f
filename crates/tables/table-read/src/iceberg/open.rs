//! Opens versions of Iceberg tables and their virtual deletion vectors.

use super::deletes::DeleteTarget;
use super::files::Files;
use super::gather::Gathered;
use super::lookahead::Lookahead;
use super::remedy::Remedies;
use super::state::{IcebergState, load};
use super::virtual_vector::{GatheredFor, VERSION, VirtualVector};
use crate::cache::{Cached, Name};
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::SNAPSHOT_DEADLINE;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use crate::store::{Body, StoreError};
use crate::table_ref::TableRef;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use lakeport_types::ReadView;
use std::ops::Range;
use std::sync::Arc;

/// A virtual deletion vector that can be sent: what recipients take for one of Delta's files.
#[derive(Clone, Debug)]
pub struct VectorObject {
    /// Bytes of the whole.
    pub size: u64,
    /// Identity of the object that it is a part of, as in [`crate::ObjectFacts`]; 0 if it is of none.
    pub identity: u64,
    record: Record,
}

impl VectorObject {
    /// The bucket and key of the object that it is a part of.
    pub fn location(&self) -> Option<(String, String)> {
        match &self.record {
            Record::Stored { bucket, key, .. } => Some((bucket.clone(), key.clone())),
            Record::Gathered(_) => None,
        }
    }
}

/// All but the first byte.
#[derive(Clone, Debug)]
enum Record {
    /// A part of an object, from a byte on.
    Stored {
        bucket: String,
        key: String,
        offset: u64,
        view: ReadView,
    },
    Gathered(Bytes),
}

impl TableReader {
    /// A version of an Iceberg table. Nothing is asked of the catalog here: what it says of the table
    /// now is in `state`. Dropping the call stops the work.
    pub fn open_iceberg<'a>(
        &'a self,
        state: &'a IcebergState,
    ) -> BoxFuture<'a, Result<Arc<TableSnapshot>, Error>> {
        Box::pin(async move {
            let state = Arc::new(state.clone());
            // Concurrent queries wait for one load, and share it even if it is too large for the cache.
            let name = Name::Iceberg(Arc::clone(&state));
            let table = state.table_ref()?;
            let files = self.cached_files_in(table.clone()).await?;
            let waiters = loop {
                match self.cache.get_value_or_guard_async(&name).await {
                    Ok(Cached::Iceberg(known))
                        if known.iceberg_revision() == Some(files.revision()) =>
                    {
                        metrics::counter!(
                            "lakeport_sharing_snapshot_cache_hits_total", "kind" => "iceberg"
                        )
                        .increment(1);
                        self.check_keys(&known).await?;
                        return Ok(known);
                    }
                    Ok(_) => drop(self.cache.remove(&name)),
                    Err(waiters) => break waiters,
                }
            };
            metrics::counter!("lakeport_sharing_snapshot_cache_misses_total", "kind" => "iceberg")
                .increment(1);
            let wanted = Arc::clone(&state);
            let caches = Arc::clone(&self.deletes);
            let load = move |cancel: &Cancel| load(&files.until(cancel), &wanted, &caches);
            let loaded = self.pool.run(SNAPSHOT_DEADLINE, load).await;
            let loaded = loaded.map_err(|error| {
                let remedies = Remedies { table: state.name.clone(), is_past: false };
                remedies.explain(error)
            })?;
            let snapshot = Arc::new(TableSnapshot::of_iceberg(table, state, loaded));
            drop(waiters.insert(Cached::Iceberg(Arc::clone(&snapshot))));
            self.measure_cache();
            // Its manifests may have come from the cache.
            self.check_keys(&snapshot).await?;
            Ok(snapshot)
        })
    }

    /// Finds a virtual deletion vector of a table. `state` is that of the version it was listed
    /// for. Fails with [`StoreError::NotFound`] if there is none.
    pub fn open_vector<'a>(
        &'a self,
        state: &'a IcebergState,
        vector: &'a VirtualVector,
    ) -> BoxFuture<'a, Result<VectorObject, Error>> {
        Box::pin(async move {
            match vector {
                VirtualVector::Stored { key, offset, len } => {
                    let files = self.files_in(state.table_ref()?);
                    let bucket = files.table.bucket.clone();
                    files.key(&format!("s3://{bucket}/{key}"))?;
                    let facts = files.store.head(&bucket, key).await?;
                    if offset.checked_add(*len).is_none_or(|end| end > facts.size) {
                        return Err(StoreError::Range { size: facts.size }.into());
                    }
                    Ok(VectorObject {
                        size: len + 1,
                        identity: facts.identity,
                        record: Record::Stored {
                            bucket,
                            key: key.clone(),
                            offset: *offset,
                            view: files.table.files_view,
                        },
                    })
                }
                VirtualVector::Gathered { file, .. } => {
                    let snapshot = self.open_iceberg(state).await?;
                    let record = self.gather(&snapshot, file.clone()).await?;
                    Ok(VectorObject {
                        size: record.len() as u64 + 1,
                        identity: 0,
                        record: Record::Gathered(record),
                    })
                }
            }
        })
    }

    /// Finds a vector that [`VirtualVector::of_delta`] named. Its path must come from a URL that
    /// this store signed. Fails with [`StoreError::NotFound`] if there is none.
    pub fn open_delta_vector<'a>(
        &'a self,
        vector: &'a VirtualVector,
        view: ReadView,
    ) -> BoxFuture<'a, Result<VectorObject, Error>> {
        Box::pin(async move {
            let unknown = || StoreError::NotFound { key: vector.to_string() };
            let VirtualVector::Stored { offset, len, .. } = vector else {
                return Err(unknown().into());
            };
            let (bucket, key) = vector.delta_object().ok_or_else(unknown)?;
            let bucket = bucket.as_str();
            let key = key.as_str();
            let facts = self.store.for_files(view).head(bucket, key).await?;
            if offset.checked_add(*len).is_none_or(|end| end > facts.size) {
                return Err(StoreError::Range { size: facts.size }.into());
            }
            Ok(VectorObject {
                size: len + 1,
                // A grant's commit order is that of the table's bucket, and this may be another.
                identity: 0,
                record: Record::Stored {
                    bucket: bucket.to_owned(),
                    key: key.to_owned(),
                    offset: *offset,
                    view,
                },
            })
        })
    }

    /// Some bytes of a virtual deletion vector; the range must lie in it.
    pub fn read_vector<'a>(
        &'a self,
        vector: &'a VectorObject,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Body, StoreError>> {
        Box::pin(async move {
            let first =
                (range.start == 0 && range.end > 0).then(|| Ok(Bytes::from_static(&[VERSION])));
            let start = range.start.saturating_sub(1);
            let end = range.end.saturating_sub(1);
            let rest = match &vector.record {
                _ if start >= end => stream::empty().boxed(),
                Record::Stored { bucket, key, offset, view } => {
                    let range = offset + start..offset + end;
                    let (_, _, body) =
                        self.store.for_files(*view).read(bucket, key, Some(range)).await?;
                    body
                }
                Record::Gathered(record) => {
                    let at = |n: u64| usize::try_from(n).unwrap_or(usize::MAX).min(record.len());
                    stream::iter([Ok(record.slice(at(start)..at(end)))]).boxed()
                }
            };
            Ok(stream::iter(first).chain(rest).boxed())
        })
    }

    async fn gather(&self, snapshot: &TableSnapshot, file: GatheredFor) -> Result<Bytes, Error> {
        let Source::Iceberg(iceberg, _) = snapshot.source.clone() else {
            let what = "a Delta table has no generated deletion vectors".to_owned();
            return Err(Error::Internal { what });
        };
        let files = self.files_in(snapshot.table.clone());
        let caches = Arc::clone(&self.deletes);
        let gather = move |cancel: &Cancel| {
            let files = iceberg.cached(&files).until(cancel);
            let uri = format!("{}://{}/{}", file.scheme, files.table.bucket, file.key);
            let target = DeleteTarget {
                uri: &uri,
                size: file.size,
                n_records: file.n_records,
                sequence_number: file.sequence_number,
                spec_id: file.spec_id,
                partition: file.partition,
            };
            let mut gatherer = iceberg.gatherer(&files, &caches);
            // A reader of changes wants the file's vectors of other versions too, in any order.
            let table = &iceberg.facts.table;
            let current = table.current_snapshot().filter(|_| iceberg.remedies.is_past);
            let age = target.sequence_number;
            let lookahead = current.map(|last| Lookahead::new(table, last.clone(), age, age));
            gatherer.set_lookahead(lookahead);
            let applicable = iceberg.deletes.of(&target)?;
            match gatherer.gather(&iceberg.deletes, &target, &applicable, None)? {
                Gathered::Record { record, .. } => Ok(record),
                Gathered::Nothing | Gathered::Inline { .. } => {
                    Err(Error::from(StoreError::NotFound { key: file.key }))
                }
            }
        };
        self.pool.run(SNAPSHOT_DEADLINE, gather).await
    }

    pub fn files_in(&self, table: TableRef) -> Files {
        Files {
            store: self.store.for_files(table.files_view),
            handle: self.handle.clone(),
            cancel: Cancel::default(),
            cache: None,
            table,
        }
    }
}

impl IcebergState {
    pub fn table_ref(&self) -> Result<TableRef, Error> {
        let outside = || Error::OutsidePath { path: self.location.clone() };
        let mut folder = TableRef::of_uri(&self.location).ok_or_else(outside)?;
        if let Some(earlier) = &self.earlier {
            folder.files_view = ReadView::WITH_RETAINED.without_removed_by(earlier.deleted_after);
        }
        Ok(folder.with_locations(self.further_locations.iter().cloned()))
    }
}

impl TableSnapshot {
    /// The [revision](super::file_cache) of an Iceberg table that it was read in.
    pub(crate) fn iceberg_revision(&self) -> Option<u128> {
        match &self.source {
            Source::Iceberg(iceberg, _) => Some(iceberg.revision()),
            Source::Log(_) => None,
        }
    }

    /// For the owner of an Iceberg table: clients that are known to fail on its files, and what helps.
    pub fn client_warnings(&self) -> &[String] {
        match &self.source {
            Source::Iceberg(iceberg, _) => &iceberg.layout.warnings,
            Source::Log(_) => &[],
        }
    }

    /// The clients that [`Self::client_warnings`] are about.
    pub(crate) fn failing_clients(&self) -> &[&'static str] {
        match &self.source {
            Source::Iceberg(iceberg, _) => &iceberg.layout.failing_clients,
            Source::Log(_) => &[],
        }
    }

    /// The number of data files of an Iceberg table, and their bytes.
    pub fn iceberg_totals(&self) -> Option<(u64, u64)> {
        match &self.source {
            Source::Iceberg(iceberg, _) => Some(iceberg.totals),
            Source::Log(_) => None,
        }
    }

    /// Whether this is an Iceberg table whose other versions may need the delta format, even if this one
    /// does not. False while the Python client can read this version in the parquet format only.
    pub fn may_need_delta_format(&self) -> bool {
        match &self.source {
            Source::Iceberg(iceberg, _) => {
                iceberg.may_need_delta_format && !iceberg.layout.fails_in_kernel
            }
            Source::Log(_) => false,
        }
    }
}
