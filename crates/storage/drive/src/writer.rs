use crate::drive::Drive;
use crate::error::Error;
use crate::extent::{
    ExtentRecord, INLINE_BYTES, Kind, Location, can_pack, check_trailer, encode_trailer,
    payload_hash,
};
use crate::in_flight::InFlight;
use crate::limits::{HOLD_BYTES, MAX_EXTENT_BYTES, MAX_SHARD_BYTES, MAX_WRITERS};
use crate::map::Finished;
use crate::segment::{Phase, Reservation};
use crate::shard::{Purpose, ShardPlacement, Trailer};
use crate::space::Taker;
use futures::future::BoxFuture;
use lakeport_checksum::{BLOCK, Hash};
use lakeport_env::{ALIGN, AlignedBuf};
use lakeport_types::ShardId;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A shard on its way to the drive.
///
/// Extents leave as they are appended and become durable in [`ShardWriter::finish`]. Nothing of the
/// shard can be read before. Dropping the writer aborts it.
pub struct ShardWriter {
    drive: Arc<Drive>,
    shard: ShardId,
    place: ShardPlacement,
    taker: Taker,
    instance: u64,
    /// Bytes appended so far.
    len: u64,
    /// Of these so many are not held back.
    sent: u64,
    sequence: u32,
    /// The last append was the last one there may be.
    ended: bool,
    held: Option<Append>,
    in_flight: InFlight,
    /// Whether the map may forget the attempt: not once a trailer is on its way, because on the
    /// drive the shard may be complete from then on.
    may_abandon: bool,
    may_pack: bool,
}

/// Data of a shard with its hashes, not sent yet.
struct Append {
    data: AlignedBuf,
    hashes: Vec<Hash>,
    /// The right to be held back.
    permit: Option<OwnedSemaphorePermit>,
}

impl Drive {
    /// Begins to write a shard. When the shard is here already, the new bytes replace it once they
    /// are finished.
    pub fn begin(
        self: &Arc<Self>,
        shard: ShardId,
        place: ShardPlacement,
        purpose: Purpose,
    ) -> Result<ShardWriter, Error> {
        self.health.check_writable()?;
        self.check_epoch(place)?;
        let taker = Taker::from(purpose);
        if !self.space.may_begin(taker) {
            return Err(Error::OutOfSpace);
        }
        // Bytes that the map could not take up would wait in memory for a place in it.
        self.map.check_space()?;
        let instance = self.numbers.next();
        if !self.map.begin(shard, instance, MAX_WRITERS) {
            return Err(Error::TooManyWriters { limit: MAX_WRITERS });
        }
        Ok(ShardWriter {
            drive: self.clone(),
            shard,
            place,
            taker,
            instance,
            len: 0,
            sent: 0,
            sequence: 0,
            ended: false,
            held: None,
            in_flight: InFlight::default(),
            may_abandon: true,
            may_pack: false,
        })
    }
}

impl ShardWriter {
    /// Allows a small shard to be stored as a packed extent, which releases before feature level 9
    /// can't read.
    pub fn allow_packing(&mut self) {
        self.may_pack = true;
    }

    /// Appends whole blocks of 64 KiB, at most 1 MiB of them; only the last append of a shard may
    /// end in a shorter block. `hashes` are those of the blocks, in order.
    ///
    /// Returns when the drive has taken the bytes over; waits while too many are on their way. It
    /// also reports the first error of an earlier append. Not cancel safe: after an error or a
    /// dropped future, the shard can only be aborted.
    pub async fn append(&mut self, data: AlignedBuf, hashes: Vec<Hash>) -> Result<(), Error> {
        self.check_append(&data, &hashes)?;
        self.in_flight.check()?;
        let was_ended = std::mem::replace(&mut self.ended, true);
        debug_assert!(!was_ended, "checked above");
        let is_whole = data.len().is_multiple_of(BLOCK);
        let mut append = Append { data, hashes, permit: None };
        if let Some(held) = self.held.take() {
            self.send_data(held, &[]).await?;
        }
        let is_first = self.len == 0;
        self.len += append.data.len() as u64;
        if is_first && append.data.len() <= HOLD_BYTES {
            append.permit = self.drive.holding.clone().try_acquire_owned().ok();
        }
        if append.permit.is_some() {
            self.held = Some(append);
        } else {
            self.send_data(append, &[]).await?;
        }
        self.ended = !is_whole;
        Ok(())
    }

    fn check_append(&self, data: &AlignedBuf, hashes: &[Hash]) -> Result<(), Error> {
        let rule = if self.ended {
            "only the last append of a shard ends in a short block"
        } else if data.is_empty() || data.len() > MAX_EXTENT_BYTES {
            "an append has 1 byte to 1 MiB"
        } else if hashes.len() != data.len().div_ceil(BLOCK) {
            "an append has one hash for each block of 64 KiB"
        } else if self.len + data.len() as u64 > MAX_SHARD_BYTES {
            "a shard has at most 5 GiB and 2 MiB"
        } else {
            return Ok(());
        };
        Err(Error::Misuse { rule })
    }

