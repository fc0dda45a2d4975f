//! The schema, partitioning and names of one converted version.

use super::contents::{KnownBatches, Manifest};
use super::partitions::Partitions;
use crate::replacements::Replacements;
use lakeport_metadata::control::SharedTable;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::{ColumnMapping, Error, TableMetadata, TableSnapshot};
use lakeport_table_write::FileIo;
use lakeport_table_write::iceberg_schema::{columns_of, field_json, mapping_json};
use serde_json::Value;
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// The version of the conversion rules. Manifests that were written under other rules are not reused.
const RULES: &str = "1";
/// The version of the rules that apply only to [`ConvertedTable::of`].
const CONVERSION_RULES: &str = "2";
/// Begins the name of a conversion for a share that holds commits back. It sorts after all other names.
const PUBLISHED: &str = "p";
/// The length of a [`digest`].
const DIGEST_LEN: usize = 16;

/// The Iceberg schema and partitioning of one version of a Delta table, without its files.
#[derive(Clone, Debug)]
pub struct ConvertedTable {
    /// [`PUBLISHED`], or empty.
    pub(super) prefix: &'static str,
    pub(super) layout: String,
    pub(super) head: String,
    /// The digest of its replacements, after a dash. It is empty if all files are served as stored.
    pub(super) variant: String,
    /// The Delta version.
    pub(super) version: u64,
    pub(super) timestamp: i64,
    pub(super) uuid: Uuid,
    /// What `columns` were derived from. Workers derive them again.
    pub(super) metadata: Arc<TableMetadata>,
    pub(super) columns: Vec<Field>,
    pub(super) mapping: ColumnMapping,
    pub(super) last_column_id: i32,
    pub(super) partitions: Partitions,
    pub(super) snapshot_id: i64,
    pub(super) is_reproducible: bool,
    /// This and the following fields are JSON text.
    pub(super) schema: String,
    pub(super) spec_fields: String,
    pub(super) partition_type: String,
    pub(super) names: String,
}

/// Returns the URI under which clients read the data file with a key, or `None` if that is too long.
pub type NameOfFile = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// The reusable parts of a conversion with the same layout. A reproducible conversion requires the empty default.
#[derive(Clone, Debug, Default)]
pub struct Earlier {
    pub manifests: Vec<Manifest>,
    /// Its name mapping with the hidden columns of removed files.
    pub name_mapping: Option<String>,
    /// The batches of any conversion with the same [`ConvertedTable::naming`].
    pub batches: Arc<KnownBatches>,
    /// The fingerprints of the keys that may have been overwritten since their footers were read.
    pub overwritten: HashSet<u64>,
}

#[derive(Clone)]
pub struct ConversionOptions {
    /// The URI of the folder that holds the conversions of all versions. It is inside the table's folder.
    pub location: String,
    /// The location that the names of replacements begin with.
    pub generated_location: String,
    /// A unique id of this conversion.
    pub id: Uuid,
    pub earlier: Earlier,
    /// Whether versions share manifests. Otherwise the conversion's own folder gets all its entries.
    pub shares_manifests: bool,
    /// Names the data files.
    pub name_of: NameOfFile,
    /// The files that are not served as stored.
    pub replacements: Arc<Replacements>,
    /// The store for the new manifests.
    pub store: Arc<FileIo>,
}

#[derive(Clone, Debug)]
pub struct ConvertedFiles {
    /// The metadata of an Iceberg table.
    pub metadata: Value,
    /// The name mapping with the hidden columns of files that earlier conversions listed, if that is another than the metadata has.
    pub history_mapping: Option<String>,
    /// The manifests of its snapshot.
    pub manifests: Vec<Manifest>,
    pub batches: Arc<KnownBatches>,
    /// Whether files have times that don't say whether they have a zone. `DuckDB` takes them for times of its own zone.
    pub has_vague_times: bool,
}

impl ConvertedTable {
    /// Converts the schema of a version. The snapshot adds all files, also those of an earlier conversion,
    /// because streams read only added files and remember a position in them.
    pub fn of(snapshot: &TableSnapshot) -> Result<Self, Error> {
        // A table that was made again may have the same version again.
        let identity = snapshot.log()?.head().unwrap_or_default().to_string();
        let table = Self::with_identity(snapshot, &identity)?;
        let layout = digest(&[CONVERSION_RULES, &table.layout]);
        Ok(Self { layout, head: digest(&[&table.head]), ..table })
    }

