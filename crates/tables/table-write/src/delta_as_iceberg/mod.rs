//! Delta tables as readers of Iceberg see them.
//!
//! A version of a table is written down once: its schema, its partitions, and manifests that name its data files, which
//! stay as they are. Readers find the rows that a reader of Delta finds, or the table is refused with the reason. The log
//! alone can't promise that: so the end of each data file is read, and what a later version still has of an earlier
//! one is taken over from its manifests.
//!
//! All of it runs on one of the threads that also read tables for recipients. Memory holds the names of files as numbers
//! of 16 bytes, two manifests, and the ends of some files.

mod added;
mod calendar;
mod columns;
mod copies;
mod fit;
mod footer;
mod hidden;
mod manifests;
mod metadata;
mod partitions;
mod write;

use crate::FileIo;
pub use added::AddedManifests;
use columns::{columns_of, field_json, mapping_json};
pub use copies::{CopiedTable, CopyLayout};
use futures::future::BoxFuture;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::{Cancel, SHOW_DEADLINE};
use lakeport_table_read::{ColumnMapping, Error, TableMetadata, TableReader, TableSnapshot};
use partitions::Partitions;
use serde_json::Value;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// Changes when tables are shown, or refused, in another way: then nothing is taken over.
const RULES: &str = "1";
/// The same for the conversions of [`ConvertedTable::of`] alone.
const CONVERSION_RULES: &str = "2";

/// A version of a Delta table, as readers of Iceberg are to see it. Its files are not in it.
#[derive(Clone, Debug)]
pub struct ConvertedTable {
    layout: String,
    head: String,
    /// Of Delta.
    version: u64,
    timestamp: i64,
    uuid: Uuid,
    columns: Vec<Field>,
    mapping: ColumnMapping,
    last_column_id: i32,
    partitions: Partitions,
    snapshot_id: i64,
    is_reproducible: bool,
    /// These are JSON.
    schema: String,
    spec_fields: String,
    partition_type: String,
    names: String,
}

/// What readers call a data file, by its key; `None` if there is no such name.
pub type NameOfFile = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

#[derive(Clone)]
pub struct ShowOptions {
    /// The folder for this and all that is written down of other versions, as a URI. It lies in that of the table.
    pub location: String,
    /// Never used before.
    pub id: Uuid,
    /// The list of manifests of an earlier version with the same layout.
    pub earlier: Option<String>,
    /// The name mapping of that version, which has the hidden columns of its files.
    pub earlier_mapping: Option<String>,
    /// URIs of data files.
    pub name_of: NameOfFile,
    /// Takes the new files.
    pub store: Arc<FileIo>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ConvertedFiles {
    /// The metadata of an Iceberg table.
    pub metadata: Value,
    /// Whether files have times that don't say whether they have a zone. `DuckDB` takes them for times of its own zone.
    pub has_vague_times: bool,
}

impl ConvertedTable {
    /// The table as readers of Iceberg are to see it. Its snapshot adds all files, also those of an earlier conversion,
    /// because streams read only added files and remember a position in them.
    pub fn of(snapshot: &TableSnapshot) -> Result<Self, Error> {
        // A table that was made again may have the same version again.
        let identity = snapshot.log()?.head().unwrap_or_default().to_string();
        let table = Self::with_identity(snapshot, &identity)?;
        let layout = digest(&[CONVERSION_RULES, &table.layout]);
        Ok(Self { layout, head: digest(&[&table.head]), ..table })
    }

