//! Receiving a snapshot: its rows are written beside those in use, under the next generation.

use super::GroupState;
use super::snapshot::{Frames, SnapshotData, Source, Staged, StagingGuard};
use crate::format::{SnapshotDecoder, is_end_frame};
use crate::keys;
use crate::types::{SnapshotMeta, Vote};
use bytes::Bytes;
use lakeport_kv::{Durability, Headroom, WriteBatch};
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// The sender's vote and the snapshot, which identify a transfer.
type TransferId = (Vote, SnapshotMeta);

const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// How long an interrupted transfer can be resumed.
pub(crate) const RESUME_WITHIN: Duration = Duration::from_secs(600);

struct Intake {
    generation: u32,
    decoder: SnapshotDecoder,
    batch: WriteBatch,
    guard: StagingGuard,
}

/// A snapshot that is sent in parts, between two of them.
pub(super) struct Transfer {
    intake: Intake,
    of: TransferId,
    next_frame: u64,
    advanced: Instant,
}

pub(crate) enum Received {
    /// It is written, now or by an earlier attempt.
    Stored,
    /// It was the last, and the snapshot can be installed.
    Complete(SnapshotData),
    /// Not now: there is no room, or another snapshot is being written.
    Later,
    /// The parts before it are not here.
    Unknown,
}

impl GroupState {
    /// Takes the frames of a snapshot in and checks them, beside the rows in use. Blocks. Fails
    /// without a change if a frame is missing or damaged, or another snapshot is on its way.
    pub(super) fn receive(&self, meta: &SnapshotMeta, frames: Frames) -> io::Result<Staged> {
        // An interrupted transfer gives way.
        drop(self.transfer.try_lock().and_then(|mut slot| slot.take()));
        let intake = self.begin_intake();
        let mut intake =
            intake.ok_or_else(|| io::Error::other("another snapshot is being received"))?;
        for frame in frames {
            self.take_frame(&mut intake, &frame?)?;
        }
        self.finish_intake(intake, meta)
    }

    /// Takes in the frames from number `first` on of the snapshot that a leader sends. Frame 0
    /// begins a new transfer. Blocks. A damaged frame ends the transfer with an error.
    pub(crate) fn receive_part(
        &self,
        of: TransferId,
        first: u64,
        frames: &[Bytes],
    ) -> io::Result<Received> {
        let Some(mut slot) = self.transfer.try_lock() else {
            return Ok(Received::Later);
        };
        let next_frame = first.saturating_add(frames.len() as u64);
        if first > 0 {
            match slot.as_ref().filter(|t| t.of == of).map(|t| t.next_frame) {
                Some(next) if next == first => {}
                Some(next) if next == next_frame => return Ok(Received::Stored),
                _ => return Ok(Received::Unknown),
            }
        }
        // The last part may use the reserve, as it frees the old rows.
        let is_last = frames.last().is_some_and(|frame| is_end_frame(frame));
        let needed = if is_last { Headroom::Reserve } else { Headroom::Low };
        if self.kv().headroom() < needed {
            return Ok(Received::Later);
        }
        let begun = slot.take().filter(|_| first > 0).map(|t| t.intake);
        let Some(mut intake) = begun.or_else(|| self.begin_intake()) else {
            return Ok(Received::Later);
        };
        for frame in frames {
            self.take_frame(&mut intake, frame)?;
        }
        if is_last {
            let staged = self.finish_intake(intake, &of.1)?;
            return Ok(Received::Complete(SnapshotData(Source::Staged(staged))));
        }
        self.write_received(&mut intake)?;
        *slot = Some(Transfer { intake, of, next_frame, advanced: Instant::now() });
        Ok(Received::Stored)
    }

    /// Whether a transfer was interrupted too long ago to be resumed.
    pub(crate) fn has_abandoned_transfer(&self) -> bool {
        let slot = self.transfer.try_lock();
        slot.is_some_and(|slot| slot.as_ref().is_some_and(|t| t.advanced.elapsed() > RESUME_WITHIN))
    }

    /// Ends an interrupted transfer and frees its rows. Blocks.
    pub(crate) fn discard_transfer(&self) -> Result<(), lakeport_kv::Error> {
        // It keeps its turn until the rows are gone, so that the next one's are not removed.
        let transfer = self.transfer.lock().take();
        transfer.as_ref().map_or(Ok(()), |_| self.clean_up())
    }

    fn begin_intake(&self) -> Option<Intake> {
        let guard = StagingGuard::take(&self.staging)?;
        let generation = self.applied.lock().generation.wrapping_add(1);
        let prefix = keys::rows(self.plane(), generation);
        let end = keys::after(&prefix).expect("a plane is no 255");
        let mut batch = WriteBatch::new();
        batch.delete_range(keys::ROWS, prefix, end);
        Some(Intake { generation, decoder: SnapshotDecoder::new(self.plane()), batch, guard })
    }

    fn take_frame(&self, intake: &mut Intake, frame: &Bytes) -> io::Result<()> {
        let prefix = keys::rows(self.plane(), intake.generation);
        for (key, value) in intake.decoder.frame(frame).map_err(io::Error::other)? {
            intake.batch.put(keys::ROWS, [&prefix[..], &key[..]].concat(), value);
        }
        if intake.batch.approximate_bytes() >= BATCH_BYTES {
            self.write_received(intake)?;
        }
        Ok(())
    }

    fn finish_intake(&self, mut intake: Intake, meta: &SnapshotMeta) -> io::Result<Staged> {
        self.write_received(&mut intake)?;
        let header = intake.decoder.finish().map_err(io::Error::other)?;
        if header.applied.log_id != meta.last_log_id {
            return Err(io::Error::other("the snapshot does not match its header"));
        }
        Ok(Staged { generation: intake.generation, applied: header.applied, guard: intake.guard })
    }

    fn write_received(&self, intake: &mut Intake) -> io::Result<()> {
        let batch = std::mem::take(&mut intake.batch);
        let write = || self.kv().write(batch.clone(), Durability::Buffered);
        // Told here: to the sender it is a snapshot that did not arrive, and it would send the next one for ever.
        self.space_retry.run(write).map_err(|e| self.fail(e))
    }
}
