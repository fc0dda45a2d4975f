//! Where extents go: two active segments, and how they follow one another.
//!
//! Clients' shards and tombstones go to one, healing and copies of compaction to the other. One
//! active segment for all clients gives the best group flush, as one sync serves everybody who
//! waits; old data kept apart does not end up between young data that soon dies. Writers reserve
//! space under a short lock and write in parallel.

use crate::drive::Drive;
use crate::error::Error;
use crate::extent::{ExtentRecord, encode_header};
use crate::limits::COPY_BYTES;
use crate::map::SegmentRow;
use crate::segment::{Reservation, Segment, SegmentHeader, encode_segment_header, file_name};
use crate::space::Taker;
use futures::future::BoxFuture;
use lakeport_env::{ALIGN, AlignedBuf};
use std::sync::Arc;
use tokio::sync::Mutex;

/// The active segments.
#[derive(Default)]
pub(crate) struct Lanes {
    young: Lane,
    old: Lane,
}

/// An active segment, if there is one: none is made before somebody writes.
pub(crate) type Lane = Mutex<Option<Arc<Segment>>>;

impl Lanes {
    fn of(&self, taker: Taker) -> &Lane {
        match taker {
            Taker::Client | Taker::Delete => &self.young,
            Taker::Heal | Taker::Compact => &self.old,
        }
    }

    pub(crate) fn all(&self) -> [&Lane; 2] {
        [&self.young, &self.old]
    }
}

impl Drive {
    /// Takes space for an extent. Makes a new segment the active one when it doesn't fit.
    pub(crate) async fn reserve(
        self: &Arc<Self>,
        record: ExtentRecord,
        taker: Taker,
    ) -> Result<Reservation, Error> {
        let most = Segment::largest_footprint(self.sizes.segment_bytes, record.encoded_len());
        if record.footprint() > most {
            return Err(Error::Misuse { rule: "an extent fits into a segment" });
        }
        let mut lane = self.lanes.of(taker).lock().await;
        loop {
            if !self.space.may_go_on(taker) {
                self.space.refresh(&self.device).await?;
                if !self.space.may_go_on(taker) {
                    return Err(Error::OutOfSpace);
                }
            }
            if let Some(reserved) = lane.as_ref().and_then(|s| s.reserve(record.clone())) {
                self.make_next_soon(&reserved.segment, taker);
                self.count_appended(reserved.record.footprint());
                return Ok(reserved);
            }
            let fresh = self.fresh_segment(taker).await?;
            if let Some(full) = lane.replace(fresh) {
                full.close();
                self.seal_soon(full);
            }
        }
    }

