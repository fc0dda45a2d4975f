//! Tells from a file's entry in the table's metadata whether a client can get the stored file.
//!
//! That reads no file, and takes a fraction of the time that listing the file takes. A worker reads the footers of the files in doubt.

use crate::located::Located;
use crate::output::Selection;
use crate::tasks::Operation;
use lakeport_sharing_policy::{Policy, Rules};
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::{IcebergFacts, NAME_MAPPING, NameMapping};
use lakeport_table_read::matching::{field_id, position};
use lakeport_table_read::worker::Host;
use lakeport_table_read::{
    Dropped, DroppedColumns, DroppedFinder, Error, FileRow, LeafUse, Needs, TimeColumns,
};
use lakeport_table_write::{AddedColumn, ParquetReader, Trim};
use parquet::basic::Type as Physical;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What the files of one version are screened for.
#[derive(Default)]
pub(crate) struct Screen {
    /// Set if dropped columns are withheld from files that keep the table's own schema.
    pub(crate) dropped: Option<Arc<DroppedColumns>>,
    pub(crate) times: TimeColumns,
    /// The partition columns that the client needs in such files.
    added: Vec<AddedColumn>,
    /// Changes with the table, and with everything that its files are screened for.
    pub(crate) key: [u8; 32],
    /// Whether the log records when each file was written. In an Iceberg table, that time is the snapshot's.
    has_file_times: bool,
}

/// What a file's metadata says.
#[derive(Clone, Copy)]
pub(crate) struct Findings {
    pub(crate) dropped: Dropped,
    /// Whether it may have dates or timestamps that the client misreads.
    pub(crate) doubts_times: bool,
    /// Whether it may lack partition columns that the client needs.
    pub(crate) may_lack_columns: bool,
}

impl Findings {
    pub(crate) fn are_none(self) -> bool {
        self.dropped == Dropped::None && !self.doubts_times && !self.may_lack_columns
    }
}

/// Whether a client may misread some dates or timestamps of a table. `facts` are those of an Iceberg table.
pub fn may_misread_times(needs: &Needs, facts: Option<&IcebergFacts>) -> bool {
    let has_defect =
        needs.misreads_int96 || needs.misreads_int96_zone || needs.misreads_legacy_calendar;
    // No footer has been read for an Iceberg client. Iceberg's own writers don't use INT96, and other files need a name mapping.
    let may_have_them = |facts: &IcebergFacts| {
        facts.may_have_spark_times
            && (!needs.is_iceberg || facts.table.properties().contains_key(NAME_MAPPING))
    };
    has_defect && facts.is_none_or(may_have_them)
}

/// Whether a column has timestamps, and none of them has a time zone.
pub(crate) fn has_only_local_times(column: &Field) -> bool {
    let mut has_local = false;
    let mut has_instants = false;
    column.walk(&mut |field| {
        has_local |= field.is("timestamp_ntz");
        has_instants |= field.is("timestamp");
    });
    has_local && !has_instants
}

/// Finds the positions of a file's INT96 leaves that are in columns with only local times.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindLocalTimes;

impl Operation for FindLocalTimes {
    const NAME: &'static str = "timestamp check";
    type Output = Vec<usize>;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<Vec<usize>, Error> {
        local_int96_leaves(source.plan, &ParquetReader::open(&source.files, &source.object)?)
    }
}

fn local_int96_leaves(policy: &Policy, reader: &ParquetReader<'_>) -> Result<Vec<usize>, Error> {
    let mapping = policy.iceberg_table.as_deref().map(NameMapping::of).transpose()?.flatten();
    let schema = reader.footer().file_metadata().schema_descr();
    let is_local = |leaf: &usize| {
        let root = schema.get_column_root(*leaf);
        let info = root.get_basic_info();
        let mapped = || mapping.as_ref()?.column(root.name())?.0;
        let id = info.has_id().then(|| info.id()).or_else(mapped);
        let is_root = |column: &&Field| match policy.iceberg_table {
            Some(_) => id.is_some() && column.id == id,
            None => column.physical.eq_ignore_ascii_case(root.name()),
        };
        schema.column(*leaf).physical_type() == Physical::INT96
            && policy.fields.iter().find(is_root).is_some_and(has_only_local_times)
    };
    Ok((0..schema.num_columns()).filter(is_local).collect())
}

