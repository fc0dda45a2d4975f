//! Control state behind a line that loses commands and answers.

use async_trait::async_trait;
use lakeport_env::Clock;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, MemoryMetadata, MetadataClient, MetadataError, Plane};
use lakeport_proto::{control, index};
use lakeport_types::IndexGroupId;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

/// What a change of tables, views or warehouses meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Nobody leads; nothing is proposed.
    Unavailable,
    /// No space; nothing is proposed.
    OutOfSpace,
    /// It is applied, and nobody hears of it.
    AnswerLost,
    /// It is lost, and nobody knows.
    CommandLost,
}

/// What all deletions of objects meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeleteFault {
    /// Nobody leads; nothing is proposed.
    Unavailable,
    /// Somebody else deletes the same just before.
    Rival,
    /// They never end. Records of purges are deleted all the same.
    Endless,
}

/// A change of tables that waits at the API.
#[derive(Default)]
pub(crate) struct Gate {
    /// It has come.
    pub(crate) reached: Notify,
    /// It may go on.
    pub(crate) opened: Notify,
}

/// Control state that can fail. Of index groups only deletions can.
pub(crate) struct Lossy {
    pub(crate) inner: MemoryMetadata,
    faults: Mutex<VecDeque<Fault>>,
    gate: Mutex<Option<Arc<Gate>>>,
    delete_fault: Mutex<Option<DeleteFault>>,
    n_failed_deletes: AtomicUsize,
    n_views: AtomicUsize,
}

impl Lossy {
    pub(crate) fn on(clock: Arc<dyn Clock>) -> Self {
        Self {
            inner: MemoryMetadata::with_clock(2, clock),
            faults: Mutex::default(),
            gate: Mutex::default(),
            delete_fault: Mutex::default(),
            n_failed_deletes: AtomicUsize::new(0),
            n_views: AtomicUsize::new(0),
        }
    }

    /// How often control state was read.
    pub(crate) fn n_views(&self) -> usize {
        self.n_views.load(Ordering::Relaxed)
    }

    /// Holds up the next change of tables and views until the gate is opened.
    pub(crate) fn hold(&self) -> Arc<Gate> {
        let gate = Arc::new(Gate::default());
        *self.gate.lock() = Some(Arc::clone(&gate));
        gate
    }

    /// From now on deletions of objects meet this.
    pub(crate) fn fail_deletes(&self, delete_fault: Option<DeleteFault>) {
        *self.delete_fault.lock() = delete_fault;
    }

    /// Deletions that have met something.
    pub(crate) fn n_failed_deletes(&self) -> usize {
        self.n_failed_deletes.load(Ordering::Relaxed)
    }

    /// The next changes of tables, views and warehouses meet these, in this order.
    pub(crate) fn inject(&self, faults: &[Fault]) {
        self.faults.lock().extend(faults);
    }

    /// From now on there are no faults.
    pub(crate) fn recover(&self) {
        self.faults.lock().clear();
    }

    /// Whether all faults were met.
    pub(crate) fn is_over(&self) -> bool {
        self.faults.lock().is_empty()
    }
}

#[async_trait]
impl MetadataClient for Lossy {
    fn clock(&self) -> &lakeport_metadata::ClockGuard {
        self.inner.clock()
    }

    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<index::outcome::Kind, MetadataError> {
        let deleted = match &command {
            index::command::Kind::DeleteObject(delete) => Some(&delete.key),
            _ => None,
        };
        let is_record = deleted.is_some_and(|key| key.starts_with(".lakeport-purges/"));
        let delete_fault = *self.delete_fault.lock();
        let delete_fault = delete_fault.filter(|o| *o != DeleteFault::Endless || !is_record);
        if let Some(delete_fault) = delete_fault.filter(|_| deleted.is_some()) {
            self.n_failed_deletes.fetch_add(1, Ordering::Relaxed);
            if delete_fault == DeleteFault::Endless {
                std::future::pending::<()>().await;
            }
            if delete_fault == DeleteFault::Unavailable {
                return Err(MetadataError::Unavailable {
                    plane: Plane::Index(group),
                    reason: "injected",
                });
            }
            self.inner.propose_index(group, command.clone()).await?;
        }
        self.inner.propose_index(group, command).await
    }

    async fn query_index(
        &self,
        group: IndexGroupId,
        query: index::query::Kind,
    ) -> Result<index::answer::Kind, MetadataError> {
        self.inner.query_index(group, query).await
    }

    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError> {
        use control::command::Kind;
        let is_change = matches!(command, Kind::ChangeEntries(_));
        let gate = is_change.then(|| self.gate.lock().take()).flatten();
        if let Some(gate) = gate {
            gate.reached.notify_one();
            gate.opened.notified().await;
        }
        let is_faulty =
            is_change || matches!(command, Kind::CreateWarehouse(_) | Kind::RemoveWarehouse(_));
        let fault = is_faulty.then(|| self.faults.lock().pop_front()).flatten();
        let plane = Plane::Control;
        let reason = "injected";
        match fault {
            None => return self.inner.propose_control(command).await,
            Some(Fault::Unavailable) => return Err(MetadataError::Unavailable { plane, reason }),
            Some(Fault::OutOfSpace) => return Err(MetadataError::OutOfSpace { plane }),
            Some(Fault::AnswerLost) => {
                self.inner.propose_control(command).await?;
            }
            Some(Fault::CommandLost) => {}
        }
        Err(MetadataError::OutcomeUnknown { plane, reason })
    }

    async fn control(&self, freshness: Freshness) -> Result<ControlView, MetadataError> {
        self.n_views.fetch_add(1, Ordering::Relaxed);
        self.inner.control(freshness).await
    }
}
