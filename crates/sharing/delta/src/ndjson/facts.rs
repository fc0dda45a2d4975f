//! The versions, times and sizes that lines carry.

use crate::capabilities::{Capabilities, Format};
use lakeport_diagnostics::clients::Quirk;
use lakeport_metadata::control::{Publications, VersionOffset};
use lakeport_table_read::{At, TableSnapshot};
use serde::{Deserialize, Serialize};

/// What file lines say about their version, for queries of a version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versioned {
    pub(crate) version: u64,
    pub(crate) timestamp: Option<i64>,
}

impl Versioned {
    /// With the time of its publication instead of its commit.
    pub(crate) fn published(self, publications: &Publications) -> Self {
        let timestamp = self.timestamp.map(|time| publications.time_of(self.version, time));
        Self { timestamp, ..self }
    }
}

/// The optional numbers of a `metaData` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableFacts {
    /// For requests that name a version or a timestamp.
    version: Option<u64>,
    size: Option<u64>,
    n_files: Option<u64>,
}

impl TableFacts {
    pub(crate) fn of_version(version: Option<u64>) -> Self {
        Self { version, size: None, n_files: None }
    }

    /// With the table's size if that is known. Spark's planner needs one, even a placeholder: without it, it fails in the
    /// delta format, and lists all files in the other.
    pub(crate) fn of(
        snapshot: &TableSnapshot,
        at: At,
        format: Format,
        capabilities: &Capabilities,
    ) -> Self {
        let totals = snapshot.known_totals();
        let known = totals.filter(|totals| !totals.is_unknown());
        let sized = known
            .or(totals
                .filter(|_| format == Format::Delta || capabilities.client.has(Quirk::NeedsSize)));
        Self {
            version: (at != At::Latest).then_some(snapshot.version),
            size: sized.map(|totals| totals.bytes),
            n_files: known.map(|totals| totals.n_files),
        }
    }

    /// With the version number that the recipient sees.
    pub(super) fn for_recipient(self, offset: VersionOffset) -> Self {
        Self { version: self.version.map(|version| offset.to_recipient(version)), ..self }
    }

    pub(super) fn fields(self) -> impl Iterator<Item = (&'static str, u64)> {
        let fields = [("version", self.version), ("size", self.size), ("numFiles", self.n_files)];
        let fields = fields.into_iter();
        fields.filter_map(|(name, number)| Some((name, number?)))
    }
}
