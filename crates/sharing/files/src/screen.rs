//! Tells from a file's entry in the table's metadata whether a client can get the stored file.
//!
//! That reads no file, and takes a fraction of the time that listing the file takes. A worker reads the footers of the files in doubt.

use lakeport_sharing_policy::{Policy, Rules};
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::{IcebergFacts, NAME_MAPPING};
use lakeport_table_read::{Dropped, DroppedColumns, DroppedFinder, FileRow, Needs, TimeColumns};
use lakeport_table_write::AddedColumn;
use std::sync::Arc;

/// What the files of one version are screened for.
#[derive(Default)]
pub(crate) struct Screen {
    /// Set if dropped columns are withheld from files that keep the table's own schema.
    pub(crate) dropped: Option<Arc<DroppedColumns>>,
    pub(crate) times: TimeColumns,
    /// The partition columns that the client needs in such files.
    pub(crate) added: Vec<AddedColumn>,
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

    /// Returns the findings for a file whose entry is not at hand.
    pub(crate) fn doubts(&self) -> Findings {
        Findings {
            dropped: if self.dropped.is_some() { Dropped::Unknown } else { Dropped::None },
            doubts_times: !self.times.is_empty(),
            may_lack_columns: !self.added.is_empty(),
        }
    }

    /// Names a file among those that were read and found to need no change. It takes no lookup of the object.
    pub(crate) fn name_of(&self, row: &FileRow<'_>) -> blake3::Hash {
        let modified = if self.has_file_times { row.modification_time() } else { 0 };
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(&row.size().to_le_bytes()).update(&modified.to_le_bytes());
        hasher.update(row.path().as_bytes()).finalize()
    }
}

/// Screens one file after another.
pub(crate) struct Screening<'a> {
    screen: &'a Screen,
    finder: Option<DroppedFinder<'a>>,
}

impl Screening<'_> {
    pub(crate) fn dropped(&mut self, row: &FileRow<'_>) -> Dropped {
        self.finder.as_mut().map_or(Dropped::None, |finder| finder.of(row))
    }

    pub(crate) fn findings(&mut self, row: &FileRow<'_>) -> Findings {
        Findings {
            dropped: self.dropped(row),
            doubts_times: !self.screen.times.are_safe(row.stats()),
            may_lack_columns: !self.screen.added.is_empty(),
        }
    }
}
