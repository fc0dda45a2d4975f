//! A site's metadata as one process sees it: calls take time, some fail, and none returns after the process was killed.

use super::site::SiteId;
use super::world::World;
use async_trait::async_trait;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{
    ClockGuard, Freshness, MemoryMetadata, MetadataClient, MetadataError, Plane,
};
use lakeport_proto::{control, index};
use lakeport_types::IndexGroupId;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::watch;

const UNKNOWN_OUTCOME_ONE_IN: u64 = 400;

pub(super) struct SiteMetadata {
    pub(super) world: Arc<World>,
    pub(super) site: SiteId,
    pub(super) rows: MemoryMetadata,
    pub(super) is_killed: watch::Sender<bool>,
}

impl SiteMetadata {
    async fn wait(&self, ms_max: u64) {
        self.world.sleep_up_to(ms_max).await;
        if *self.is_killed.borrow() {
            std::future::pending::<()>().await;
        }
    }

    async fn propose<T>(
        &self,
        plane: Plane,
        apply: impl Future<Output = Result<T, MetadataError>>,
    ) -> Result<T, MetadataError> {
        let world = &self.world;
        let may_fail = || {
            if world.is_faulty.load(Relaxed) && world.one_in(UNKNOWN_OUTCOME_ONE_IN) {
                Err(MetadataError::OutcomeUnknown { plane, reason: "simulated" })
            } else {
                Ok(())
            }
        };
        self.wait(10).await;
        may_fail()?;
        let outcome = apply.await.inspect_err(|error| world.violated(error.to_string()));
        world.observe(self.site, &self.rows);
        may_fail()?;
        outcome
    }
}

#[async_trait]
impl MetadataClient for SiteMetadata {
    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<index::outcome::Kind, MetadataError> {
        self.propose(Plane::Index(group), self.rows.propose_index(group, command)).await
    }

    async fn query_index(
        &self,
        group: IndexGroupId,
        query: index::query::Kind,
    ) -> Result<index::answer::Kind, MetadataError> {
        self.wait(2).await;
        self.rows.query_index(group, query).await
    }

    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError> {
        self.propose(Plane::Control, self.rows.propose_control(command)).await
    }

    async fn control(&self, freshness: Freshness) -> Result<ControlView, MetadataError> {
        if freshness == Freshness::Linearizable {
            self.wait(2).await;
        }
        self.rows.control(freshness).await
    }

    fn clock(&self) -> &ClockGuard {
        self.rows.clock()
    }
}
