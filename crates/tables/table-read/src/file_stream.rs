use crate::cache::Name;
use crate::error::Error;
use crate::handed_out::{Giver, HandedOut};
use crate::iceberg::scan;
use crate::index::{BatchId, Builder, FileIndex, IndexCursor, Unit};
use crate::kernel::{Cancel, FileBatch, guarded, scan_counting_adds};
use crate::limits::SNAPSHOT_DEADLINE;
use crate::predicate::Pruning;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use crate::totals::Totals;
use std::collections::VecDeque;
use std::sync::Arc;
use uuid::Uuid;

/// Limits of [`FileStream::read_ahead`], which delays the first line of a response.
const READ_AHEAD_FILES: usize = 1_000;
const READ_AHEAD_BYTES: usize = 8 * 1024 * 1024;
/// New manifests of an Iceberg table that are indexed before a response begins. With more, the table is scanned.
const NEW_MANIFESTS_MAX: usize = 1_000;
const NEW_FILES_MAX: u64 = 100_000;

/// The files of a table, batch after batch, while its log is read. Dropping it stops the reading.
pub struct FileStream(Reading);

enum Reading {
    Indexed(Box<IndexCursor>),
    Scan {
        /// Read ahead, and not taken yet.
        ahead: VecDeque<FileBatch>,
        files: Box<HandedOut<FileBatch>>,
    },
}

impl FileStream {
    /// The next files; `None` behind the last. After an error nothing more comes, and what came
    /// before is not all.
    pub async fn next(&mut self) -> Option<Result<FileBatch, Error>> {
        match &mut self.0 {
            Reading::Indexed(cursor) => cursor.next().await.transpose(),
            Reading::Scan { ahead, files } => match ahead.pop_front() {
                Some(batch) => Some(Ok(batch)),
                None => files.next().await,
            },
        }
    }

    /// Identifies the batch that [`Self::next`] returns next. `None` at the end, with hints, and while the table is scanned.
    pub fn next_id(&mut self) -> Option<BatchId> {
        match &mut self.0 {
            Reading::Indexed(cursor) => cursor.next_id(),
            Reading::Scan { .. } => None,
        }
    }

    /// Passes over the batch that [`Self::next_id`] has identified, without decoding it.
    pub fn skip(&mut self) {
        if let Reading::Indexed(cursor) = &mut self.0 {
            cursor.skip();
        }
    }

    /// Lets the stream omit files that the hints rule out, where that is cheaper than returning them. Others of them
    /// still come.
    pub fn skip_unmatched(&mut self, pruning: &Pruning) {
        if let Reading::Indexed(cursor) = &mut self.0 {
            cursor.skip_unmatched(pruning);
        }
    }

    /// How many files were omitted since the last call.
    pub fn take_skipped(&mut self) -> u64 {
        match &mut self.0 {
            Reading::Indexed(cursor) => std::mem::take(&mut cursor.n_skipped),
            Reading::Scan { .. } => 0,
        }
    }

