//! What a client can read, and its known defects. They decide in which form it gets each file.

use crate::features::Feature;
use crate::schema::ColumnMapping;

/// A set of [`Feature`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Features(u8);

impl Features {
    pub const ALL: Self = Self(u8::MAX);

    pub fn insert(&mut self, feature: Feature) {
        self.0 |= 1 << feature as u8;
    }

    pub fn remove(&mut self, feature: Feature) {
        self.0 &= !(1 << feature as u8);
    }

    pub fn contains(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u8) != 0
    }
}

/// The needs of a client. The default is one that reads every stored file correctly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Needs {
    /// The Delta features that it can't read.
    pub lacks: Features,
    /// Whether INT96 timestamps outside the years 1678 to 2261 wrap around in it.
    pub misreads_int96: bool,
    /// Whether it takes every INT96 timestamp for a local time.
    pub misreads_int96_zone: bool,
    /// Whether it ignores the marks of Spark's legacy calendar.
    pub misreads_legacy_calendar: bool,
    /// Whether partition columns must be in the files.
    pub ignores_partition_values: bool,
    /// Whether every file must have all columns, in the order of the schema.
    pub ignores_schema: bool,
    /// Whether it finds mapped columns only by their physical names.
    pub ignores_field_ids: bool,
    /// Whether it fails on the column mapping that stands for the field ids of an Iceberg table.
    pub fails_on_iceberg_mapping: bool,
    /// Whether it fails on files from before a type promotion, and on nanosecond timestamps.
    pub fails_on_promoted_types: bool,
    /// Whether it reads with delta-kernel even where the table needs no Delta feature.
    pub uses_kernel: bool,
    /// Whether it puts data files and deletion vectors into one folder, by their last names.
    pub flattens_paths: bool,
    /// Whether it reads Iceberg manifests. It gets the table's own schema, and no deletion vector.
    pub is_iceberg: bool,
}

impl Needs {
    /// Whether it reads files in a table's own schema, given the features, the column mapping and the partitioning of
    /// that. Deletion vectors don't count, because a copy without the deleted rows keeps the schema.
    pub fn reads_schema(
        &self,
        features: &[Feature],
        mapping: ColumnMapping,
        is_partitioned: bool,
    ) -> bool {
        let fails_on = |feature: &Feature| match feature {
            Feature::DeletionVectors => false,
            Feature::ColumnMapping if self.ignores_field_ids && mapping == ColumnMapping::Id => {
                true
            }
            other => self.lacks.contains(*other),
        };
        let needs_columns = self.needs_all_columns(is_partitioned);
        self.is_iceberg || !(needs_columns || features.iter().any(fails_on))
    }

    /// Whether it needs files that have every column of a table with this partitioning.
    pub fn needs_all_columns(&self, is_partitioned: bool) -> bool {
        self.ignores_schema || (self.ignores_partition_values && is_partitioned)
    }

    /// Keeps only what decides the layout of an Iceberg table, so that more clients share a cached snapshot.
    #[must_use]
    pub fn for_layout(mut self) -> Self {
        self.lacks.remove(Feature::DeletionVectors);
        self.lacks.remove(Feature::TypeWidening);
        Self {
            misreads_int96: false,
            misreads_legacy_calendar: false,
            flattens_paths: false,
            ..self
        }
    }
}
