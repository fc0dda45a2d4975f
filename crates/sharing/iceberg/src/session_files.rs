//! Decides which files the credentials of a recipient open, and generates those that are not stored.

use crate::chain::SnapshotChain;
use crate::client::{pinned_snapshot, pinned_version};
use crate::current::{ManifestCopies, ServedSnapshot, folder_of, refusing_list, schema_in, site};
use crate::delta::{Audience, DeltaTable, generated_version, unreadable};
use crate::delta_version::DeltaSource;
use crate::endpoint::Endpoint;
use crate::errors::{class_of, explain, no_such_file};
use crate::forms::{FileForms, SourceVersion};
use crate::opened::{Basis, Credentials, FileSets, OpenedFiles};
use crate::replacements::{Replacements, etag_of, replacement_name};
use crate::{entries, history_files, metadata_file, published, restricted, streams};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Kind, Loaded, Location, Warehouse};
use lakeport_catalog::protocol::if_readable;
use lakeport_gateway::{
    CurrentFiles, GeneratedFile, Grant, is_generated_metadata, is_served_from_copies,
};
use lakeport_iceberg_format::{Snapshot, TableMetadata};
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_object::BucketHandle;
use lakeport_proto::control::EntryRow;
use lakeport_sharing_history::{Reader, granted_at, has_snapshot_chain};
use lakeport_sharing_pipeline::Granted;
use lakeport_sharing_policy::delta_table_ref;
use lakeport_table_read::{At, Error as TableError, IcebergState, StoreError};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::{Arc, Weak};

/// How many recent snapshots older credentials also open, because an engine may reload the table
/// and keep its credentials.
const RECENT_SNAPSHOTS: usize = 4;

/// Returns the snapshots that credentials for the snapshot `pin` may read: that one, the current
/// one, and a few between.
fn snapshots_since(table: &TableMetadata, pin: i64) -> Vec<i64> {
    let log = table.snapshot_log();
    let since = log.iter().rposition(|entry| entry.snapshot_id == pin);
    let since = since.map_or(&[][..], |at| &log[at..]);
    let recent = since.iter().rev().take(RECENT_SNAPSHOTS);
    let ids = since.first().into_iter().chain(recent).map(|entry| entry.snapshot_id);
    ids.chain(table.current_snapshot_id()).collect()
}

/// Every key that the gateway admits for a Delta table: manifests, and the names that the store has made for their entries.
struct AllVersions;

impl OpenedFiles for AllVersions {
    fn has_file(&self, _: &str) -> bool {
        true
    }
}

/// The manifests that are generated in memory for these versions of a Delta table.
struct GeneratedManifests(Vec<u64>);

impl OpenedFiles for GeneratedManifests {
    fn has_file(&self, key: &str) -> bool {
        generated_version(key).is_some_and(|version| self.0.contains(&version))
    }
}

/// A request with the credentials for an unrestricted table.
struct Session<'a> {
    api: &'a Endpoint,
    view: &'a ControlView,
    grant: &'a Grant,
    forms: FileForms,
}

/// The latest metadata of an Iceberg table, and its place in the store.
struct IcebergTable {
    loaded: Arc<Loaded<TableMetadata>>,
    /// The published version, if its share holds commits back.
    published: Option<IcebergState>,
    bucket: BucketHandle,
    location: Location,
}

impl<'a> Session<'a> {
    fn new(
        api: &'a Endpoint,
        view: &'a ControlView,
        grant: &'a Grant,
        table: &SharedTable,
    ) -> Self {
        Self { api, view, grant, forms: FileForms::of_grant(&api.listings, grant, table) }
    }

    fn delta_table(&self) -> Option<DeltaTable> {
        DeltaTable::of(&self.forms.table.source, Audience::Recipients)
    }

    async fn iceberg_table(&self) -> Result<IcebergTable, Error> {
        let shared = &self.forms.table;
        let (warehouse, row) = self.view.entry_for_recipients(shared)?.ok_or_else(no_such_file)?;
        let warehouse = Warehouse::of(warehouse)?;
        let loaded = published::table(self.api, self.view, shared, &warehouse, &row).await?;
        let bucket = self.api.catalog.bucket(&warehouse).await?;
        let location = Location::parse(loaded.metadata.location())?;
        let published = published::state(self.api, self.view, shared, At::Latest).await?;
        Ok(IcebergTable { loaded, published, bucket, location })
    }

