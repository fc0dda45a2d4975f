use super::Publishing;
use super::shape::{RowShapeError, uuid, uuid_or_none};
use bytes::Bytes;
use lakeport_proto::control::{
    BoundBucket, EntryKind, EntryRow, OwnOptions, PublishedVersion, SchemaRow, SchemaSource,
    ShareNotice, ShareRow, ShareRule, SharedEntry, TableIdRow, TableOptions, TableRow, Timeline,
    UniformSource, VolumeRow, table_row,
};
use lakeport_restrictions::{Restrictions, bound_table};
use lakeport_types::TimestampMs;
use std::borrow::Cow;
use std::fmt;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq)]
pub struct Share {
    /// Stays the same for the lifetime of the share.
    pub id: Uuid,
    /// Its name as it was written; unique without case.
    pub name: String,
    pub description: String,
    pub created: TimestampMs,
    /// When it, its schemas or its tables were changed last.
    pub updated: TimestampMs,
    /// Revision of that change.
    pub revision: u64,
    pub n_schemas: u32,
    pub n_tables: u32,
    /// Recipients that may read it.
    pub n_grants: u32,
    /// When recipients see commits.
    pub publishing: Publishing,
    /// The user who created or adopted it; empty if that is not recorded.
    pub owner: String,
    /// Whether hints prune files by statistics that describe withheld rows too. Only the duration of a query depends on it.
    pub prunes_before_copy: bool,
    /// The options of its tables and sources include it, unless they are exempt.
    pub rule: Option<ShareRule>,
    /// Whether it is known without a scan that no table has a filter, mask or column list.
    pub is_known_unrestricted: bool,
    /// The owner's text for its recipients.
    pub notice: Option<ShareNotice>,
}

impl Share {
    /// What it withholds of all its tables.
    pub fn restrictions(&self) -> Restrictions<'_> {
        let Self {
            publishing,
            rule,
            id: _,
            name: _,
            description: _,
            created: _,
            updated: _,
            revision: _,
            n_schemas: _,
            n_tables: _,
            n_grants: _,
            owner: _,
            prunes_before_copy: _,
            is_known_unrestricted: _,
            notice: _,
        } = self;
        let of_rule = rule.as_ref().map_or_else(Restrictions::default, Restrictions::of_rule);
        Restrictions { publishing: publishing.text().map(Cow::Owned), ..of_rule }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    /// Its name as it was written; unique in its share without case.
    pub name: String,
    pub description: String,
    pub n_tables: u32,
    /// The namespace or prefix whose tables it shares.
    pub source: Option<SchemaSource>,
}

/// What is behind a shared table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableSource {
    /// A Delta table in a bucket of this store.
    Delta {
        bucket: String,
        /// Prefix of its keys, without slashes at the ends.
        location: String,
        /// Its entry in the catalog. `None` if it is shared by location.
        entry: Option<DeltaEntry>,
    },
    /// An Iceberg table of this store's catalog.
    Uniform(IcebergSource),
}

impl TableSource {
    /// A Delta table that is shared by location.
    pub fn at(bucket: &str, location: &str) -> Self {
        let location = location.trim_matches('/').to_owned();
        Self::Delta { bucket: bucket.to_owned(), location, entry: None }
    }

    /// A table of either format in a warehouse.
    pub fn of_entry(warehouse: &str, row: &EntryRow) -> Self {
        let warehouse = warehouse.to_owned();
        let namespace = row.levels.clone();
        let table = row.name.clone();
        let uuid = Uuid::from_slice(&row.uuid).unwrap_or_default();
        if row.kind() != EntryKind::EntryDelta {
            return Self::Uniform(IcebergSource {
                warehouse,
                namespace,
                table,
                uuid: Some(uuid),
                leave_out_columns: false,
                shared_revision: u64::MAX,
            });
        }
        let url = row.facts.as_ref().map_or("", |facts| &facts.location);
        let path = url.trim_start_matches("s3://");
        let (bucket, location) = path.split_once('/').unwrap_or((path, ""));
        Self::Delta {
            bucket: bucket.to_owned(),
            location: location.to_owned(),
            entry: Some(DeltaEntry { warehouse, namespace, table, uuid }),
        }
    }

    /// Whether it is a Delta table.
    pub fn is_delta(&self) -> bool {
        matches!(self, Self::Delta { .. })
    }

    /// The location of a Delta table, as `s3://BUCKET/PREFIX`.
    pub fn folder(&self) -> Option<String> {
        match self {
            Self::Delta { bucket, location, .. } if location.is_empty() => {
                Some(format!("s3://{bucket}"))
            }
            Self::Delta { bucket, location, .. } => Some(format!("s3://{bucket}/{location}")),
            Self::Uniform(_) => None,
        }
    }

