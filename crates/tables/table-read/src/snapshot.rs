use crate::dropped::DroppedColumns;
use crate::error::Error;
use crate::iceberg::{IcebergSnapshot, IcebergState, LoadedIceberg};
use crate::kernel::{Basis, KernelEngine, Loaded};
use crate::log_files::ListedCommit;
use crate::schema::TableSchema;
use crate::table_ref::TableRef;
use crate::totals::Totals;
use crate::versions::KeyCheck;
use delta_kernel::actions::{Metadata, Protocol};
use lakeport_proto::index::LogRevision;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use tokio::sync::{OnceCell, Semaphore};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TableProtocol {
    pub min_reader_version: i32,
    pub min_writer_version: i32,
    /// Names; `None` below reader version 3.
    pub reader_features: Option<Vec<String>>,
    /// Names; `None` below writer version 7.
    pub writer_features: Option<Vec<String>>,
}

/// The metadata action of a table, as its log has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct TableMetadata {
    /// The table's id, given by who made it.
    pub id: String,
    pub name: Option<String>,
    pub description: Option<String>,
    /// `parquet`
    pub format_provider: String,
    pub format_options: BTreeMap<String, String>,
    /// The schema, as JSON.
    pub schema_string: String,
    /// Logical names.
    pub partition_columns: Vec<String>,
    pub configuration: BTreeMap<String, String>,
    /// Milliseconds since the epoch.
    pub created_time: Option<i64>,
}

/// What the files of a snapshot are read from.
#[derive(Clone)]
pub(crate) enum Source {
    Log(Log),
    /// The manifests of an Iceberg table.
    Iceberg(Arc<IcebergSnapshot>, Arc<IcebergState>),
}

/// A Delta log, replayed up to a version.
#[derive(Clone)]
pub struct Log {
    pub(crate) version: u64,
    pub(crate) basis: Arc<Basis>,
    pub(crate) engine: KernelEngine,
    /// The version's commit. `None` if that is gone, or if the log changed while it was read: nothing is cached then.
    pub(crate) commit: Option<ListedCommit>,
    /// Identity of the last commit's object; `None` for a version that is not the last.
    pub(crate) head: Option<u64>,
    /// As it was before the first file was read. Whatever is cached of the log is valid for this revision only.
    pub(crate) revision: LogRevision,
    /// Set once a check has found a UUID in the name of every live file.
    pub(crate) has_unique_names: Arc<AtomicBool>,
}

impl Log {
    fn new(version: u64, basis: Arc<Basis>, engine: KernelEngine, revision: LogRevision) -> Self {
        Self {
            version,
            basis,
            engine,
            revision,
            commit: None,
            head: None,
            has_unique_names: Arc::default(),
        }
    }
}

/// A table as it was at one version. Cheap to share.
pub struct TableSnapshot {
    pub table: TableRef,
    pub version: u64,
    /// When that was committed, in milliseconds since the epoch; `None` when the commit itself was
    /// cleaned up.
    pub timestamp: Option<i64>,
    pub protocol: TableProtocol,
    pub metadata: TableMetadata,
    pub schema: TableSchema,
    pub(crate) source: Source,
    /// One permit, for the scan that fills its file index. It is never returned if the table is too large for that.
    pub(crate) indexing: Arc<Semaphore>,
    /// Whether a live file has a deletion vector, once somebody had to know.
    pub(crate) uses_vectors: Arc<OnceLock<bool>>,
    /// Set by the first complete scan.
    pub(crate) totals: Arc<OnceCell<Totals>>,
    /// Set once somebody had to know.
    pub(crate) dropped: Arc<OnceCell<Arc<DroppedColumns>>>,
    pub(crate) key_check: Arc<KeyCheck>,
    /// Whether it only describes the view of a shared table.
    pub(crate) is_view: bool,
}

impl TableSnapshot {
    pub(crate) fn new(
        table: TableRef,
        loaded: Loaded,
        engine: KernelEngine,
        revision: LogRevision,
    ) -> Result<Self, Error> {
        let schema = TableSchema::parse(&loaded.metadata)?;
        let log = Log::new(loaded.kernel.version(), Basis::of(&loaded.kernel), engine, revision);
        Ok(Self {
            version: log.version,
            totals: Arc::new(OnceCell::new_with(loaded.totals)),
            timestamp: loaded.timestamp,
            protocol: loaded.protocol,
            metadata: loaded.metadata,
            source: Source::Log(log),
            indexing: Arc::new(Semaphore::new(1)),
            uses_vectors: Arc::default(),
            dropped: Arc::default(),
            key_check: Arc::default(),
            is_view: false,
            table,
            schema,
        })
    }

