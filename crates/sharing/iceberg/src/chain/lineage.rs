//! The chain of an Iceberg table that is served with its own snapshots. Format:
//! `docs/internals/formats/snapshot-chains.md`.
//!
//! A link names the oldest snapshot that a load has shown. The load promises it and all later ones, so
//! they outlive their expiry. A generated base snapshot adds the files that are older.
//!
//! **Invariant:** one of the table's appends always adds the files that its writer gave it.

use super::ancestors::{Commit, Lineage, ancestors_of, is_compaction};
use super::raw_metadata::{RawMetadata, RawSnapshot};
use super::state::{PREFIX, SnapshotChain};
use crate::listings::{KEPT, Listing};
use bytes::Bytes;
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::PROMISE_RENEWALS;
use lakeport_object::ReadView;
use lakeport_proto::control::{ChainLink, PromiseKind, RecordRead};
use lakeport_sharing_files::gone;
use lakeport_sharing_history::from_version;
use lakeport_table_read::low_level::split_uri;
use lakeport_table_read::{At, Error, StoreError};
use lakeport_table_store::CatalogTable;
use serde_json::json;
use std::collections::HashSet;
use std::sync::Arc;

/// The links of one history window. Each that is dropped gives the chain another base.
const LINKS_PER_WINDOW: u64 = 4;
/// New streams renew the promise of the first link. It is dropped after so many windows all the same.
const WINDOWS_MAX: u64 = 2;
/// A recipient that has only scanned gets a new link when so many versions have expired, and keeps the one before it.
/// That is enough for a stream that goes on from the recipient's previous load.
const VERSIONS_PER_SCAN_LINK: u64 = 8;
/// Snapshots whose files are looked up together. A stream usually needs only the last few.
const SNAPSHOTS_PER_LISTING: usize = 32;

