//! Metadata that lets something else happen just before a command.

use async_trait::async_trait;
use futures::future::BoxFuture;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, MemoryMetadata, MetadataClient, MetadataError};
use lakeport_proto::{control, index};
use lakeport_types::IndexGroupId;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

type Hook<C> = (fn(&C) -> bool, BoxFuture<'static, ()>);

/// The store's metadata, with at most one hook for each plane.
pub(crate) struct Hooked {
    inner: Arc<MemoryMetadata>,
    control: Mutex<Option<Hook<control::command::Kind>>>,
    index: Mutex<Option<Hook<index::command::Kind>>>,
    /// What was confirmed last, and until when it may be used.
    confirmed: Mutex<Option<(ControlView, Instant)>>,
    query_delay: Option<Duration>,
}

impl Hooked {
    pub(crate) fn new(inner: Arc<MemoryMetadata>) -> Arc<Self> {
        Self::with_query_delay(inner, None)
    }

    /// Metadata in which every index query takes this long.
    pub(crate) fn with_query_delay(
        inner: Arc<MemoryMetadata>,
        query_delay: Option<Duration>,
    ) -> Arc<Self> {
        Arc::new(Self {
            inner,
            query_delay,
            control: Mutex::default(),
            index: Mutex::default(),
            confirmed: Mutex::default(),
        })
    }

    /// Has the view of now count as confirmed for as long as one may.
    pub(crate) async fn confirm(&self) {
        let view = self.inner.control(Freshness::Linearizable).await.unwrap();
        let until = Instant::now() + Duration::from_millis(799);
        *self.confirmed.lock().unwrap() = Some((view, until));
    }

    /// Before the first command like this, once.
    pub(crate) fn before_control(
        &self,
        is_it: fn(&control::command::Kind) -> bool,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        *self.control.lock().unwrap() = Some((is_it, Box::pin(work)));
    }

    /// Before the first command like this to an index group, once.
    pub(crate) fn before_index(
        &self,
        is_it: fn(&index::command::Kind) -> bool,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        *self.index.lock().unwrap() = Some((is_it, Box::pin(work)));
    }
}

async fn run<C: Sync>(hook: &Mutex<Option<Hook<C>>>, command: &C) {
    let due = {
        let mut hook = hook.lock().unwrap();
        hook.take_if(|(is_it, _)| is_it(command))
    };
    if let Some((_, work)) = due {
        work.await;
    }
}

#[async_trait]
impl MetadataClient for Hooked {
    fn clock(&self) -> &lakeport_metadata::ClockGuard {
        self.inner.clock()
    }

    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<index::outcome::Kind, MetadataError> {
        run(&self.index, &command).await;
        self.inner.propose_index(group, command).await
    }

    async fn query_index(
        &self,
        group: IndexGroupId,
        query: index::query::Kind,
    ) -> Result<index::answer::Kind, MetadataError> {
        if let Some(delay) = self.query_delay {
            tokio::time::sleep(delay).await;
        }
        self.inner.query_index(group, query).await
    }

    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError> {
        run(&self.control, &command).await;
        self.inner.propose_control(command).await
    }

    async fn control(&self, freshness: Freshness) -> Result<ControlView, MetadataError> {
        if freshness == Freshness::Confirmed
            && let Some((view, until)) = &*self.confirmed.lock().unwrap()
            && Instant::now() < *until
        {
            return Ok(view.clone());
        }
        self.inner.control(freshness).await
    }
}
