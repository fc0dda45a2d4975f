//! Uploads data files and commits them to the `main` branch as one snapshot.
//!
//! An overwrite removes the data and delete files of the snapshot that it follows, whoever wrote them.

use super::super::ids::{FILES_AT_ONCE, content};
use super::super::prepare::{Preparation, Prepared};
use super::super::{CatalogClient, ImportError, Imported, Phase, Reporter, RequestError};
use super::super::{Properties, new_id};
use super::layout::{Evolution, partitioning};
use super::{Metadata, Table};
use lakeport_env::{Clock, SystemRandom};
use lakeport_iceberg_format::{
    FileError, ListedManifest, ManifestFile, ManifestReader, NewDataFile, TableMetadata,
};
use lakeport_table_read::TableStore;
use lakeport_table_read::low_level::split_uri;
use lakeport_table_write::{COMMIT_TRIES, back_off};
use lakeport_table_write::{FileIo, Folder, SnapshotBuilder, SnapshotError, SnapshotOperation};
use lakeport_table_write::{
    OVERWRITE_FILES_MAX, StagedSnapshot, WriteSpec, current_manifests, data_file_name,
};
use lakeport_types::TimestampMs;
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// The key that marks an import in its snapshot's summary. Its value is the id of the schema before
/// the import, or one of the two words below.
pub(super) const IMPORT_MARK: &str = "lakeport.import";
pub(super) const CREATED: &str = "create";
pub(super) const UNDONE: &str = "undo";

pub(super) struct Append<'a> {
    catalog: &'a dyn CatalogClient,
    store: Arc<dyn TableStore>,
    clock: Arc<dyn Clock>,
    io: FileIo,
    name: &'a str,
    /// The table when the files were checked against it.
    base: &'a Metadata,
    table: TableMetadata,
    is_overwrite: bool,
    /// Whether any commit of another writer is a conflict.
    pub(super) is_exclusive: bool,
    /// If the commit undoes the current snapshot, the schema before that.
    pub(super) restored: Option<Value>,
    /// When the table was created, if this command did that.
    created_at: Option<Instant>,
}

pub(super) fn parse(metadata: &Value) -> Result<TableMetadata, ImportError> {
    let table = TableMetadata::parse(metadata.to_string().as_bytes());
    table.map_err(|_| invalid(metadata["location"].as_str().unwrap_or_default()))
}

pub(super) fn invalid(location: &str) -> ImportError {
    let location = location.to_owned();
    ImportError::InvalidMetadata { location }
}

/// Whether files that were written for `base` fit `table`.
fn has_same_layout(base: &TableMetadata, table: &TableMetadata) -> bool {
    base.uuid() == table.uuid()
        && base.location() == table.location()
        && base.format_version() == table.format_version()
        && base.current_schema().id() == table.current_schema().id()
        && base.last_column_id() == table.last_column_id()
        && base.default_partition_spec().id() == table.default_partition_spec().id()
}

fn spec_of(name: &str, table: &TableMetadata) -> Result<WriteSpec, ImportError> {
    WriteSpec::iceberg(table).map_err(|why| ImportError::unsupported(name, &why.to_string()))
}

fn partition_type(name: &str, table: &TableMetadata) -> Result<String, ImportError> {
    let found = spec_of(name, table)?.partition_type();
    found.map_err(|why| ImportError::unsupported(name, &why.to_string()))
}

fn evolved(
    name: &str,
    table: &TableMetadata,
    by: &Evolution,
) -> Result<TableMetadata, ImportError> {
    by.apply(table).map_err(|why| ImportError::unsupported(name, &why))
}

/// The URI of the first live file of a manifest.
fn first_file(manifest: &ManifestFile, bytes: &[u8]) -> Result<Option<String>, FileError> {
    let mut reader = ManifestReader::open(bytes, manifest)?;
    while let Some(entry) = reader.next_entry()? {
        if entry.is_live() {
            return Ok(Some(entry.file.path.to_owned()));
        }
    }
    Ok(None)
}

impl<'a> Append<'a> {
    pub(super) fn new(
        table: &Table<'a>,
        base: &'a Metadata,
        is_overwrite: bool,
    ) -> Result<Self, ImportError> {
        let parsed = parse(&base.0)?;
        partition_type(table.name, &parsed)?;
        Ok(Self {
            catalog: table.catalog,
            store: Arc::clone(&table.store),
            clock: Arc::clone(&table.clock),
            io: FileIo::new(Arc::clone(&table.store)),
            name: table.name,
            base,
            table: parsed,
            is_exclusive: false,
            restored: None,
            is_overwrite,
            created_at: None,
        })
    }

    pub(super) fn for_new_table(self) -> Self {
        Self { created_at: Some(Instant::now()), ..self }
    }

