use crate::drive::Drive;
use crate::error::Error;
use crate::map::SegmentRow;
use crate::segment::{Segment, SegmentHeader, file_name};
use lakeport_types::ShardId;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Drive {
    /// Gives a segment away in which nothing is needed any more. Returns whether it went: it stays
    /// when something in it is live after all.
    ///
    /// As long as its extents may be found, so long are the tombstones of its shards kept: the map
    /// forgets that they lay here only when the file is durably gone or in another use. When that
    /// fails the segment stays as one that is being released, and maintenance tries again.
    pub(super) async fn release(
        &self,
        segment: &Arc<Segment>,
        shards: BTreeSet<ShardId>,
    ) -> Result<bool, Error> {
        let used = (segment.number(), segment.incarnation());
        let Some(row) = self.map.segment(used) else {
            return Ok(false);
        };
        self.segments.hold(segment.clone());
        if !self.map.change(move |map| map.begin_release(used)).await? {
            self.segments.let_go(segment);
            return Ok(false);
        }
        self.segments.remove(segment.number());
        segment.all_unpinned().await;
        let reused = if row.has_holes() || !self.space.wants_ready() {
            // A write into a hole could find no space.
            None
        } else {
            self.renew(segment).await
        };
        if reused.is_none() {
            if let Err(error) = self.device.remove(&file_name(segment.number())).await {
                self.segments.hold(segment.clone());
                return Err(error);
            }
            // The name is gone, which is what counts.
            if let Err(error) = segment.handle().close().await {
                tracing::warn!(%error, segment = segment.number(), "could not close a removed segment");
            }
        }
        let next = reused.as_ref().map(|s| SegmentRow::new(s.incarnation()));
        self.map.change(move |map| map.end_release(used, &shards, next)).await?;
        if let Some(fresh) = reused {
            self.segments.hold(fresh.clone());
            self.space.add_ready(fresh);
        }
        self.space.refresh(&self.device).await?;
        Ok(true)
    }

    /// Puts a segment to another use; `None` when its header could not be written.
    async fn renew(&self, segment: &Segment) -> Option<Arc<Segment>> {
        let header = SegmentHeader { incarnation: self.numbers.next(), ..segment.header };
        let fresh = Segment::empty(header, segment.handle().clone());
        let written = self.write_segment_header(&fresh).await;
        written.is_ok().then_some(fresh)
    }

    /// Goes on with a release that a crash or a failure interrupted. Returns whether one was ended.
    pub(crate) async fn release_interrupted(&self) -> Result<bool, Error> {
        let releasing = self.map.with_segments(|segments| segments.releasing());
        let Some(segment) = releasing.into_iter().find_map(|used| self.segments.held(used)) else {
            return Ok(false);
        };
        let shards = self.survey(&segment).await?.map(|s| s.shards);
        self.release(&segment, shards.unwrap_or_default()).await
    }
}
