//! Decides which files the credentials of a recipient open, and generates those that are not stored.

use crate::chain::SnapshotChain;
use crate::current::{ManifestCopies, Origin, folder_of, refusing_list, served, site};
use crate::delta::{DeltaTable, generated_version};
use crate::delta_version::DeltaVersion;
use crate::endpoint::Endpoint;
use crate::errors::{explain, no_such_file};
use crate::{metadata_file, published, restricted, streams};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Kind, Location, Site, Warehouse};
use lakeport_catalog::protocol::{if_readable, name_of};
use lakeport_gateway::{
    CurrentFiles, GeneratedFile, Grant, is_generated_metadata, split_generated,
};
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_sharing_history::has_snapshot_chain;
use lakeport_table_read::At;
use lakeport_types::{ErrorClass, HasClass};

/// How many recent snapshots older credentials also open, because an engine may reload the table
/// and keep its credentials.
const RECENT_SNAPSHOTS: usize = 4;

/// Returns the manifest lists that credentials for the snapshot `pin` may read: its own, the current one,
/// and a few between.
fn lists_since(table: &TableMetadata, pin: i64) -> Vec<&str> {
    let log = table.snapshot_log();
    let since = log.iter().rposition(|entry| entry.snapshot_id == pin);
    let since = since.map_or(&[][..], |at| &log[at..]);
    let recent = since.iter().rev().take(RECENT_SNAPSHOTS);
    let ids = since.first().into_iter().chain(recent).map(|entry| entry.snapshot_id);
    let ids = ids.chain(table.current_snapshot_id());
    ids.filter_map(|id| table.snapshot(id)?.manifest_list()).collect()
}

async fn has_file(
    api: &Endpoint,
    site: Site<'_>,
    list: &str,
    origin: Origin,
    key: &str,
) -> Result<bool, Error> {
    let served = if_readable(served(api, site, list, origin).await)?;
    Ok(served.is_some_and(|served| served.files.binary_search(&name_of(key)).is_ok()))
}

impl Endpoint {
    async fn is_current(
        &self,
        view: &ControlView,
        table: &SharedTable,
        pin: u64,
        key: &str,
    ) -> Result<bool, Error> {
        match &table.source {
            TableSource::Uniform(_) => {
                let Some((warehouse, row)) = view.entry_for_recipients(table)? else {
                    return Ok(false);
                };
                let warehouse = Warehouse::of(warehouse)?;
                let loaded = published::table(self, view, table, &warehouse, &row).await?;
                let bucket = self.catalog.bucket(&warehouse).await?;
                let location = Location::parse(loaded.metadata.location())?;
                // A generated copy is allowed like the stored one.
                let stored = split_generated(key).and_then(|(folder, rest)| {
                    Some(format!("{folder}/{}", rest.split_once('/')?.1))
                });
                let key = stored.as_deref().unwrap_or(key);
                let metadata = &loaded.metadata;
                let pin = pin.cast_signed();
                let lists = match published::state(self, view, table, At::Latest).await? {
                    Some(state) => {
                        let ids = [pin].into_iter().chain(state.snapshot_id);
                        ids.filter_map(|id| metadata.snapshot(id)?.manifest_list()).collect()
                    }
                    None => lists_since(metadata, pin),
                };
                for list in lists {
                    if has_file(self, site(self, &bucket, &location), list, Origin::Iceberg, key)
                        .await?
                    {
                        return Ok(true);
                    }
                }
            }
            TableSource::Delta { bucket, location } => {
                let delta = DeltaTable { bucket: bucket.clone(), location: location.clone() };
                let state = DeltaVersion::of(self, &delta, table).await?;
                return Box::pin(self.is_current_of_delta(&delta, &state, pin, key)).await;
            }
        }
        Ok(false)
    }