    /// The entry of the catalog as which a Delta table is shared.
    pub fn delta_entry(&self) -> Option<&DeltaEntry> {
        match self {
            Self::Delta { entry, .. } => entry.as_ref(),
            Self::Uniform(_) => None,
        }
    }

    /// The name in the catalog under which it was shared. `None` if it is shared by location.
    pub fn catalog_name(&self) -> Option<CatalogName<'_>> {
        let (warehouse, namespace, table) = match self {
            Self::Delta { entry, .. } => {
                let entry = entry.as_ref()?;
                (&entry.warehouse, &entry.namespace, &entry.table)
            }
            Self::Uniform(source) => (&source.warehouse, &source.namespace, &source.table),
        };
        Some(CatalogName { warehouse, namespace, table })
    }

    /// Its bucket. A warehouse has the name of its bucket.
    pub fn bucket(&self) -> &str {
        match self {
            Self::Delta { bucket, .. } => bucket,
            Self::Uniform(source) => &source.warehouse,
        }
    }
}

/// The name of a table in the catalog. It is displayed as `WAREHOUSE/NAMESPACE/TABLE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatalogName<'a> {
    pub warehouse: &'a str,
    pub namespace: &'a [String],
    pub table: &'a str,
}

impl fmt::Display for CatalogName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.warehouse, self.namespace.join("."), self.table)
    }
}

/// A Delta table of this store's catalog: [`crate::control::ControlView::entry_behind`] finds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeltaEntry {
    pub warehouse: String,
    /// The levels of its namespace when it was added to the share.
    pub namespace: Vec<String>,
    /// Its name then.
    pub table: String,
    /// The entry, whatever it is called now. The catalog chooses it at random, so no later entry has it.
    pub uuid: Uuid,
}

impl From<DeltaEntry> for SharedEntry {
    fn from(DeltaEntry { warehouse, namespace, table, uuid }: DeltaEntry) -> Self {
        Self { warehouse, namespace, table, uuid: Bytes::copy_from_slice(uuid.as_bytes()) }
    }
}

impl TryFrom<SharedEntry> for DeltaEntry {
    type Error = RowShapeError;

    fn try_from(row: SharedEntry) -> Result<Self, RowShapeError> {
        let uuid = uuid("shared entry", &row.uuid)?;
        Ok(Self { warehouse: row.warehouse, namespace: row.namespace, table: row.table, uuid })
    }
}

/// An Iceberg table of this store's catalog: [`crate::control::ControlView::shared_entry`] finds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IcebergSource {
    pub warehouse: String,
    /// The levels of its namespace when it was added to the share.
    pub namespace: Vec<String>,
    /// Its name then.
    pub table: String,
    /// The table, whatever it is called now. `None`: whatever is called so.
    pub uuid: Option<Uuid>,
    /// Whether columns that recipients can't read are left out, instead of refusing the table.
    pub leave_out_columns: bool,
    /// Revision at which it was shared: a table that was created later under its UUID is another one.
    pub shared_revision: u64,
}

impl fmt::Display for IcebergSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = self.namespace.join(".");
        write!(f, "{}/{namespace}/{}", self.warehouse, self.table)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct SharedTable {
    /// Its id in this share; another one when it was removed and added again.
    pub id: Uuid,
    /// Its schema, as it was written.
    pub schema: String,
    /// Its name as recipients see it; unique in its schema without case.
    pub name: String,
    pub source: TableSource,
    /// Time travel and changes are shared too.
    pub history: bool,
    /// Versions below it are not shared.
    pub start_version: u64,
    /// Changes whenever what is shared of it changes. URLs carry it.
    pub generation: u64,
    pub added: TimestampMs,
    pub description: String,
    pub options: TableOptions,
    /// Whether it was added through its schema's source.
    pub discovered: bool,
    /// The buckets that it was shared from: see [`crate::control::ControlView::lost_bucket`].
    pub buckets: Vec<BoundBucket>,
    /// That of its share.
    pub publishing: Publishing,
    /// With [`Publishing::Manual`], the version that recipients see.
    pub published: Option<PublishedVersion>,
    /// What its recipients were told.
    pub timeline: Timeline,
}

impl SharedTable {
    /// A table that is not in a share yet, without options or history.
    pub fn new(id: Uuid, schema: &str, name: &str, source: TableSource) -> Self {
        Self {
            id,
            schema: schema.to_owned(),
            name: name.to_owned(),
            source,
            history: false,
            start_version: 0,
            generation: 0,
            added: TimestampMs(0),
            description: String::new(),
            options: TableOptions::default(),
            discovered: false,
            buckets: Vec::new(),
            publishing: Publishing::Immediate,
            published: None,
            timeline: Timeline::default(),
        }
    }