    /// Another version of a Delta table, which has the same checkpoint, protocol and metadata.
    pub(crate) fn at_version(&self, version: u64, timestamp: i64) -> Result<Self, Error> {
        let own = self.log()?;
        let log = Log::new(version, Arc::clone(&own.basis), Arc::clone(&own.engine), own.revision);
        Ok(Self {
            table: self.table.clone(),
            version,
            timestamp: Some(timestamp),
            protocol: self.protocol.clone(),
            metadata: self.metadata.clone(),
            schema: self.schema.clone(),
            source: Source::Log(log),
            indexing: Arc::new(Semaphore::new(1)),
            uses_vectors: Arc::default(),
            totals: Arc::default(),
            dropped: Arc::default(),
            key_check: self.key_check.for_version(version),
            is_view: false,
        })
    }

    /// Of an Iceberg table.
    pub(crate) fn of_iceberg(
        table: TableRef,
        state: Arc<IcebergState>,
        loaded: LoadedIceberg,
    ) -> Self {
        Self {
            version: state.version,
            timestamp: Some(state.timestamp),
            protocol: loaded.protocol,
            metadata: loaded.metadata,
            schema: TableSchema {
                is_mapping_identity: false,
                max_rules_out_nan: true,
                ..loaded.schema
            },
            totals: Arc::default(),
            source: Source::Iceberg(Arc::new(loaded.iceberg), state),
            indexing: Arc::new(Semaphore::new(1)),
            uses_vectors: Arc::default(),
            dropped: Arc::default(),
            key_check: Arc::default(),
            is_view: false,
            table,
        }
    }

    /// The same version as the view of a shared table describes it to recipients. It lists no files.
    pub fn as_view(
        &self,
        protocol: TableProtocol,
        metadata: TableMetadata,
        uses_vectors: bool,
    ) -> Result<Self, Error> {
        let parsed = TableSchema::parse(&metadata)?;
        Ok(Self {
            table: self.table.clone(),
            version: self.version,
            timestamp: self.timestamp,
            schema: TableSchema { is_mapping_identity: self.schema.is_mapping_identity, ..parsed },
            protocol,
            metadata,
            source: self.source.clone(),
            indexing: Arc::new(Semaphore::new(0)),
            uses_vectors: Arc::new(OnceLock::from(uses_vectors)),
            totals: Arc::default(),
            dropped: Arc::default(),
            key_check: Arc::clone(&self.key_check),
            is_view: true,
        })
    }

    /// The same version, whose data files are read with the view of `other`.
    pub fn with_files_of(self: &Arc<Self>, other: &TableRef) -> Arc<Self> {
        if self.table.files_view == other.files_view {
            return Arc::clone(self);
        }
        let table = self.table.with_views(self.table.log_view, other.files_view);
        self.with_source(table, self.source.clone())
    }

    /// The same version of a Delta table with another value of [`Log::head`], as when a later commit has been written.
    pub(crate) fn with_head(self: &Arc<Self>, head: Option<u64>) -> Arc<Self> {
        match &self.source {
            Source::Log(log) if log.head != head => {
                self.with_source(self.table.clone(), Source::Log(Log { head, ..log.clone() }))
            }
            _ => Arc::clone(self),
        }
    }

    /// A copy of this version that shares what has been learned about its files.
    pub(crate) fn with_source(&self, table: TableRef, source: Source) -> Arc<Self> {
        let indexing = match &source {
            Source::Log(_) => Arc::clone(&self.indexing),
            // The indexes of an Iceberg table depend on the view of its files, and only those of its own view are built.
            Source::Iceberg(..) => Arc::new(Semaphore::new(0)),
        };
        Arc::new(Self {
            table,
            source,
            indexing,
            protocol: self.protocol.clone(),
            metadata: self.metadata.clone(),
            schema: self.schema.clone(),
            uses_vectors: Arc::clone(&self.uses_vectors),
            totals: Arc::clone(&self.totals),
            dropped: Arc::clone(&self.dropped),
            key_check: Arc::clone(&self.key_check),
            ..*self
        })
    }

