use super::groups::Groups;
use super::remote_scan::probe_query;
use crate::blocking::blocking;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{Either, select};
use lakeport_metadata::control::{ControlMachine, ControlView};
use lakeport_metadata::index::{IndexMachine, request};
use lakeport_metadata::{ApplyError, Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::{control, index};
use lakeport_types::IndexGroupId;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// How long the local replica may take before a query is also sent to other nodes. This is several
/// round trips in a busy cluster, but less than a replica on a slow drive takes.
const HEDGED_AFTER: Duration = Duration::from_millis(50);
/// Hedged queries in flight. When a node is short of CPU all its queries are slow, and must not all be sent to another one.
pub(super) const HEDGES_MAX: usize = 32;
/// Lookups in flight that a node sends to leaders, which answer soonest. Further ones are spread over the voters.
pub(super) const LEADER_LOOKUPS_MAX: usize = 64;

#[async_trait]
impl MetadataClient for Groups {
    fn clock(&self) -> &lakeport_metadata::ClockGuard {
        &self.deps.clock_guard
    }

    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<index::outcome::Kind, MetadataError> {
        let plane = Plane::Index(group);
        let guard = &self.deps.clock_guard;
        let status = guard.status();
        if status.paused.is_some()
            && !status.is_recorded
            && let Some(refused) = Box::pin(self.check_lock(group, &command)).await?
        {
            return Ok(refused);
        }
        let time = status.is_recorded.then(|| guard.command_time());
        let source = request::source_of(&command, self.node);
        let command = Bytes::from(IndexMachine::encode_sourced(command, time, source));
        let outcome = self.propose(plane, command).await?;
        IndexMachine::decode_outcome(&outcome).map_err(|e| corrupt(plane, &e))
    }

    async fn query_index(
        &self,
        group: IndexGroupId,
        query: index::query::Kind,
    ) -> Result<index::answer::Kind, MetadataError> {
        let plane = Plane::Index(group);
        let scans = scans(&query);
        let query = Bytes::from(IndexMachine::encode_query(query));
        let answer = self.query(plane, &query, scans).await?;
        IndexMachine::decode_answer(answer).map_err(|e| corrupt(plane, &e))
    }

    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError> {
        let plane = Plane::Control;
        if let Some(refused) = self.check_confirmation(&command).await {
            return Ok(refused);
        }
        let command = Bytes::from(ControlMachine::encode(command));
        let outcome = self.propose(plane, command).await?;
        match ControlMachine::decode_outcome(&outcome).map_err(|e| corrupt(plane, &e))? {
            // Any command can be refused for this reason, so it is handled here for all callers.
            control::outcome::Kind::Refused(refused)
                if refused.reason() == control::Reason::ReadOnly =>
            {
                Err(MetadataError::ReadOnly)
            }
            outcome => Ok(outcome),
        }
    }

    async fn control(&self, freshness: Freshness) -> Result<ControlView, MetadataError> {
        match freshness {
            Freshness::Confirmed => self.control.confirmed(self.read_timeout).await,
            Freshness::Linearizable => self.control.linearizable(self.read_timeout).await,
        }
    }
}

impl Groups {
    /// Queries the local replica. If there is none, other nodes are asked. If it is slow, the query
    /// is hedged and the first answer wins. A scan is too costly to run twice, so it is hedged with a
    /// probe, and runs on the replica that is confirmed first.
    async fn query(
        &self,
        plane: Plane,
        query: &Bytes,
        scans: bool,
    ) -> Result<Bytes, MetadataError> {
        let local = self.local(plane);
        if let Some(group) = local.as_ref().filter(|group| !scans && group.is_only_replica()) {
            return group.query_now(query);
        }
        let mut here = pin!(self.query_here(plane, query, scans));
        let is_alone = local.is_some_and(|group| group.is_alone());
        let hedge_after = if is_alone { Duration::MAX } else { HEDGED_AFTER };
        if let Ok(answer) = timeout(hedge_after, &mut here).await {
            return match answer? {
                Some(answer) => Ok(answer),
                None if scans => self.scan_elsewhere(plane, query).await,
                None => self.query_elsewhere(plane, query.clone()).await,
            };
        }
        let hedge = if scans { probe_query() } else { query.clone() };
        let elsewhere = pin!(async {
            let _hedge = self.hedges.acquire().await;
            metrics::counter!("lakeport_raft_hedged_queries_total").increment(1);
            self.query_elsewhere(plane, hedge).await
        });
        match select(here, elsewhere).await {
            Either::Left((Ok(Some(answer)), _)) => Ok(answer),
            Either::Left((Ok(None), probe)) if scans => {
                probe.await?;
                self.scan_elsewhere(plane, query).await
            }
            Either::Left((Ok(None), elsewhere)) => elsewhere.await,
            Either::Left((Err(error), _)) => Err(error),
            Either::Right((Ok(_), here)) if scans => {
                match self.scan_elsewhere(plane, query).await {
                    Ok(answer) => Ok(answer),
                    Err(error) => here.await?.ok_or(error),
                }
            }
            Either::Right((Ok(answer), _)) => Ok(answer),
            Either::Right((Err(error), here)) => here.await?.ok_or(error),
        }
    }

    /// Queries the local replica. Returns `None` if another node must be asked.
    async fn query_here(
        &self,
        plane: Plane,
        query: &[u8],
        scans: bool,
    ) -> Result<Option<Bytes>, MetadataError> {
        let Some(group) = self.confirmed_here(plane).await? else {
            return Ok(None);
        };
        let ask = || group.query_now(query);
        match if scans { blocking(ask) } else { ask() } {
            // The replica was closed after it was confirmed.
            Err(MetadataError::Unavailable { .. }) if !group.is_alone() => Ok(None),
            answer => answer.map(Some),
        }
    }
}

/// Whether a query may read many rows, and so must run where it doesn't block other tasks. The
/// other queries read a few rows, mostly from memory, which costs less than switching threads.
fn scans(query: &index::query::Kind) -> bool {
    use index::query::Kind;
    match query {
        Kind::GetBucket(_) | Kind::Lookup(_) | Kind::GetUpload(_) => false,
        Kind::Range(range) => !matches!(range.kind, Some(index::range_query::Kind::Folder(_))),
        _ => true,
    }
}

fn corrupt(plane: Plane, error: &ApplyError) -> MetadataError {
    MetadataError::Corrupt { plane, what: error.to_string() }
}