    async fn chain(&self) -> Result<Option<SnapshotChain>, Error> {
        streams::of_grant(self.api, self.view, self.grant, &self.forms, At::Latest).await
    }

    /// Returns the snapshots of an Iceberg table that the credentials open.
    fn pinned_snapshots<'t>(&self, table: &'t IcebergTable) -> Vec<&'t Snapshot> {
        let metadata = &table.loaded.metadata;
        let pin = pinned_snapshot(metadata, self.grant.commit_order);
        let ids = match &table.published {
            Some(state) => [pin].into_iter().chain(state.snapshot_id).collect(),
            None => snapshots_since(metadata, pin),
        };
        ids.into_iter().filter_map(|id| metadata.snapshot(id)).collect()
    }

    /// Returns the versions of a Delta table that the credentials open.
    fn pinned_versions(&self, source: &DeltaSource<'_>) -> Vec<u64> {
        let pin = pinned_version(self.grant.commit_order);
        let later = (pin + 1..=source.latest.version).rev();
        // Recipients never saw the versions between two published ones.
        let n_later = if self.forms.table.is_held_back() { 1 } else { RECENT_SNAPSHOTS };
        std::iter::once(pin).chain(later.take(n_later)).collect()
    }

    async fn served(
        &self,
        table: &IcebergTable,
        snapshot: &Snapshot,
    ) -> Result<Option<ServedSnapshot>, Error> {
        let site = site(self.api, &table.bucket, &table.location);
        let metadata = &table.loaded.metadata;
        let opened =
            ServedSnapshot::open(self.api, self.view, &self.forms, site, metadata, snapshot);
        Ok(if_readable(Box::pin(opened).await)?.flatten())
    }

    /// Returns `None` if the live log of a Delta table can't be read, although its published version may be.
    async fn basis(&self) -> Option<Basis> {
        let shared = &self.forms.table;
        let mut log = Weak::new();
        if let TableSource::Delta { bucket, location, .. } = &shared.source {
            let live = delta_table_ref(bucket, location, &shared.options);
            log = Arc::downgrade(&self.api.reader.open(&live, At::Latest).await.ok()?);
        }
        Some(Basis { control_index: self.view.index(), log })
    }

    fn recent(&self, basis: Option<&Basis>) -> FileSets {
        let get = |basis: &Basis| self.api.recently_opened.get(Credentials::of(self.grant), basis);
        basis.map(get).unwrap_or_default()
    }

    fn remember(&self, basis: Option<&Basis>, files: Arc<dyn OpenedFiles>) {
        if let Some(basis) = basis {
            self.api.recently_opened.add(Credentials::of(self.grant), basis, files);
        }
    }

    /// Whether the credentials open the stored file or the manifest with this key.
    async fn opens(&self, key: &str) -> Result<bool, Error> {
        let shared = &self.forms.table;
        if shared.has_all_versions() && matches!(shared.source, TableSource::Uniform(_)) {
            let is_named = Box::pin(history_files::contains(self.api, self.view, shared, key));
            if if_readable(is_named.await)? == Some(true) {
                return Ok(true);
            }
        }
        let basis = self.basis().await;
        if self.recent(basis.as_ref()).iter().any(|files| files.has_file(key)) {
            return Ok(true);
        }
        let mut found = if_readable(Box::pin(self.version_files_with(key)).await)?.flatten();
        if found.is_none() {
            found = if_readable(Box::pin(self.chain_files_with(key)).await)?.flatten();
        }
        let Some(files) = found else {
            return Ok(false);
        };
        self.remember(basis.as_ref(), files);
        Ok(true)
    }

    /// Finds the files of a version outside the recipient's chain that has this key, among those that the credentials open.
    async fn version_files_with(&self, key: &str) -> Result<Option<Arc<dyn OpenedFiles>>, Error> {
        let has_all_versions = self.forms.table.has_all_versions();
        if let Some(table) = self.delta_table() {
            let source = DeltaSource::open(self.api, table, &self.forms).await?;
            if has_all_versions {
                return Ok(Some(Arc::new(AllVersions)));
            }
            let versions = self.pinned_versions(&source);
            return match generated_version(key) {
                Some(version) if !versions.contains(&version) => Ok(None),
                Some(_) => Ok(Some(Arc::new(GeneratedManifests(versions)))),
                None => Box::pin(source.naming(self.api, &versions, key)).await,
            };
        }
        if has_all_versions {
            return Ok(None);
        }
        let table = self.iceberg_table().await?;
        for snapshot in self.pinned_snapshots(&table) {
            if let Some(served) = self.served(&table, snapshot).await?
                && served.has_file(key)
            {
                return Ok(Some(Arc::new(served)));
            }
        }
        Ok(None)
    }

    async fn chain_files_with(&self, key: &str) -> Result<Option<Arc<dyn OpenedFiles>>, Error> {
        let Some(chain) = self.chain().await? else {
            return Ok(None);
        };
        let found = chain.files_with(key).await.map_err(explain)?;
        Ok(found.map(|listing| listing as Arc<dyn OpenedFiles>))
    }

    /// Finds the version that has the replacement with this name, among those that the credentials open.
    async fn version_with(&self, name: &str) -> Result<Option<SourceVersion>, Error> {
        if let Some(table) = self.delta_table() {
            let source = DeltaSource::open(self.api, table, &self.forms).await?;
            for number in self.pinned_versions(&source) {
                let Some(snapshot) = if_readable(source.snapshot(self.api, number).await)? else {
                    continue;
                };
                let version = SourceVersion::of_delta(&snapshot);
                let files = self.forms.replacements(&version).await;
                let files = if_readable(files.map_err(|error| unreadable(&error)))?;
                if files.is_some_and(|files| files.path_of(name).is_some()) {
                    return Ok(Some(version));
                }
            }
        } else if !self.forms.table.has_all_versions() {
            let table = self.iceberg_table().await?;
            for snapshot in self.pinned_snapshots(&table) {
                if let Some(served) = self.served(&table, snapshot).await?
                    && let Some(replaced) = served.replaced
                    && replaced.files.path_of(name).is_some()
                {
                    return Ok(Some(replaced.version));
                }
            }
        }
        Ok(None)
    }

    /// Returns the path that downloads a replacement, if the credentials open it. `relists` first
    /// restores the entries that the rewrite cache has lost.
    async fn path_of(&self, name: &str, relists: bool) -> Result<Option<String>, Error> {
        let basis = self.basis().await;
        let recent = self.recent(basis.as_ref().filter(|_| !relists));
        if let Some(path) = recent.iter().find_map(|files| files.replacement(name)) {
            return Ok(Some(path.to_owned()));
        }
        let Some(files) = Box::pin(self.replacements_with(name, relists)).await? else {
            return Ok(None);
        };
        let path = files.path_of(name).map(str::to_owned);
        self.remember(basis.as_ref(), files);
        Ok(path)
    }

    /// Finds the replacements of a version or an append that the credentials open, and that has one with this name.
    async fn replacements_with(
        &self,
        name: &str,
        relists: bool,
    ) -> Result<Option<Arc<Replacements>>, Error> {
        if let Some(version) = Box::pin(self.version_with(name)).await? {
            let forms = &self.forms;
            let files = if relists {
                forms.relist(&version).await
            } else {
                forms.replacements(&version).await
            };
            return files.map(Some).map_err(explain);
        }
        match self.chain().await? {
            Some(chain) => chain.replacements_with(name, relists).await.map_err(explain),
            None => Ok(None),
        }
    }

    /// Serves the splice or the copy with this name.
    async fn replacement(&self, name: &str) -> Result<GeneratedFile, Error> {
        let denied = || Error::new(Kind::Forbidden, "the file is not part of the shared table");
        let etag = etag_of(name).ok_or_else(denied)?;
        let path = self.path_of(name, false).await?.ok_or_else(denied)?;
        let view = self.view;
        let share = self.grant.share_id;
        let recipient = view.token(self.grant.token_id)?.ok_or_else(denied)?.recipient;
        let granted = Granted {
            view: view.clone(),
            share,
            table: self.forms.table.clone(),
            is_for_iceberg: false,
            since: granted_at(view, self.grant).map_err(explain)?,
            chain_of: Some(Reader::find(view, share, recipient).map_err(explain)?.of_streams()),
        };
        let downloads = &self.api.pipeline.downloads;
        let mut file = Box::pin(downloads.download(granted.clone(), &path)).await;
        if let Err(TableError::Store(StoreError::NotFound { .. })) = file {
            let path = self.path_of(name, true).await?.ok_or_else(no_such_file)?;
            file = Box::pin(downloads.download(granted, &path)).await;
        }
        Ok(GeneratedFile::Copy { file: file.map_err(explain)?, etag: etag.to_owned() })
    }

    /// Generates a manifest or a manifest list.
    async fn manifest(&self, key: &str) -> Result<Bytes, Error> {
        let api = self.api;
        if let Some(name) = SnapshotChain::name_in(key) {
            if let Some(rest) = name.strip_prefix(SnapshotChain::REFUSAL) {
                let bucket = self.forms.table.source.bucket();
                return refusing_list(bucket, key, rest).ok_or_else(no_such_file);
            }
            return self.chain().await?.ok_or_else(no_such_file)?.file(name).await.map_err(explain);
        }
        if let Some(table) = self.delta_table() {
            let number = generated_version(key).ok_or_else(no_such_file)?;
            let source = DeltaSource::open(api, table, &self.forms).await?;
            let conversion = source.version(api, number).await?.conversion(api).await?;
            return conversion.file(key).ok_or_else(no_such_file);
        }
        Box::pin(self.manifest_copy(key)).await
    }

    /// Returns a copy of an Iceberg table's manifests, or their list.
    async fn manifest_copy(&self, key: &str) -> Result<Bytes, Error> {
        let Self { api, view, .. } = *self;
        let found = self.iceberg_table().await?;
        let source = self.pinned_snapshots(&found).into_iter().find_map(|snapshot| {
            let list = snapshot.manifest_list()?;
            let own = folder_of(&found.location, list).ok()?;
            key.starts_with(own.key()).then_some((snapshot, list))
        });
        let (snapshot, list) = source.ok_or_else(no_such_file)?;
        // A manifest's header has a schema, which must not be an unpublished one.
        let last_schema = found.published.as_ref().map_or(i32::MAX, |state| state.schema_id);
        let last_schema = last_schema.max(snapshot.schema_id.unwrap_or(0));
        let schema_id = schema_in(key).filter(|id| *id <= last_schema).ok_or_else(no_such_file)?;
        let served = &self.served(&found, snapshot).await?.ok_or_else(no_such_file)?;
        let site = site(api, &found.bucket, &found.location);
        let table = &found.loaded.metadata;
        let copies = ManifestCopies { api, view, site, table, schema_id, snapshot, list, served };
        Box::pin(copies.generate(key)).await
    }
}

