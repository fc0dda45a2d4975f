//! The worker's task of a compaction: it encodes the live rows of some files as one file.

use super::blockers::find_blocker;
use super::columns::{Columns, annotates_variants};
use super::plan::OldFile;
use super::read::FileReader;
use crate::delta_features::RowTracking;
use crate::fault::Fault;
use crate::iceberg_rewrite::open_for_footer;
use crate::tasks::PIECE_BYTES;
use crate::{FileWriter, WriteError, WriteSpec};
use lakeport_table_read::low_level::FileShape;
use lakeport_table_read::worker::{Host, Task};
use lakeport_table_read::{Error, TableMetadata, TableSnapshot};
use parquet::file::metadata::KeyValue;
use serde::{Deserialize, Serialize};
use std::io::{BufWriter, Write};
use std::sync::Arc;

/// All that a table says about its new files.
#[derive(Serialize, Deserialize)]
pub(super) struct Layout {
    metadata: TableMetadata,
    shape: FileShape,
    keeps_row_ids: bool,
    /// The physical paths of the clustering columns, which always get statistics.
    pub(super) clustering: Vec<Vec<String>>,
}

impl Layout {
    /// Leaves the clustering columns to the caller.
    pub(super) fn of(table: &TableSnapshot) -> Result<Self, Error> {
        Ok(Self {
            metadata: table.metadata.clone(),
            shape: FileShape::of(table)?,
            keeps_row_ids: RowTracking::of(table) == RowTracking::Enabled,
            clustering: Vec::new(),
        })
    }

    /// Fails with [`Error::Unsupported`] if new files would lose something.
    pub(super) fn columns(&self) -> Result<Columns, Error> {
        Columns::new(self.shape.clone(), &self.metadata, self.keeps_row_ids)
    }

    pub(super) fn write_spec(&self) -> Result<WriteSpec, Error> {
        let mut spec = WriteSpec::delta(&self.metadata)?;
        spec.require_delta_stats(&self.clustering);
        Ok(spec)
    }
}

/// The bodies of its messages are the bytes of the new file.
#[derive(Serialize, Deserialize)]
pub(crate) struct Merge {
    pub(super) layout: Arc<Layout>,
    pub(super) files: Vec<OldFile>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Merged {
    /// The files that a rewrite would not preserve, by ascending index, each with the reason. Their rows were not written.
    pub(super) blocked: Vec<(usize, String)>,
    /// The statistics of the new file; `None` if it has no rows.
    pub(super) stats: Option<String>,
}

impl Task for Merge {
    const NAME: &'static str = "Delta compaction";
    type Output = Result<Merged, Fault>;

    fn variant(&self) -> String {
        crate::tasks::variant_of(&self.layout.metadata.schema_string)
    }

    fn run(self, host: &Host) -> Result<Self::Output, Error> {
        Ok(self.write(host))
    }
}

impl Merge {
    fn write(&self, host: &Host) -> Result<Merged, Fault> {
        let reader = FileReader(host.files());
        let columns = self.layout.columns()?;
        let spec = self.layout.write_spec()?;
        let is_annotated = columns.has_variants() && self.is_annotated(&reader)?;
        let descriptor = is_annotated.then_some(&columns.descriptor);
        let sink = BufWriter::with_capacity(PIECE_BYTES, host.writer(()));
        let mut new =
            FileWriter::new(&spec, &columns.schema, descriptor, sink).map_err(Error::from)?;
        let mut calendar = None;
        let mut blocked = Vec::new();
        for (at, old) in self.files.iter().enumerate() {
            match copy(&reader, &columns, old, &mut new).map_err(|error| Fault::of(at, error))? {
                Copied::Rows { mark } => calendar = calendar.or(mark),
                Copied::Nothing { reason } => blocked.push((at, reason)),
            }
        }
        if let Some(calendar) = calendar {
            new.add_metadata(calendar);
        }
        let stats = new.finish().map_err(Error::from)?;
        new.sink().flush().map_err(|error| Error::from(WriteError::Io(error)))?;
        Ok(Merged { blocked, stats: (stats.n_rows > 0).then(|| spec.delta_stats(&stats)) })
    }

    /// Whether variants get Parquet's annotation. Iceberg clients need it and older Parquet readers fail at it, so the new
    /// file follows the latest input that has a variant.
    fn is_annotated(&self, reader: &FileReader<'_>) -> Result<bool, Fault> {
        for (at, old) in self.files.iter().enumerate().rev() {
            let opened = open_for_footer(reader.0, &reader.uri(old)?, old.size);
            let file = opened.map_err(|error| Fault::of(at, error))?;
            if let Some(is_annotated) = annotates_variants(&file) {
                return Ok(is_annotated);
            }
        }
        Ok(false)
    }
}

enum Copied {
    Rows {
        /// The footer entry that Spark needs to trust the early dates among the rows.
        mark: Option<KeyValue>,
    },
    Nothing {
        reason: String,
    },
}

/// Writes the live rows of one file, unless that would lose some of its values.
fn copy(
    reader: &FileReader<'_>,
    columns: &Columns,
    old: &OldFile,
    new: &mut FileWriter<impl Write + Send>,
) -> Result<Copied, Error> {
    let deleted = reader.deleted_rows(old)?;
    let file = reader.open(old)?;
    let blocker = find_blocker(&file, &columns.shape, &columns.hidden);
    let blocker = blocker.map_err(|error| file.explain(&error))?;
    if let Some(reason) = blocker.or_else(|| columns.blocker(old)) {
        return Ok(Copied::Nothing { reason });
    }
    let read = columns.read(old, file.clone(), &deleted, &mut |batch| {
        new.write(batch).map_err(|error| error.to_string())
    });
    Ok(Copied::Rows { mark: read.map_err(|what| file.explain(&what))? })
}
