//! Plans how the files of one version are served: as they are or as plain Parquet, and with which columns and encoding.

mod fingerprint;
mod recipe;

use crate::screen::Screen;
use crate::source_file::SourceFile;
use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Schema};
use lakeport_sharing_policy::projection::Projection;
use lakeport_sharing_policy::{Policy, Rules, binding, convert, filter, internal, invalid, schema};
use lakeport_table_read::delta_schema::{Field, Kind, LocalTimes};
use lakeport_table_read::low_level::IcebergFacts;
use lakeport_table_read::matching::position;
use lakeport_table_read::{
    Error, TableMetadata, TableProtocol, TableSchema, TableSnapshot, delta_schema, rewrites_files,
};
use lakeport_table_write::{CopyLayout, IcebergReader, WriteSpec, annotated_schema};
use lakeport_types::Secret;
use parking_lot::Mutex;
use parquet::schema::types::{SchemaDescriptor, Type};
pub(crate) use recipe::PlanId;
use recipe::{Recipe, Step};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

const CHANGE_FEED: &str = "delta.enableChangeDataFeed";

/// The table properties that readers of a table's own files need. Others may quote withheld values.
const READER_PROPERTIES: [&str; 5] = [
    CHANGE_FEED,
    "delta.columnMapping.mode",
    "delta.columnMapping.maxColumnId",
    "delta.enableDeletionVectors",
    "delta.enableTypeWidening",
];

/// Derived plans to keep. Most tables need two or three. Further ones are made again for each file.
const FILE_PLANS_MAX: usize = 16;

/// The policy of one version, and the form of the files that apply it.
#[derive(Clone)]
pub struct Plan {
    policy: Policy,
    pub mask_key: Option<Arc<Secret<[u8; 32]>>>,
    /// If the copies are for Iceberg clients.
    pub layout: Option<CopyLayout>,
    /// The shared columns that are in rewritten files. The others are listed as partition values.
    pub written: Vec<usize>,
    /// The columns that a rewrite needs: those that are written, and those of the filters.
    pub read: Vec<usize>,
    /// Whether recipients get plain Parquet. Otherwise they get the table's own files and features.
    pub is_plain: bool,
    /// Whether every file must have all shared columns, for readers that use neither the schema nor partition values.
    pub(crate) is_self_contained: bool,
    /// Whether no file can be listed as it is.
    pub rewrites_all: bool,
    /// Whether a file is listed as it is only if it holds no values but those of its rows.
    pub(crate) withholds_surplus: bool,
    /// Whether files may have other names or types than the schema. Otherwise they can only have further columns.
    pub(crate) checks_layout: bool,
    pub times: LocalTimes,
    pub iceberg: Option<IcebergReader>,
    /// The encoding of rewritten files, and the statistics that they are listed with.
    pub(crate) spec: WriteSpec,
    /// A hash of everything that determines a rewritten file, except for the conditions.
    pub fingerprint: blake3::Hash,
    /// Whether the table has a filter, even if this plan is for a file that needs none.
    pub is_filtered: bool,
    /// Set by a mapping, which lists the files.
    pub(crate) screen: Arc<Screen>,
    file_plans: FilePlans,
    /// Every change of a plan that reaches a worker must be a step of this.
    recipe: Recipe,
}

impl Deref for Plan {
    type Target = Policy;

    fn deref(&self) -> &Policy {
        &self.policy
    }
}

impl DerefMut for Plan {
    fn deref_mut(&mut self) -> &mut Policy {
        &mut self.policy
    }
}

/// The values that all rows of a file have, by top-level column, as arrays of one row.
pub type Constants = Vec<Option<ArrayRef>>;

/// The ids of conditions, and the written columns.
type Choice = (Vec<u64>, Vec<usize>);

/// The plans of single files that were derived from a plan. A clone has none.
#[derive(Default)]
struct FilePlans(Mutex<HashMap<Choice, Arc<Plan>>>);

impl Clone for FilePlans {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Plan {
    /// The plan for a snapshot, whether or not its schema is the one that the options were set for.
    pub fn unbound(snapshot: &TableSnapshot, options: &Rules) -> Result<Self, Error> {
        let facts = snapshot.iceberg_facts()?;
        Self::new(snapshot.version, &snapshot.metadata, facts, options)
    }