    /// A segment to append to, with its header durable: nothing is written into a segment that a
    /// start could not recognise.
    fn fresh_segment(&self, taker: Taker) -> BoxFuture<'_, Result<Arc<Segment>, Error>> {
        Box::pin(async move {
            // One that is being made ahead of time is waited for, not made twice; and while it is
            // made, the space of its file is counted nowhere.
            let _one_at_a_time = self.making.lock().await;
            if !self.space.may_begin(taker) {
                self.space.refresh(&self.device).await?;
                if !self.space.may_begin(taker) {
                    return Err(Error::OutOfSpace);
                }
            }
            match self.space.take_ready() {
                Some(ready) => Ok(ready),
                None => self.make_segment().await,
            }
        })
    }

    /// Makes the segment that follows an active one once that is half full: nobody then waits for a
    /// file to be allocated and flushed. Compaction, which has time, makes its own.
    fn make_next_soon(self: &Arc<Self>, active: &Segment, taker: Taker) {
        let is_half_full = active.used() > active.header.len / 2;
        let has_time = matches!(taker, Taker::Compact | Taker::Delete);
        if has_time || !is_half_full || !active.order_next() {
            return;
        }
        let drive = self.clone();
        self.spawn(async move {
            let _one_at_a_time = drive.making.lock().await;
            if !drive.space.has_none_ready() || !drive.space.may_begin(taker) {
                return;
            }
            match drive.make_segment().await {
                Ok(next) => drive.space.add_ready(next),
                // Whoever needs one tries again, and is told.
                Err(error) => tracing::debug!(%error, "could not preallocate the next segment"),
            }
        });
    }

    /// The row is durable before the file exists, so a start finds every segment through the map and
    /// need not list the directory.
    async fn make_segment(&self) -> Result<Arc<Segment>, Error> {
        let number = self.segments.free_number();
        let header = SegmentHeader {
            number,
            incarnation: self.numbers.next(),
            len: self.sizes.segment_bytes,
        };
        let row = SegmentRow::new(header.incarnation);
        self.map.change(move |map| map.put_segment(number, row)).await?;
        let name = file_name(number);
        // After any failure the next start removes the row and the file, if they are still there.
        let file = match self.device.create(&name, header.len).await {
            Ok(file) => file,
            Err(error) => {
                tracing::warn!(%error, name, "could not create a segment");
                if error == Error::OutOfSpace {
                    let _ = self.map.change(move |map| map.drop_segment(number)).await;
                }
                return Err(error);
            }
        };
        let segment = Segment::empty(header, file);
        if let Err(error) = self.write_segment_header(&segment).await {
            let _ = self.remove_empty(&segment).await;
            return Err(error);
        }
        self.segments.hold(segment.clone());
        self.space.refresh(&self.device).await?;
        Ok(segment)
    }

    /// Removes the segments made ahead of time: nothing is in them, and the next start would not
    /// use them.
    pub(crate) async fn remove_ready(&self) -> Result<(), Error> {
        while let Some(ready) = self.space.take_ready() {
            self.segments.remove(ready.number());
            self.remove_empty(&ready).await?;
        }
        Ok(())
    }

    async fn remove_empty(&self, segment: &Segment) -> Result<(), Error> {
        let number = segment.number();
        self.device.remove(&file_name(number)).await?;
        segment.handle().close().await?;
        self.map.change(move |map| map.drop_segment(number)).await
    }

    /// Begins a use of a segment.
    ///
    /// # Durability
    /// When `Ok`, no extent of an earlier use is valid any more, also after a power cut.
    pub(crate) async fn write_segment_header(&self, segment: &Segment) -> Result<(), Error> {
        let key = &self.keyring.mac_key;
        let page = encode_segment_header(&segment.header, key, self.keyring.drive);
        self.device.write(segment.file(), 0, page).await?;
        segment.flush(&self.device).await
    }

    /// Writes an extent into its place. Not durable yet.
    ///
    /// A write that fails is undone: its header must not be found valid at a later start, after
    /// everybody was told that the extent is not there. When that fails too, so does the drive.
    pub(crate) async fn write_extent(
        &self,
        reserved: &Reservation,
        inline: &[u8],
        payload: AlignedBuf,
    ) -> Result<(), Error> {
        let result = self.try_write_extent(reserved, inline, payload).await;
        if result.is_err() {
            let file = reserved.segment.file();
            let offset = reserved.record.location.offset;
            let undone = self.device.write(file, offset, AlignedBuf::zeroed(ALIGN));
            if let Err(error) = undone.await {
                self.health.fail(format!("a failed write could not be undone: {error}"));
            }
        }
        result
    }

    async fn try_write_extent(
        &self,
        reserved: &Reservation,
        inline: &[u8],
        mut payload: AlignedBuf,
    ) -> Result<(), Error> {
        let segment = &reserved.segment;
        let record = &reserved.record;
        let offset = record.location.offset;
        let key = &self.keyring.mac_key;
        let drive = self.keyring.drive;
        if payload.len() <= COPY_BYTES {
            let mut whole = AlignedBuf::zeroed(record.footprint_len());
            encode_header(&mut whole, key, drive, record, inline, &payload);
            let body = &payload[..record.body_len()];
            whole[ALIGN..ALIGN + body.len()].copy_from_slice(body);
            return self.device.write(segment.file(), offset, whole).await;
        }
        let mut header = AlignedBuf::zeroed(ALIGN);
        encode_header(&mut header, key, drive, record, inline, &payload);
        payload.pad_to_page();
        let (head, body) = tokio::join!(
            self.device.write(segment.file(), offset, header),
            self.device.write(segment.file(), record.payload_offset(), payload),
        );
        head.and(body)
    }
}
