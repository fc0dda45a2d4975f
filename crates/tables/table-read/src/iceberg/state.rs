//! Loads one version of an Iceberg table: its metadata, its deletes, and the layout of its data files.

use super::deletes::DeleteIndex;
use super::equality::{KeyColumn, KeyColumns, common_type};
use super::fallbacks::{Fallbacks, NAME_MAPPING};
use super::file_cache::FileCache;
use super::files::Files;
use super::for_view::{IcebergFacts, IcebergUse};
use super::gather::DeleteCaches;
use super::inventory::{DataManifests, Inventory};
use super::layout::{Context, Layout, Naming};
use super::manifests::{ManifestList, manifests_of, memory_of};
use super::names::NameHistory;
use super::remedy::Remedies;
use super::stats::StatsWriter;
use super::translate::Translation;
use super::units::Group;
use crate::error::Error;
use crate::features::Feature;
use crate::needs::Needs;
use crate::retained::EarlierVersions;
use crate::schema::{ColumnMapping, TableSchema};
use crate::snapshot::{TableMetadata, TableProtocol};
use lakeport_iceberg_format::{
    ColumnType, Json, ManifestFile, Schema, SimpleType, Snapshot, TableMetadata as IcebergMetadata,
};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// One version of an Iceberg table, as its catalog knows it. What files say of themselves counts only as
/// far as it agrees with this.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IcebergState {
    pub uuid: Uuid,
    /// `WAREHOUSE/NAMESPACE/TABLE`, for the commands that refusals and warnings name.
    pub name: String,
    /// Its folder, `s3://BUCKET/PREFIX`.
    pub location: String,
    /// Key prefixes of its other locations, in the same bucket. Nothing outside these and its folder is
    /// ever read or shared.
    pub further_locations: Vec<String>,
    /// Its newest metadata file.
    pub metadata_location: String,
    /// Delta's version of it.
    pub version: u64,
    /// When that was committed, in milliseconds since the epoch.
    pub timestamp: i64,
    /// Iceberg's snapshot; `None` for a table that has no data yet.
    pub snapshot_id: Option<i64>,
    /// The schema that readers saw then.
    pub schema_id: i32,
    /// Whether columns that recipients can't read are left out, instead of refusing the table.
    pub leaves_out_columns: bool,
    pub used: IcebergUse,
    /// Whether only named columns are shared, so that unreadable ones don't matter.
    pub has_column_list: bool,
    /// Set if it is promised to recipients, and so is read from retained files where necessary.
    pub earlier: Option<Arc<EarlierVersions>>,
}

/// What is known of a snapshot before its files are looked at.
pub(crate) struct IcebergSnapshot {
    /// Delta's version of the table.
    pub(crate) version: u64,
    /// When that was committed, in milliseconds since the epoch.
    pub(crate) timestamp: i64,
    /// Of data files.
    pub(crate) manifests: ManifestList,
    /// The further ones of the changes that it describes.
    pub(super) other_manifests: Vec<ManifestFile>,
    /// Its manifests as the file index divides them, once somebody had to know.
    pub(super) groups: OnceLock<Vec<Group>>,
    /// The cache of the revision that it was read in.
    cache: Option<FileCache>,
    memory: OnceLock<usize>,
    pub(crate) deletes: DeleteIndex,
    pub(crate) columns: KeyColumns,
    pub(crate) stats: StatsWriter,
    pub(super) fallbacks: Fallbacks,
    pub(super) layout: Layout,
    /// The keys of partition values, one for each of the layout's partition columns.
    pub(super) partition_keys: Vec<String>,
    /// Paths of the manifests that the layout's stale metrics apply to.
    pub(super) manifests_without_ids: HashSet<String>,
    /// The number of data files, and their bytes.
    pub(super) totals: (u64, u64),
    /// Whether other versions of the table may need the delta format, even if this one does not.
    pub(super) may_need_delta_format: bool,
    pub(super) remedies: Remedies,
    pub(super) facts: IcebergFacts,
    /// Why its files can't be shared, once that was seen: the next client is told so at once.
    pub(crate) refusal: OnceLock<Error>,
    /// Set once it is known that all its data files have a UUID in their name.
    pub(super) has_unique_names: OnceLock<()>,
}