    /// Tells the preparation how the table's files are written.
    pub(super) fn describe(&self, preparation: &mut Preparation) -> Result<(), ImportError> {
        let own = partitioning(&self.table, self.base);
        preparation.partition_by.check_same(&own)?;
        preparation.properties.clone_from(self.table.properties());
        let name = self.name.to_owned();
        let table = self.table.clone();
        let schema = self.base.schema().clone();
        let restored = self.restored.clone();
        preparation.spec_for = Some(Box::new(move |columns| {
            let evolution = match restored.clone() {
                Some(restored) => Evolution::to(&table, &schema, restored, &Properties::new()),
                None => Evolution::new(&table, &schema, columns, &Properties::new()),
            };
            spec_of(&name, &evolved(&name, &table, &evolution)?)
        }));
        Ok(())
    }

    /// Makes the new files take the encryption of the manifest list, the newest manifest and one of its data files. An
    /// overwrite copies the entries of all manifests, and inherits from them too.
    pub(super) async fn inherit_encryption(&self) -> Result<(), ImportError> {
        let inherit = async {
            let list = current_manifests(&self.table, &self.io).await?;
            if self.is_overwrite {
                let all: Vec<&str> = list.iter().map(|l| l.manifest.path.as_str()).collect();
                self.io.inherit(&all).await?;
            }
            let data = list.iter().filter(|listed| !listed.manifest.has_deletes);
            if let Some(newest) = data.max_by_key(|listed| listed.manifest.sequence_number) {
                let bytes = self.io.read(&newest.manifest.path).await?;
                if let Some(uri) = first_file(&newest.manifest, &bytes)? {
                    self.io.inherit(&[uri.as_str()]).await?;
                }
            }
            Ok::<(), SnapshotError>(())
        };
        inherit.await.map_err(|error| self.explain(error))?;
        let url = self.folder(Folder::Data)?;
        let (bucket, folder) = split_uri(&url).ok_or_else(|| invalid(&url))?;
        let key = format!("{folder}/");
        let source = self.io.source();
        Ok(self.store.check_write(bucket, &key, &source).await?)
    }

    pub(super) async fn run(
        &self,
        prepared: &Prepared,
        reporter: &dyn Reporter,
    ) -> Result<Imported, ImportError> {
        let Prepared { files, columns, properties, .. } = prepared;
        let evolution = match self.restored.clone() {
            Some(restored) => Evolution::to(&self.table, self.base.schema(), restored, properties),
            None => Evolution::new(&self.table, self.base.schema(), columns, properties),
        };
        let spec = spec_of(self.name, &evolved(self.name, &self.table, &evolution)?)?;
        self.io.add_source(prepared.encryption.clone());
        let progress = reporter.start(Phase::Uploading, files.iter().map(|file| file.size).sum());
        let url = self.folder(Folder::Data)?;
        let (bucket, folder) = split_uri(&url).ok_or_else(|| invalid(&url))?;
        let mut new = Vec::with_capacity(files.len());
        for files in files.chunks(FILES_AT_ONCE) {
            let mut contents = Vec::with_capacity(files.len());
            for file in files {
                let content = content(file, Some(&evolution.fields))?;
                let name = data_file_name(new_id());
                let name = spec.path_in(&url, &file.partition.folder, &name);
                let uri = format!("{url}/{name}");
                let size = content.size();
                let entry = spec.iceberg_entry(uri, size, &file.stats);
                new.push((entry, file.partition.tuple.clone()));
                contents.push((content, format!("{folder}/{name}")));
            }
            let progress = |bytes| progress.add(bytes);
            let source = self.io.source();
            self.store.upload(bucket, &contents, &source, &progress).await?;
        }
        self.commit(&new, &evolution).await?;
        let (_, location) = self.table.location().split_once("://").unwrap_or_default();
        Ok(Imported {
            is_overwrite: self.is_overwrite,
            n_files: new.len(),
            n_bytes: new.iter().map(|(file, _)| file.size.unsigned_abs()).sum(),
            location: format!("s3://{location}"),
        })
    }

    fn folder(&self, folder: Folder) -> Result<String, ImportError> {
        let url = folder.url(&self.table);
        url.ok_or_else(|| invalid(self.table.location()))
    }

