//! This store as a replica. Any node takes any request: sessions are checked where the change is committed.

mod buckets;
mod http;
mod objects;
mod resume;

use crate::error::{Error, Result};
use crate::node::Replication;
use crate::rows::SiteRows;
use crate::target::{Items, Target, apply_each};
use crate::versions::{bucket_digest, buckets_of, find_bucket};
use crate::wire::{Batch, Call, Checkpoint, Response, Rows};
use async_trait::async_trait;
use futures::FutureExt;
use lakeport_proto::control::site_command::Kind;
use lakeport_proto::control::{Lane, OpenSession, ReplicateRows, SaveCheckpoint, SiteRow};
use prost::Message;

/// The store in the role that a request found it in.
pub(crate) struct Standby<'a> {
    pub(crate) node: &'a Replication,
    pub(crate) site: SiteRow,
}

pub(crate) fn checkpoint_of(site: &SiteRow) -> Checkpoint {
    Checkpoint::decode(site.checkpoint.clone()).unwrap_or_default()
}

impl Standby<'_> {
    async fn state(&self, lane: i32) -> Result<Response> {
        let view = self.node.view().await?;
        let site = view.site()?;
        let lane = Lane::try_from(lane).unwrap_or_default();
        let mut response = Response { checkpoint: checkpoint_of(&site), ..Response::default() };
        response.timeline = Some(Box::new(Box::pin(self.timeline(&view, lane)).await?));
        if lane == Lane::Catalog && self.has_lost(&response.checkpoint).await? {
            let Checkpoint { last_order, ledger, .. } = response.checkpoint;
            response.checkpoint = Checkpoint { last_order, ledger, ..Checkpoint::default() };
        }
        let state = if lane == Lane::Access { site.access } else { site.catalog };
        Ok(Response { state: state.unwrap_or_default(), ..response })
    }

    async fn open(&self, lane: i32) -> Result<Response> {
        if lane == Lane::Catalog as i32 {
            self.node.enforce_role().await?;
        }
        let mut session = 0;
        while session == 0 {
            session = self
                .node
                .change_site(Kind::Open(OpenSession { lane, site_revision: self.site.revision }))
                .await?;
        }
        // A primary that resumes transfers says when they are not needed any more.
        if lane == Lane::Catalog as i32 && checkpoint_of(&self.site).ledger.selection.is_none() {
            self.node.drop_unfinished().await?;
        }
        let mut response = self.state(lane).await?;
        response.state.session = session;
        // The session's marks would hide that an index group has been rolled back.
        if lane == Lane::Catalog as i32
            && response.checkpoint.group_marks.is_empty()
            && !checkpoint_of(&self.site).group_marks.is_empty()
        {
            let checkpoint = response.checkpoint.encode_to_vec().into();
            let reset = SaveCheckpoint { session, checkpoint, ..SaveCheckpoint::default() };
            self.node.change_site(Kind::Checkpoint(reset)).await?;
        }
        Ok(response)
    }

    async fn write_rows(&self, mut rows: Rows) -> Result<()> {
        // A new session of the catalog lane may carry rows for an old one of the access lane.
        self.check_not_restarted(rows.state.session)?;
        let view = self.node.recent_view().await?;
        if rows.feature_level > crate::node::map_of(&view)?.cluster.feature_level {
            return Err(Error::conflict(
                format!("this store is below its source's feature level {}", rows.feature_level),
                "upgrade all its nodes, and reset its setting feature_level.hold",
            ));
        }
        let own = SiteRows::new(self.node, &view, None)?;
        rows.commit.iter_mut().for_each(|counters| own.import_counters(counters));
        let mut command = ReplicateRows {
            lane: rows.lane,
            state: Some(rows.state),
            sealing_key: self.node.deps.gateway.sealer().key_id(),
            rows: own.import(rows.rows)?,
            commit: rows.commit,
        };
        while self.node.change_site(Kind::Rows(command.clone())).await? == 0 {
            command.rows.clear();
        }
        Ok(())
    }

    async fn save(&self, session: u64, mut checkpoint: Box<Checkpoint>) -> Result<()> {
        // After a rollback of control state, new marks would hide that the index groups are ahead of it.
        self.check_session(session)?;
        let stored = checkpoint_of(&self.site);
        checkpoint.group_marks.clone_from(&stored.group_marks);
        checkpoint.group_runs.clone_from(&stored.group_runs);
        // An idle primary changes only the time.
        if *checkpoint != (Checkpoint { as_of_ms: checkpoint.as_of_ms, ..stored }) {
            self.mark_groups(&mut checkpoint).await?;
        }
        let save = SaveCheckpoint {
            session,
            checkpoint: checkpoint.encode_to_vec().into(),
            is_consistent: checkpoint.is_consistent,
            data_revision: checkpoint.revision,
        };
        self.node.change_site(Kind::Checkpoint(save)).await.map(drop)
    }

    /// For changes that no single command can check.
    fn check_session(&self, session: u64) -> Result<()> {
        if self.site.catalog.as_ref().is_some_and(|state| state.session == session && session != 0)
        {
            Ok(())
        } else {
            Err(Error::failed("the replication session has ended"))
        }
    }
}