    /// The plan for a snapshot, unless a schema change has closed it.
    pub fn of(snapshot: &TableSnapshot, options: &Rules) -> Result<Self, Error> {
        let plan = Self::unbound(snapshot, options);
        binding::verify(plan, snapshot.version, options)
    }

    /// Returns the plan for a version of a Delta table, unless a schema change has closed it.
    pub fn of_delta(
        version: u64,
        metadata: &TableMetadata,
        options: &Rules,
    ) -> Result<Self, Error> {
        binding::verify(Self::new(version, metadata, None, options), version, options)
    }

    fn new(
        version: u64,
        metadata: &TableMetadata,
        facts: Option<&IcebergFacts>,
        options: &Rules,
    ) -> Result<Self, Error> {
        let source = TableSchema::parse(metadata)?;
        let policy = Policy::new(version, metadata, &source, facts, options)?;
        let Policy { fields, projection, partitions, conditions, is_mapped, .. } = &policy;
        let has_no_layout =
            facts.is_some_and(|facts| facts.is_for_rewrite) && !options.needs.is_iceberg;
        let is_plain =
            rewrites_files(options) || !options.arguments.layout.is_any() || has_no_layout;
        // Without such a column, all clients share their copies.
        let keeps_local_times =
            options.arguments.kept_types.local_times && source.has_type("timestamp_ntz");
        let mut plan = Self {
            written: written_columns(projection, partitions, options.is_self_contained()),
            is_self_contained: options.is_self_contained(),
            is_plain,
            rewrites_all: projection.shared.len() < fields.len(),
            withholds_surplus: options.rewrite || binding::is_needed(options),
            mask_key: options.mask_key.clone(),
            layout: None,
            checks_layout: facts.is_some()
                || *is_mapped
                || source.is_widened
                || source.has_type("timestamp_ntz")
                || source.has_type("variant"),
            times: if is_plain && !options.is_for_iceberg && !keeps_local_times {
                LocalTimes::AsUtc
            } else {
                LocalTimes::Kept
            },
            iceberg: None,

            spec: WriteSpec::shared_copy_with(
                metadata,
                fields,
                facts,
                options.arguments.write_properties.as_ref(),
                &projection.renamed,
            ),
            read: Vec::new(),

            fingerprint: blake3::hash(&[]),
            is_filtered: !conditions.is_empty(),
            screen: Arc::default(),
            file_plans: FilePlans::default(),
            recipe: Recipe::new(facts, options),
            policy,
        };
        plan.finish(facts, options)?;
        Ok(plan)
    }

    fn finish(&mut self, facts: Option<&IcebergFacts>, options: &Rules) -> Result<(), Error> {
        self.rewrites_all |= self.written.iter().any(|at| self.partitions.contains(at));
        // A column list may have another order than the files.
        self.checks_layout |= !options.columns.is_empty() || self.is_self_contained;
        // Older Parquet readers fail on the annotations of these types, which a file's Arrow schema does not show.
        self.rewrites_all |= self.written.iter().any(|at| self.fields[*at].has_variant_or_geo());
        self.projection.fields.iter_mut().for_each(|field| schema::for_copies(field, options));
        let read = self.read_columns();
        let mut ids = HashSet::new();
        for at in read.iter().filter(|_| self.is_plain) {
            self.fields[*at].to_arrow(self.times)?;
        }
        for at in &read {
            self.fields[*at].walk(&mut |field| ids.extend(field.id));
        }
        self.iceberg = facts.map(|facts| IcebergReader::new(facts, ids));
        self.read = read;
        self.add_rules(facts, options)?;
        self.fingerprint = self.hash_of_form(options)?;
        Ok(())
    }

    /// The Parquet schema of a generated file with these columns.
    pub(crate) fn descriptor(
        &self,
        schema: &Schema,
        columns: &[Field],
    ) -> Result<SchemaDescriptor, Error> {
        match &self.layout {
            Some(layout) => Ok(layout.descriptor.clone()),
            None => Ok(annotated_schema(schema, columns)?),
        }
    }

