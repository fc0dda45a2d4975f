//! Shortens the snapshot chains of Iceberg recipients before promised files are released, and when one is refused.
//!
//! A new stream starts at the oldest snapshot of its chain, so that snapshot and all later ones must have their files.

use crate::reads::{Reader, Reads};
use crate::retention::locations::{LocationIndex, table_by_id};
use crate::retention::needs::{PromisedFiles, Stored, readable_since};
use crate::versions::Versions;
use lakeport_metadata::control::{ControlView, Promised, SharedTable, TableSource};
use lakeport_object::ReadView;
use lakeport_proto::control::{ChainLink, ReaderRow};
use lakeport_table_read::Error;
use lakeport_types::TimestampMs;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use uuid::Uuid;

const RECIPIENTS_PER_PAGE: usize = 1_000;

/// How many links must be dropped if the versions below `first_intact` lose files.
fn n_lost_links(links: &[ChainLink], first_intact: u64) -> usize {
    let n_earlier = links.partition_point(|link| link.version < first_intact);
    if links.get(n_earlier).is_none_or(|link| link.snapshot_id.is_some()) {
        return n_earlier;
    }
    // A generated link without an operation removed no file that passes the recipient's filters.
    links[..=n_earlier].iter().rposition(|link| !link.operation.is_empty()).unwrap_or(0)
}

/// The first version of a chain that no file was deleted from by this time.
fn first_intact_after(links: &[ChainLink], time: TimestampMs) -> u64 {
    match links.iter().find(|link| link.timestamp_ms > time.0.cast_signed()) {
        Some(later) => later.version,
        // The last generated link is the latest version. A link to the table's own snapshots may have expired.
        None => links.last().map_or(0, |last| last.version + u64::from(last.snapshot_id.is_some())),
    }
}

/// How many generated links are dropped when a file is lost that may have been deleted before this grant.
/// No promise retains files while a grant is revoked.
pub fn n_links_before_grant(links: &[ChainLink], granted: TimestampMs) -> usize {
    if links.first().is_some_and(|first| first.snapshot_id.is_none()) {
        n_lost_links(links, first_intact_after(links, granted))
    } else {
        // A load drops the links to the table's own snapshots once their manifest lists are gone.
        0
    }
}

/// Clients also probe for folders and metadata files that never existed.
fn is_data_file(key: &str) -> bool {
    [".parquet", ".orc", ".avro"].iter().any(|extension| key.ends_with(extension))
        && !["_delta_log/", "/metadata/"].iter().any(|folder| key.contains(folder))
}

/// The recipients of a shared table that have a chain, and the versions of all their links.
fn chains_of(
    view: &ControlView,
    share: Uuid,
    table: &SharedTable,
) -> Result<(Vec<Reader>, BTreeSet<u64>), Error> {
    let mut readers = Vec::new();
    let mut versions = BTreeSet::new();
    let mut page = vec![Uuid::nil()];
    let mut after = None;
    while !page.is_empty() {
        for recipient in page {
            let reader = Reader { share, recipient, is_named: !recipient.is_nil() };
            let links = reader.row(view, table)?.chain.unwrap_or_default().links;
            readers.extend((!links.is_empty()).then_some(reader));
            versions.extend(links.iter().map(|link| link.version));
        }
        page = view.recipients_of_share(share, after, RECIPIENTS_PER_PAGE)?;
        after = page.last().copied();
    }
    Ok((readers, versions))
}

/// Whether Iceberg recipients of a table get a chain of snapshots.
pub fn has_snapshot_chain(view: &ControlView, table: &SharedTable) -> bool {
    view.share_history().is_some() && table.history && !table.serves_reference()
}

/// Whether a table's chain consists of its own snapshots. Their manifests name deleted files, so no earlier version may be
/// withheld.
pub fn has_own_snapshots(view: &ControlView, table: &SharedTable) -> bool {
    matches!(table.source, TableSource::Uniform(_))
        && has_snapshot_chain(view, table)
        && !table.is_filtered()
        && table.start_version == 0
}