#[async_trait]
impl Target for Standby<'_> {
    async fn call(&self, session: u64, call: Call) -> Result<Response> {
        self.check_not_restarted(session)?;
        let node = self.node;
        let mut response = Response::default();
        match call {
            Call::Ping(()) => {}
            Call::State(lane) => response = self.state(lane).await?,
            Call::Open(lane) => response = self.open(lane).await?,
            Call::SwapTimeline(swap) => self.swap_timeline(*swap).await?,
            Call::Rows(rows) => self.write_rows(*rows).await?,
            Call::RowDigests(page) => {
                (response.rows, response.next) = SiteRows::new(node, &node.view().await?, None)?
                    .digests(page.lane(), &page.after)?
            }
            Call::Save(checkpoint) => self.save(session, checkpoint).await?,
            Call::ListBuckets(()) => {
                response.buckets =
                    buckets_of(&node.view().await?)?.into_iter().map(|(bucket, _)| bucket).collect()
            }
            Call::PutBucket(bucket) => self.put_bucket(session, *bucket).await?,
            Call::BucketDigest(bucket) => {
                response.digests.extend(node.export_bucket(&bucket).await?.map(bucket_digest))
            }
            Call::DropBucket(bucket) => {
                self.check_session(session)?;
                if find_bucket(&node.view().await?, &bucket)?.is_some() {
                    let name =
                        lakeport_types::BucketName::new(bucket.name).map_err(Error::invalid)?;
                    node.deps.engine.delete_replica_bucket(&name).await?;
                }
            }
            Call::Scan(scan) => response = node.scan(&scan).await?,
            Call::Probe(probe) => response.digests = node.probe(probe).await?.digests,
            Call::TakeOver(request) => Box::pin(node.take_over(self.site.clone(), request)).await?,
            Call::Resume(item) => response.resume_at = self.resume_at(*item).await?,
            Call::DropUnfinished(()) => {
                self.check_session(session)?;
                node.drop_unfinished().await?;
            }
            Call::Gap(gap) => self.note_gap(gap).await?,
            Call::RowValues(wanted) => {
                response.rows =
                    SiteRows::new(node, &node.view().await?, None)?.values(wanted.keys)?
            }
            Call::BucketKeys(bucket) => {
                response.rows = crate::keys::by_id(node.export_any_bucket(&bucket).await?)
            }
            Call::Erase(erase) => {
                self.check_session(session)?;
                response.is_purged = node.erase_as_standby(erase.row).await?;
            }
            Call::Apply(_) | Call::Past(_) => return Err(Error::malformed("the request")),
        }
        Ok(response)
    }

    async fn apply(&self, batch: Batch, items: Items) -> Result<()> {
        self.check_not_restarted(batch.session)?;
        self.check_session(batch.session)?;
        apply_each(&batch, items, |loaded| self.apply_one(batch.session, loaded).boxed()).await
    }
}
