//! What the connectors of Power BI and Tableau need of a table's files, beyond the features that they announce.
//!
//! The sharing API refuses queries by these rules, and the report to a table's owner is made from them. Reasons name no
//! file and no column, because recipients see them.

use crate::delta_schema::{self, Field, Kind};
use crate::error::Error;
use crate::iceberg::files::Files;
use crate::kernel::{Cancel, FileRow};
use crate::low_level::decode_schema;
use crate::matching::children;
use crate::reader::TableReader;
use crate::schema::ColumnMapping;
use crate::snapshot::TableSnapshot;
use crate::table_ref::{TableRef, VectorLocation};
use arrow::datatypes::{DataType, Fields};
use futures::future::BoxFuture;
use parquet::arrow::parquet_to_arrow_schema;
use std::collections::{BinaryHeap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Names of files that are compared for Power BI, at about 16 bytes each.
const NAMES_MAX: usize = 1_000_000;
/// Files whose columns are compared for Tableau. The oldest are taken: they are the first to lack a column.
const FOOTERS_MAX: usize = 500;
/// Time limit for finding and reading them.
const FOOTERS_TIME: Duration = Duration::from_secs(5);
/// Bytes read from the start of a footer, where the schema is.
const SCHEMA_BYTES_MAX: u64 = 2 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readability {
    Readable,
    Unreadable(&'static str),
    /// No fault was found, but not all files were checked.
    Unknown,
}

/// The folder that Power BI builds from a response in the delta format. Each data file and each deletion vector is put
/// into it under the last segment of its URL, and a vector is then found by the UUID in that name.
#[derive(Default)]
struct FlatFolder {
    names: HashSet<u64>,
    hasher: RandomState,
}

impl FlatFolder {
    /// Adds a file. Returns why that is not possible.
    fn add(&mut self, table: &TableRef, row: &FileRow<'_>) -> Result<Option<&'static str>, Error> {
        if !self.insert(&locate(table, row)?.1) {
            return Ok(Some("data files in different folders have the same name"));
        }
        let Some(vector) = row.deletion_vector() else {
            return Ok(None);
        };
        let location = match table.vector_in_other_bucket(&vector) {
            Some((_, key)) => VectorLocation::Object(key),
            None => table.resolve_vector(&vector)?,
        };
        Ok(match location {
            VectorLocation::Object(key) if is_named_by_uuid(&key) => {
                (!self.insert(&key)).then_some("several deletion vectors are stored in one file")
            }
            _ => Some(Readability::VECTORS_ARE_NO_FILES),
        })
    }

    fn insert(&mut self, key: &str) -> bool {
        if self.names.len() >= NAMES_MAX {
            return true;
        }
        self.names.insert(self.hasher.hash_one(last_segment(key)))
    }
}

impl Readability {
    /// The reason for Power BI if a vector is inline, of Iceberg deletes, or served through a partition filter.
    pub const VECTORS_ARE_NO_FILES: &str =
        "its deleted rows are not served as files named deletion_vector_UUID.bin";
}

fn last_segment(key: &str) -> &str {
    key.rsplit_once('/').map_or(key, |(_, name)| name)
}

fn is_named_by_uuid(key: &str) -> bool {
    let name = last_segment(key).strip_prefix("deletion_vector_");
    let id = name.and_then(|name| name.strip_suffix(".bin"));
    id.is_some_and(|id| Uuid::try_parse(id).is_ok_and(|uuid| uuid.to_string() == id))
}

fn locate(table: &TableRef, row: &FileRow<'_>) -> Result<(String, String), Error> {
    Ok(match table.in_other_bucket(row.path()) {
        Some((bucket, key)) => (bucket.to_owned(), key),
        None => (table.bucket.clone(), table.resolve(row.path())?),
    })
}

/// Whether a file has exactly these columns, at every depth.
fn has_exactly(fields: &[Field], stored: &Fields) -> bool {
    let has = |field: &Field| {
        let found = stored.find(&field.name);
        found.is_some_and(|(_, found)| has_same_fields(field, found.data_type()))
    };
    fields.len() == stored.len() && fields.iter().all(has)
}

fn has_same_fields(field: &Field, stored: &DataType) -> bool {
    match (&field.kind, stored) {
        (Kind::Struct(fields), DataType::Struct(stored)) => has_exactly(fields, stored),
        (Kind::Struct(_), _) => false,
        _ => {
            let mut elements = field.children().iter().zip(children(stored));
            elements.all(|(element, found)| has_same_fields(element, found.data_type()))
        }
    }
}

/// The columns of a data file; `None` if its footer can't be read. Blocks.
fn stored_columns(files: &Files, key: &str, size: u64) -> Option<Fields> {
    let footer = files.wait(files.footer(key, size, SCHEMA_BYTES_MAX));
    let (footer, _) = footer.ok()??;
    let descriptor = decode_schema(&footer).ok()?;
    let schema = parquet_to_arrow_schema(&descriptor, None).ok()?;
    Some(schema.fields().clone())
}

impl TableReader {
    /// Whether Power BI can use the files of a snapshot in the delta format.
    pub fn for_power_bi<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
    ) -> BoxFuture<'a, Result<Readability, Error>> {
        Box::pin(async move {
            if snapshot.schema.mapping == ColumnMapping::Id {
                return Ok(Readability::Unreadable("its columns are mapped by id"));
            }
            let mut files = self.files(snapshot).await?;
            let mut folder = FlatFolder::default();
            while let Some(batch) = files.next().await.transpose()? {
                for row in batch.rows() {
                    if let Some(reason) = folder.add(&snapshot.table, &row)? {
                        return Ok(Readability::Unreadable(reason));
                    }
                }
                tokio::task::yield_now().await;
            }
            Ok(if folder.names.len() < NAMES_MAX {
                Readability::Readable
            } else {
                Readability::Unknown
            })
        })
    }

    /// Whether the files of a snapshot are right for Tableau, which reads them without the schema and the partition
    /// values. Features that need the delta format are not considered.
    pub fn for_tableau<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
    ) -> BoxFuture<'a, Readability> {
        Box::pin(async move {
            if !snapshot.metadata.partition_columns.is_empty() {
                return Readability::Unreadable("its partition columns are not in its data files");
            }
            match tokio::time::timeout(FOOTERS_TIME, self.compare_columns(snapshot)).await {
                Ok(Ok(found)) => found,
                // A query reports what is wrong with the table itself.
                _ => Readability::Unknown,
            }
        })
    }

    async fn compare_columns(
        self: &Arc<Self>,
        snapshot: &Arc<TableSnapshot>,
    ) -> Result<Readability, Error> {
        let fields = delta_schema::parse(&snapshot.metadata.schema_string, ColumnMapping::None)?;
        let mut files = self.files(snapshot).await?;
        let mut oldest = BinaryHeap::new();
        let mut found = Readability::Readable;
        while let Some(batch) = files.next().await.transpose()? {
            for row in batch.rows() {
                let location = locate(&snapshot.table, &row)?;
                oldest.push((row.modification_time(), location, row.size()));
                if oldest.len() > FOOTERS_MAX {
                    oldest.pop();
                    found = Readability::Unknown;
                }
            }
            tokio::task::yield_now().await;
        }
        drop(files);
        let reader = Arc::clone(self);
        let table = snapshot.table.clone();
        let compare = move |cancel: &Cancel| {
            for (_, (bucket, key), size) in oldest.into_sorted_vec() {
                let files = reader.files_in(table.whole_bucket(&bucket));
                match stored_columns(&files.until(cancel), &key, size) {
                    Some(stored) if has_exactly(&fields, &stored) => {}
                    Some(_) => {
                        let reason = "some of its data files have other columns than its schema";
                        return Ok(Readability::Unreadable(reason));
                    }
                    None => return Ok(Readability::Unknown),
                }
            }
            Ok(found)
        };
        self.run_blocking(FOOTERS_TIME, compare).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::datatypes::Field as ArrowField;
    use serde_json::json;

    #[test]
    fn vectors_are_found_by_the_uuid_in_their_name() {
        let id = "0a1b2c3d-0000-4000-8000-00000000000f";
        assert!(is_named_by_uuid(&format!("t/ab/deletion_vector_{id}.bin")));
        assert!(is_named_by_uuid(&format!("deletion_vector_{id}.bin")));
        for key in [
            format!("t/deletion_vector_{id}.bin/other"),
            format!("t/deletion_vector_{id}.puffin"),
            format!("t/deletion_vector_{}.bin", id.replace('-', "")),
            format!("t/{id}.bin"),
        ] {
            assert!(!is_named_by_uuid(&key), "{key}");
        }
    }

    #[test]
    fn files_need_every_column_at_every_depth() {
        let field =
            |name, kind| json!({"name": name, "type": kind, "nullable": true, "metadata": {}});
        let inner = json!({"type": "struct", "fields": [field("x", json!("long")), field("y", json!("long"))]});
        let list = json!({"type": "array", "elementType": inner, "containsNull": true});
        let schema =
            json!({"type": "struct", "fields": [field("id", json!("long")), field("a", list)]});
        let fields = delta_schema::parse(&schema.to_string(), ColumnMapping::None).unwrap();
        let matches = |top: &[&str], nested: &[&str]| {
            let long = |name: &&str| ArrowField::new(*name, DataType::Int64, true);
            let inner = DataType::Struct(nested.iter().map(long).collect());
            let list = ArrowField::new("a", DataType::new_list(inner, true), true);
            has_exactly(&fields, &top.iter().map(long).chain([list]).collect())
        };
        assert!(matches(&["id"], &["y", "x"]));
        assert!(!matches(&[], &["x", "y"]));
        assert!(!matches(&["id", "dropped"], &["x", "y"]));
        assert!(!matches(&["ID"], &["x", "y"]));
        assert!(!matches(&["id"], &["x"]));
    }
}
