//! Has a replica do the erasures that it lacks. They are state, not rows of the change log, so no overflow loses one.

use super::Session;
use crate::error::Result;
use crate::wire::{Call, Erase};
use bytes::Bytes;
use lakeport_proto::control::{ErasureRow, Purge};

impl Session<'_> {
    /// An erasure waits until the replica has every removal before it. Otherwise that would retain them afterwards.
    pub(super) async fn send_erasures(&mut self) -> Result<()> {
        let id = self.id().to_owned();
        let rows = self.node.recent_view().await?.erasures(0)?;
        // A standby purges in order, so a round asks only until it finds an erasure that is not purged.
        let mut asks = true;
        for row in rows {
            // Either side may have been rolled back since.
            let is_erased = row.id <= self.checkpoint.erased && row.replicas.contains(&id);
            if is_erased
                && !(asks
                    && row.purge.iter().any(|purge| purge.is_done && !purge.replicas.contains(&id)))
            {
                continue;
            }
            if row.applied_ms == 0
                || self.checkpoint.comparison.is_some()
                || self.checkpoint.as_of_ms <= row.at_ms.max(row.applied_ms)
            {
                break;
            }
            let row = ErasureRow {
                applied_ms: 0,
                replicas: Vec::new(),
                purge: None,
                left: Vec::new(),
                ..row
            };
            let mut next = Some(Bytes::new());
            let mut is_purged = false;
            while let Some(cursor) = next {
                let response = self.call(Call::Erase(Erase { row: row.clone(), cursor })).await?;
                next = Some(response.next).filter(|next| !next.is_empty());
                is_purged = response.is_purged;
            }
            asks &= is_purged;
            if is_erased && !is_purged {
                continue;
            }
            let purge = is_purged.then(|| Purge { replicas: vec![id.clone()], ..Purge::default() });
            self.checkpoint.erased = self.checkpoint.erased.max(row.id);
            self.save().await?;
            let done = ErasureRow { replicas: vec![id.clone()], purge, ..row };
            self.node.deps.engine.record_erasure(done, Vec::new()).await?;
        }
        Ok(())
    }
}
