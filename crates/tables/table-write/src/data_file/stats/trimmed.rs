//! The statistics of a trimmed file. They are kept under the file's own names and ids, and get those of a table's
//! version when the file is listed. Format: `docs/internals/formats/rewrite-cache.md`.

use super::{FileStats, Leaf};
use crate::data_file::metrics::ColumnSpec;
use lakeport_iceberg_format::{ColumnFacts, NewDataFile, SimpleType};
use lakeport_table_read::low_level::Calendar;
use parquet::file::metadata::ParquetMetaData;
use serde::{Deserialize, Serialize};

/// Columns whose statistics are kept, and those that a Delta action gets: as many as Iceberg's and Delta's writers take.
const KEPT_COLUMNS: usize = 100;
const DELTA_COLUMNS: usize = 32;
/// The types of bounds, by their names in an Iceberg schema.
const TYPES: [&str; 13] = [
    "boolean",
    "int",
    "long",
    "float",
    "double",
    "date",
    "time",
    "timestamp",
    "timestamptz",
    "timestamp_ns",
    "string",
    "binary",
    "fixed[0]",
];

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredStats {
    num_records: i64,
    split_offsets: Vec<i64>,
    columns: Vec<StoredLeaf>,
}

#[derive(Serialize, Deserialize)]
struct StoredLeaf {
    path: Vec<String>,
    id: i32,
    #[serde(rename = "type")]
    kind: String,
    /// The numbers of bytes, values, nulls and NaNs.
    counts: [Option<i64>; 4],
    /// In hexadecimal.
    bounds: [Option<String>; 2],
}

fn name_of(kind: SimpleType) -> String {
    if let SimpleType::Decimal { precision, scale } = kind {
        return format!("decimal({precision},{scale})");
    }
    TYPES.into_iter().find(|name| SimpleType::parse(name) == kind).unwrap_or_default().to_owned()
}

impl FileStats {
    /// As [`Self::of`], without the bounds that Spark's legacy calendar may shift.
    pub(crate) fn of_trimmed(footer: &ParquetMetaData) -> Self {
        let mut stats = Self::of(footer);
        let calendar = Calendar::of(footer);
        let schema = footer.file_metadata().schema_descr();
        for (at, leaf) in stats.columns.iter_mut().enumerate() {
            let is_time = matches!(leaf.kind, SimpleType::Date | SimpleType::TimestampTz);
            if is_time && calendar.is_legacy() && calendar.may_shift(schema.get_column_root_idx(at))
            {
                leaf.facts.lower_bound = None;
                leaf.facts.upper_bound = None;
            }
        }
        stats
    }

    pub fn to_json(&self) -> String {
        let of_rows = self.columns.iter().filter(|leaf| leaf.facts.n_values.is_some());
        let columns = of_rows.take(KEPT_COLUMNS).map(|Leaf { path, kind, facts }| StoredLeaf {
            path: path.clone(),
            id: facts.id,
            kind: name_of(*kind),
            counts: [facts.size, facts.n_values, facts.n_nulls, facts.n_nans],
            bounds: [&facts.lower_bound, &facts.upper_bound]
                .map(|bound| bound.as_ref().map(hex::encode)),
        });
        let stored = StoredStats {
            num_records: self.n_rows,
            split_offsets: self.split_offsets.clone(),
            columns: columns.collect(),
        };
        serde_json::json!(stored).to_string()
    }

    /// Reads the text of [`Self::to_json`].
    pub fn from_json(json: &str) -> Option<Self> {
        let stored: StoredStats = serde_json::from_str(json).ok()?;
        let columns =
            stored.columns.into_iter().map(|StoredLeaf { path, id, kind, counts, bounds }| {
                let [size, n_values, n_nulls, n_nans] = counts;
                let [lower_bound, upper_bound] = bounds.map(|bound| hex::decode(bound?).ok());
                let facts =
                    ColumnFacts { id, size, n_values, n_nulls, n_nans, lower_bound, upper_bound };
                Leaf { path, kind: SimpleType::parse(&kind), facts }
            });
        Some(Self {
            n_rows: stored.num_records,
            split_offsets: stored.split_offsets,
            columns: columns.collect(),
        })
    }

    /// The manifest entry of the file, by its own field ids. `mapped_id` gives the id of a leaf that has none.
    pub fn entry_by_ids(
        &self,
        uri: String,
        size: u64,
        mapped_id: &dyn Fn(&[String]) -> Option<i32>,
    ) -> NewDataFile {
        let specs = self.columns.iter().filter_map(|leaf| {
            let id = leaf.id().or_else(|| mapped_id(&leaf.path))?;
            Some(ColumnSpec::converted(leaf.path.clone(), id, leaf.kind))
        });
        self.to_iceberg(uri, size, &Vec::from_iter(specs))
    }

    /// The statistics of a Delta action. `physical_path` names the column that a leaf with a path and an id holds.
    pub fn into_delta(
        mut self,
        physical_path: impl Fn(&[String], Option<i32>) -> Option<Vec<String>>,
    ) -> String {
        let named = self
            .columns
            .into_iter()
            .filter_map(|leaf| Some(Leaf { path: physical_path(&leaf.path, leaf.id())?, ..leaf }));
        self.columns = named.take(DELTA_COLUMNS).collect();
        let specs =
            self.columns.iter().map(|leaf| ColumnSpec::converted(leaf.path.clone(), 0, leaf.kind));
        self.to_delta(&Vec::from_iter(specs))
    }
}

impl Leaf {
    fn id(&self) -> Option<i32> {
        Some(self.facts.id).filter(|id| *id != 0)
    }
}