    /// Applies masks, nested column lists, new names of columns and the layout for Iceberg clients.
    fn add_rules(&mut self, facts: Option<&IcebergFacts>, rules: &Rules) -> Result<(), Error> {
        let is_projected = !(0..self.fields.len()).all(|at| self.projection.is_whole(at));
        // Partition columns in the files need statistics, or nothing could be pruned by them.
        if (is_projected || rules.is_for_iceberg)
            && self.written.iter().any(|at| self.partitions.contains(at))
        {
            let unpartitioned =
                TableMetadata { partition_columns: Vec::new(), ..self.source_metadata.clone() };
            self.spec = WriteSpec::shared_copy_with(
                &unpartitioned,
                &self.fields,
                facts,
                None,
                &self.projection.renamed,
            );
        }
        if rules.is_for_iceberg {
            self.layout = Some(CopyLayout::new(&self.metadata(rules)?, &self.spec)?);
        }
        self.rewrites_all |= is_projected || rules.is_for_iceberg;
        // A dropped column may still be in a file, or in its path or statistics.
        self.rewrites_all |= self.policy.projection.absent().next().is_some();
        self.rewrites_all |= !self.projection.renamed.is_empty();
        Ok(())
    }

    /// Makes the plan check the names and types of files, which may be those of another version.
    pub(crate) fn check_layout(&mut self) {
        if !self.checks_layout {
            self.checks_layout = true;
            self.recipe.steps.push(Step::CheckLayout);
        }
    }

    /// Adds the partition columns to the written ones. With `keeps_local_times`, no `timestamp_ntz` becomes a `timestamp`.
    pub fn for_preview(mut self, keeps_local_times: bool) -> Self {
        self.recipe.steps.push(Step::ForPreview { keeps_local_times });
        if keeps_local_times {
            self.times = LocalTimes::Kept;
        }
        self.written.clone_from(&self.policy.projection.shared);
        self.read = self.read_columns();
        self
    }

