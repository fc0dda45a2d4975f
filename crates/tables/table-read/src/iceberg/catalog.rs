//! Finds a table of this store's own catalog, and its versions, in control state.

use super::for_view::IcebergUse;
use super::state::IcebergState;
use crate::error::Error;
use crate::limits::COMMITS_MAX;
use crate::published::Head;
use crate::reader::At;
use crate::table_ref::{needs_view, rewrites_files};
use lakeport_metadata::control::{
    ControlView, IcebergSource, ReadError, SHARING_OPTIONS, TableLocations, TableOptions,
    table_path,
};
use lakeport_proto::control::{DeltaVersionRow, EntryRow};
use std::sync::Arc;
use uuid::Uuid;

/// A table of the catalog, as it was in one state of control.
pub struct CatalogTable<'a> {
    view: &'a ControlView,
    warehouse: Uuid,
    uuid: Uuid,
    entry: EntryRow,
    leaves_out_columns: bool,
    used: IcebergUse,
    has_column_list: bool,
    head: Option<Arc<Head>>,
}

impl<'a> CatalogTable<'a> {
    /// Finds the table behind a shared one; `None` when it was removed.
    pub fn find(view: &'a ControlView, shared: &IcebergSource) -> Result<Option<Self>, Error> {
        let Some((warehouse, entry)) = view.shared_entry(shared)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            warehouse: id(&warehouse.warehouse_id)?,
            uuid: id(&entry.uuid)?,
            view,
            entry,
            leaves_out_columns: shared.leave_out_columns,
            used: IcebergUse::AsItIs,
            has_column_list: false,
            head: None,
        }))
    }

    /// Makes its states fit for a view with these options. They must not be listed without one.
    #[must_use]
    pub fn for_view(mut self, options: &TableOptions) -> Self {
        let cluster = self.view.cluster().ok().flatten();
        self.has_column_list = !options.columns.is_empty();
        self.used = match needs_view(options) {
            true if rewrites_files(options) => IcebergUse::Rewritten,
            true => IcebergUse::Filtered,
            // Older nodes could not serve rewritten files.
            false if cluster.is_some_and(|c| c.feature_level >= SHARING_OPTIONS) => {
                IcebergUse::Readable
            }
            false => IcebergUse::AsItIs,
        };
        self
    }

    /// Makes its states fit for rewriting, whatever their files are.
    #[must_use]
    pub fn for_rewrite(mut self) -> Self {
        self.used = IcebergUse::Rewritten;
        self
    }

    /// Makes a published version the one that [`At::Latest`] means.
    #[must_use]
    pub fn with_head(mut self, head: Option<&Arc<Head>>) -> Self {
        self.head = head.cloned();
        self
    }

    /// The last version that the store had committed by a time, whatever its writer's clock showed.
    pub fn committed_by(&self, time: i64) -> Result<Option<u64>, Error> {
        let later = self.first_later(time, |row| match row.committed_ms {
            0 => row.timestamp_ms,
            known => known,
        })?;
        Ok((later > self.entry.first_delta_version).then(|| later - 1))
    }

    /// The snapshots and schemas of the retained versions from one on.
    pub fn versions_from(&self, version: u64) -> Result<Vec<DeltaVersionRow>, Error> {
        let versions = version.max(self.entry.first_delta_version)..=self.latest();
        versions.map(|version| self.row(version)).collect()
    }

    pub fn latest(&self) -> u64 {
        self.entry.delta_version
    }

    /// One of its states, for [`crate::TableReader::open_iceberg`].
    pub fn state(&self, at: At) -> Result<IcebergState, Error> {
        let version = match at {
            At::Latest => self.head.as_ref().map_or(self.latest(), |head| head.version),
            At::Version(version) => version,
            At::Timestamp(timestamp) => {
                let later = self.first_after(timestamp)?;
                let too_early = || Error::NoSuchTimestamp {
                    timestamp,
                    reason: "it is before the earliest retained version".to_owned(),
                };
                let before = later.checked_sub(1);
                before
                    .filter(|version| *version >= self.entry.first_delta_version)
                    .ok_or_else(too_early)?
            }
        };
        let row = self.row(version)?;
        let facts = self.entry.facts.clone().unwrap_or_default();
        let locations = TableLocations::of(&self.entry);
        let further = locations.iter().skip(1).map(|(prefix, _)| prefix.to_owned());
        Ok(IcebergState {
            uuid: self.uuid,
            name: table_path(&self.entry),
            further_locations: further.collect(),
            location: facts.location,
            metadata_location: facts.metadata_location,
            version,
            timestamp: i64::try_from(row.timestamp_ms).unwrap_or(i64::MAX),
            snapshot_id: row.snapshot_id,
            schema_id: row.schema_id,
            leaves_out_columns: self.leaves_out_columns,
            used: self.used,
            has_column_list: self.has_column_list,
        })
    }

    /// The retained states from a version to the latest, or the last ones if these are too many for one query.
    pub fn states_from(&self, version: u64) -> Result<Vec<IcebergState>, Error> {
        let first = self.entry.first_delta_version.max(self.latest().saturating_sub(COMMITS_MAX));
        let versions = version.max(first)..=self.latest();
        versions.map(|version| self.state(At::Version(version))).collect()
    }

    /// The first version at or after a time, in milliseconds since the epoch. Fails with
    /// [`Error::NoSuchTimestamp`] if there is none.
    pub fn version_from(&self, timestamp: i64) -> Result<u64, Error> {
        let version = match timestamp.checked_sub(1) {
            Some(before) => self.first_after(before)?,
            None => self.entry.first_delta_version,
        };
        if version <= self.latest() {
            return Ok(version);
        }
        Err(Error::NoSuchTimestamp {
            timestamp,
            reason: "it is after the latest version".to_owned(),
        })
    }

    /// The first version that is younger than a time, or the one that comes next. Times rise with
    /// versions.
    fn first_after(&self, timestamp: i64) -> Result<u64, Error> {
        self.first_later(timestamp, |row| row.timestamp_ms)
    }

    fn first_later(
        &self,
        timestamp: i64,
        time_of: fn(&DeltaVersionRow) -> u64,
    ) -> Result<u64, Error> {
        let (mut from, mut to) = (self.entry.first_delta_version, self.latest() + 1);
        while from < to {
            let middle = from + (to - from) / 2;
            let made = i64::try_from(time_of(&self.row(middle)?)).unwrap_or(i64::MAX);
            if made > timestamp { to = middle } else { from = middle + 1 }
        }
        Ok(from)
    }

    fn row(&self, version: u64) -> Result<DeltaVersionRow, Error> {
        if let Some(head) = &self.head
            && (head.is_reference || head.states.contains_key(&version))
        {
            return head.states.get(&version).cloned().ok_or(Error::Expired { version });
        }
        let latest = self.latest();
        if version > latest {
            return Err(Error::NoSuchVersion { version, latest });
        }
        let row = self.view.delta_version(self.warehouse, self.uuid, version)?;
        row.ok_or(Error::Expired { version })
    }
}

fn id(bytes: &[u8]) -> Result<Uuid, Error> {
    Uuid::from_slice(bytes)
        .map_err(|_| Error::Internal { what: "the catalog holds an invalid id".to_owned() })
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        Self::Internal { what: format!("the catalog can't be read: {error}") }
    }
}