impl Screen {
    pub(crate) fn new(
        policy: &Policy,
        rules: &Rules,
        facts: Option<&IcebergFacts>,
        dropped: Option<Arc<DroppedColumns>>,
    ) -> Self {
        let needs = &rules.needs;
        let stored = (0..policy.fields.len()).filter(|at| !policy.partitions.contains(at));
        let stored =
            stored.map(|at| &policy.fields[at]).filter(|_| may_misread_times(needs, facts));
        let times = TimeColumns::new(stored, needs);
        let partitions = policy.partitions.iter().map(|at| &policy.fields[*at]);
        let added = partitions.filter(|_| needs.ignores_partition_values && needs.is_iceberg);
        let added = added.map(|field| AddedColumn {
            name: field.physical.clone(),
            id: field.mapping_id().filter(|_| policy.is_mapped),
            type_name: field.type_name().to_owned(),
        });
        let added: Vec<_> = added.collect();
        let columns = dropped.as_ref().map(|dropped| dropped.columns.digest());
        let defects =
            [needs.misreads_int96, needs.misreads_int96_zone, needs.misreads_legacy_calendar];
        let table = (rules.table_id, policy.table_id());
        let all = format!("{:?}", (table, columns, defects, &times, &added));
        let key = blake3::hash(all.as_bytes()).into();
        Self { dropped, times, added, key, has_file_times: facts.is_none() }
    }

    /// Starts screening the files of a batch.
    pub(crate) fn start(&self) -> Screening<'_> {
        Screening { screen: self, finder: self.dropped.as_ref().map(|dropped| dropped.finder()) }
    }

    /// Names a file among those that were read and found to need no change. It takes no lookup of the object.
    pub(crate) fn name_of(&self, row: &FileRow<'_>) -> blake3::Hash {
        let modified = if self.has_file_times { row.modification_time() } else { 0 };
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(&row.size().to_le_bytes()).update(&modified.to_le_bytes());
        hasher.update(row.path().as_bytes()).finalize()
    }

    /// Returns the operation that finds a file's trim.
    pub(crate) fn find_trim(&self) -> FindTrim {
        FindTrim { withholds_dropped: self.dropped.is_some(), added: self.added.clone() }
    }
}

/// Finds in a file's footer the columns that it loses and gains.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindTrim {
    withholds_dropped: bool,
    added: Vec<AddedColumn>,
}

impl Operation for FindTrim {
    const NAME: &'static str = "dropped column check";
    type Output = Trim;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<Trim, Error> {
        let reader = ParquetReader::open(&source.files, &source.object)?;
        let stored = reader.columns();
        let mut trim = Trim::default();
        if self.withholds_dropped {
            let leaves = source.plan.current_columns()?.leaves(stored)?;
            if leaves.len() != reader.footer().file_metadata().schema_descr().num_columns() {
                let what = "a data file has a schema whose columns can't be told apart".to_owned();
                return Err(Error::Unsupported { what });
            }
            let with_use = |wanted| (0..leaves.len()).filter(|at| leaves[*at] == wanted).collect();
            trim.dropped = with_use(LeafUse::Dropped);
            trim.blanked = with_use(LeafUse::Blanked);
        }
        let has_ids = stored.iter().any(|field| field_id(field).is_some());
        let names = stored.iter().map(|field| field.name().as_str());
        let absent = self.added.iter().filter(|own| position(names.clone(), &own.name).is_none());
        let absent =
            absent.map(|own| AddedColumn { id: own.id.filter(|_| has_ids), ..own.clone() });
        trim.added = absent.collect();
        Ok(trim)
    }
}

/// Screens one file after another.
pub(crate) struct Screening<'a> {
    screen: &'a Screen,
    finder: Option<DroppedFinder<'a>>,
}

impl Screening<'_> {
    pub(crate) fn findings(&mut self, row: &FileRow<'_>) -> Findings {
        Findings {
            dropped: self.finder.as_mut().map_or(Dropped::None, |finder| finder.of(row)),
            doubts_times: !self.screen.times.are_safe(row.stats()),
            may_lack_columns: !self.screen.added.is_empty(),
        }
    }
}
