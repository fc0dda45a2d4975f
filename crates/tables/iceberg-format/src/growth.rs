//! The parts of table metadata that grow, with their limits and the ways to shrink them.

use crate::error::Error;
use crate::json::to_text;
use crate::limits::{METADATA_BYTES_MAX, REFS_MAX, SNAPSHOTS_MAX, VERSIONS_MAX};
use crate::table::TableMetadata;

/// Room at the end of the longest metadata file that only changes of properties and removals may
/// use, so that the remedy for a full table can still be committed.
const RESERVED_BYTES: usize = 64 * 1024;

const EXPIRE: &str = "expire snapshots with `lakeport table maintenance set TABLE --type snapshots --max-age-hours HOURS` \
     and `lakeport table maintenance run TABLE --type snapshots`, or those of the last hours with an engine's \
     expire_snapshots. Branches, tags and stopped sinks (lakeport.sink-retention-hours) also keep snapshots";
const CLEAN: &str =
    "remove the unused ones with Spark's expire_snapshots(clean_expired_metadata => true)";

/// A limit that a table approaches as it is written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableLimit {
    /// Its name in responses.
    pub name: &'static str,
    /// What it counts.
    pub unit: &'static str,
    pub max: usize,
    pub remedy: &'static str,
}

impl TableLimit {
    const BYTES: Self = Self {
        name: "metadataBytes",
        unit: "bytes of metadata",
        max: METADATA_BYTES_MAX,
        remedy: EXPIRE,
    };
    pub(crate) const SNAPSHOTS: Self =
        Self { name: "snapshots", unit: "snapshots", max: SNAPSHOTS_MAX, remedy: EXPIRE };
    pub(crate) const REFS: Self = Self {
        name: "refs",
        unit: "branches and tags",
        max: REFS_MAX,
        remedy: "drop some, or set the table property history.expire.max-ref-age-ms and run snapshot expiry",
    };
    pub(crate) const SCHEMAS: Self =
        Self { name: "schemas", unit: "schemas", max: VERSIONS_MAX, remedy: CLEAN };
    pub(crate) const SPECS: Self =
        Self { name: "partitionSpecs", unit: "partition specs", max: VERSIONS_MAX, remedy: CLEAN };
    pub(crate) const SORT_ORDERS: Self = Self {
        name: "sortOrders",
        unit: "sort orders",
        max: VERSIONS_MAX,
        remedy: "Iceberg can't remove them, so use an existing one or copy the rows to a new table",
    };
    pub(crate) const KEYS: Self = Self {
        name: "encryptionKeys",
        unit: "encryption keys",
        max: VERSIONS_MAX,
        remedy: "expire snapshots with an engine, and commit remove-encryption-key for their keys",
    };

    /// Checks that there is room for one more.
    pub(crate) fn check_room(self, action: &'static str, used: usize) -> Result<(), Error> {
        if used < self.max { Ok(()) } else { Err(self.reached(action)) }
    }

    fn reached(self, action: &'static str) -> Error {
        let Self { unit, max, remedy, .. } = self;
        Error::Refused {
            action,
            reason: format!("the table has reached the limit of {max} {unit}: {remedy}"),
        }
    }
}

impl TableMetadata {
    /// How much of each limit the table uses, if its metadata file has `n_bytes` uncompressed.
    pub fn usage(&self, n_bytes: usize) -> Vec<(TableLimit, usize)> {
        [(self.bytes_limit(n_bytes), n_bytes)].into_iter().chain(self.counts()).collect()
    }

    fn counts(&self) -> [(TableLimit, usize); 6] {
        [
            (TableLimit::SNAPSHOTS, self.snapshots.len()),
            (TableLimit::REFS, self.refs.len()),
            (TableLimit::SCHEMAS, self.schemas.len()),
            (TableLimit::SPECS, self.specs.len()),
            (TableLimit::SORT_ORDERS, self.sort_orders.len()),
            (TableLimit::KEYS, self.encryption_keys.len()),
        ]
    }

    /// The limit of the file's length, with the remedy for what takes most of it.
    fn bytes_limit(&self, n_bytes: usize) -> TableLimit {
        let properties = self.properties.iter().map(|(name, value)| name.len() + value.len());
        let log = self.metadata_log.iter().map(|entry| entry.file.len());
        let parts = [
            (properties.sum(), "most of it is table properties, so remove some"),
            (
                log.sum(),
                "most of it is the metadata log, so lower write.metadata.previous-versions-max",
            ),
            (
                self.schema_bytes(),
                "most of it is schemas, so remove the unused ones with Spark's expire_snapshots(clean_expired_metadata => true)",
            ),
        ];
        let largest = parts.into_iter().find(|(bytes, _): &(usize, _)| *bytes > n_bytes / 2);
        TableLimit { remedy: largest.map_or(EXPIRE, |(_, remedy)| remedy), ..TableLimit::BYTES }
    }

    pub(crate) fn schema_bytes(&self) -> usize {
        self.schemas.iter().map(|schema| to_text(schema.json()).len()).sum()
    }

    /// The metadata file of a commit to `base`, unless it is too long.
    pub(crate) fn to_json_after(&self, base: Option<&Self>) -> Result<String, Error> {
        let n_parts = |table: &Self| table.counts().iter().map(|(_, n)| n).sum::<usize>();
        let has_grown = base.is_none_or(|base| n_parts(self) > n_parts(base));
        let json = self.to_json();
        let reserved = if has_grown { RESERVED_BYTES } else { 0 };
        match json.len() + reserved {
            0..=METADATA_BYTES_MAX => Ok(json),
            _ => Err(self.bytes_limit(json.len()).reached("commit")),
        }
    }
}
