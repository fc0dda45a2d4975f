use super::state::ReclaimState;
use crate::drive::Drive;
use crate::error::Error;
use crate::extent::ExtentRecord;
use crate::map::SegmentUse;
use std::sync::atomic::Ordering;

impl Drive {
    /// Punches the dead extents of one sealed segment. Returns the bytes given back, `None` when
    /// there was nothing to do.
    pub(crate) async fn punch_step(
        &self,
        state: &mut ReclaimState,
        percent: u64,
    ) -> Result<Option<u64>, Error> {
        if state.no_punch {
            return Ok(None);
        }
        let threshold = self.sizes.segment_bytes / 100 * percent;
        let worst = self.map.with_segments(|segments| {
            let mut candidates = segments.deadest(threshold);
            candidates.find(|(used, row)| state.punched.get(used) != Some(&(row.live, row.dead())))
        });
        let Some((used, row)) = worst else {
            return Ok(None);
        };
        let punched = self.punch_dead(state, used, row.punched).await?;
        // What is still counted as dead is needed for another reason: look again when more is.
        if let Some(row) = self.map.segment(used) {
            state.punched.insert(used, (row.live, row.dead()));
        }
        Ok(Some(punched.unwrap_or(0)))
    }

    /// Returns the bytes given back, or `None` if the dead extents stay.
    pub(super) async fn punch_dead(
        &self,
        state: &mut ReclaimState,
        used: SegmentUse,
        punched_before: u64,
    ) -> Result<Option<u64>, Error> {
        let Some(segment) = self.open_to_reclaim(used).await? else {
            return Ok(None);
        };
        let Some(survey) = self.survey(&segment).await? else {
            self.device.count_bitrot();
            tracing::warn!(
                segment = segment.number(),
                "segment directory is corrupt; its space cannot be reclaimed"
            );
            return Ok(None);
        };
        // From here on a reader that finds its bytes gone looks into the map again.
        self.moves.fetch_add(1, Ordering::SeqCst);
        for (offset, len) in joined(&survey.dead) {
            if !self.device.punch(segment.file(), offset, len).await? {
                state.no_punch = true;
                return Ok(None);
            }
        }
        let total = survey.dead.iter().map(ExtentRecord::footprint).sum();
        self.map.change(move |map| map.punched(used, total)).await?;
        self.space.refresh(&self.device).await?;
        Ok(Some(total.saturating_sub(punched_before)))
    }
}

/// Extents that lie side by side as one range: offset and length.
fn joined(extents: &[ExtentRecord]) -> Vec<(u64, u64)> {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for extent in extents {
        match ranges.last_mut() {
            Some((offset, len)) if *offset + *len == extent.location.offset => {
                *len += extent.footprint();
            }
            _ => ranges.push((extent.location.offset, extent.footprint())),
        }
    }
    ranges
}