/// Drops the links of snapshot chains that have lost files.
pub struct Chains {
    pub(crate) versions: Arc<Versions>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) locations: Arc<LocationIndex>,
    pub(crate) promised: Arc<PromisedFiles>,
}

impl Chains {
    /// Drops the links that need any of these objects. A failure does not delay the release, which may be what makes room
    /// for the metadata. The first stream that lacks a manifest list then resets its chain.
    pub(super) async fn shorten_chains(
        &self,
        bucket: &str,
        objects: Vec<Stored<'_>>,
    ) -> Result<(), Error> {
        if objects.is_empty() {
            return Ok(());
        }
        let view = self.versions.catalog().await?;
        let locations = self.locations.current(&view)?;
        let mut by_table = HashMap::<_, Vec<_>>::new();
        // A later metadata file may have the same snapshots, and their manifest lists are deleted before the last one is.
        for object in objects.into_iter().filter(|object| !object.key.ends_with(".metadata.json")) {
            for id in locations.around(bucket, object.key) {
                by_table.entry(id).or_default().push(object);
            }
        }
        for (id, objects) in by_table {
            if let Err(error) = Box::pin(self.shorten_chains_of(&view, id, bucket, objects)).await {
                tracing::warn!(%error, bucket, "failed to drop the Iceberg snapshots of released files");
            }
        }
        Ok(())
    }

    async fn shorten_chains_of(
        &self,
        view: &ControlView,
        id: Uuid,
        bucket: &str,
        objects: Vec<Stored<'_>>,
    ) -> Result<(), Error> {
        let Some((found, table)) = view.table_by_id(id)?.zip(table_by_id(view, id)?) else {
            return Ok(());
        };
        let (readers, versions) = chains_of(view, found.share, &table)?;
        let versions = Vec::from_iter(versions);
        if let Some(last_lost) = self.last_lost(view, &table, &versions, bucket, objects).await? {
            for reader in readers {
                self.drop_links(&table, reader, last_lost + 1).await?;
            }
        }
        Ok(())
    }

    /// Lets a recipient start a new stream after it was refused a file that was deleted before its grant, or before the history
    /// window. An earlier drop would end the streams that continue through a new grant or token.
    pub async fn drop_unreadable_links(
        &self,
        view: &ControlView,
        table: &SharedTable,
        reader: Reader,
        granted: TimestampMs,
        bucket: &str,
        key: &str,
    ) -> Result<(), Error> {
        let links = reader.row(view, table)?.chain.unwrap_or_default().links;
        if links.is_empty() || key.ends_with(".metadata.json") {
            return Ok(());
        }
        let since = readable_since(view, granted);
        let all = ReadView::WITH_RETAINED;
        let Some(found) = self.versions.find_object(all, bucket, key).await? else {
            // The metadata that would tell which links need the file may have been released with it.
            if is_data_file(key) && n_links_before_grant(&links, granted) > 0 {
                self.drop_links(table, reader, first_intact_after(&links, granted)).await?;
            }
            return Ok(());
        };
        if self.versions.find_object(all.without_removed_by(since), bucket, key).await?.is_some() {
            return Ok(());
        }
        let versions = Vec::from_iter(links.iter().map(|link| link.version));
        let refused = vec![Stored { key, modified: found.modified, removed: None }];
        if let Some(last_lost) = self.last_lost(view, table, &versions, bucket, refused).await? {
            // Otherwise each earlier compaction would fail another stream.
            let first_intact = first_intact_after(&links, since).max(last_lost + 1);
            self.drop_links(table, reader, first_intact).await?;
        }
        Ok(())
    }

    async fn drop_links(
        &self,
        table: &SharedTable,
        reader: Reader,
        first_intact: u64,
    ) -> Result<(), Error> {
        let edit = |row: &mut ReaderRow| {
            if let Some(chain) = &mut row.chain {
                chain.links.drain(..n_lost_links(&chain.links, first_intact));
            }
        };
        self.reads.update_reader(table, reader, edit).await.map(drop)
    }

