//! Delta tables. The data files are uploaded first; one conditional write of a log entry then makes them visible.

mod correct;
mod log;
mod table;

pub use correct::DeltaRemoval;
pub(super) use log::{check_columns, new_spec};

use super::correction::NO_TABLE;
use super::ids::{self, FILES_AT_ONCE};
use super::partition_by::{PartitionBy, Term};
use super::prepare::{DataFile, Preparation};
use super::schema::Target;
use super::{ImportError, Imported, Mode, Outcome, Phase, Progress, new_id, prepare};
use lakeport_env::Clock;
use lakeport_table_read::low_level::Transform;
use lakeport_table_read::{
    At, Error, ListFrom, Settings, SourceEncryption, TableMetadata, TableReader, TableRef,
    TableSnapshot, TableStore, commit_path,
};
use lakeport_table_write::low_level::{AddFile, Change, CommitError, Committer, Operation};
use lakeport_table_write::low_level::{of_log, of_newest_files};
use lakeport_table_write::{WriteSpec, data_file_name};
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::runtime::{Builder, Runtime};

/// Threads that read the log, and those of their runtime.
const LOG_THREADS: usize = 2;

pub(super) struct Table<'a> {
    pub(super) name: &'a str,
    pub(super) folder: &'a TableRef,
    pub(super) store: Arc<dyn TableStore>,
    pub(super) clock: Arc<dyn Clock>,
}

/// A log reader needs a multi-threaded runtime, which the caller's need not be. This one is never shut down, so an
/// interrupted import does not wait for it.
pub(super) fn log_reader(store: Arc<dyn TableStore>) -> io::Result<Arc<TableReader>> {
    static RUNTIME: OnceLock<io::Result<Runtime>> = OnceLock::new();
    let runtime = RUNTIME.get_or_init(|| {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(LOG_THREADS).enable_all().build()
    });
    let runtime = runtime.as_ref().map_err(io::Error::other)?;
    let settings = Settings { threads: LOG_THREADS, ..Settings::default() };
    TableReader::new(store, settings, runtime.handle().clone())
}

fn unreadable(error: Error) -> ImportError {
    match error {
        Error::NotATable { .. } => ImportError::NoSuchTable(error),
        Error::Store(error) => error.into(),
        error => ImportError::DamagedTable(error),
    }
}

/// The id tells the table from one that was created in its place.
fn version_of(table: &TableSnapshot) -> String {
    format!("{}:{}", table.version, table.metadata.id)
}

fn size_of(files: &[DataFile]) -> u64 {
    files.iter().map(|file| file.size).sum()
}

fn spec_of(name: &str, table: &TableMetadata) -> Result<WriteSpec, ImportError> {
    let spec = WriteSpec::delta(table).and_then(|spec| spec.is_partitioned().map(|_| spec));
    spec.map_err(|why| ImportError::unsupported(name, &why.to_string()))
}