    pub(crate) fn read_columns(&self) -> Vec<usize> {
        let filtered = self.conditions.iter().flat_map(|c| &c.columns);
        let mut all: Vec<usize> = filtered.map(|path| path[0]).collect();
        all.extend(self.written.iter().filter(|_| self.is_plain));
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Refuses a partition filter on other columns than those that the table is partitioned by.
    pub fn check_partition_filter(&self) -> Result<(), Error> {
        let conditions = self.conditions[..self.n_partition_conditions].iter();
        for path in conditions.flat_map(|condition| &condition.columns) {
            let is_partition = match (&self.iceberg, self.fields[path[0]].id) {
                (Some(reader), Some(id)) => reader.is_partitioned_by(id),
                _ => self.partitions.contains(&path[0]),
            };
            if !is_partition || path.len() > 1 {
                let name = filter::name_of(&self.fields, path);
                return Err(invalid(format!(
                    "invalid partition filter: the table is not partitioned by the value of column '{name}'; use \
                     --row-filter instead"
                )));
            }
        }
        Ok(())
    }

    /// The type in which a top-level column is filtered and written.
    pub(crate) fn target(&self, at: usize) -> Result<DataType, Error> {
        Ok(self.fields[at].to_arrow(self.times)?.data_type().clone())
    }

    /// The values that a file's partition gives the columns that are filtered or written.
    pub fn constants(&self, file: &SourceFile) -> Result<Constants, Error> {
        let mut constants = vec![None; self.fields.len()];
        let of_iceberg = match (&self.iceberg, &file.origin) {
            (Some(reader), Some(origin)) => reader.partition_values(origin)?,
            (Some(_), None) => return Err(internal("a file has no partition")),
            (None, _) => Vec::new(),
        };
        for at in self.read.iter().copied() {
            let field = &self.fields[at];
            let value = match of_iceberg.iter().find(|(id, _)| field.id == Some(*id)) {
                Some((_, value)) => convert::primitive(value, &self.target(at)?),
                None if self.partitions.contains(&at) => {
                    convert::of_partition(file.partition_value(field), &self.target(at)?)
                }
                None => continue,
            };
            constants[at] = Some(value.ok_or_else(|| Error::Unsupported {
                what: format!(
                    "the partition value of column '{}' of '{}' does not have the column's type",
                    field.name, file.path
                ),
            })?);
        }
        Ok(constants)
    }

    /// Whether a file of a Delta table was written with this version's partition columns.
    pub fn has_partitions_of(&self, file: &SourceFile) -> bool {
        let names = file.partition_values.iter().map(|(name, _)| name.as_str());
        let has = |at: &usize| position(names.clone(), &self.fields[*at].physical).is_some();
        file.partition_values.len() == self.partitions.len() && self.partitions.iter().all(has)
    }

    /// The columns that plain files are listed with as partition values.
    pub(crate) fn listed_partitions(&self) -> impl Iterator<Item = &Field> {
        let partitions = self.partitions.iter();
        let listed = partitions
            .filter(|at| self.projection.shared.contains(at) && !self.written.contains(at));
        listed.map(|at| &self.fields[*at])
    }

    /// The protocol for recipients.
    pub fn protocol(&self, of_source: &TableProtocol) -> TableProtocol {
        let mut features = BTreeSet::new();
        for at in &self.projection.shared {
            self.projection.fields[*at].walk(&mut |field| {
                features.extend(match field.type_name() {
                    "timestamp_ntz" if self.times == LocalTimes::Kept => Some("timestampNtz"),
                    "variant" => Some("variantType"),
                    _ => field.geo_type().map(|_| "geospatial"),
                });
            });
        }
        let names = |more: &[&'static str]| {
            Some(features.iter().chain(more).copied().map(str::to_owned).collect())
        };
        match (self.is_plain, !features.is_empty()) {
            (false, _) => of_source.clone(),
            // Clients read a change feed only from writer version 4 on.
            (true, false) => TableProtocol {
                min_reader_version: 1,
                min_writer_version: 4,
                ..TableProtocol::default()
            },
            (true, true) => TableProtocol {
                min_reader_version: 3,
                min_writer_version: 7,
                reader_features: names(&[]),
                // Spark refuses to read a required column without `invariants`.
                writer_features: names(&["changeDataFeed", "invariants"]),
            },
        }
    }

    /// The metadata for recipients: only what they need to read their files.
    pub fn metadata(&self, options: &Rules) -> Result<TableMetadata, Error> {
        let source = &self.source_metadata;
        let mut configuration = source.configuration.clone();
        configuration.retain(|name, _| {
            if self.is_plain {
                name == CHANGE_FEED
            } else {
                READER_PROPERTIES.contains(&name.as_str())
            }
        });
        let (schema_string, partition_columns) = if self.is_plain {
            let shared = self.projection.shared.iter().map(|at| &self.projection.fields[*at]);
            let partitions =
                self.listed_partitions().map(|field| self.projection.shared_name(&field.name));
            (schema::to_json(shared, self.times).to_string(), partitions.collect())
        } else {
            let schema = delta_schema::retain_metadata(&source.schema_string, is_for_readers)?;
            (schema, source.partition_columns.clone())
        };
        let is_whole = !binding::is_needed(options);
        Ok(TableMetadata {
            id: source.id.clone(),
            name: source.name.clone().filter(|_| is_whole),
            description: source.description.clone().filter(|_| is_whole),
            format_provider: source.format_provider.clone(),
            schema_string,
            created_time: source.created_time,
            partition_columns,
            configuration,
            ..TableMetadata::default()
        })
    }

    /// The written columns that a copy may lack if its source does, because clients read them as null.
    pub(crate) fn optional_columns(&self) -> impl Iterator<Item = usize> {
        let has_fragile_list = self.written.iter().any(|at| has_fragile_list(&self.fields[*at]));
        let may_lack = !(self.is_self_contained || has_fragile_list) || self.layout.is_some();
        self.written.iter().copied().filter(move |at| {
            may_lack && self.projection.is_whole(*at) && !self.partitions.contains(at)
        })
    }

    /// Returns a plan with only some of the conditions and written columns, and an unchanged fingerprint.
    pub(crate) fn narrowed(&self, conditions: &[u64], written: Vec<usize>) -> Result<Self, Error> {
        let mut plan = self.clone();
        let mut ids = HashSet::new();
        if let Some(layout) = &mut plan.layout {
            let root = layout.descriptor.root_schema();
            let fields =
                root.get_fields().iter().zip(&self.written).filter(|(_, at)| written.contains(at));
            let root = Type::group_type_builder(root.name())
                .with_fields(fields.map(|(field, _)| Arc::clone(field)).collect());
            layout.descriptor = SchemaDescriptor::new(Arc::new(root.build().map_err(internal)?));
        }
        plan.conditions.retain(|condition| conditions.contains(&condition.id()));
        plan.written = written;
        plan.read = plan.read_columns();
        for at in &plan.read {
            plan.fields[*at].walk(&mut |field| ids.extend(field.id));
        }
        if let Some(reader) = &mut plan.iceberg {
            reader.set_ids(ids);
        }
        Ok(plan)
    }

    /// Returns a [`Self::narrowed`] plan with a fingerprint of its own.
    fn derived(
        &self,
        rules: &Rules,
        conditions: &[u64],
        written: Vec<usize>,
    ) -> Result<Self, Error> {
        let mut plan = self.narrowed(conditions, written.clone())?;
        plan.fingerprint = plan.hash_of_form(rules)?;
        plan.recipe.steps.push(Step::ForFile { conditions: conditions.to_vec(), written });
        Ok(plan)
    }

    /// Returns a [`Self::derived`] plan, and keeps it for other files.
    pub(crate) fn for_file(
        &self,
        rules: &Rules,
        conditions: &[u64],
        written: Vec<usize>,
    ) -> Result<Arc<Self>, Error> {
        let choice = (conditions.to_vec(), written);
        let mut known = self.file_plans.0.lock();
        if let Some(plan) = known.get(&choice) {
            return Ok(Arc::clone(plan));
        }
        let plan = Arc::new(self.derived(rules, conditions, choice.1.clone())?);
        if known.len() < FILE_PLANS_MAX {
            known.insert(choice, Arc::clone(&plan));
        }
        Ok(plan)
    }
}

/// Whether a column has a list that delta-kernel 0.22 fails on in a file that lacks any other column.
fn has_fragile_list(column: &Field) -> bool {
    let mut is_fragile = false;
    column.walk(&mut |field| {
        if let Kind::Array(element) = &field.kind {
            is_fragile |= match &element.kind {
                Kind::Struct(_) => field.is_nullable && !element.is_nullable,
                Kind::Array(inner) => inner.is("struct"),
                _ => false,
            };
        }
    });
    is_fragile
}

/// Whether readers need a key of a field's metadata. They don't need identity counters, defaults or expressions.
fn is_for_readers(key: &str, _: &Value) -> bool {
    key.starts_with("delta.columnMapping.")
        || matches!(key, "comment" | "delta.typeChanges" | "__COLLATIONS")
}

/// Partition columns stay partition values, unless files are self-contained, a file would be left without a column, or one
/// is masked or a `timestamp_ntz`, whose text Spark would read in its session's time zone.
fn written_columns(
    projection: &Projection,
    partitions: &[usize],
    is_self_contained: bool,
) -> Vec<usize> {
    let Projection { fields, shared, .. } = projection;
    let stored = shared.iter().copied().filter(|at| !fields[*at].is("void"));
    let (constant, data): (Vec<usize>, Vec<usize>) =
        stored.clone().partition(|at| partitions.contains(at));
    if is_self_contained
        || data.is_empty()
        || constant.iter().any(|at| fields[*at].is("timestamp_ntz") || !projection.is_whole(*at))
    {
        stored.collect()
    } else {
        data
    }
}

/// Whether the copies of a plan depend on the calendar of their sources.
pub(crate) fn reads_dates(plan: &Plan) -> bool {
    let mut has_dates = false;
    for at in plan.read.iter().filter(|_| plan.is_plain) {
        plan.fields[*at].walk(&mut |field| {
            has_dates |= field.is("date") || field.is("timestamp") || field.is("timestamp_ntz");
        });
    }
    has_dates
}
