//! Has a replica do the erasures that it lacks. They are state, not rows of the change log, so no overflow loses one.

use super::Session;
use crate::error::Result;
use crate::wire::{Call, Erase};
use bytes::Bytes;
use lakeport_proto::control::ErasureRow;

impl Session<'_> {
    /// An erasure waits until the replica has every removal before it. Otherwise that would retain them afterwards.
    pub(super) async fn send_erasures(&mut self) -> Result<()> {
        let (id, rows) = (self.id().to_owned(), self.node.recent_view().await?.erasures(0)?);
        for row in rows {
            // Either side may have been rolled back since.
            if row.id <= self.checkpoint.erased && row.replicas.contains(&id) {
                continue;
            }
            if row.applied_ms == 0
                || self.checkpoint.comparison.is_some()
                || self.checkpoint.as_of_ms <= row.at_ms.max(row.applied_ms)
            {
                break;
            }
            let row = ErasureRow { applied_ms: 0, replicas: Vec::new(), ..row };
            let mut next = Some(Bytes::new());
            while let Some(cursor) = next {
                let response = self.call(Call::Erase(Erase { row: row.clone(), cursor })).await?;
                next = Some(response.next).filter(|next| !next.is_empty());
            }
            self.checkpoint.erased = self.checkpoint.erased.max(row.id);
            self.save().await?;
            let done = ErasureRow { replicas: vec![id.clone()], ..row };
            self.node.deps.engine.record_erasure(done, Vec::new()).await?;
        }
        Ok(())
    }
}
