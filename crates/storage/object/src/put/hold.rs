use lakeport_metadata::WriteIdGuard;
use lakeport_shard::ShardStore;
use lakeport_types::{DriveId, ShardId, WriteId};
use std::sync::Arc;

/// Bytes on drives that no record refers to yet. Dropped before they are settled, they are deleted:
/// the upload came to nothing, and no command that names them was ever proposed.
///
/// Once a command was proposed, only the index may decide: [`Hold::settle`] leaves the bytes where
/// they are, to be referenced, or to be found as orphans below the fence.
pub(crate) struct Hold {
    lease: Option<WriteIdGuard>,
    write: WriteId,
    unsettled: Option<Cleanup>,
}

#[derive(Clone)]
struct Cleanup {
    store: Arc<dyn ShardStore>,
    targets: Vec<(DriveId, ShardId)>,
}

impl Hold {
    pub(crate) fn new(
        store: Arc<dyn ShardStore>,
        lease: WriteIdGuard,
        targets: Vec<(DriveId, ShardId)>,
    ) -> Self {
        Self { write: lease.id(), lease: Some(lease), unsettled: Some(Cleanup { store, targets }) }
    }

    pub(crate) fn write(&self) -> WriteId {
        self.write
    }

    /// Where its shards were sent.
    pub(crate) fn targets(&self) -> &[(DriveId, ShardId)] {
        self.unsettled.as_ref().map_or(&[], |c| &c.targets)
    }

    /// From here on the bytes are the index's business. To be called *before* a command that names
    /// them is proposed, so that a request that is dropped meanwhile deletes nothing.
    pub(crate) fn settle(&mut self) -> Settled {
        Settled(self.unsettled.take())
    }
}

/// The means to delete a settled write after all, when the index has confirmed that it never will
/// refer to it.
pub(crate) struct Settled(Option<Cleanup>);

impl Settled {
    /// Deletes the shards. What can't be deleted now is collected as an orphan.
    pub(crate) async fn delete(self) {
        if let Some(cleanup) = self.0 {
            cleanup.run().await;
        }
    }
}

impl Cleanup {
    async fn run(self) {
        let deletes = self.targets.iter().map(|(drive, shard)| {
            let store = &self.store;
            async move {
                if let Err(error) = store.delete(*drive, &[*shard]).await {
                    tracing::debug!(%drive, %shard, %error, "left a shard for orphan collection");
                }
            }
        });
        futures::future::join_all(deletes).await;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let Some(cleanup) = self.unsettled.take() else {
            return;
        };
        let lease = self.lease.take();
        // Without a runtime the process is ending; orphans are collected after the next start.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                cleanup.run().await;
                drop(lease);
            });
        }
    }
}