    /// Stores the manifests that add files of the default spec, each with its partition. For an overwrite they also remove
    /// all files of `current`, and to undo an append those that it added.
    async fn stage(
        &self,
        table: &TableMetadata,
        files: &[(NewDataFile, Vec<u8>)],
        current: &[ListedManifest],
    ) -> Result<StagedSnapshot, ImportError> {
        let counts = current.iter().filter_map(|listed| listed.counts.as_ref());
        let counts = counts.flat_map(|counts| [counts.files[0], counts.files[1]]);
        let n_live = counts.map(i64::unsigned_abs).fold(0, u64::saturating_add);
        if self.is_overwrite && n_live > OVERWRITE_FILES_MAX as u64 {
            let why = "it has too many files for one overwrite; compact it first";
            return Err(ImportError::unsupported(self.name, why));
        }
        let folder = self.folder(Folder::Metadata)?;
        let partition_type = partition_type(self.name, table)?;
        let stage = async {
            let mut builder = SnapshotBuilder::new(table, folder, Arc::new(SystemRandom));
            let spec_id = table.default_partition_spec().id();
            builder.append(spec_id, &partition_type, files)?;
            if !self.is_overwrite && self.restored.is_none() {
                return builder.finish(SnapshotOperation::Append, &self.io).await;
            }
            // The manifests that an import adds have only its own files.
            let is_last = |listed: &ListedManifest| {
                listed.manifest.added_snapshot_id == self.table.current_snapshot_id()
            };
            for listed in current.iter().filter(|listed| self.is_overwrite || is_last(listed)) {
                let bytes = self.io.read(&listed.manifest.path).await?;
                builder.remove(listed, &bytes, &|_| true)?;
            }
            let operation = if self.is_overwrite {
                SnapshotOperation::Overwrite
            } else {
                SnapshotOperation::Delete
            };
            builder.finish(operation, &self.io).await
        };
        Box::pin(stage).await.map_err(|error| self.explain(error))
    }

    async fn commit(
        &self,
        files: &[(NewDataFile, Vec<u8>)],
        evolution: &Evolution,
    ) -> Result<(), ImportError> {
        let io = &self.io;
        let mut table = self.table.clone();
        let mut earlier: Option<StagedSnapshot> = None;
        for n_tries in 0..COMMIT_TRIES {
            let after = evolved(self.name, &table, evolution)?;
            let current = current_manifests(&table, io).await;
            let current = current.map_err(|error| self.explain(error))?;
            // An overwrite must remove the files of the winner too.
            let staged = match earlier.take().filter(|_| !self.is_overwrite) {
                Some(staged) => staged,
                None => self.stage(&after, files, &current).await?,
            };
            let commit = staged.apply(&table, current, self.now(), io).await;
            let mut request = commit.map_err(|error| self.explain(error))?.request;
            let snapshot = &mut request["updates"][0]["snapshot"];
            snapshot["schema-id"] = after.current_schema().id().into();
            snapshot["summary"][IMPORT_MARK] = self.mark().into();
            evolution.add_to(&mut request, &table);
            let Err(error) = self.catalog.commit(&request).await else {
                return Ok(());
            };
            let is_conflict = error.code == "CommitFailedException";
            if error.is_rejected() && !is_conflict {
                return Err(error.into());
            }
            back_off(n_tries).await;
            // The table decides: the response may be lost, or a proxy may have sent the request twice.
            let latest = self.catalog.load().await.ok();
            table = match latest.and_then(|latest| parse(&latest).ok()) {
                Some(latest) if latest.snapshot(staged.id()).is_some() => return Ok(()),
                Some(latest) if is_conflict => latest,
                _ => return Err(self.undecided(&staged, error)),
            };
            if self.is_exclusive {
                return Err(ImportError::Stale { table: self.name.to_owned() });
            }
            if !has_same_layout(&self.table, &table) {
                let reason = "its schema, partitioning or location changed during the import";
                return Err(ImportError::conflict(self.name, reason));
            }
            earlier = Some(staged);
        }
        let reason = format!("other writers committed first {COMMIT_TRIES} times");
        Err(ImportError::conflict(self.name, &reason))
    }

    fn mark(&self) -> String {
        match (&self.created_at, &self.restored) {
            (Some(_), _) => CREATED.to_owned(),
            (_, Some(_)) => UNDONE.to_owned(),
            _ => self.table.current_schema().id().to_string(),
        }
    }

    fn explain(&self, error: SnapshotError) -> ImportError {
        match error {
            SnapshotError::Store(error) => error.into(),
            SnapshotError::Manifest(error) => {
                let reason = format!("its manifests cannot be carried over: {error}");
                ImportError::unsupported(self.name, &reason)
            }
        }
    }

    /// A commit that is not in the table yet may still arrive, unless it was certainly never accepted.
    fn undecided(&self, snapshot: &StagedSnapshot, error: RequestError) -> ImportError {
        if error.is_retryable {
            return error.into();
        }
        let message = format!(
            "it is not known whether the rows were committed to table '{}': {error}",
            self.name
        );
        let remedy = format!(
            "run the command again only if `lakeport table show --json` does not list snapshot {}",
            snapshot.id()
        );
        ImportError::OutcomeUnknown { message, remedy }
    }

    /// The server validates a snapshot's time. A table that was just created tells the server's clock.
    fn now(&self) -> TimestampMs {
        let Some(created_at) = self.created_at else {
            return self.clock.wall();
        };
        let since_ms = u64::try_from(created_at.elapsed().as_millis()).unwrap_or_default();
        TimestampMs(self.table.last_updated_ms().unsigned_abs() + since_ms)
    }
}
