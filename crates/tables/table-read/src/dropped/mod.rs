//! Decides from a table's metadata which data files still hold columns that were dropped.
//!
//! An Iceberg table's files are grouped by their Parquet schemas already. For a Delta table, the log tells which files
//! were added while a dropped column existed (`log`), and a file's statistics may name such a column.
//!
//! **Invariant:** missing evidence makes a file [`Dropped::Unknown`], never [`Dropped::None`].

mod columns;
mod log;

pub use columns::{CurrentColumns, LeafUse};
pub(crate) use log::LogCaches;

use crate::delta_schema::{Field, Kind};
use crate::error::Error;
use crate::kernel::FileRow;
use crate::matching::position;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableMetadata, TableSnapshot};
use crate::stats_text::for_each_value;
use futures::future::BoxFuture;
use memchr::memmem::FinderRev;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

/// The parts of a file's statistics that name columns. Writers leave the fewest out of the first.
const STATS_PARTS: [&str; 3] = ["nullCount", "maxValues", "minValues"];

/// The [`path_hash`]es of some files.
pub(crate) type PathSet = HashSet<u64>;

/// Whether a file has dropped columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped {
    None,
    Some,
    /// Only its footer can tell.
    Unknown,
}

/// The files that may have dropped columns.
#[derive(Clone, Debug)]
pub(crate) enum Suspects {
    None,
    Paths(Arc<PathSet>),
    /// Those without statistics, or with as many columns in them as writers stop at.
    WithPartialStats {
        n_indexed: usize,
    },
    All,
}

/// What the metadata of one version of a table tells about dropped columns.
#[derive(Debug)]
pub struct DroppedColumns {
    pub columns: CurrentColumns,
    suspects: Suspects,
    /// Whether the suspects are known from their Parquet schemas. Statistics then add nothing.
    is_exact: bool,
}

/// Hashes a path as a log has it. Its encoding does not count.
pub(crate) fn path_hash(path: &str) -> u64 {
    decoded_path_hash(&Cow::from(percent_decode_str(path)))
}

pub(crate) fn decoded_path_hash(path: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(path);
    hasher.finish()
}

impl TableReader {
    /// Finds out which files of a snapshot, or of the changes that it describes, have dropped columns.
    pub fn dropped_columns<'a>(
        &'a self,
        snapshot: &'a TableSnapshot,
    ) -> BoxFuture<'a, Result<Arc<DroppedColumns>, Error>> {
        let find = move || async move {
            let found = match &snapshot.source {
                Source::Log(_) => {
                    let columns = CurrentColumns::of_delta(&snapshot.metadata)?;
                    let suspects = self.suspects_in_log(snapshot, &columns).await?;
                    DroppedColumns { columns, suspects, is_exact: false }
                }
                Source::Iceberg(iceberg, _) => {
                    let (columns, suspects) = self.suspects_in_manifests(snapshot, iceberg).await?;
                    let is_exact = !matches!(suspects, Suspects::All);
                    DroppedColumns { columns, suspects, is_exact }
                }
            };
            Ok::<_, Error>(Arc::new(found))
        };
        Box::pin(async move { snapshot.dropped.get_or_try_init(find).await.cloned() })
    }
}

impl DroppedColumns {
    /// The same for the next schema of a Delta table.
    pub fn after(&self, metadata: &TableMetadata) -> Result<Self, Error> {
        let columns = CurrentColumns::of_delta(metadata)?;
        let drops_none = columns.includes(&self.columns);
        let suspects = if drops_none { self.suspects.clone() } else { Suspects::All };
        Ok(Self { columns, suspects, is_exact: false })
    }

    /// Whether no file has any, so that none need be looked at.
    pub fn are_absent(&self) -> bool {
        self.is_exact && matches!(self.suspects, Suspects::None)
    }

    /// Starts looking at the files of a batch.
    pub fn finder(&self) -> DroppedFinder<'_> {
        DroppedFinder {
            table: self,
            parts: STATS_PARTS.map(FinderRev::new),
            last: LastStats::default(),
            names: String::new(),
        }
    }
}

/// The statistics that were parsed last. Most files of a batch name the same columns.
#[derive(Default)]
struct LastStats {
    /// From the name of their first part in [`STATS_PARTS`] on.
    text: String,
    /// The columns in that part.
    names: String,
    n_columns: usize,
    names_dropped: bool,
}

/// Tells for one file after another whether it has dropped columns.
pub struct DroppedFinder<'a> {
    table: &'a DroppedColumns,
    parts: [FinderRev<'static>; 3],
    last: LastStats,
    names: String,
}

impl DroppedFinder<'_> {
    pub fn of(&mut self, row: &FileRow<'_>) -> Dropped {
        let table = self.table;
        let is_by_stats = !table.is_exact && !table.columns.is_iceberg();
        let stats = row.stats().filter(|_| is_by_stats).and_then(|stats| self.look_at(stats));
        if stats.is_some_and(|stats| stats.names_dropped) {
            return Dropped::Some;
        }
        let is_suspect = match &table.suspects {
            Suspects::None => false,
            Suspects::Paths(paths) => paths.contains(&path_hash(row.path())),
            Suspects::WithPartialStats { n_indexed } => {
                stats.is_none_or(|stats| stats.n_columns == 0 || stats.n_columns >= *n_indexed)
            }
            Suspects::All => true,
        };
        match (is_suspect, table.is_exact) {
            (false, _) => Dropped::None,
            (true, true) => Dropped::Some,
            (true, false) => Dropped::Unknown,
        }
    }

    /// `None` if the statistics name no column.
    fn look_at(&mut self, stats: &str) -> Option<&LastStats> {
        let start = self.parts.iter().find_map(|part| part.rfind(stats))?;
        let text = &stats[start..];
        if text == self.last.text {
            return Some(&self.last);
        }
        self.names.clear();
        let mut n_columns = 0;
        for_each_value(&text[text.find('{')?..], |path, _| {
            n_columns += 1;
            path.iter().for_each(|name| self.names.extend([*name, "\""]));
            self.names.push(',');
        });
        if self.last.text.is_empty() || self.names != self.last.names {
            let parsed: Value = serde_json::from_str(stats).unwrap_or_default();
            let fields = &self.table.columns.fields;
            self.last = LastStats {
                text: text.to_owned(),
                names: self.names.clone(),
                n_columns,
                names_dropped: STATS_PARTS.iter().any(|part| names_other(fields, &parsed[part])),
            };
        }
        Some(&self.last)
    }
}

/// Whether a part of a file's statistics names a column that is not among `columns`.
fn names_other(columns: &[Field], part: &Value) -> bool {
    let find = |name: &str| position(columns.iter().map(|c| c.physical.as_str()), name);
    part.as_object().into_iter().flatten().any(|(name, inner)| match find(name) {
        Some(at) => matches!(&columns[at].kind, Kind::Struct(fields) if names_other(fields, inner)),
        // Some writers join the names of nested fields with dots.
        None => {
            let outer = name.split('.').next().and_then(find);
            outer.is_none() && !columns::is_own_column_of_delta(name)
        }
    })
}
