use super::state::{Moved, ReclaimState};
use super::survey::Survey;
use crate::drive::Drive;
use crate::error::Error;
use crate::extent::{ExtentRecord, decode_header, payload_of};
use crate::segment::{Reservation, Segment, payload_is_whole};
use crate::space::Taker;
use lakeport_env::{ALIGN, AlignedBuf};
use std::sync::Arc;

impl Drive {
    /// Copies what is live in one sealed segment forward and releases the segment. Returns the
    /// bytes copied, `None` when there was nothing to do.
    pub(crate) async fn compact_step(
        self: &Arc<Self>,
        state: &mut ReclaimState,
        percent: u64,
    ) -> Result<Option<u64>, Error> {
        let threshold = self.sizes.segment_bytes / 100 * percent;
        let emptiest = self.map.with_segments(|segments| {
            let mut candidates = segments.emptiest(threshold);
            candidates
                .find(|(used, row)| state.compacted.get(used) != Some(&(row.live, row.dead())))
        });
        let Some((used, row)) = emptiest else {
            return Ok(None);
        };
        state.compacted.insert(used, (row.live, row.dead()));
        let Some(segment) = self.open_to_reclaim(used).await? else {
            return Ok(Some(0));
        };
        let Some(survey) = self.survey(&segment).await? else {
            return Ok(Some(0));
        };
        if survey.has_open {
            return Ok(Some(0));
        }
        match self.copy_forward(state, &segment, &survey).await {
            Ok(copied) => {
                if self.release(&segment, survey.shards).await? {
                    state.forget(used);
                }
                Ok(Some(copied))
            }
            Err(error) => {
                if error == Error::OutOfSpace {
                    // Nothing is wrong with this one.
                    state.compacted.remove(&used);
                }
                Err(error)
            }
        }
    }

    /// Copies everything of a segment that is needed.
    ///
    /// # Durability
    /// When `Ok`, the copies are durable and the map points to them.
    async fn copy_forward(
        self: &Arc<Self>,
        state: &mut ReclaimState,
        segment: &Arc<Segment>,
        survey: &Survey,
    ) -> Result<u64, Error> {
        let mut copied = 0;
        let mut moved = Vec::new();
        let mut failure = None;
        for record in &survey.live {
            match self.copy_extent(segment, record).await {
                Ok(copy) => {
                    copied += record.footprint();
                    let old = record.clone();
                    moved.push(Moved { old, copy });
                }
                // The others can still leave it.
                Err(error @ Error::Corrupt { .. }) => failure = Some(error),
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        // What was copied is moved in any case: the newest copy must be the one in the map.
        for one in &moved {
            one.copy.segment.flush(&self.device).await?;
        }
        state.unmoved.extend(moved);
        self.move_copies(state).await?;
        match failure {
            Some(error) => return Err(error),
            None => self.copy_tombstones(survey).await?,
        }
        Ok(copied)
    }

    /// Points the map to durable copies.
    pub(crate) async fn move_copies(&self, state: &mut ReclaimState) -> Result<(), Error> {
        let pairs: Vec<(ExtentRecord, ExtentRecord)> = state
            .unmoved
            .iter()
            .map(|moved| (moved.old.clone(), moved.copy.record.clone()))
            .collect();
        self.map.change(move |map| map.relocate(&pairs)).await?;
        for moved in state.unmoved.drain(..) {
            moved.copy.written();
        }
        Ok(())
    }

    /// Writes a copy of an extent, not durable yet. Damaged bytes are not copied: the copy would
    /// get a header that vouches for them.
    async fn copy_extent(
        self: &Arc<Self>,
        segment: &Arc<Segment>,
        record: &ExtentRecord,
    ) -> Result<Reservation, Error> {
        let pin = segment.pin();
        let buf = AlignedBuf::zeroed(record.footprint_len());
        let note = || self.note_corrupt(record.place.placement_group, record.shard);
        let read = self.device.read(pin.file(), record.location.offset, buf);
        let whole = read.await.inspect_err(|_| note())?;
        drop(pin);
        let key = &self.keyring.mac_key;
        let drive = self.keyring.drive;
        let header = decode_header(&whole[..ALIGN], key, drive, record.location);
        let payload = &payload_of(record, &whole)[..];
        let Some((found, inline)) = header.filter(|_| payload_is_whole(record, payload)) else {
            self.device.count_bitrot();
            note();
            return Err(Error::Corrupt { what: "an extent selected for compaction" });
        };
        let mut copy = found;
        copy.relocation = self.numbers.next();
        let reserved = self.reserve(copy, Taker::Compact).await?;
        let payload = AlignedBuf::from_slice(payload);
        self.write_extent(&reserved, inline, payload).await?;
        Ok(reserved)
    }

    async fn copy_tombstones(self: &Arc<Self>, survey: &Survey) -> Result<(), Error> {
        for (number, shards) in &survey.tombstones {
            let relocation = self.numbers.next();
            let copy = self.write_tombstones(shards, *number, relocation, Taker::Compact).await?;
            copy.segment.flush(&self.device).await?;
            copy.written();
        }
        Ok(())
    }
}
