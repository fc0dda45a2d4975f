//! Fills an empty store from a copy in S3. The store is a standby of the copy until it has everything, and the copy is
//! only read.

use crate::config::{REBUILD, ReplicaConfig};
use crate::error::{Error, Result};
use crate::manage::as_bad_address;
use crate::node::Replication;
use crate::roles::as_standby;
use crate::rows::take_page;
use crate::sender::CLASSES;
use crate::standby::Standby;
use crate::target::{Archive, Target};
use crate::wire::{Action, Batch, BucketRef, Call, Checkpoint, Item, Probe, RowPage, Rows, Scan};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_proto::control::{Lane, ReplicatedRow, SiteRow};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_secs(5);

impl Replication {
    /// Checks a copy, and starts the rebuild, which goes on without the caller. Repeating it
    /// changes the address. Fails if the store is not empty, or there is no complete copy for this
    /// key.
    pub fn begin_rebuild(&self, spec: api::CopyRebuildSpec) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let view = self.upgraded_view().await?;
            let (config, site) = (ReplicaConfig::of(&spec.address)?, view.site()?);
            let archive = Archive::new(self, &config, u64::MAX)?;
            let head = archive.head().await.map_err(as_bad_address)?;
            let head = head.ok_or_else(|| {
                Error::new(
                    "InvalidArgument",
                    "the location has no copy of a store",
                    "name the bucket and prefix that the replica was added with",
                )
            })?;
            if site.family != head.family {
                self.check_unused(&view)?;
            } else if view.sealed_secret(REBUILD)?.is_none() {
                return Err(Error::conflict(
                    "the store is not empty: it is the copy's source, or a replica of that",
                    "start a new store on empty drives",
                ));
            }
            if !spec.force && !checkpoint_in(&archive).await?.is_consistent {
                return Err(Error::conflict(
                    "the copy is incomplete, so tables may lack files",
                    "wait for its primary, or pass --force if that is gone",
                ));
            }
            let site = SiteRow {
                family: head.family,
                is_partial: head.is_partial,
                ..as_standby(&site, head.epoch)
            };
            self.set_site(site, false, vec![self.sealed(REBUILD, &config)]).await
        })
    }

    /// Each attempt skips what is there already.
    pub(crate) async fn rebuild(self: Arc<Self>, config: ReplicaConfig) {
        while let Err(error) = Box::pin(self.try_rebuild(&config)).await {
            self.note_result(REBUILD, 0, Some(&error));
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn try_rebuild(&self, config: &ReplicaConfig) -> Result<()> {
        let archive = Archive::new(self, config, u64::MAX)?;
        let before = checkpoint_in(&archive).await?;
        let mut standby = Standby { node: self, site: self.view().await?.site()? };
        copy_rows(&archive, &standby, Lane::Access).await?;
        let session = copy_rows(&archive, &standby, Lane::Catalog).await?;
        standby.site = self.view().await?.site()?;
        self.progress.lock().entry(REBUILD.to_owned()).or_default().n_versions = Some(0);
        let sides = Sides { archive: &archive, standby: &standby, session };
        let buckets = archive.buckets().await?;
        for there in standby.call(0, Call::ListBuckets(())).await?.buckets {
            sides.align(&there, Action::Remove).await?;
            if !buckets.iter().any(|bucket| BucketRef::from(bucket) == there) {
                standby.call(session, Call::DropBucket(there)).await?;
            }
        }
        for bucket in buckets {
            let name = BucketRef::from(&bucket);
            standby.call(session, Call::PutBucket(Box::new(bucket))).await?;
            sides.align(&name, Action::Put).await?;
        }
        if checkpoint_in(&archive).await? != before {
            return Err(Error::conflict(
                "the copy changed while it was read",
                "run `lakeport admin replication pause` on its primary",
            ));
        }
        standby.call(session, Call::Save(Box::new(before))).await?;
        // Revocations reach the copy of a paused primary too.
        copy_rows(&archive, &standby, Lane::Access).await?;
        self.become_primary(self.view().await?.site()?, false).await.map(drop)
    }
}

async fn checkpoint_in(archive: &Archive) -> Result<Checkpoint> {
    Ok(archive.call(0, Call::State(Lane::Catalog.into())).await?.checkpoint)
}

/// Replaces all rows of a lane, and returns its new session.
async fn copy_rows(archive: &Archive, standby: &Standby<'_>, lane: Lane) -> Result<u64> {
    let state = standby.call(0, Call::Open(lane.into())).await?.state;
    let (mut all, mut next) = (BTreeMap::new(), Some(Bytes::new()));
    while let Some(after) = next {
        let page = standby.call(0, Call::RowDigests(RowPage { lane: lane.into(), after })).await?;
        all.extend(page.rows.into_iter().map(|row| (row.key, None)));
        next = Some(page.next).filter(|next| !next.is_empty());
    }
    let stored = archive.lane(lane).await?;
    all.extend(archive.rows(&stored).await?.into_iter().map(|(key, value)| (key, Some(value))));
    let mut rows = all.into_iter().map(|(key, value)| Ok(ReplicatedRow { key, value }));
    loop {
        let (rows, is_last) = take_page(&mut rows)?;
        let rows = Rows {
            lane: lane.into(),
            state: state.clone(),
            feature_level: stored.feature_level,
            rows,
            commit: is_last.then_some(stored.counters),
        };
        standby.call(state.session, Call::Rows(Box::new(rows))).await?;
        if is_last {
            return Ok(state.session);
        }
    }
}

struct Sides<'a> {
    archive: &'a Archive,
    standby: &'a Standby<'a>,
    session: u64,
}

impl Sides<'_> {
    /// Puts what the store lacks of the copy, or removes what an earlier attempt brought and the copy has lost since.
    async fn align(&self, bucket: &BucketRef, action: Action) -> Result<()> {
        let (listed, other): (&dyn Target, &dyn Target) = match action {
            Action::Put => (self.archive, self.standby),
            _ => (self.standby, self.archive),
        };
        for class in CLASSES {
            let mut next = Some(Bytes::new());
            while let Some(cursor) = next {
                let page = listed
                    .call(
                        0,
                        Call::Scan(Scan { bucket: bucket.clone(), class: class.into(), cursor }),
                    )
                    .await?;
                next = Some(page.next).filter(|next| !next.is_empty());
                let digests = other
                    .call(0, Call::Probe(Probe { items: page.items.clone(), with_data: false }))
                    .await?
                    .digests;
                let (n_items, mut items) = (page.items.len() as u64, Vec::new());
                for (item, digest) in page.items.into_iter().zip(digests) {
                    if digest.is_empty()
                        || action == Action::Put
                            && digest != self.archive.load(item.clone()).digest(false).await?
                    {
                        items.push(Ok(self.archive.load(Item { action: action.into(), ..item })));
                    }
                }
                let batch = Batch { session: self.session, ..Batch::default() };
                self.standby.apply(batch, Box::pin(futures::stream::iter(items))).await?;
                if action == Action::Put {
                    *self
                        .standby
                        .node
                        .progress
                        .lock()
                        .entry(REBUILD.to_owned())
                        .or_default()
                        .n_versions
                        .get_or_insert(0) += n_items;
                }
            }
        }
        Ok(())
    }
}