    /// Sets the totals of a snapshot from [`Self::as_view`], once they are counted.
    pub fn set_view_totals(&self, totals: Totals) {
        if self.is_view {
            // Fails if they are set already.
            let _ = self.totals.set(totals);
        }
    }

    /// Its log, which only tables of Delta have.
    pub fn log(&self) -> Result<&Log, Error> {
        match &self.source {
            Source::Log(log) => Ok(log),
            Source::Iceberg(..) => {
                Err(Error::Internal { what: "an Iceberg table has no Delta log".to_owned() })
            }
        }
    }

    /// The commit of a Delta version, by which [`crate::TableReader::reopen`] finds it again.
    pub fn commit(&self) -> Option<ListedCommit> {
        match &self.source {
            Source::Log(log) => log.commit,
            Source::Iceberg(..) => None,
        }
    }

    /// The version of the Delta checkpoint that a scan starts from.
    pub(crate) fn checkpoint(&self) -> Option<u64> {
        match &self.source {
            Source::Log(log) => log.basis.checkpoint(),
            Source::Iceberg(..) => None,
        }
    }

    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> u64 {
        let source = match &self.source {
            Source::Log(log) => log.basis.memory(),
            Source::Iceberg(snapshot, _) => snapshot.memory(),
        };
        let own = source + self.metadata.schema_string.len();
        (2 * own + 4_096) as u64
    }

    pub fn property(&self, name: &str) -> Option<&str> {
        self.metadata.property(name)
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.metadata.is_on(name)
    }
}

impl fmt::Debug for TableSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableSnapshot")
            .field("table", &self.table)
            .field("version", &self.version)
            .field("protocol", &self.protocol)
            .finish_non_exhaustive()
    }
}

impl TableProtocol {
    /// A protocol that supports the features of both.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let min_reader_version = self.min_reader_version.max(other.min_reader_version);
        let min_writer_version = self.min_writer_version.max(other.min_writer_version);
        let merged = |mut names: Vec<String>, more: Vec<String>| {
            for name in more {
                if !names.contains(&name) {
                    names.push(name);
                }
            }
            names
        };
        let (readers, writers) = self.features();
        let (more_readers, more_writers) = other.features();
        Self {
            reader_features: (min_reader_version >= 3).then(|| merged(readers, more_readers)),
            writer_features: (min_writer_version >= 7).then(|| merged(writers, more_writers)),
            min_reader_version,
            min_writer_version,
        }
    }

    /// Reader and writer features, with those that a legacy version implies and that affect reading.
    fn features(&self) -> (Vec<String>, Vec<String>) {
        let mut readers = self.reader_features.clone().unwrap_or_default();
        let mut writers = self.writer_features.clone().unwrap_or_default();
        if self.min_reader_version == 2 {
            readers.push("columnMapping".to_owned());
        }
        if self.writer_features.is_none() {
            writers.extend(readers.iter().cloned());
            if self.min_writer_version >= 4 {
                writers.push("changeDataFeed".to_owned());
            }
        }
        (readers, writers)
    }

    pub(crate) fn of(protocol: &Protocol) -> Self {
        let names = |features: &[delta_kernel::table_features::TableFeature]| {
            features.iter().map(ToString::to_string).collect()
        };
        Self {
            min_reader_version: protocol.min_reader_version(),
            min_writer_version: protocol.min_writer_version(),
            reader_features: protocol.reader_features().map(names),
            writer_features: protocol.writer_features().map(names),
        }
    }
}

impl TableMetadata {
    pub fn property(&self, name: &str) -> Option<&str> {
        self.configuration.get(name).map(String::as_str)
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.property(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn of(metadata: &Metadata) -> Result<Self, Error> {
        let sorted = |map: &std::collections::HashMap<String, String>| {
            map.iter().map(|(k, v)| (k.clone(), v.clone())).collect()
        };
        Ok(Self {
            id: metadata.id().to_owned(),
            name: metadata.name().map(str::to_owned),
            description: metadata.description().map(str::to_owned),
            format_provider: metadata.format_provider().to_owned(),
            format_options: sorted(metadata.format_options()),
            schema_string: metadata.schema_string().clone(),
            partition_columns: metadata.partition_columns().to_vec(),
            configuration: sorted(metadata.configuration()),
            created_time: metadata.created_time(),
        })
    }
}