    pub(super) fn with_identity(snapshot: &TableSnapshot, identity: &str) -> Result<Self, Error> {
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
            prefix: "",
            version: snapshot.version,
            timestamp: snapshot.timestamp.unwrap_or_default().max(0),
            uuid,
            mapping,
            last_column_id,
            // Ids are not negative.
            snapshot_id: (number(&head) >> 1).cast_signed(),
            variant: String::new(),
            is_reproducible: false,
            partition_type: partitions.avro_type(),
            metadata: Arc::new(snapshot.metadata.clone()),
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

/// Hashes a list of texts to sixteen hexadecimal digits.
pub(super) fn digest(texts: &[&str]) -> String {
    let mut hasher = blake3::Hasher::new();
    for text in texts {
        hasher.update(&(text.len() as u64).to_be_bytes());
        hasher.update(text.as_bytes());
    }
    hex::encode(&hasher.finalize().as_bytes()[..8])
}

pub(super) fn number(digest: &str) -> u64 {
    u64::from_str_radix(digest, 16).unwrap_or_default()
}

impl ConvertedTable {
    /// Binds the conversion to a rotated sealing key. File names depend on that key, so manifests that were written
    /// with another one are neither found nor reused.
    #[must_use]
    pub fn for_key(self, key_id: &str) -> Self {
        let layout = digest(&[&self.layout, key_id]);
        Self { layout, ..self }
    }

    /// Gives the conversion a name of its own if some files are replaced.
    pub(crate) fn with_replacements(self, replacements: &Replacements) -> Self {
        let dash = if replacements.is_empty() { "" } else { "-" };
        Self { variant: format!("{dash}{}", replacements.digest()), ..self }
    }

    /// Whether the conversion with this name has the same replacements.
    pub(crate) fn has_replacements_of(&self, name: &str) -> bool {
        name.split('-').nth(3) == self.variant.strip_prefix('-')
    }

    /// Whether files are replaced both here and in the conversion with this name, or in neither. Clients that
    /// differ in this may have no entry in common.
    pub(crate) fn is_like(&self, name: &str) -> bool {
        name.split('-').nth(3).is_none() == self.variant.is_empty()
    }

    /// Whether the conversion with this name is of a later version.
    pub(crate) fn precedes(&self, name: &str) -> bool {
        ConversionName(name).version() > Some(self.version)
    }

    /// Returns a text that is equal for two conversions of a table only if they give each file the same entry.
    pub(crate) fn naming(&self) -> String {
        format!("{}{}", self.layout, self.variant)
    }

    /// Makes it the conversion of a shared table that holds commits back, whose [`publisher_of`] is given. That reads
    /// retained files, so it shares manifests only with others of its kind. Its name stays when the log grows.
    pub(crate) fn published_by(self, publisher: &str) -> Self {
        let layout = digest(&[&self.layout, PUBLISHED]);
        let own = digest(&[&layout, &format!("{} {}", self.version, self.timestamp)]);
        Self { prefix: PUBLISHED, layout, head: format!("{publisher}{own}"), ..self }
    }

    /// Makes the snapshot id independent of whether this is still the latest version, so that the manifests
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

    /// Returns the name of the conversion's record and folder. It is unique, equal on all nodes, and sorts by version.
    pub fn name(&self) -> String {
        let Self { prefix, version, layout, head, variant, .. } = self;
        format!("{prefix}{version:020}-{layout}-{head}{variant}")
    }

    /// Returns the name prefix of the version that is `versions` before this one.
    pub fn names_from(&self, versions: u64) -> String {
        format!("{}{:020}", self.prefix, self.version.saturating_sub(versions))
    }

    /// Whether the manifest entries of the conversion with this name can be reused.
    pub fn follows(&self, name: &str) -> bool {
        ConversionName(name).layout() == Some(self.layout.as_str())
    }
}

/// Identifies a shared table that holds commits back, under its present terms.
pub(crate) fn publisher_of(table: &SharedTable) -> String {
    digest(&[&table.id.to_string(), &table.generation.to_string()])
}

/// A [`ConvertedTable::name`].
#[derive(Clone, Copy)]
pub(crate) struct ConversionName<'a>(pub(crate) &'a str);

impl<'a> ConversionName<'a> {
    pub(crate) fn version(self) -> Option<u64> {
        self.0.split('-').next()?.trim_start_matches(PUBLISHED).parse().ok()
    }

    pub(crate) fn layout(self) -> Option<&'a str> {
        self.0.split('-').nth(1)
    }

    /// Returns the [`publisher_of`] its shared table, if that holds commits back.
    pub(crate) fn publisher(self) -> Option<&'a str> {
        self.0.strip_prefix(PUBLISHED)?.split('-').nth(2)?.get(..DIGEST_LEN)
    }
}

impl ConversionOptions {
    /// Returns the Avro sync marker of a new file.
    pub(super) fn random(&self, file: usize) -> [u8; 16] {
        let hash = blake3::hash(format!("{} {file}", self.id).as_bytes());
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&hash.as_bytes()[..16]);
        bytes
    }
}

impl fmt::Debug for ConversionOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConversionOptions")
            .field("location", &self.location)
            .field("id", &self.id)
            .field("shares_manifests", &self.shares_manifests)
            .finish_non_exhaustive()
    }
}