    /// Ends the shard. It can be read from then on.
    ///
    /// Runs to its end even when the future is dropped.
    ///
    /// # Durability
    /// When `Ok`, data and trailer are durable. After an error the shard may or may not be found
    /// after the next start, whole.
    pub fn finish(mut self, trailer: Trailer) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            check_trailer(&trailer, self.shard.index, self.len)?;
            let finishing = tokio::spawn(async move { self.run_to_end(&trailer).await });
            match finishing.await {
                Ok(result) => result,
                Err(error) => Err(Error::OutcomeUnknown { reason: error.to_string() }),
            }
        })
    }

    async fn run_to_end(&mut self, trailer: &Trailer) -> Result<(), Error> {
        let bytes = encode_trailer(trailer);
        match self.held.take() {
            // One device write holds all of a small shard.
            Some(held) if bytes.len() <= INLINE_BYTES => self.send_data(held, &bytes).await?,
            held => {
                if let Some(held) = held {
                    self.send_data(held, &[]).await?;
                }
                // The trailer leaves when all data is written, so that a trailer found on the
                // drive never stands for data that failed.
                self.in_flight.wait().await?;
                self.send_trailer(&bytes).await?;
            }
        }
        self.in_flight.wait().await?;
        self.flush_segments().await?;
        let shard = self.shard;
        let instance = self.instance;
        let finishing = self.drive.map.change(move |map| map.finish(shard, instance));
        match finishing.await {
            Ok(Finished::Live) => Ok(()),
            Ok(Finished::Deleted) => Err(Error::Deleted),
            Err(error) => {
                // On the drive the shard is complete: maintenance tries again to say so.
                self.drive.finish_later(shard, instance);
                Err(error)
            }
        }
    }

    /// Flushes the segments that extents of this shard lie in and that are not sealed: sealing
    /// flushes.
    async fn flush_segments(&self) -> Result<(), Error> {
        for used in self.drive.map.uses_of(self.shard, self.instance) {
            let Some(segment) = self.drive.segment(used) else {
                return Err(Error::Corrupt {
                    what: "a segment disappeared while a shard was being written to it",
                });
            };
            if segment.phase() != Phase::Sealed {
                segment.flush(&self.drive.device).await?;
            }
        }
        Ok(())
    }

    /// Sends data, with the trailer in the header when there is one.
    async fn send_data(&mut self, append: Append, trailer: &[u8]) -> Result<(), Error> {
        let at = self.sent;
        self.sent += append.data.len() as u64;
        let mut record = self.record(Kind::Data, at, append.data.len());
        record.hashes = append.hashes;
        if !trailer.is_empty() {
            record.trailer_len = len_u32(trailer.len());
            record.shard_len = self.len;
            record.packed = self.may_pack && at == 0 && can_pack(append.data.len(), trailer.len());
        }
        self.send(record, trailer.to_vec(), append.data).await
    }

    async fn send_trailer(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let closing = |mut record: ExtentRecord, shard_len| {
            record.trailer_len = len_u32(bytes.len());
            record.shard_len = shard_len;
            record
        };
        if bytes.len() <= INLINE_BYTES {
            let record = closing(self.record(Kind::Trailer, 0, 0), self.len);
            return self.send(record, bytes.to_vec(), AlignedBuf::zeroed(0)).await;
        }
        let most = self.drive.largest_payload();
        for (n, part) in bytes.chunks(most).enumerate() {
            let at = (n * most) as u64;
            let mut record = closing(self.record(Kind::Trailer, at, part.len()), self.len);
            record.hashes = vec![payload_hash(part)];
            self.send(record, Vec::new(), AlignedBuf::from_slice(part)).await?;
        }
        Ok(())
    }

    fn record(&mut self, kind: Kind, at: u64, len: usize) -> ExtentRecord {
        let sequence = self.sequence;
        self.sequence += 1;
        ExtentRecord {
            kind,
            packed: false,
            shard: self.shard,
            instance: self.instance,
            place: self.place,
            sequence,
            relocation: 0,
            at,
            len: len_u32(len),
            inline_len: 0,
            trailer_len: 0,
            shard_len: 0,
            location: Location::default(),
            hashes: Vec::new(),
        }
    }

    /// Sends an extent on its way, once there is room for it.
    async fn send(
        &mut self,
        mut record: ExtentRecord,
        inline: Vec<u8>,
        payload: AlignedBuf,
    ) -> Result<(), Error> {
        record.inline_len = len_u32(inline.len());
        let drive = self.drive.clone();
        let pages = u32::try_from(record.footprint() / ALIGN as u64).expect("at most 257");
        let permit = Semaphore::acquire_many_owned(drive.in_flight.clone(), pages).await;
        let permit = permit.expect("the semaphore is never closed");
        let reserved = drive.reserve(record, self.taker).await?;
        self.may_abandon &= reserved.record.trailer_len == 0;
        // The last extent is waited for at once, by a task that runs to its end.
        let is_last = !inline.is_empty();
        let writing = self.write(reserved, inline, payload, permit);
        if is_last {
            writing.await
        } else {
            drop(tokio::spawn(writing))
        }
        Ok(())
    }

    /// Writes an extent. The outcome goes to `in_flight`.
    fn write(
        &self,
        reserved: Reservation,
        inline: Vec<u8>,
        payload: AlignedBuf,
        permit: OwnedSemaphorePermit,
    ) -> BoxFuture<'static, ()> {
        let drive = self.drive.clone();
        let flight = self.in_flight.start();
        Box::pin(async move {
            let result = drive.write_extent(&reserved, &inline, payload).await;
            if result.is_ok() {
                // In this order: a mark that passes the extent finds it in the map.
                drive.map.extent_written(reserved.record.clone());
                reserved.written();
            }
            drop(permit);
            flight.end(result);
        })
    }

    /// Gives the shard up. Its space comes back in time.
    pub async fn abort(self) {
        drop(self);
    }
}

impl Drop for ShardWriter {
    fn drop(&mut self) {
        if self.may_abandon {
            self.drive.map.abandon(self.shard, self.instance);
        }
    }
}

fn len_u32(len: usize) -> u32 {
    u32::try_from(len).expect("bounded by limits far below")
}
