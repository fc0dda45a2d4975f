//! Finds a table of this store's own catalog, and its versions, in control state.

use lakeport_metadata::control::{
    ControlView, IcebergSource, Promised, TableLocations, TableOptions, table_path,
};
use lakeport_proto::control::{DeltaVersionRow, EntryRow};
use lakeport_table_read::low_level::{
    ANCHOR_SPACINGS, COMMITS_MAX, SURVIVOR_DISTANCE_MAX, SURVIVOR_SPACING,
};
use lakeport_table_read::{
    At, EarlierVersions, Error, Head, IcebergState, IcebergUse, Needs, needs_view, rewrites_files,
};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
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
    promised: Promised,
    /// Its last versions, if it was dropped.
    dropped: Option<Vec<DeltaVersionRow>>,
}

impl<'a> CatalogTable<'a> {
    /// Finds the table behind a shared one; `None` when it was removed.
    pub fn find(view: &'a ControlView, shared: &IcebergSource) -> Result<Option<Self>, Error> {
        Ok(Self::find_published(view, shared)?.filter(|found| !found.is_dropped()))
    }

    /// Also finds a table that was dropped while a pinned or delayed share had it. That has states only
    /// [with a head](Self::with_head).
    pub fn find_published(
        view: &'a ControlView,
        shared: &IcebergSource,
    ) -> Result<Option<Self>, Error> {
        let (warehouse, entry, dropped) = match view.shared_entry(shared)? {
            Some((warehouse, entry)) => (warehouse, entry, None),
            None => match view.dropped_entry(shared)? {
                Some((warehouse, entry, versions)) => (warehouse, entry, Some(versions)),
                None => return Ok(None),
            },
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
            promised: Promised::default(),
            dropped,
        }))
    }

    pub fn is_dropped(&self) -> bool {
        self.dropped.is_some()
    }

    /// Makes the states of these versions outlive the expiry of their snapshots.
    #[must_use]
    pub fn with_promised(mut self, promised: &Promised) -> Self {
        self.promised = promised.clone();
        self
    }

    /// The version from which all are promised, including the one that the first changes are relative to.
    pub fn first_promised(&self) -> Result<Option<u64>, Error> {
        let by_time = self.promised.from_time.map(|time| self.committed_by(time)).transpose()?;
        let by_number = self.promised.from_version.map(|first| first.saturating_sub(1));
        let first = by_time.map(Option::unwrap_or_default).into_iter().chain(by_number).min();
        Ok(first.map(|first| first.max(self.entry.first_delta_version).min(self.latest())))
    }

    fn is_promised(&self, version: u64) -> Result<bool, Error> {
        match &self.head {
            Some(head) if head.is_reference => Ok(self.promised.versions.contains(&version)),
            Some(head) if head.version == version => Ok(true),
            _ => Ok(self.promised.versions.contains(&version)
                || self.first_promised()?.is_some_and(|first| first <= version)),
        }
    }

    /// `versions` must ascend. Those that the catalog has forgotten are left out.
    fn earlier(
        &self,
        versions: impl IntoIterator<Item = u64>,
    ) -> Result<Arc<EarlierVersions>, Error> {
        let known = |version| match self.row(version) {
            Err(Error::Expired { .. } | Error::NoSuchVersion { .. }) => None,
            row => Some(row.map(|row| (version, row))),
        };
        let versions: Vec<_> = versions.into_iter().filter_map(known).collect::<Result<_, _>>()?;
        let first = versions.first().map_or(self.latest(), |(version, _)| *version);
        let later = (0..u32::BITS).filter_map(|n| known(first + (1 << n)));
        let later = later.map(|found| found.map(|(_, row)| row.metadata_location));
        let last = versions.last().map_or(first, |(version, _)| *version);
        let end = self.latest().min(last.saturating_add(SURVIVOR_DISTANCE_MAX));
        let survivors = first.div_ceil(SURVIVOR_SPACING)..=end / SURVIVOR_SPACING;
        let anchors: BTreeSet<u64> = versions
            .iter()
            .flat_map(|(version, _)| {
                ANCHOR_SPACINGS.map(|spacing| version.next_multiple_of(spacing))
            })
            .chain(survivors.map(|n| n * SURVIVOR_SPACING))
            .collect();
        let anchors = anchors.into_iter().filter_map(known);
        let anchors =
            anchors.map(|found| found.map(|(version, row)| (version, row.metadata_location)));
        let delayed = self.promised.from_time.map(|time| self.committed_by(time)).transpose()?;
        let pinned = self.promised.versions.iter().copied();
        Ok(Arc::new(EarlierVersions {
            versions,
            snapshots: self.promised.snapshots.clone(),
            deleted_after: lakeport_types::TimestampMs(self.promised.deleted_after_ms),
            later_files: later.collect::<Result<_, _>>()?,
            anchors: anchors.collect::<Result<_, _>>()?,
            first_pinnable: pinned.chain(delayed.map(Option::unwrap_or_default)).min(),
        }))
    }

    /// The latest state, whose metadata has the snapshots of all promised versions.
    pub fn promised_state(&self) -> Result<IcebergState, Error> {
        let mut versions: BTreeSet<u64> = self.promised.versions.iter().copied().collect();
        versions.extend(self.first_promised()?.into_iter().flat_map(|first| first..=self.latest()));
        let reference = self.head.as_ref().filter(|head| head.is_reference);
        let latest = reference.map_or(self.latest(), |head| head.version);
        Ok(IcebergState { earlier: Some(self.earlier(versions)?), ..self.state_of(latest)? })
    }

    /// A version with a metadata file that has its snapshot, as a pin records it.
    pub fn row_to_pin(&self, version: u64) -> Result<DeltaVersionRow, Error> {
        let mut row = self.row(version)?;
        if row.metadata_location.is_empty() {
            row.metadata_location = self.state_of(version)?.metadata_location;
        }
        Ok(row)
    }

    /// The state of `latest`, and those of a range whose changes it describes.
    pub fn range(
        &self,
        latest: u64,
        versions: RangeInclusive<u64>,
    ) -> Result<(IcebergState, Vec<IcebergState>), Error> {
        let mut described_by = self.state(At::Version(latest))?;
        if self.is_promised(*versions.start())? {
            let beyond = (latest > *versions.end()).then_some(latest);
            described_by.earlier = Some(self.earlier(versions.clone().chain(beyond))?);
        }
        let earlier = &described_by.earlier;
        let state =
            |version| Ok(IcebergState { earlier: earlier.clone(), ..self.state_of(version)? });
        let states = versions.map(state).collect::<Result<_, Error>>()?;
        Ok((described_by, states))
    }

    /// Makes its states fit for a view with these options, for a client with these needs. They must not be listed without one.
    #[must_use]
    pub fn for_view(mut self, options: &TableOptions, needs: Needs) -> Self {
        self.has_column_list = !options.columns.is_empty();
        self.used = if needs.is_iceberg {
            IcebergUse::Rewritten
        } else if !needs_view(options) {
            IcebergUse::Readable(needs.for_layout())
        } else if rewrites_files(options) {
            IcebergUse::Rewritten
        } else {
            IcebergUse::Filtered(needs.for_layout())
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

    /// The last version that was committed before the store kept a history of shared tables.
    pub fn last_before_history(&self) -> Result<Option<u64>, Error> {
        match self.view.share_history() {
            Some(history) => self.committed_by(history.since_ms.cast_signed()),
            None => Ok(Some(self.latest())),
        }
    }

    /// The snapshots and schemas of the retained versions from one on.
    pub fn versions_from(&self, version: u64) -> Result<Vec<DeltaVersionRow>, Error> {
        let versions = version.max(self.entry.first_delta_version)..=self.latest();
        versions.map(|version| self.row(version)).collect()
    }

    pub fn latest(&self) -> u64 {
        self.entry.delta_version
    }

    /// One of its states, for [`lakeport_table_read::TableReader::open_iceberg`].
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
        if self.head.is_none() && self.is_dropped() {
            return Err(Error::NotATable { table: table_path(&self.entry) });
        }
        let is_live = self.head.is_none() && version == self.latest();
        let earlier = (!is_live && self.is_promised(version)?).then(|| self.earlier([version]));
        Ok(IcebergState { earlier: earlier.transpose()?, ..self.state_of(version)? })
    }

    fn state_of(&self, version: u64) -> Result<IcebergState, Error> {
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
            earlier: None,
        })
    }

    /// The retained states from a version to the latest, or the last ones if these are too many for one query.
    pub fn states_from(&self, version: u64) -> Result<Vec<IcebergState>, Error> {
        let first = self.entry.first_delta_version.max(self.latest().saturating_sub(COMMITS_MAX));
        let versions = version.max(first)..=self.latest();
        let earlier = if self.promised.is_empty() { None } else { self.promised_state()?.earlier };
        let state =
            |version| Ok(IcebergState { earlier: earlier.clone(), ..self.state_of(version)? });
        versions.map(state).collect()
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
        let mut from = self.entry.first_delta_version;
        let mut to = self.latest() + 1;
        while from < to {
            let middle = from + (to - from) / 2;
            let made = i64::try_from(time_of(&self.row(middle)?)).unwrap_or(i64::MAX);
            if made > timestamp { to = middle } else { from = middle + 1 }
        }
        Ok(from)
    }

    pub fn row(&self, version: u64) -> Result<DeltaVersionRow, Error> {
        if let Some(head) = &self.head
            && (head.is_reference || head.states.contains_key(&version))
        {
            return head.states.get(&version).cloned().ok_or(Error::Expired { version });
        }
        let latest = self.latest();
        if version > latest {
            return Err(Error::NoSuchVersion { version, latest });
        }
        let row = match &self.dropped {
            Some(rows) => {
                let age = usize::try_from(latest - version).unwrap_or(usize::MAX);
                rows.iter().nth_back(age).cloned()
            }
            None => self.view.delta_version(self.warehouse, self.uuid, version)?,
        };
        row.ok_or(Error::Expired { version })
    }
}

fn id(bytes: &[u8]) -> Result<Uuid, Error> {
    Uuid::from_slice(bytes)
        .map_err(|_| Error::Internal { what: "the catalog holds an invalid id".to_owned() })
}