    /// The last of some ascending versions for which [`Self::loses_files`] is true.
    async fn last_lost(
        &self,
        view: &ControlView,
        table: &SharedTable,
        versions: &[u64],
        bucket: &str,
        mut objects: Vec<Stored<'_>>,
    ) -> Result<Option<u64>, Error> {
        // A binary search that tries the oldest version first, because usually no chain needs the objects.
        let mut n_lost = 0;
        let mut end = versions.len();
        let mut next = 0;
        while n_lost < end {
            if self.loses_files(view, table, versions[next], bucket, &mut objects).await? {
                n_lost = next + 1;
            } else {
                end = next;
            }
            next = n_lost.midpoint(end);
        }
        Ok(versions[..n_lost].last().copied())
    }

    /// Whether this version or a later one needs one of the objects. Those whose key has a live object are removed from the list.
    async fn loses_files(
        &self,
        view: &ControlView,
        table: &SharedTable,
        version: u64,
        bucket: &str,
        objects: &mut Vec<Stored<'_>>,
    ) -> Result<bool, Error> {
        // A promise also covers the version before its first one.
        let promised = Promised { from_version: Some(version + 1), ..Promised::default() };
        let all = self.promised.needs(view, table, &[promised]).await?;
        for at in (0..objects.len()).rev() {
            if all.iter().any(|needs| needs.has_object(bucket, objects[at])) {
                if self
                    .versions
                    .find_object(ReadView::Live, bucket, objects[at].key)
                    .await?
                    .is_none()
                {
                    return Ok(true);
                }
                objects.swap_remove(at);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_keeps_the_links_that_lose_no_file() {
        let link = |(version, operation): (u64, &str)| ChainLink {
            version,
            operation: operation.to_owned(),
            ..ChainLink::default()
        };
        let generated = [(1, ""), (2, ""), (4, "replace"), (5, ""), (7, "delete")].map(link);
        let own = generated.clone().map(|link| ChainLink { snapshot_id: Some(1), ..link });
        let lost = |links: &[ChainLink]| [1, 2, 3, 5, 6, 8].map(|first| n_lost_links(links, first));
        assert_eq!(lost(&generated), [0, 0, 2, 2, 4, 5]);
        assert_eq!(lost(&own), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn the_versions_after_a_grant_have_their_files() {
        let generated = [2_u64, 4, 7].map(|version| ChainLink {
            version,
            timestamp_ms: 10 * version.cast_signed(),
            ..ChainLink::default()
        });
        let own = generated.clone().map(|link| ChainLink { snapshot_id: Some(1), ..link });
        let intact = |links: &[ChainLink]| {
            [19, 20, 69, 70].map(|ms| first_intact_after(links, TimestampMs(ms)))
        };
        assert_eq!(intact(&generated), [2, 4, 7, 7]);
        assert_eq!(intact(&own), [2, 4, 7, 8]);
    }

    #[test]
    fn a_lost_file_costs_only_the_links_that_precede_a_removal_before_the_grant() {
        let link = |(version, operation): (u64, &str)| ChainLink {
            version,
            timestamp_ms: 10 * version.cast_signed(),
            operation: operation.to_owned(),
            ..ChainLink::default()
        };
        let generated = [(1, ""), (2, ""), (4, "replace"), (5, ""), (7, "delete")].map(link);
        let own = generated.clone().map(|link| ChainLink { snapshot_id: Some(1), ..link });
        let lost = |links: &[ChainLink]| {
            [5, 15, 25, 45, 55, 75].map(|ms| n_links_before_grant(links, TimestampMs(ms)))
        };
        assert_eq!(lost(&generated), [0, 0, 2, 2, 4, 4]);
        assert_eq!([lost(&own), lost(&generated[..2]), lost(&[])], [[0; 6]; 3]);
    }
}