impl IcebergSnapshot {
    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        *self.memory.get_or_init(|| {
            let parts = self.facts.memory() + self.deletes.memory();
            parts + memory_of(&self.manifests) + 512 * self.columns.len()
        })
    }

    /// The [revision](super::file_cache) that it was read in.
    pub(crate) fn revision(&self) -> u128 {
        self.cache.as_ref().map_or(0, FileCache::revision)
    }

    /// The same files, with the cache of its revision.
    pub(super) fn cached(&self, files: &Files) -> Files {
        Files { cache: self.cache.clone(), ..files.clone() }
    }
}

/// A snapshot, with what recipients are told of it.
pub(crate) struct LoadedIceberg {
    pub(crate) iceberg: IcebergSnapshot,
    pub(crate) protocol: TableProtocol,
    pub(crate) metadata: TableMetadata,
    pub(crate) schema: TableSchema,
}

/// Files of other snapshots that a layout must fit as well.
#[derive(Default)]
pub(super) struct OtherFiles {
    /// Of data files.
    pub(super) manifests: Vec<ManifestFile>,
    pub(super) has_deletes: bool,
}

impl OtherFiles {
    /// Those of these manifests that a snapshot lacks.
    fn not_in(&self, own: &[ManifestFile]) -> Vec<ManifestFile> {
        let mut missing: HashSet<&str> = self.manifests.iter().map(|m| m.path.as_str()).collect();
        // The manifests of recent changes come first.
        for manifest in own {
            if missing.is_empty() {
                break;
            }
            missing.remove(manifest.path.as_str());
        }
        self.manifests.iter().filter(|m| missing.contains(m.path.as_str())).cloned().collect()
    }
}

fn of_data_files(manifests: ManifestList) -> ManifestList {
    if manifests.iter().any(|manifest| manifest.has_deletes) {
        manifests.iter().filter(|manifest| !manifest.has_deletes).cloned().collect()
    } else {
        manifests
    }
}

/// Reads the metadata of a table and the manifests of a snapshot, and decides how it is shared.
pub(crate) fn load(
    files: &Files,
    state: &IcebergState,
    caches: &DeleteCaches,
) -> Result<LoadedIceberg, Error> {
    load_with(files, state, state.read_metadata(files)?, caches, &OtherFiles::default())
}

/// As [`load`], with the table's newest metadata. The totals include the other files.
pub(super) fn load_with(
    files: &Files,
    state: &IcebergState,
    table: IcebergMetadata,
    caches: &DeleteCaches,
    other: &OtherFiles,
) -> Result<LoadedIceberg, Error> {
    if table.uuid().is_some_and(|uuid| uuid != state.uuid) {
        let what = "its metadata file belongs to another table".to_owned();
        return Err(Error::invalid_metadata(what));
    }
    let table = table.with_uuid(state.uuid);
    let expired = || Error::Expired { version: state.version };
    let snapshot = state.snapshot_id.map(|id| table.snapshot(id).ok_or_else(expired));
    let snapshot = snapshot.transpose()?;
    let schema = table.schema(state.schema_id).ok_or_else(expired)?;
    let manifests = match snapshot {
        Some(snapshot) if !is_encrypted(&table, Some(snapshot)) => manifests_of(files, snapshot)?,
        _ => ManifestList::default(),
    };
    if is_encrypted(&table, snapshot) || manifests.iter().any(|manifest| manifest.is_encrypted) {
        let what = "it is encrypted".to_owned();
        return Err(Error::Inaccessible { what });
    }
    let deletes = caches.index(files, &manifests, &without_partitions(&table))?;
    let manifests = of_data_files(manifests);

    let remedies = Remedies {
        table: state.name.clone(),
        is_past: state.snapshot_id != table.current_snapshot_id(),
    };
    let fallbacks = Fallbacks::new(&table, schema)?;
    let translation = Translation {
        table: &table,
        schema,
        names: &NameHistory::new(&table),
        layout: &Layout::default(),
        leaves_out: state.leaves_out_columns || state.has_column_list,
        has_deletes: other.has_deletes || !deletes.is_empty(),
        converts: false,
        allows_newer_types: !state.leaves_out_columns,
    };
    let other_manifests = other.not_in(&manifests);
    let all = DataManifests { own: &manifests, other: &other_manifests };
    let laid_out = lay_out_for(state.used, files, all, caches, translation, &fallbacks, &remedies)?;
    let is_for_rewrite = laid_out.is_none();
    let (inventory, layout) = laid_out.unwrap_or_default();
    let converts = is_for_rewrite && !state.leaves_out_columns;
    let translated = Translation { layout: &layout, converts, ..translation }.run()?;
    let has_spark_times =
        inventory.groups().any(|group| group.schema.has_int96 || group.schema.has_spark_marks);
    // Without footers it is not known which files have ids, and whose metrics follow an earlier name mapping.
    let stats =
        if is_for_rewrite && fallbacks.mapping.is_some() { Vec::new() } else { translated.stats };
    let may_need_delta_format = state.used != IcebergUse::Rewritten
        && (!deletes.is_empty() || may_need_delta_format(&table));
    let has_unique_names = !is_for_rewrite && !inventory.has_reusable_names;
    Ok(LoadedIceberg {
        schema: TableSchema::parse(&translated.metadata)?,
        protocol: translated.protocol,
        metadata: translated.metadata,
        iceberg: IcebergSnapshot {
            version: state.version,
            timestamp: state.timestamp,
            stats: StatsWriter::new(stats, &partition_sources(&table)),
            columns: key_columns_of(&table, schema),
            partition_keys: translated.partition_keys,
            manifests_without_ids: inventory.manifests_without_ids,
            totals: (inventory.n_files, inventory.bytes),
            facts: IcebergFacts {
                table: Arc::new(table),
                schema_id: state.schema_id,
                is_for_rewrite,
                has_origins: is_for_rewrite || matches!(state.used, IcebergUse::Filtered(_)),
                may_have_spark_times: is_for_rewrite || has_spark_times,
            },
            other_manifests,
            groups: OnceLock::new(),
            cache: files.cache.clone(),
            memory: OnceLock::new(),
            refusal: OnceLock::new(),
            has_unique_names: if has_unique_names { OnceLock::from(()) } else { OnceLock::new() },
            may_need_delta_format,
            manifests,
            deletes,
            fallbacks,
            layout,
            remedies,
        },
    })
}

