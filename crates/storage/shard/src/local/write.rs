use super::shards::{record, within, write_label};
use super::slot::Slot;
use crate::error::Error;
use crate::store::ShardWrite;
use async_trait::async_trait;
use lakeport_checksum::Hash;
use lakeport_drive::{ShardWriter, Trailer};
use lakeport_env::AlignedBuf;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

pub(super) struct LocalWrite {
    slot: Arc<Slot>,
    writer: ShardWriter,
    /// Its place among the writers of the drive.
    _permit: OwnedSemaphorePermit,
}

impl LocalWrite {
    pub(super) fn new(slot: Arc<Slot>, permit: OwnedSemaphorePermit, writer: ShardWriter) -> Self {
        Self { slot, writer, _permit: permit }
    }
}

#[async_trait]
impl ShardWrite for LocalWrite {
    async fn append(&mut self, data: AlignedBuf, blocks: Vec<Hash>) -> Result<(), Error> {
        let started = Instant::now();
        let after = self.slot.limits.append_deadline;
        let work = self.writer.append(data, blocks);
        let appended = within(self.slot.id, "append", after, work).await;
        record("append", write_label(&appended), started);
        appended
    }

    async fn finish(self: Box<Self>, trailer: Trailer) -> Result<(), Error> {
        let Self { slot, writer, _permit } = *self;
        let started = Instant::now();
        let after = slot.limits.flush_deadline;
        let finished = within(slot.id, "finish", after, writer.finish(trailer)).await;
        record("finish", write_label(&finished), started);
        finished
    }

    async fn abort(self: Box<Self>) {
        self.writer.abort().await;
    }
}
