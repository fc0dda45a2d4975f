//! Metrics and log lines of maintenance runs.

pub(crate) fn maintained(job: &'static str, is_done: bool) {
    let result = if is_done { "ok" } else { "failed" };
    metrics::counter!("lakeport_catalog_maintenance_total", "job" => job, "result" => result)
        .increment(1);
}

/// Adjusts the gauge of running jobs: by 1 when a run starts, and by -1 when it ends.
pub(crate) fn running(job: &'static str, more: f64) {
    metrics::gauge!("lakeport_catalog_maintenance_running", "job" => job).increment(more);
}

/// Reports how many tables of the current warehouse remain to be checked.
pub(crate) fn tables_left(n: usize) {
    #[allow(clippy::cast_precision_loss, reason = "a gauge")]
    metrics::gauge!("lakeport_catalog_maintenance_tables_left").set(n as f64);
}

pub(crate) fn compacted(table: &str, n_old: u64, n_new: u64, n_bytes: u64) {
    tracing::info!(
        table,
        files = n_old,
        new_files = n_new,
        bytes = n_bytes,
        "compacted data files"
    );
    metrics::counter!("lakeport_catalog_files_compacted_total").increment(n_old);
    metrics::counter!("lakeport_catalog_bytes_compacted_total").increment(n_bytes);
}

pub(crate) fn expired(table: &str, n: usize) {
    if n > 0 {
        tracing::info!(table, snapshots = n, "expired snapshots");
        metrics::counter!("lakeport_catalog_snapshots_expired_total").increment(n as u64);
    }
}

pub(crate) fn swept(table: &str, n_files: u64, n_bytes: u64) {
    if n_files > 0 {
        tracing::info!(table, files = n_files, bytes = n_bytes, "deleted unreferenced files");
        metrics::counter!("lakeport_catalog_files_swept_total").increment(n_files);
        metrics::counter!("lakeport_catalog_bytes_swept_total").increment(n_bytes);
    }
}

pub(crate) fn delta_run(
    table: &lakeport_table_read::TableRef,
    run: &lakeport_table_write::ScheduledRun,
) {
    let files = run.removed_files;
    let new_files = run.added_files;
    match &run.error {
        Some(error) => tracing::warn!(error, %table, "maintenance of a Delta table failed"),
        None => {
            tracing::info!(%table, files, new_files, repaired = run.repaired_files, checkpoint = run.checkpoint, "maintained a Delta table")
        }
    }
    metrics::counter!("lakeport_delta_files_compacted_total").increment(files);
    metrics::counter!("lakeport_delta_bytes_compacted_total").increment(run.removed_bytes);
}
