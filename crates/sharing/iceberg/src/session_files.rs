//! Decides which files the credentials of a recipient open, and generates those that are not stored.

use crate::chain::SnapshotChain;
use crate::client::{pinned_snapshot, pinned_version};
use crate::current::{
    ManifestCopies, Origin, ServedSnapshot, folder_of, refusing_list, served, site,
};
use crate::delta::{DeltaTable, generated_version, unreadable};
use crate::delta_version::DeltaSource;
use crate::endpoint::Endpoint;
use crate::errors::{explain, no_such_file};
use crate::forms::{FileForms, SourceVersion};
use crate::replacements::replacement_name;
use crate::{history_files, metadata_file, published, restricted, streams};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Kind, Loaded, Location, Warehouse};
use lakeport_catalog::protocol::{if_readable, name_of};
use lakeport_fair_queue::Party;
use lakeport_gateway::{
    CurrentFiles, GeneratedFile, Grant, is_generated_metadata, is_served_from_copies,
    split_generated,
};
use lakeport_iceberg_format::{Snapshot, TableMetadata};
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_object::BucketHandle;
use lakeport_sharing_history::{Reader, granted_at, has_snapshot_chain};
use lakeport_sharing_pipeline::Granted;
use lakeport_table_read::{At, Error as TableError, StoreError};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Arc;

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
        match &self.forms.table.source {
            TableSource::Delta { bucket, location } => {
                Some(DeltaTable { bucket: bucket.clone(), location: location.clone() })
            }
            TableSource::Uniform(_) => None,
        }
    }

    async fn iceberg_table(&self) -> Result<IcebergTable, Error> {
        let shared = &self.forms.table;
        let (warehouse, row) = self.view.entry_for_recipients(shared)?.ok_or_else(no_such_file)?;
        let warehouse = Warehouse::of(warehouse)?;
        let loaded = published::table(self.api, self.view, shared, &warehouse, &row).await?;
        let bucket = self.api.catalog.bucket(&warehouse).await?;
        let location = Location::parse(loaded.metadata.location())?;
        Ok(IcebergTable { loaded, bucket, location })
    }

    async fn chain(&self) -> Result<Option<SnapshotChain>, Error> {
        streams::of_grant(self.api, self.view, self.grant, &self.forms, At::Latest).await
    }

    /// Returns the ids of the snapshots of an Iceberg table that the credentials open.
    async fn pinned_snapshots(&self, table: &TableMetadata) -> Result<Vec<i64>, Error> {
        let pin = pinned_snapshot(table, self.grant.commit_order);
        Ok(match published::state(self.api, self.view, &self.forms.table, At::Latest).await? {
            Some(state) => [pin].into_iter().chain(state.snapshot_id).collect(),
            None => snapshots_since(table, pin),
        })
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

    /// Whether a shared snapshot outside the recipient's chain names this key.
    async fn is_named(&self, key: &str) -> Result<bool, Error> {
        if let Some(table) = self.delta_table() {
            return Box::pin(self.is_named_by_delta(table, key)).await;
        }
        if self.forms.table.has_all_versions() {
            return Box::pin(history_files::contains(self.api, self.view, &self.forms.table, key))
                .await;
        }
        let table = self.iceberg_table().await?;
        let metadata = &table.loaded.metadata;
        // A generated copy is allowed like the stored one.
        let stored = split_generated(key)
            .and_then(|(folder, rest)| Some(format!("{folder}/{}", rest.split_once('/')?.1)));
        let key = stored.as_deref().unwrap_or(key);
        for id in self.pinned_snapshots(metadata).await? {
            if let Some(snapshot) = metadata.snapshot(id)
                && self.served(&table, snapshot).await?.is_some_and(|served| served.has_file(key))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn is_named_by_delta(&self, table: DeltaTable, key: &str) -> Result<bool, Error> {
        let api = self.api;
        let source = DeltaSource::open(api, table.clone(), &self.forms).await?;
        // The gateway admits only manifests, and names that the store has made for their entries.
        if self.forms.table.has_all_versions() {
            return Ok(true);
        }
        let versions = self.pinned_versions(&source);
        if let Some(generated) = generated_version(key) {
            return Ok(versions.contains(&generated));
        }
        let bucket = table.handle(&api.catalog).await?;
        let location = table.converted_folder()?;
        let mut unwritten = Vec::new();
        for number in versions {
            let Some(version) = if_readable(source.version(api, number).await)? else {
                continue;
            };
            let record = version.stored_record(api, &bucket).await.ok().flatten();
            let Some(list) = record.as_ref().and_then(|record| record.manifest_list()) else {
                unwritten.push(version);
                continue;
            };
            let served = served(api, site(api, &bucket, &location), list, Origin::Converted).await;
            if if_readable(served)?.is_some_and(|served| served.contains(name_of(key))) {
                return Ok(true);
            }
        }
        // Any node may have converted these versions in memory, without storing anything.
        for version in unwritten.iter().filter(|_| key.ends_with(".parquet")) {
            let conversion = if_readable(version.conversion(api).await)?;
            if conversion.is_some_and(|conversion| conversion.has_data_file(key)) {
                return Ok(true);
            }
        }
        Ok(false)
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
            let metadata = &table.loaded.metadata;
            for id in self.pinned_snapshots(metadata).await? {
                if let Some(snapshot) = metadata.snapshot(id)
                    && let Some(served) = self.served(&table, snapshot).await?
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
        if let Some(version) = Box::pin(self.version_with(name)).await? {
            let forms = &self.forms;
            let files = if relists {
                forms.relist(&version).await
            } else {
                forms.replacements(&version).await
            };
            return Ok(files.map_err(explain)?.path_of(name).map(str::to_owned));
        }
        match self.chain().await? {
            Some(chain) => chain.replacement(name, relists).await.map_err(explain),
            None => Ok(None),
        }
    }

    /// Serves the splice or the copy with this name.
    async fn replacement(&self, name: &str) -> Result<GeneratedFile, Error> {
        let denied = || Error::new(Kind::Forbidden, "the file is not part of the shared table");
        let (_, etag) = name
            .strip_suffix(".parquet")
            .and_then(|name| name.split_once('-'))
            .ok_or_else(denied)?;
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
        let found = self.iceberg_table().await?;
        let table = &found.loaded.metadata;
        let (folder, _) = split_generated(key).ok_or_else(no_such_file)?;
        let source = table.snapshots().iter().find_map(|snapshot| {
            let list = snapshot.manifest_list()?;
            let own = folder_of(&found.location, list).ok()?;
            folder.starts_with(own.key()).then_some((snapshot, list))
        });
        let (snapshot, list) = source.ok_or_else(no_such_file)?;
        let served = &self.served(&found, snapshot).await?.ok_or_else(no_such_file)?;
        let site = site(api, &found.bucket, &found.location);
        let _permit = api.conversions.acquire(&Party::current(), 1).await;
        Ok(ManifestCopies { site, table, snapshot, list, served }.generate(key).await?.into())
    }
}

fn class_of(error: &Error) -> ErrorClass {
    match error.kind {
        Kind::NotNow | Kind::Internal => ErrorClass::Unavailable,
        Kind::Forbidden => ErrorClass::Forbidden,
        _ => ErrorClass::NotFound,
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
        if if_readable(Box::pin(session.is_named(key)).await).ok()? == Some(true) {
            return Some(true);
        }
        let is_in_chain = async {
            match session.chain().await? {
                Some(chain) => chain.has_file(key).await.map_err(explain),
                None => Ok(false),
            }
        };
        Some(if_readable(is_in_chain.await).ok()? == Some(true))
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
}