impl Table<'_> {
    pub(super) async fn create(self, preparation: Preparation) -> Outcome {
        if preparation.is_dry {
            return Ok(prepare(preparation).await?.summary(None));
        }
        let log = ListFrom {
            bucket: &self.folder.bucket,
            prefix: &self.folder.key("_delta_log/"),
            is_recursive: true,
            after: "",
            max: 1,
        };
        if !self.store.list(&log).await?.objects.is_empty() {
            return Err(ImportError::exists(self.name));
        }
        let reporter = Arc::clone(&preparation.reporter);
        let by = preparation.partition_by.clone();
        let prepared = prepare(preparation).await?;
        let metadata = TableMetadata {
            id: new_id().to_string(),
            created_time: i64::try_from(self.clock.wall().0).ok(),
            configuration: prepared.properties.clone(),
            ..log::new_metadata(&prepared.columns, &by)?
        };
        let spec = spec_of(self.name, &metadata)?;
        let source = &prepared.encryption;
        let progress = reporter.start(Phase::Uploading, size_of(&prepared.files));
        let added = self.upload_files(&spec, &prepared.files, source, &*progress).await?;
        let imported = self.imported(&added, false);
        let operation = log::create(&metadata, &prepared.columns);
        let changes = [Change::adding(added)];
        let store = &*self.store;
        let clock = &*self.clock;
        match Committer::create(store, clock, self.folder, &operation, &changes, source).await {
            Ok(()) => Ok(prepared.summary(Some(imported))),
            Err(CommitError::Conflict(_)) => Err(ImportError::exists(self.name)),
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Appends to the table, overwrites it or corrects it.
    pub(super) async fn update(self, mut preparation: Preparation) -> Outcome {
        let mode = preparation.mode;
        let reader = log_reader(Arc::clone(&self.store));
        let reader = reader.map_err(|error| ImportError::local("starting threads", error))?;
        let base = match reader.open(self.folder, At::Latest).await {
            Err(Error::NotATable { .. }) if mode == Mode::Overwrite => {
                preparation.start_from(self.name, NO_TABLE.to_owned())?;
                return Box::pin(self.create(preparation)).await;
            }
            opened => opened.map_err(unreadable)?,
        };
        preparation.start_from(self.name, version_of(&base))?;
        let (metadata, mut changes) = match mode {
            Mode::Describe => {
                return Box::pin(self.set_descriptions(&reader, &base, preparation)).await;
            }
            Mode::Undo => Box::pin(self.plan_undo(&reader, &base, &mut preparation)).await?,
            _ => {
                let target = self.target(&base)?;
                let read = self.rows_of(&reader, &base, target.columns.clone());
                preparation.set_table(target, read)?;
                (base.metadata.clone(), Vec::new())
            }
        };
        let is_overwrite = preparation.replaces_files();
        let is_exclusive = preparation.is_exclusive();
        if mode == Mode::Convert && !is_overwrite {
            return Ok(preparation.without_rows());
        }
        self.describe(&base, metadata.clone(), &mut preparation)?;
        let source = of_newest_files(&*self.store, &reader, &base).await;
        let mut source = source.map_err(unreadable)?;
        let bucket = &self.folder.bucket;
        if is_overwrite {
            // The entry repeats the partition values of all files.
            source.merge(of_log(&*self.store, &base).await.map_err(unreadable)?);
        }
        let key = self.folder.key(&commit_path(base.version + 1));
        self.store.check_write(bucket, &key, &source).await?;
        let is_dry = preparation.is_dry;
        let reporter = Arc::clone(&preparation.reporter);
        let prepared = prepare(preparation).await?;
        source.merge(prepared.encryption.clone());
        self.store.check_write(bucket, &key, &source).await?;
        if is_dry {
            return Ok(prepared.summary(None));
        }
        let mut metadata = log::extended(&metadata, &base.protocol, &prepared.columns)?;
        metadata.configuration.extend(prepared.properties.clone());
        log::record_conversions(&base.metadata, &mut metadata);
        let spec = spec_of(self.name, &metadata)?;
        let progress = reporter.start(Phase::Uploading, size_of(&prepared.files));
        let added = self.upload_files(&spec, &prepared.files, &source, &*progress).await?;
        let imported = self.imported(&added, mode == Mode::Overwrite);
        let metadata = (metadata != base.metadata).then(|| log::action(&metadata));
        let operation = match mode {
            Mode::Convert => Operation::Correct { name: "CHANGE COLUMN", is_overwrite, metadata },
            Mode::Undo => Operation::Correct { name: "RESTORE", is_overwrite, metadata },
            _ => Operation::Write { is_overwrite, metadata },
        };
        let mut committer = Committer::new(&*self.store, &*self.clock, &reader, &base);
        (committer.source, committer.is_exclusive) = (source, is_exclusive);
        changes.push(Change::adding(added));
        self.commit(committer, &operation, changes).await?;
        Ok(prepared.summary(Some(imported)))
    }

    async fn commit(
        &self,
        mut committer: Committer<'_>,
        operation: &Operation,
        changes: Vec<Change>,
    ) -> Result<(), ImportError> {
        match committer.commit(operation, changes).await {
            Err(CommitError::Conflict(_)) if committer.is_exclusive => {
                Err(ImportError::Stale { table: self.name.to_owned() })
            }
            done => done.map(drop).map_err(|error| self.explain(error)),
        }
    }

    fn target(&self, table: &TableSnapshot) -> Result<Target, ImportError> {
        table::target(table).map_err(|why| ImportError::unsupported(self.name, &why))
    }

    /// Checks that the import keeps the rules of the table, and tells the preparation about it.
    fn describe(
        &self,
        base: &TableSnapshot,
        metadata: TableMetadata,
        preparation: &mut Preparation,
    ) -> Result<(), ImportError> {
        let name = self.name.to_owned();
        let removes_files = preparation.replaces_files() || preparation.mode == Mode::Undo;
        if removes_files && base.is_on("delta.appendOnly") {
            return Err(ImportError::AppendOnly { table: name });
        }
        spec_of(&name, &base.metadata)?;
        let terms = base
            .metadata
            .partition_columns
            .iter()
            .map(|column| Term { column: column.clone(), transform: Transform::Identity });
        preparation.partition_by.check_same(&PartitionBy(terms.collect()))?;
        preparation.properties.clone_from(&base.metadata.configuration);
        let protocol = base.protocol.clone();
        preparation.spec_for = Some(Box::new(move |columns| {
            spec_of(&name, &log::extended(&metadata, &protocol, columns)?)
        }));
        Ok(())
    }

    fn explain(&self, error: CommitError) -> ImportError {
        match error {
            CommitError::Table(error) => unreadable(error),
            CommitError::Conflict(reason) => ImportError::conflict(self.name, &reason),
            CommitError::Unsupported(reason) => ImportError::unsupported(self.name, reason),
            CommitError::Unknown { version, cause } => ImportError::OutcomeUnknown {
                message: format!(
                    "it is not known whether version {version} of the table was committed: {cause}"
                ),
                remedy: format!(
                    "run the command again only if s3://{}/{} is missing or was written by another writer",
                    self.folder.bucket,
                    self.folder.key(&commit_path(version))
                ),
            },
        }
    }

    fn imported(&self, added: &[AddFile], is_overwrite: bool) -> Imported {
        Imported {
            is_overwrite,
            n_files: added.len(),
            n_bytes: added.iter().map(|file| file.size).sum(),
            location: format!("s3://{}/{}", self.folder.bucket, self.folder.prefix),
        }
    }

    async fn upload_files(
        &self,
        spec: &WriteSpec,
        files: &[DataFile],
        source: &SourceEncryption,
        progress: &dyn Progress,
    ) -> Result<Vec<AddFile>, ImportError> {
        let mut added = Vec::with_capacity(files.len());
        for files in files.chunks(FILES_AT_ONCE) {
            let mut contents = Vec::with_capacity(files.len());
            for file in files {
                let content = ids::content(file, None)?;
                let name = data_file_name(format!("part-{:05}-{}", added.len(), new_id()));
                let name = spec.path_in(&self.folder.prefix, &file.partition.folder, &name);
                let key = self.folder.key(&name);
                added.push(AddFile {
                    // Paths in the log are URL-encoded, and folder names have no other reserved character.
                    path: name.replace('%', "%25"),
                    size: content.size(),
                    partition_values: file.partition.values.clone(),
                    stats: spec.delta_stats(&file.stats),
                });
                contents.push((content, key));
            }
            let progress = |bytes| progress.add(bytes);
            self.store.upload(&self.folder.bucket, &contents, source, &progress).await?;
        }
        Ok(added)
    }
}
