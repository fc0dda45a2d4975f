//! Calls of the kernel, all blocking: only for the threads of the pool.

use super::cancel::Cancel;
use super::columns::FileBatch;
use super::error::explain;
use crate::error::Error;
use crate::snapshot::{TableMetadata, TableProtocol};
use crate::totals::Totals;
use delta_kernel::engine::arrow_data::ArrowEngineData;
use delta_kernel::scan::StatsOptions;
use delta_kernel::{Engine, Snapshot, SnapshotRef};
use std::sync::Arc;
use url::Url;

/// The kernel knows the table by this name only; where it really is, the scoped store knows.
const ROOT: &str = "lakeport://table/";

/// What the kernel calls something in the table's log.
pub(super) fn in_log(name: &str) -> Result<Url, Error> {
    let url = Url::parse(&format!("{ROOT}_delta_log/{name}"));
    url.map_err(|error| Error::Internal { what: format!("'{name}' is not a valid URL: {error}") })
}

/// A snapshot and what is read of it at once.
pub(crate) struct Loaded {
    pub(crate) kernel: SnapshotRef,
    pub(crate) protocol: TableProtocol,
    pub(crate) metadata: TableMetadata,
    /// Milliseconds since the epoch; `None` when the commit itself is gone.
    pub(crate) timestamp: Option<i64>,
    /// From the version's checksum file, if its writer made one.
    pub(crate) totals: Option<Totals>,
}

/// The table's state at a version, or now.
pub(crate) fn load(
    engine: &dyn Engine,
    version: Option<u64>,
    cancel: &Cancel,
) -> Result<Loaded, Error> {
    let mut builder = Snapshot::builder_for(ROOT).with_cancellation_token(cancel.token());
    if let Some(version) = version {
        builder = builder.at_version(version);
    }
    loaded(engine, builder.build(engine).map_err(explain)?)
}

/// The table's state at a version, from an earlier one.
pub(crate) fn load_later(
    engine: &dyn Engine,
    from: SnapshotRef,
    version: u64,
    cancel: &Cancel,
) -> Result<Loaded, Error> {
    let builder = Snapshot::builder_from(from).with_cancellation_token(cancel.token());
    loaded(engine, builder.at_version(version).build(engine).map_err(explain)?)
}

fn loaded(engine: &dyn Engine, kernel: SnapshotRef) -> Result<Loaded, Error> {
    check_beginning(&kernel)?;
    let configuration = kernel.table_configuration();
    let protocol = TableProtocol::of(configuration.protocol());
    let metadata = TableMetadata::of(configuration.metadata())?;
    let timestamp = kernel.get_timestamp(engine).ok();
    let totals = kernel.get_file_stats_if_present().and_then(|stats| {
        Some(Totals {
            n_files: stats.num_files().try_into().ok()?,
            bytes: stats.table_size_bytes().try_into().ok()?,
        })
    });
    Ok(Loaded { totals, protocol, metadata, timestamp, kernel })
}

/// Without a checkpoint a log must begin at its first version, or files would be left out silently.
fn check_beginning(kernel: &SnapshotRef) -> Result<(), Error> {
    let segment = kernel.log_segment();
    let first = segment.listed.ascending_commit_files.first().map(|commit| commit.version);
    match (segment.checkpoint_version, first) {
        (None, Some(first)) if first > 0 => {
            let what = format!("it begins at version {first}, and there is no checkpoint");
            Err(Error::InvalidLog { what })
        }
        _ => Ok(()),
    }
}

/// Hands the live files of a snapshot to `give`, batch after batch, until it says no.
pub(crate) fn scan_files(
    engine: &dyn Engine,
    kernel: SnapshotRef,
    cancel: &Cancel,
    mut give: impl FnMut(FileBatch) -> bool,
) -> Result<(), Error> {
    if !may_have_struct_stats(&kernel) {
        let options = StatsOptions::json_only();
        return scan_with(engine, kernel, options, cancel, 0, give);
    }
    let mut n_given = 0;
    let counting = |batch: FileBatch| {
        n_given += batch.len();
        give(batch)
    };
    let options = StatsOptions::all();
    match scan_with(engine, Arc::clone(&kernel), options, cancel, 0, counting) {
        // Statistics are optional: those that can't be converted must not make the table unreadable.
        Err(Error::InvalidLog { what } | Error::Unsupported { what }) => {
            tracing::warn!(%what, "scan failed; retrying without struct statistics");
            let options = StatsOptions::json_only();
            scan_with(engine, kernel, options, cancel, n_given, give)
        }
        other => other,
    }
}

/// Whether the checkpoint may have its statistics in `stats_parsed` only. The kernel converts these to JSON only when
/// asked for both forms, which makes it parse all JSON statistics too.
fn may_have_struct_stats(kernel: &SnapshotRef) -> bool {
    let properties = kernel.table_properties();
    kernel.log_segment().checkpoint_version.is_some()
        && (properties.checkpoint_write_stats_as_json == Some(false)
            || properties.checkpoint_write_stats_as_struct == Some(true))
}

/// Scans a snapshot, whose files always come in the same order, and omits the first `n_skipped`.
fn scan_with(
    engine: &dyn Engine,
    kernel: SnapshotRef,
    stats: StatsOptions,
    cancel: &Cancel,
    mut n_skipped: usize,
    mut give: impl FnMut(FileBatch) -> bool,
) -> Result<(), Error> {
    let scan = kernel
        .scan_builder()
        .with_stats(stats)
        .without_row_transforms()
        .with_cancellation_token(cancel.token())
        .build()
        .map_err(explain)?;
    for batch in scan.scan_metadata(engine).map_err(explain)? {
        let (data, mut selection) = batch.map_err(explain)?.scan_files.into_parts();
        let data = ArrowEngineData::try_from_engine_data(data).map_err(explain)?;
        let mut batch = data.record_batch().clone();
        if let Ok(at) = batch.schema().index_of("stats_parsed") {
            batch.remove_column(at);
        }
        // A selection that is too short selects what is behind its end.
        selection.resize(batch.num_rows(), true);
        for is_selected in selection.iter_mut().filter(|s| **s).take(n_skipped) {
            *is_selected = false;
            n_skipped -= 1;
        }
        let batch = FileBatch::new(&batch, Some(selection))?;
        if !batch.is_empty() && !give(batch) {
            return Ok(());
        }
    }
    Ok(())
}