    fn with_identity(snapshot: &TableSnapshot, identity: &str) -> Result<Self, Error> {
        let (columns, last_column_id) = columns_of(&snapshot.metadata)?;
        let partitions = Partitions::of(snapshot, &columns)?;
        let fields: Vec<Value> = columns.iter().map(field_json).collect();
        let schema = serde_json::json!({"type": "struct", "schema-id": 0, "fields": fields});
        let names: Vec<Value> = columns.iter().map(mapping_json).collect();
        let schema = schema.to_string();
        let names = Value::from(names).to_string();
        let spec_fields = partitions.spec_fields().to_string();
        let id = &snapshot.metadata.id;
        let mapping = snapshot.schema.mapping;
        let layout = digest(&[RULES, id, &schema, &names, &spec_fields, &format!("{mapping:?}")]);
        let head = digest(&[id, &snapshot.version.to_string(), identity]);
        let uuid = Uuid::parse_str(id).unwrap_or_else(|_| Uuid::from_u64_pair(number(&layout), 0));
        Ok(Self {
            version: snapshot.version,
            timestamp: snapshot.timestamp.unwrap_or_default().max(0),
            uuid,
            mapping,
            last_column_id,
            // Ids are not negative.
            snapshot_id: (number(&head) >> 1).cast_signed(),
            is_reproducible: false,
            partition_type: partitions.avro_type(),
            columns,
            partitions,
            layout,
            head,
            schema,
            spec_fields,
            names,
        })
    }
}

/// Sixteen digits that tell these texts from others.
fn digest(texts: &[&str]) -> String {
    let mut hasher = blake3::Hasher::new();
    for text in texts {
        hasher.update(&(text.len() as u64).to_be_bytes());
        hasher.update(text.as_bytes());
    }
    hex::encode(&hasher.finalize().as_bytes()[..8])
}

fn number(digest: &str) -> u64 {
    u64::from_str_radix(digest, 16).unwrap_or_default()
}

impl ConvertedTable {
    /// The same for a store whose sealing key was rotated. File names depend on that key, so nothing that was written
    /// with another one is found or taken over.
    #[must_use]
    pub fn for_key(self, key_id: &str) -> Self {
        let layout = digest(&[&self.layout, key_id]);
        Self { layout, ..self }
    }

    /// The same with a snapshot id that does not depend on whether this is still the latest version, so that its manifests
    /// can be generated again later.
    #[must_use]
    pub fn reproducible(self) -> Self {
        let head = digest(&[&self.layout, &format!("{} {}", self.version, self.timestamp)]);
        let head = digest(&[&head]);
        Self {
            snapshot_id: (number(&head) >> 1).cast_signed(),
            head,
            is_reproducible: true,
            ..self
        }
    }

    /// Whether manifests that were generated for `earlier` are valid for `later`: all columns keep
    /// their field ids and types, and the partitioning is the same.
    pub fn is_compatible(earlier: &TableMetadata, later: &TableMetadata) -> Result<bool, Error> {
        let fields = |metadata| {
            let (columns, _) = columns_of(metadata)?;
            let fields = columns.iter().map(|column| (field_json(column), mapping_json(column)));
            Ok::<Vec<_>, Error>(fields.collect())
        };
        Ok(earlier.partition_columns == later.partition_columns
            && fields(later)?.starts_with(&fields(earlier)?))
    }

    /// Names what is written down of it, and the folder for that: the same on every node, and never the same for anything
    /// else. Names of later versions come behind those of earlier ones.
    pub fn name(&self) -> String {
        format!("{:020}-{}-{}", self.version, self.layout, self.head)
    }

    /// What names begin with from a version on that is so many before this one.
    pub fn names_from(&self, versions: u64) -> String {
        format!("{:020}", self.version.saturating_sub(versions))
    }

    /// Whether files can be taken over from what has this name.
    pub fn follows(&self, name: &str) -> bool {
        name.split('-').nth(1) == Some(self.layout.as_str())
    }
}

impl ShowOptions {
    /// Bytes that stand between the blocks of a new file, others in each.
    fn random(&self, file: usize) -> [u8; 16] {
        let hash = blake3::hash(format!("{} {file}", self.id).as_bytes());
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&hash.as_bytes()[..16]);
        bytes
    }
}

impl fmt::Debug for ShowOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShowOptions")
            .field("location", &self.location)
            .field("id", &self.id)
            .field("earlier", &self.earlier)
            .finish_non_exhaustive()
    }
}

/// Writes Iceberg metadata for a version of a Delta table. `table` is [`ConvertedTable::of`] that
/// version. Dropping the call stops the work; nothing references what was written by then. Fails
/// with [`Error::Unsupported`] if a reader would find other rows than those of the table.
pub fn write_iceberg_metadata<'a>(
    reader: &'a TableReader,
    snapshot: &Arc<TableSnapshot>,
    mut table: ConvertedTable,
    options: ShowOptions,
) -> BoxFuture<'a, Result<ConvertedFiles, Error>> {
    if !table.is_reproducible {
        // The order of its files depends on which earlier conversion is reused.
        let id = digest(&[&table.head, &options.id.to_string()]);
        table.snapshot_id = (number(&id) >> 1).cast_signed();
    }
    let files = reader.files_in(snapshot.table.clone());
    let snapshot = Arc::clone(snapshot);
    let show = move |cancel: &Cancel| {
        write::show(&files.until(cancel), &snapshot, &table, &options, cancel)
    };
    Box::pin(reader.run_blocking(SHOW_DEADLINE, show))
}