#[async_trait]
impl CurrentFiles for Endpoint {
    async fn contains(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        key: &str,
    ) -> Option<bool> {
        // No object is read for these keys. They are verified when their files are generated.
        if let Some(name) = SnapshotChain::name_in(key) {
            return Some(
                name.starts_with(SnapshotChain::REFUSAL) || has_snapshot_chain(view, table),
            );
        }
        if replacement_name(key).is_some() {
            return Some(true);
        }
        let session = Session::new(self, view, grant, table);
        session.opens(key).await.ok()
    }

    async fn generate(
        &self,
        view: &ControlView,
        grant: &Grant,
        table: &SharedTable,
        key: &str,
        user_agent: &str,
    ) -> Result<GeneratedFile, ErrorClass> {
        if is_served_from_copies(table, key) {
            let found = restricted::file(self, view, grant, table, key).await.map_err(|error| {
                tracing::warn!(%error, "a file of a restricted table can't be served");
                match error.class() {
                    ErrorClass::InvalidInput => ErrorClass::NotFound,
                    class => class,
                }
            });
            return found?.ok_or(ErrorClass::Forbidden);
        }
        let session = Session::new(self, view, grant, table);
        let bytes = if is_generated_metadata(key) {
            let json =
                Box::pin(metadata_file::generate(self, view, grant, &session.forms, key)).await;
            if json
                .as_ref()
                .is_ok_and(|json| metadata_file::is_misread(&session.forms, json, user_agent))
            {
                return Err(ErrorClass::InvalidInput);
            }
            json
        } else if let Some(name) = replacement_name(key) {
            return Box::pin(session.replacement(name)).await.map_err(|error| class_of(&error));
        } else {
            Box::pin(session.manifest(key)).await
        };
        let bytes = bytes.and_then(|bytes| self.generated.response(bytes));
        bytes.map(GeneratedFile::Metadata).map_err(|error| class_of(&error))
    }

    async fn generate_for_entry(
        &self,
        view: &ControlView,
        warehouse: &str,
        entry: &EntryRow,
        key: &str,
        user_agent: &str,
    ) -> Result<GeneratedFile, ErrorClass> {
        Box::pin(entries::generate(self, view, warehouse, entry, key, user_agent)).await
    }
}