impl Lineage {
    pub(super) async fn open(
        chain: &SnapshotChain,
        metadata: Arc<TableMetadata>,
        live: HashSet<i64>,
        version: u64,
    ) -> Result<Self, Error> {
        let table = &chain.table;
        let first = chain.links().first().map_or(0, |link| link.version);
        let read = |found: CatalogTable<'_>| {
            let found = table.rules.catalog(found);
            let rows = found.versions_from(first)?;
            Ok((found.state(At::Version(version))?, found.latest() + 1 - rows.len() as u64, rows))
        };
        let (mut state, first, rows) =
            chain.pipeline.history.versions.in_catalog(&table.source, read).await?;
        // Its ancestors may be retained.
        state.earlier.get_or_insert_default();
        let times = chain.view.publications(table, first.min(version)..=version)?;
        let commit = |version, snapshot_id: Option<i64>, committed_ms| {
            let published_ms =
                Some(times.time_of(version, committed_ms)).filter(|ms| *ms > committed_ms);
            Some(Commit { snapshot_id: snapshot_id?, version, published_ms })
        };
        let commits: Vec<_> = (first..=version)
            .zip(rows)
            .filter_map(|(n, row)| commit(n, row.snapshot_id, row.timestamp_ms.cast_signed()))
            .collect();
        let head = commit(version, state.snapshot_id, state.timestamp);
        // A share that holds commits back shows none from before its first link.
        let linked = chain.links().iter().filter_map(|link| link.snapshot_id);
        let wanted = (!table.has_all_versions()).then(|| linked.collect());
        let mut ancestors =
            head.map_or_else(Vec::new, |head| ancestors_of(&metadata, &commits, head, wanted));
        // A stream would take the new rows of an append that deletes rows, and miss its deletes.
        let line = Vec::from_iter(ancestors.iter().map(|one| &one.snapshot));
        let false_appends = chain.pipeline.reader.false_appends(&state, &metadata, &line).await?;
        for one in ancestors.iter_mut().filter(|one| false_appends.contains(&one.snapshot.id)) {
            one.snapshot = one.snapshot.as_overwrite();
        }
        Ok(Self { metadata, state, ancestors, live })
    }

    /// An expired snapshot can be promised again after its files were released.
    async fn is_lost(&self, chain: &SnapshotChain, link: &ChainLink) -> Result<bool, Error> {
        let snapshot = self.position(link).map(|at| &self.ancestors[at].snapshot);
        let expired = snapshot.filter(|snapshot| !self.live.contains(&snapshot.id));
        let Some((bucket, key)) = expired.and_then(|one| split_uri(one.manifest_list()?)) else {
            return Ok(false);
        };
        let store = chain.pipeline.reader.table_store().for_files(ReadView::WITH_RETAINED);
        match store.head(bucket, key).await {
            Err(StoreError::NotFound { .. }) => Ok(true),
            found => Ok(found.map(|_| false)?),
        }
    }

    /// Makes the promise of a load, and returns the links after it.
    pub(super) async fn next_links(&self, chain: &SnapshotChain) -> Result<Vec<ChainLink>, Error> {
        let view = &chain.view;
        let mut links = chain.links().to_vec();
        let now_ms = view.clock().running_time().0.cast_signed();
        let window_ms = view.history_window_ms();
        let is_older = |link: &ChainLink, ms: u64| link.timestamp_ms + ms.cast_signed() < now_ms;
        links.retain(|link| self.position(link).is_some());
        let kept_ms = WINDOWS_MAX * window_ms + window_ms / PROMISE_RENEWALS;
        links.drain(..links.partition_point(|link| is_older(link, kept_ms)).saturating_sub(1));
        while !links.is_empty() && self.is_lost(chain, &links[0]).await? {
            links.remove(0);
        }
        let is_followed = chain.may_be_followed();
        let last = links.last().and_then(|last| self.position(last));
        let mut at = last.unwrap_or_else(|| self.start(chain.table.has_all_versions()));
        if let Some(link) = links.last() {
            // Spark's checkpoint stays before the compactions that end a chain, however long it waits.
            let changed = self.ancestors.iter().rposition(|one| !is_compaction(&one.snapshot));
            let next = at.max(self.first_live().min(changed.unwrap_or(0)));
            let n_versions = self.ancestors[next].commit.version.saturating_sub(link.version);
            if is_older(link, window_ms / LINKS_PER_WINDOW)
                || n_versions > SnapshotChain::VERSIONS_MAX / LINKS_PER_WINDOW
                || !is_followed && n_versions > VERSIONS_PER_SCAN_LINK
            {
                at = next;
            }
        }
        let Some(oldest) = self.ancestors.get(at) else {
            return Ok(links);
        };
        if last != Some(at) {
            links.push(ChainLink {
                version: oldest.commit.version,
                snapshot_id: Some(oldest.snapshot.id),
                timestamp_ms: now_ms,
                ..ChainLink::default()
            });
        }
        if !is_followed {
            links.drain(..links.len().saturating_sub(2));
        }
        let loads_from = links.first().filter(|_| !is_followed).map_or(0, |link| link.version);
        let load = from_version(oldest.first_promised(), PromiseKind::IcebergLoad);
        chain.promise(RecordRead { loads_from, ..load }).await?;
        Ok(links)
    }

    /// Puts the served ancestors into metadata that was rendered with its history.
    pub(super) fn add_to(&self, chain: &SnapshotChain, json: &[u8]) -> serde_json::Result<Bytes> {
        let mut table = RawMetadata::parse(json)?;
        let served = self.served(chain.links(), chain.table.has_all_versions());
        let mut line = Vec::<RawSnapshot<'_>>::new();
        let ids: HashSet<i64> = served.iter().map(|one| one.snapshot.id).collect();
        let mut last_ms = 0;
        for ancestor in served {
            let mut snapshot = ancestor.to_json();
            let own_ms = ancestor.snapshot.timestamp_ms;
            // Of snapshots with the same time, `stream-from-timestamp` would find only the last.
            last_ms = ancestor.commit.published_ms.map_or(own_ms, |ms| ms.max(last_ms + 1));
            snapshot["timestamp-ms"] = last_ms.into();
            if let Some(base) = line.is_empty().then(|| ancestor.base()).flatten() {
                let name = match ancestor.snapshot.summary("total-delete-files") {
                    None | Some("0") => format!("{PREFIX}{}-list-0.avro", base.id),
                    Some(_) => format!("{}{}.avro", SnapshotChain::REFUSAL, base.id),
                };
                let base = SnapshotChain::base_of(&snapshot, base.id, chain.uri(base, &name));
                line.push(RawSnapshot::of(&base)?);
                if ancestor.snapshot.operation() != Some("append") {
                    // The base has its rows already.
                    snapshot["summary"]["operation"] = "replace".into();
                }
            }
            if let Some(parent) = line.last() {
                snapshot["parent-snapshot-id"] = parent.keys.snapshot_id.into();
            }
            line.push(RawSnapshot::of(&snapshot)?);
        }
        // Clients refuse a snapshot beyond the last sequence number, as an undone compaction can be.
        let numbers = line.iter().filter_map(|one| one.keys.sequence_number);
        if let Some(last) = table.integer("last-sequence-number") {
            table.set_integer("last-sequence-number", numbers.fold(last, i64::max))?;
        }
        let has_all = chain.table.has_all_versions();
        let is_other = |id: i64| has_all && self.live.contains(&id) && !ids.contains(&id);
        let all = &mut table.snapshots;
        all.retain(|one| is_other(one.keys.snapshot_id));
        all.extend(line);
        all.sort_by_key(|one| (one.keys.sequence_number, one.keys.timestamp_ms));
        if !has_all {
            table.remove("statistics");
            table.remove("partition-statistics");
        }
        table.to_json()
    }

    /// Generates the manifest list of the base, or one of its manifests.
    pub(super) async fn file(&self, chain: &SnapshotChain, name: &str) -> Result<Bytes, Error> {
        let root = self
            .served(chain.links(), chain.table.has_all_versions())
            .first()
            .ok_or_else(|| gone(name))?;
        let base = root.base().filter(|base| name.starts_with(&format!("{PREFIX}{}-", base.id)));
        let base = base.ok_or_else(|| gone(name))?;
        chain.promise(from_version(root.first_promised(), PromiseKind::Snapshot)).await?;
        chain.record_stream().await;
        chain.generate(&[base], name).await
    }

    /// Finds the files of some served snapshots that include the one with this key.
    pub(super) async fn files_with(
        &self,
        chain: &SnapshotChain,
        key: &str,
    ) -> Result<Option<Arc<Listing>>, Error> {
        for part in self
            .served(chain.links(), chain.table.has_all_versions())
            .chunks(SNAPSHOTS_PER_LISTING)
            .rev()
        {
            let snapshots: Vec<_> = part.iter().map(|one| one.snapshot.clone()).collect();
            let names: Vec<_> = snapshots.iter().map(|s| (s.id, s.manifest_list())).collect();
            let hash = blake3::hash(json!([self.state.location, names]).to_string().as_bytes());
            let reader = Arc::clone(&chain.pipeline.reader);
            let folder = self.state.table_ref()?;
            let list = async move {
                let reachable = reader.files_of_snapshots(folder, snapshots).await?;
                Ok(Listing { reachable, ..Listing::new() })
            };
            let id = std::array::from_fn(|at| hash.as_bytes()[at]);
            let listing = chain.listings.get_or_list(id, false, KEPT, || Box::pin(list)).await?;
            if listing.reachable.contains(key) {
                return Ok(Some(listing));
            }
        }
        Ok(None)
    }
}
