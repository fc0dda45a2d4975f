//! Deletes from an off-site backup whose service refuses every write, even that of a mark.
//!
//! **Invariant:** while the copy lacks a version whose removal no mark covers, it has no checkpoint. So a rebuild takes
//! it for incomplete, and any other session compares listings, also that of a primary which was rolled back.

use super::Session;
use super::round::Phase;
use crate::error::Result;
use crate::target::OUT_OF_SPACE;
use crate::versions::Loaded;
use crate::wire::{Action, Batch, Call, Probe};
use futures::stream;
use lakeport_change_log::{Positions, Reader};
use lakeport_proto::control::Lane;
use lakeport_proto::index::VersionClass;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The service first has this long to count what the recovery window has released.
const DELETE_AFTER: Duration = Duration::from_secs(15);
const RETRY_AFTER: Duration = Duration::from_secs(4);

impl Session<'_> {
    /// Gives the replica the session's first mark. Until a copy has room for that, it gets only deletes.
    pub(super) async fn cover_first(&mut self) -> Result<()> {
        if self.lane == Lane::Access || self.config().location.is_none() {
            return self.cover().await;
        }
        let began = Instant::now();
        let mut at = None;
        loop {
            let mut written = self.cover().await;
            if written.is_ok() && self.checkpoint.source == self.source {
                written = self.save().await;
            }
            match written {
                Err(error) if error.code == OUT_OF_SPACE => {
                    self.node.note_result(self.id(), self.lane as usize, Some(&error));
                }
                written => return written,
            }
            if began.elapsed() >= DELETE_AFTER {
                at = Some(Box::pin(self.delete_unmarked(at)).await?);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Sends the log's deletes of files after a place, and returns the next. A round repeats them.
    async fn delete_unmarked(&mut self, at: Option<Positions>) -> Result<Positions> {
        let view = self.node.view().await?;
        let heads = self.node.logs.heads(&view).await?;
        let at = at.unwrap_or_else(|| heads.positions_of(self.id()));
        let mut reader = Reader::new(&self.node.logs, at, heads.positions());
        while let Some(page) = reader.next().await? {
            let (_, mut items) = self.select(&view, Phase::Deletes, page.changes)?;
            items.retain(|item| {
                item.action() == Action::Remove
                    && (item.is_retained() || item.class() == VersionClass::Data)
            });
            let target = &self.link.target;
            let probe = Probe { items: items.clone(), with_data: false };
            let mut theirs = target.call(0, Call::Probe(probe)).await?.digests.into_iter();
            items.retain(|_| theirs.next().is_some_and(|digest| !digest.is_empty()));
            if !items.is_empty() {
                self.checkpoint.is_consistent = false;
                target.drop_checkpoint().await?;
                let items = items.into_iter().map(|item| Ok(Loaded { item, bodies: Vec::new() }));
                let items: Vec<_> = items.collect();
                target.apply(Batch::default(), Box::pin(stream::iter(items))).await?;
            }
        }
        Ok(heads.positions())
    }
}
