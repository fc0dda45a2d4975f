//! What the view of a shared table needs of an Iceberg table beyond its Delta translation.

use super::placement::Placement;
use crate::error::Error;
use crate::kernel::FileRow;
use crate::needs::Needs;
use crate::snapshot::{Source, TableSnapshot};
use lakeport_iceberg_format::{PartitionKey, Schema, TableMetadata};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The tag of a file that holds its [`IcebergOrigin`]. Views remove all tags.
pub(super) const ORIGIN_TAG: &str = "lakeport.origin";

/// What a version of an Iceberg table is opened for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum IcebergUse {
    /// Recipients read its own files.
    #[default]
    AsItIs,
    /// The same, unless they have no common layout or a client with these needs can't read it: then as [`Self::Rewritten`].
    Readable(Needs),
    /// As [`Self::Readable`], and files name their partitions for a partition filter.
    Filtered(Needs),
    /// Files are rewritten where necessary, so they need no common layout. Only a view may list them.
    Rewritten,
}

/// The Iceberg metadata behind a snapshot.
pub struct IcebergFacts {
    /// The table now.
    pub table: Arc<TableMetadata>,
    /// The schema of the version.
    pub schema_id: i32,
    /// Whether its files are not fit to be listed as they are.
    pub is_for_rewrite: bool,
    /// Whether each of its files has an [`IcebergOrigin`].
    pub has_origins: bool,
    /// Whether a file may have INT96 timestamps or Spark's legacy calendar.
    pub may_have_spark_times: bool,
}

/// What a manifest says about a data file, beyond what Delta has a field for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IcebergOrigin {
    pub spec_id: i32,
    /// The bytes of its [`PartitionKey`], in hexadecimal.
    partition: String,
    /// Rows, deleted ones too.
    pub n_records: u64,
    /// The two parts of its [`Placement`]. Only decisions need the first, so it is not stored with a copy.
    #[serde(skip)]
    confirmed: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    contradicted: u64,
}

fn is_zero(bits: &u64) -> bool {
    *bits == 0
}

impl IcebergFacts {
    pub fn schema(&self) -> Result<&Schema, Error> {
        let missing = || Error::invalid_metadata("a schema is missing".to_owned());
        self.table.schema(self.schema_id).ok_or_else(missing)
    }

    /// Bytes of memory, about.
    pub(super) fn memory(&self) -> usize {
        self.table.memory_bytes()
    }
}

impl IcebergOrigin {
    pub(super) fn to_tag(
        spec_id: i32,
        partition: &PartitionKey,
        n_records: u64,
        placement: Placement,
    ) -> String {
        let Placement { confirmed, contradicted } = placement;
        let partition = hex::encode(partition.as_bytes());
        format!("{spec_id}/{n_records}/{confirmed}/{contradicted}/{partition}")
    }

    /// Reads the origin of a file, if its snapshot [has them](IcebergFacts::has_origins).
    pub fn of(row: &FileRow<'_>) -> Option<Self> {
        let (_, tag) = row.tags().find(|(name, _)| *name == ORIGIN_TAG)?;
        let mut parts = tag?.splitn(5, '/');
        Some(Self {
            spec_id: parts.next()?.parse().ok()?,
            n_records: parts.next()?.parse().ok()?,
            confirmed: parts.next()?.parse().ok()?,
            contradicted: parts.next()?.parse().ok()?,
            partition: parts.next()?.to_owned(),
        })
    }

    /// Which of its partition values the file's bounds confirm or contradict.
    pub fn placement(&self) -> Placement {
        Placement { confirmed: self.confirmed, contradicted: self.contradicted }
    }

    pub fn partition(&self) -> Option<PartitionKey> {
        let bytes = hex::decode(&self.partition).ok()?;
        Some(PartitionKey::from_bytes(bytes))
    }
}

impl TableSnapshot {
    /// `None` for a Delta table.
    pub fn iceberg_facts(&self) -> Result<Option<&IcebergFacts>, Error> {
        Ok(match &self.source {
            Source::Iceberg(iceberg, _) => Some(&iceberg.facts),
            Source::Log(_) => None,
        })
    }

    /// Whether only a view may list its files.
    pub fn is_for_rewrite(&self) -> bool {
        matches!(self.iceberg_facts(), Ok(Some(facts)) if facts.is_for_rewrite)
    }
}