    /// Whether the owner has added it by name, or given it options besides those of its source.
    pub fn is_declared(&self) -> bool {
        !self.discovered
            || self.options.own.as_ref().is_some_and(|own| *own != OwnOptions::default())
    }

    /// Whether a table that takes its name or path replaces it in the share.
    pub fn follows_name(&self) -> bool {
        self.options.by_name || self.discovered
    }

    /// The id in the metadata of the Delta table that is shared, if it is recorded.
    pub fn delta_id(&self) -> Option<&str> {
        let lineage = self.options.lineage.as_ref()?;
        let is_delta = matches!(self.source, TableSource::Delta { .. });
        (is_delta && !lineage.table_id.is_empty()).then_some(lineage.table_id.as_str())
    }

    /// Completes a Delta table's row that has no id in its lineage. Releases up to 0.3.0 wrote such rows, and served
    /// whichever table was at the path, so these count as shared by name.
    fn with_delta_id(mut self) -> Self {
        if !matches!(self.source, TableSource::Delta { .. }) || self.delta_id().is_some() {
            return self;
        }
        let options = &mut self.options;
        if !self.discovered {
            options.by_name = true;
            if let Some(own) = &mut options.own {
                own.by_name = Some(true);
            }
        }
        let numbered = options.numbering.as_ref().map(|numbering| numbering.table_id.clone());
        let pinned = self.published.as_ref().map(|published| published.table_id.clone());
        let known = pinned.filter(|id| !id.is_empty()).or_else(|| numbered.clone());
        if let Some(id) = known.or_else(|| bound_table(&options.schema_binding)) {
            let lineage = options.lineage.get_or_insert_default();
            lineage.is_successor |= numbered.is_some_and(|numbered| numbered != id);
            lineage.table_id = id;
        }
        self
    }

    /// What is withheld of it, by its own options and by its share.
    pub fn restrictions(&self) -> Restrictions<'_> {
        let Self {
            options,
            history,
            start_version,
            publishing,
            published,
            id: _,
            schema: _,
            name: _,
            source: _,
            generation: _,
            added: _,
            description: _,
            discovered: _,
            buckets: _,
            timeline: _,
        } = self;
        Restrictions {
            publishing: publishing.text().map(Cow::Owned),
            published_version: published.as_ref().map(|published| published.version),
            ..Restrictions::of(options).with_history(*history, *start_version)
        }
    }

    /// Whether its own files may have anything that recipients must not get.
    pub fn is_filtered(&self) -> bool {
        self.restrictions().withholds_stored_files()
    }

    /// Whether recipients may read every version, row and column as stored, and so every file in its location.
    pub fn shares_everything(&self) -> bool {
        !self.restrictions().is_restricted()
    }

    /// Whether recipients may read every retained version.
    pub fn has_all_versions(&self) -> bool {
        !self.restrictions().withholds_versions()
    }

    /// The highest version that recipients are known to have been shown. A later one must wait for its whole delay, even if
    /// a clock that was set back has dated it before `Timeline.visible_until_ms`.
    pub fn last_shown(&self) -> Option<u64> {
        self.timeline.next_version.checked_sub(1).max(self.timeline.visible_version)
    }

    /// Whether it may have commits that recipients must not see yet.
    pub fn is_held_back(&self) -> bool {
        self.publishing != Publishing::Immediate
    }

    /// Whether recipients read an Iceberg branch or tag, or the snapshot at which one was frozen.
    /// That has its own version numbers, and no history.
    pub fn serves_reference(&self) -> bool {
        matches!(self.publishing, Publishing::Reference(_))
            || self.published.as_ref().is_some_and(|published| published.is_reference)
    }

    /// Whether it was added after its share was last published, so that recipients don't see it.
    pub fn awaits_publishing(&self) -> bool {
        self.publishing == Publishing::Manual && self.published.is_none()
    }

    /// Whether recipients will read the versions between the published and the latest one.
    pub fn needs_later_versions(&self) -> bool {
        self.history || matches!(self.publishing, Publishing::Delayed(_))
    }

    /// Returns the Iceberg table behind this one, and then the successor that waits for its delay.
    pub fn iceberg_sources(&self) -> Vec<IcebergSource> {
        let TableSource::Uniform(source) = &self.source else {
            return Vec::new();
        };
        let pending = self.options.lineage.as_ref().and_then(|lineage| lineage.pending.as_ref());
        let successor = pending.and_then(|pending| {
            let uuid = Some(pending.table_id.parse().ok()?);
            let shared_revision = pending.created_revision;
            Some(IcebergSource { uuid, shared_revision, ..source.clone() })
        });
        [source.clone()].into_iter().chain(successor).collect()
    }

    /// The revision whose data a standby must have before it serves the table.
    pub fn data_revision(&self) -> u64 {
        let published = self.published.as_ref().map_or(0, |p| p.revision);
        self.generation.max(published)
    }
}