/// As [`lay_out`]. `None` if the files are rewritten, so that they need no layout.
fn lay_out_for(
    used: IcebergUse,
    files: &Files,
    manifests: DataManifests<'_>,
    caches: &DeleteCaches,
    translation: Translation<'_>,
    fallbacks: &Fallbacks,
    remedies: &Remedies,
) -> Result<Option<(Inventory, Layout)>, Error> {
    let needs = match used {
        IcebergUse::Rewritten => return Ok(None),
        IcebergUse::AsItIs => None,
        IcebergUse::Readable(needs) | IcebergUse::Filtered(needs) => Some(needs),
    };
    match (lay_out(files, manifests, caches, translation, fallbacks, remedies), needs) {
        (Ok((inventory, layout)), Some(needs)) => {
            let is_read = is_read_by(&needs, Translation { layout: &layout, ..translation })?;
            Ok(is_read.then_some((inventory, layout)))
        }
        (Err(Error::NoCommonLayout { .. } | Error::UnreadableColumns { .. }), Some(_)) => Ok(None),
        (Err(Error::Unsupported { .. }), Some(_)) if translation.run().is_err() => Ok(None),
        (Err(Error::NoCommonLayout { what }), None) => Err(Error::Unsupported { what }),
        (laid_out, _) => laid_out.map(Some),
    }
}

/// Whether a client reads the table's own files in the layout of a translation.
fn is_read_by(needs: &Needs, translation: Translation<'_>) -> Result<bool, Error> {
    let layout = translation.layout;
    let translated = translation.run()?;
    let schema =
        TableSchema { is_mapping_identity: false, ..TableSchema::parse(&translated.metadata)? };
    let mut features = schema.features();
    features.extend(layout.has_shredded_variants.then_some(Feature::VariantShredding));
    // The Python client reads whatever needs the delta format with the kernel.
    let meets_kernel = needs.uses_kernel || translated.protocol.min_reader_version > 1;
    let fails = (layout.fails_in_kernel && meets_kernel)
        || (layout.fails_in_spark_3 && needs.fails_on_promoted_types)
        || (schema.mapping != ColumnMapping::None && needs.fails_on_iceberg_mapping);
    Ok(!fails && needs.reads_schema(&features, schema.mapping, !layout.partitions.is_empty()))
}

/// Looks at the data files, once `translation` has shown which columns can be shared at all.
fn lay_out(
    files: &Files,
    manifests: DataManifests<'_>,
    caches: &DeleteCaches,
    translation: Translation<'_>,
    fallbacks: &Fallbacks,
    remedies: &Remedies,
) -> Result<(Inventory, Layout), Error> {
    let context = Context {
        schema: translation.schema,
        shared: &translation.run()?.shared,
        history: translation.names,
        fallbacks,
        remedies,
    };
    let inventory = Inventory::read(
        files,
        manifests,
        &caches.inventories,
        &fallbacks.partition_check,
        remedies,
    )?;
    let layout = Layout::choose(&context, inventory.groups())?;
    Ok((inventory, layout))
}