    /// Reads until about a batch's worth of files is buffered. For a smaller table that is all of them: its errors
    /// show here, and [`TableSnapshot::known_totals`] has a value afterwards.
    pub async fn read_ahead(&mut self) -> Result<(), Error> {
        let Reading::Scan { ahead, files } = &mut self.0 else {
            return Ok(());
        };
        let mut n_files = 0;
        let mut bytes = 0;
        while n_files < READ_AHEAD_FILES && bytes < READ_AHEAD_BYTES {
            let Some(batch) = files.next().await.transpose()? else {
                break;
            };
            n_files += batch.len();
            bytes += batch.memory();
            ahead.push_back(batch);
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Any,
    /// That of a scan, which an index no longer has once a new checkpoint is written.
    Scan,
}

/// The files of a snapshot. A scan counts against the share of `client`.
pub(crate) async fn files_of(
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
    client: Option<Uuid>,
    order: Order,
) -> Result<FileStream, Error> {
    let snapshot = &match order {
        Order::Any => Arc::clone(snapshot),
        Order::Scan => reader.with_last_checkpoint(snapshot).await?,
    };
    if let Some(cursor) = indexed(reader, snapshot, order).await {
        metrics::counter!("lakeport_sharing_snapshot_cache_hits_total", "kind" => "index")
            .increment(1);
        return Ok(FileStream(Reading::Indexed(Box::new(cursor))));
    }
    metrics::counter!("lakeport_sharing_snapshot_cache_misses_total", "kind" => "index")
        .increment(1);
    let scanning = Arc::clone(reader);
    let scanned = Arc::clone(snapshot);
    let work = move |giver: &mut Giver<FileBatch>| {
        let cancel = giver.cancel.clone();
        let outcome = guarded(|| {
            scan_all(&scanning, &scanned, &cancel, |batch| giver.give(batch))?;
            giver.finish()
        });
        // The next query starts from scratch: the cached snapshot may refer to files that are gone, or to a bad
        // checkpoint that a newer one supersedes.
        if let Err(
            Error::InvalidLog { .. } | Error::InvalidMetadata { .. } | Error::Undecodable { .. },
        ) = outcome
        {
            match &scanned.source {
                Source::Log(_) => scanning.forget_log(&scanned.table),
                Source::Iceberg(_, state) => {
                    drop(scanning.cache.remove(&Name::Iceberg(Arc::clone(state))))
                }
            }
        }
        outcome
    };
    let files = Box::new(reader.hand_out(client, work).await?);
    let ahead = VecDeque::new();
    Ok(FileStream(Reading::Scan { ahead, files }))
}

/// `None` when the snapshot has to be scanned.
async fn indexed(
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
    order: Order,
) -> Option<IndexCursor> {
    if snapshot.is_view {
        return Some(IndexCursor::new(&reader.indexes, Vec::new(), None));
    }
    let indexes = match &snapshot.source {
        Source::Log(_) => vec![reader.delta_index(snapshot).await?],
        Source::Iceberg(iceberg, state) => {
            let units = iceberg.units(&snapshot.table, state);
            let cached: Vec<_> = units.iter().map(|unit| reader.indexes.get(unit)).collect();
            match cached.iter().cloned().collect::<Option<Vec<_>>>() {
                Some(indexes) => indexes,
                None => add_manifests(reader, snapshot, units, cached).await?,
            }
        }
    };
    let is_reordered = |index: &Arc<FileIndex>| index.checkpoint != snapshot.checkpoint();
    if order == Order::Scan && indexes.iter().any(is_reordered) {
        return None;
    }
    snapshot.learn_from(&indexes);
    let modified = match &snapshot.source {
        Source::Log(_) => None,
        Source::Iceberg(iceberg, _) => Some(iceberg.timestamp),
    };
    Some(IndexCursor::new(&reader.indexes, indexes, modified))
}

/// Indexes the manifests that an Iceberg snapshot does not share with earlier ones, if they are small. Errors are left
/// for the scan to report.
async fn add_manifests(
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
    units: Vec<Unit>,
    cached: Vec<Option<Arc<FileIndex>>>,
) -> Option<Vec<Arc<FileIndex>>> {
    let mut missing = units.iter().zip(&cached).filter(|(_, index)| index.is_none());
    let (n_units, n_files) = missing.try_fold((0, 0_u64), |(n_units, n_files), (unit, _)| {
        Some((n_units + 1, n_files.checked_add(unit.n_files?)?))
    })?;
    if n_units == units.len() || n_units > NEW_MANIFESTS_MAX || n_files > NEW_FILES_MAX {
        return None;
    }
    let scanning = Arc::clone(reader);
    let scanned = Arc::clone(snapshot);
    let work = move |cancel: &Cancel| {
        let mut builder = Builder::new(&scanning.indexes);
        let mut add = |unit: &Unit| {
            let mut fits = true;
            let push = |batch: FileBatch| {
                fits = batch.rows().all(|row| builder.push(&row).is_some());
                fits
            };
            scan_unit(&scanning, &scanned, Some(unit), cancel, push).ok()?;
            let index = fits.then(|| builder.finish(None))??;
            Some(scanning.indexes.insert(unit, index))
        };
        let both = units.iter().zip(cached);
        Ok(both.map(|(unit, index)| index.or_else(|| add(unit))).collect())
    };
    reader.pool.run(SNAPSHOT_DEADLINE, work).await.ok()?
}

/// Scans one part of a snapshot, or all of it. Of a Delta table it returns the number of `add` actions that it has read.
fn scan_unit(
    reader: &TableReader,
    snapshot: &TableSnapshot,
    unit: Option<&Unit>,
    cancel: &Cancel,
    give: impl FnMut(FileBatch) -> bool,
) -> Result<Option<u64>, Error> {
    match &snapshot.source {
        Source::Log(log) => scan_counting_adds(log, cancel, give).map(Some),
        Source::Iceberg(iceberg, _) => {
            let files = reader.files_in(snapshot.table.clone()).until(cancel);
            let all = 0..iceberg.manifests.len();
            let manifests = unit.map_or(all, |unit| unit.manifests.clone());
            scan(&files, iceberg, manifests, &reader.deletes, give).map(|()| None)
        }
    }
}

/// Passes all files to `take` until it returns `false`. A complete scan fills the snapshot's index, unless another one is doing
/// that. Blocks.
pub(crate) fn scan_all(
    reader: &TableReader,
    snapshot: &TableSnapshot,
    cancel: &Cancel,
    mut take: impl FnMut(FileBatch) -> bool,
) -> Result<(), Error> {
    let units = match &snapshot.source {
        Source::Log(_) => None,
        Source::Iceberg(iceberg, state) => Some(iceberg.units(&snapshot.table, state)),
    };
    let is_cacheable = units.is_some() || snapshot.commit().is_some();
    let permit = snapshot.indexing.try_acquire().ok().filter(|_| is_cacheable);
    let mut builder = permit.as_ref().map(|_| Builder::new(&reader.indexes));
    let mut totals = Totals::default();
    let mut built = Vec::new();
    let mut is_too_large = false;
    let mut is_wanted = true;
    let mut n_adds = None;
    let parts: Vec<Option<&Unit>> = match &units {
        Some(units) => units.iter().map(Some).collect(),
        None => vec![None],
    };
    for unit in parts.iter().copied() {
        let give = |batch: FileBatch| {
            totals.add(&batch);
            let fails =
                |builder: &mut Builder<'_>| batch.rows().any(|row| builder.push(&row).is_none());
            if let Some(failed) = builder.take_if(fails) {
                is_too_large = failed.is_too_large();
                built.clear();
            }
            is_wanted = take(batch);
            is_wanted
        };
        n_adds = scan_unit(reader, snapshot, unit, cancel, give)?;
        if !is_wanted {
            break;
        }
        match builder.as_mut().and_then(|builder| builder.finish(snapshot.checkpoint())) {
            Some(index) => built.push(index),
            None => is_too_large |= builder.take().is_some_and(|failed| failed.is_too_large()),
        }
    }
    if let Some(permit) = permit.filter(|_| is_too_large) {
        permit.forget();
    }
    if !is_wanted {
        return Ok(());
    }
    // Fails when they are known, or when `TableReader::totals` is about to set them.
    let _ = snapshot.totals.set(totals);
    if builder.is_some() {
        let insert = |(unit, index): (Option<&Unit>, FileIndex)| match unit {
            Some(unit) => reader.indexes.insert(unit, index),
            None => reader.indexes.insert_scanned(snapshot, index, n_adds),
        };
        let indexes: Vec<_> = parts.into_iter().zip(built).map(insert).collect();
        snapshot.learn_from(&indexes);
    }
    Ok(())
}