/// A shared folder of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its id in this share. A volume that is removed and added again gets a new one.
    pub id: Uuid,
    pub schema: String,
    /// The name that recipients see; unique among the schema's tables and volumes, ignoring case.
    pub name: String,
    pub bucket: String,
    /// The bucket that had this name when it was added; 0 if that was not recorded.
    pub bucket_id: u64,
    /// Key prefix, without slashes at the ends.
    pub location: String,
    pub description: String,
    /// Revision at which it was added.
    pub generation: u64,
    pub added: TimestampMs,
}

/// Where a shared table or volume is found by its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedTableRef {
    pub share: Uuid,
    pub schema: String,
    pub name: String,
    /// Its present generation.
    pub generation: u64,
}

impl From<IcebergSource> for UniformSource {
    fn from(source: IcebergSource) -> Self {
        let uuid = source.uuid.map(|uuid| Bytes::copy_from_slice(uuid.as_bytes()));
        Self {
            warehouse: source.warehouse,
            namespace: source.namespace,
            table: source.table,
            leave_out_columns: source.leave_out_columns,
            table_uuid: uuid.unwrap_or_default(),
            // The state machine fills it in.
            shared_revision: 0,
        }
    }
}

impl TryFrom<ShareRow> for Share {
    type Error = RowShapeError;

    fn try_from(row: ShareRow) -> Result<Self, RowShapeError> {
        // Without `..`, so that a new field can't be left out of the restrictions unnoticed.
        let ShareRow {
            share_id,
            name,
            description,
            created_ms,
            updated_ms,
            revision,
            n_schemas,
            n_tables,
            n_grants,
            n_volumes: _,
            publishing,
            owner,
            prunes_before_copy,
            rule,
            is_known_unrestricted,
            notice,
        } = row;
        Ok(Self {
            id: uuid("share", &share_id)?,
            name,
            description,
            created: TimestampMs(created_ms),
            updated: TimestampMs(updated_ms),
            revision,
            n_schemas,
            n_tables,
            n_grants,
            publishing: publishing.into(),
            owner,
            prunes_before_copy,
            rule,
            is_known_unrestricted,
            notice,
        })
    }
}

impl From<SchemaRow> for Schema {
    fn from(row: SchemaRow) -> Self {
        Self {
            name: row.name,
            description: row.description,
            n_tables: row.n_tables,
            source: row.source,
        }
    }
}

impl TryFrom<TableRow> for SharedTable {
    type Error = RowShapeError;

    fn try_from(row: TableRow) -> Result<Self, RowShapeError> {
        // Without `..`, so that a new field can't be left out of the restrictions unnoticed.
        let TableRow {
            table_id,
            schema,
            name,
            source,
            history,
            start_version,
            generation,
            added_ms,
            description,
            options,
            discovered,
            buckets,
            publishing,
            published,
            timeline,
        } = row;
        let what = "shared table";
        let source = match source {
            Some(table_row::Source::Delta(d)) => TableSource::Delta {
                bucket: d.bucket,
                location: d.location,
                entry: d.entry.map(DeltaEntry::try_from).transpose()?,
            },
            Some(table_row::Source::Uniform(u)) => TableSource::Uniform(IcebergSource {
                uuid: uuid_or_none(what, &u.table_uuid)?,
                warehouse: u.warehouse,
                namespace: u.namespace,
                table: u.table,
                leave_out_columns: u.leave_out_columns,
                shared_revision: u.shared_revision,
            }),
            None => return Err(RowShapeError { what }),
        };
        let table = Self {
            id: uuid(what, &table_id)?,
            schema,
            name,
            source,
            history,
            start_version,
            generation,
            added: TimestampMs(added_ms),
            description,
            options: options.unwrap_or_default(),
            discovered,
            buckets,
            publishing: publishing.into(),
            published,
            timeline: timeline.unwrap_or_default(),
        };
        Ok(table.with_delta_id())
    }
}

impl TryFrom<VolumeRow> for Volume {
    type Error = RowShapeError;

    fn try_from(row: VolumeRow) -> Result<Self, RowShapeError> {
        Ok(Self {
            id: uuid("volume", &row.volume_id)?,
            schema: row.schema,
            name: row.name,
            bucket: row.bucket,
            bucket_id: row.bucket_id,
            location: row.location,
            description: row.description,
            generation: row.generation,
            added: TimestampMs(row.added_ms),
        })
    }
}

impl TryFrom<TableIdRow> for SharedTableRef {
    type Error = RowShapeError;

    fn try_from(row: TableIdRow) -> Result<Self, RowShapeError> {
        Ok(Self {
            share: uuid("table id", &row.share_id)?,
            schema: row.schema,
            name: row.name,
            generation: row.generation,
        })
    }
}