/// The field names, by column id, that compaction must write so that recipients can go on reading the
/// table. Empty unless they find its columns by the names in files without field ids.
pub(super) fn shared_names(
    files: &Files,
    table: &IcebergMetadata,
    caches: &DeleteCaches,
) -> HashMap<i32, String> {
    let layout = |snapshot: &Snapshot| {
        let own = of_data_files(manifests_of(files, snapshot)?);
        let manifests = DataManifests { own: &own, other: &[] };
        let schema = table.current_schema();
        let translation = Translation {
            table,
            schema,
            names: &NameHistory::new(table),
            layout: &Layout::default(),
            leaves_out: true,
            has_deletes: false,
            converts: false,
            allows_newer_types: true,
        };
        let fallbacks = Fallbacks::new(table, schema)?;
        let remedies = Remedies::default();
        lay_out(files, manifests, caches, translation, &fallbacks, &remedies)
    };
    let has_mapping = table.properties().contains_key(NAME_MAPPING);
    match table.current_snapshot().filter(|_| has_mapping).map(layout) {
        Some(Ok((_, layout))) if layout.naming == Naming::ByName => layout.physical_names,
        // A table that recipients can't read now loses nothing.
        _ => HashMap::new(),
    }
}

/// Whether a past or the next version of a table is likely to have column mapping or deletes.
fn may_need_delta_format(table: &IcebergMetadata) -> bool {
    let property = |name: &str| table.properties().get(name);
    let mut modes = ["delete", "update", "merge"]
        .into_iter()
        .filter_map(|operation| property(&format!("write.{operation}.mode")));
    let has_deletes = |snapshot: &Snapshot| {
        let n_files = snapshot.summary("total-delete-files");
        n_files.is_some_and(|n_files| n_files != "0")
    };
    table.schemas().len() > 1
        || !table.has_all_schemas()
        || property(NAME_MAPPING).is_some()
        || modes.any(|mode| mode.eq_ignore_ascii_case("merge-on-read"))
        || table.snapshots().iter().any(has_deletes)
}

fn is_encrypted(table: &IcebergMetadata, snapshot: Option<&Snapshot>) -> bool {
    table.properties().contains_key("encryption.key-id")
        || snapshot.is_some_and(|snapshot| snapshot.key_id().is_some())
}

/// Specs that divide nothing: also those all of whose fields were given up.
pub fn without_partitions(table: &IcebergMetadata) -> BTreeSet<i32> {
    let specs = table.partition_specs().iter();
    let whole = specs.filter(|spec| spec.fields().iter().all(|f| &*f.transform == "void"));
    whole.map(|spec| spec.id()).collect()
}

/// The columns that files differ by.
fn partition_sources(table: &IcebergMetadata) -> HashSet<i32> {
    let specs = table.partition_specs().iter();
    let fields = specs.flat_map(|spec| spec.fields());
    fields.flat_map(|field| field.source_ids.iter().copied()).collect()
}

/// The columns that equality deletes may compare, for reading the table with its current schema.
pub fn key_columns(table: &IcebergMetadata) -> KeyColumns {
    key_columns_of(table, table.current_schema())
}

/// A column has the type of the schema that the table is read with. Other schemas count only for dropped
/// columns: a table that was replaced can have the same id with an unrelated type.
pub(super) fn key_columns_of(table: &IcebergMetadata, schema: &Schema) -> KeyColumns {
    let mut columns = KeyColumns::new();
    for (id, key) in table.schemas().iter().flat_map(simple_columns) {
        let known = columns.entry(id).or_insert(key);
        known.has_default |= key.has_default;
        if common_type(known.kind) != common_type(key.kind) {
            known.kind = SimpleType::Other;
        }
    }
    columns.extend(simple_columns(schema));
    columns
}

fn simple_columns(schema: &Schema) -> impl Iterator<Item = (i32, KeyColumn)> {
    schema.columns().into_iter().filter_map(|column| {
        let ColumnType::Simple(name) = column.kind else {
            return None;
        };
        let key = KeyColumn {
            kind: SimpleType::parse(name),
            has_default: column.initial_default.is_some_and(|json| *json != Json::Null),
        };
        Some((column.id, key))
    })
}