    async fn is_current_of_delta(
        &self,
        delta: &DeltaTable,
        state: &DeltaVersion,
        pin: u64,
        key: &str,
    ) -> Result<bool, Error> {
        let later = (pin.saturating_add(1)..=state.version()).rev();
        // Recipients never saw the versions between two published ones.
        let n_later = if state.is_held_back { 1 } else { RECENT_SNAPSHOTS };
        let mut versions = std::iter::once(pin).chain(later.take(n_later));
        if let Some(generated) = generated_version(key) {
            return Ok(versions.any(|version| version == generated));
        }
        let bucket = delta.handle(&self.catalog).await?;
        let location = delta.converted_folder()?;
        let mut unwritten = Vec::new();
        for version in versions {
            let Ok(Some(list)) = state.manifest_list(self, &bucket, version).await else {
                unwritten.push(version);
                continue;
            };
            if has_file(self, site(self, &bucket, &location), &list, Origin::Converted, key).await?
            {
                return Ok(true);
            }
        }
        if !key.ends_with(".parquet") {
            return Ok(false);
        }
        // Any node may have converted these versions in memory, without storing anything.
        for version in unwritten {
            let conversion = if_readable(state.conversion(self, version).await)?;
            if conversion.is_some_and(|conversion| conversion.has_data_file(key)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn generated_file(
        &self,
        view: &ControlView,
        grant: &Grant,
        table: &SharedTable,
        key: &str,
    ) -> Result<Bytes, Error> {
        if let Some(name) = SnapshotChain::name_in(key) {
            if let Some(rest) = name.strip_prefix(SnapshotChain::REFUSAL) {
                return refusing_list(table.source.bucket(), key, rest).ok_or_else(no_such_file);
            }
            let chain = streams::of_grant(self, view, grant, table, At::Latest).await?;
            return chain.ok_or_else(no_such_file)?.file(name).await.map_err(explain);
        }
        if let TableSource::Delta { bucket, location } = &table.source {
            let delta = DeltaTable { bucket: bucket.clone(), location: location.clone() };
            let version = generated_version(key).ok_or_else(no_such_file)?;
            let state = DeltaVersion::of(self, &delta, table).await?;
            let conversion = state.conversion(self, version).await?;
            return conversion.file(key).ok_or_else(no_such_file);
        }
        let (warehouse, row) = view.entry_for_recipients(table)?.ok_or_else(no_such_file)?;
        let warehouse = Warehouse::of(warehouse)?;
        let loaded = published::table(self, view, table, &warehouse, &row).await?;
        let table = &loaded.metadata;
        let bucket = self.catalog.bucket(&warehouse).await?;
        let location = Location::parse(table.location())?;
        let (folder, _) = split_generated(key).ok_or_else(no_such_file)?;
        let found = table.snapshots().iter().find_map(|snapshot| {
            let list = snapshot.manifest_list()?;
            (folder_of(&location, list).ok()?.key() == folder).then_some((snapshot, list))
        });
        let (snapshot, list) = found.ok_or_else(no_such_file)?;
        let copies = ManifestCopies { site: site(self, &bucket, &location), table, snapshot, list };
        let permit = self.conversions.acquire().await;
        let _permit = permit.map_err(|_| Error::new(Kind::NotNow, "the node is stopping"))?;
        Ok(copies.generate(key).await?.into())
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
        // No object is read for such a key, and only the recipient's own chain generates it.
        if let Some(name) = SnapshotChain::name_in(key) {
            return Some(
                name.starts_with(SnapshotChain::REFUSAL) || has_snapshot_chain(view, table),
            );
        }
        let is_current = Box::pin(self.is_current(view, table, grant.commit_order, key)).await;
        if if_readable(is_current).ok()? == Some(true) {
            return Some(true);
        }
        let is_in_chain = async {
            match streams::of_grant(self, view, grant, table, At::Latest).await? {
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
        if table.is_filtered() {
            let found = restricted::file(self, view, grant, table, key).await.map_err(|error| {
                tracing::warn!(%error, "a file of a restricted table can't be served");
                match error.class() {
                    ErrorClass::InvalidInput => ErrorClass::NotFound,
                    class => class,
                }
            });
            return found?.ok_or(ErrorClass::Forbidden);
        }
        let bytes = if is_generated_metadata(key) {
            Box::pin(metadata_file::generate(self, view, grant, table, key)).await
        } else {
            Box::pin(self.generated_file(view, grant, table, key)).await
        };
        if is_generated_metadata(key)
            && let Ok(json) = &bytes
            && metadata_file::is_misread(table, json, user_agent)
        {
            return Err(ErrorClass::InvalidInput);
        }
        let bytes = bytes.and_then(|bytes| self.generated.response(bytes));
        bytes.map(GeneratedFile::Metadata).map_err(|error| match error.kind {
            Kind::NotNow | Kind::Internal => ErrorClass::Unavailable,
            _ => ErrorClass::NotFound,
        })
    }
}
