use super::KernelSnapshot;
use super::clustering::{CLUSTERING, ClusteringColumn, clustering_columns};
use super::error::explain;
use crate::error::Error;
use crate::footer::RowWriter;
use crate::store::LocalFile;
use delta_kernel::actions::{Metadata, Protocol};
use delta_kernel::engine::arrow_data::ArrowEngineData;
use delta_kernel::engine::writer_options;
use delta_kernel::table_configuration::TableConfiguration;
use delta_kernel::{Engine, KernelError, KernelResult, Snapshot};
use std::io;
use std::sync::Arc;

/// Writer features that the kernel can't write, but that have no effect on a checkpoint of the latest version. Checkpoint
/// protection forbids only checkpoints of versions whose protocol was not checked. The others concern new rows and data files.
const IRRELEVANT_FEATURES: [&str; 10] = [
    "checkConstraints",
    "checkpointProtection",
    "collations",
    "collations-preview",
    "generatedColumns",
    "icebergCompatV1",
    "icebergWriterCompatV1",
    "icebergWriterCompatV3",
    "identityColumns",
    "invariants",
];

/// A checkpoint in a file of this machine.
pub struct CheckpointFile {
    /// Entries in it.
    pub n_actions: i64,
    /// Live files among them.
    pub n_files: i64,
    /// Bytes.
    pub size: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error(transparent)]
    Table(#[from] Error),
    /// The table has a feature for which the kernel writes no checkpoint.
    #[error("{0}")]
    Unsupported(String),
    #[error(transparent)]
    Local(io::Error),
}

/// The names of all writer features, in the writing of the log.
pub(crate) fn writer_features(table: &TableConfiguration) -> Vec<String> {
    let features = table.protocol().writer_features().unwrap_or_default();
    features.iter().map(ToString::to_string).collect()
}

/// Writes a checkpoint of a version, in the form that the table has: classic, or version 2 under a
/// classic name.
pub(crate) fn write_checkpoint(
    engine: &dyn Engine,
    kernel: &KernelSnapshot,
    file: &LocalFile,
) -> Result<CheckpointFile, CheckpointError> {
    let mut features = writer_features(kernel.table_configuration());
    // The kernel needs the columns only to add them to the optional struct statistics.
    if clustering_columns(engine, kernel)?.iter().any(|c| matches!(c, ClusteringColumn::Name(_))) {
        features.retain(|feature| feature != CLUSTERING);
    }
    let kernel = without_irrelevant_features(kernel, features).map_err(refused)?;
    let writer = kernel.create_checkpoint_writer(engine);
    let writer = writer.map_err(refused)?;
    let actions = writer.checkpoint_data(engine).map_err(refused)?;
    let state = actions.state();
    let mut open: Option<RowWriter<LocalFile>> = None;
    for batch in actions {
        let batch = batch.and_then(|batch| batch.apply_selection_vector());
        let batch = batch.and_then(ArrowEngineData::try_from_engine_data);
        let batch = batch.map_err(explain)?;
        let batch = batch.record_batch();
        let mut writer = match open.take() {
            Some(writer) => writer,
            None => {
                RowWriter::new(file.clone(), batch.schema(), writer_options()).map_err(local)?
            }
        };
        let written = writer.write(batch);
        written.map_err(local)?;
        open = Some(writer);
    }
    let mut writer =
        open.ok_or_else(|| Error::InvalidLog { what: "it has no entries".to_owned() })?;
    writer.finish().map_err(local)?;
    Ok(CheckpointFile {
        n_actions: state.actions_count(),
        n_files: state.add_actions_count(),
        size: file.size(),
    })
}

/// The same snapshot with these writer features, except [`IRRELEVANT_FEATURES`], for which the kernel refuses every write, and some of which writer versions 3 to 6
/// imply. This affects only that check: a checkpoint's protocol and metadata are copied from the log.
fn without_irrelevant_features(
    kernel: &KernelSnapshot,
    mut features: Vec<String>,
) -> KernelResult<KernelSnapshot> {
    let table = kernel.table_configuration();
    let protocol = table.protocol();
    let metadata = table.metadata();
    features.retain(|feature| !IRRELEVANT_FEATURES.contains(&feature.as_str()));
    if protocol.writer_features().is_none() && protocol.min_reader_version() == 2 {
        features.push("columnMapping".to_owned());
    }
    let protocol = Protocol::try_new(
        protocol.min_reader_version(),
        protocol.min_writer_version().max(7),
        protocol.reader_features().map(<[_]>::to_vec),
        Some(features),
    )?;
    let mut properties = metadata.configuration().clone();
    properties.retain(|name, _| !name.to_ascii_lowercase().starts_with("delta.constraints."));
    let partitions = metadata.partition_columns().to_vec();
    let metadata = Metadata::try_new(None, None, kernel.schema(), partitions, 0, properties)?;
    let root = kernel.table_root().clone();
    let table = TableConfiguration::try_new(metadata, protocol, root, kernel.version())?;
    Snapshot::new(kernel.log_segment().clone(), table).map(Arc::new)
}

fn local(error: impl Into<io::Error>) -> CheckpointError {
    CheckpointError::Local(error.into())
}

fn refused(error: KernelError) -> CheckpointError {
    match explain(error) {
        Error::Unsupported { what } => CheckpointError::Unsupported(what),
        other => other.into(),
    }
}
