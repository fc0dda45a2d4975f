use crate::drive::Drive;
use crate::error::Error;
use crate::extent::{ExtentRecord, INLINE_BYTES, Kind, Location, encode_tombstones, payload_hash};
use crate::keys::SHARD_KEY_BYTES;
use crate::limits::MAX_TOMBSTONES;
use crate::segment::Reservation;
use crate::shard::ShardPlacement;
use crate::space::Taker;
use futures::future::BoxFuture;
use lakeport_env::{ALIGN, AlignedBuf};
use lakeport_types::{PlacementGroupId, ShardId};
use std::sync::Arc;

/// Tombstones that are durable on the drive while the map did not take them. The reservation
/// keeps the segment's mark from passing them.
pub(crate) struct Unapplied {
    reservation: Reservation,
    shards: Vec<ShardId>,
    number: u64,
}

impl Drive {
    /// Deletes shards; those that are not here are no error. Their space comes back in time. A
    /// shard that is being written is deleted too; one that is begun after the call is not.
    ///
    /// Runs to its end even when the future is dropped. Fails with [`Error::Map`], and changes
    /// nothing, if others took the space that the drive leaves to its map.
    ///
    /// # Durability
    /// When `Ok`, none of the shards comes back, also after a power cut, also when the map is lost.
    /// After an error any of them may be deleted or not.
    pub fn delete<'a>(
        self: &'a Arc<Self>,
        shards: &'a [ShardId],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.health.check_writable()?;
            self.map.check_space()?;
            let drive = self.clone();
            let shards = shards.to_vec();
            let deleting = tokio::spawn(async move { drive.delete_all(shards).await });
            match deleting.await {
                Ok(result) => result,
                Err(error) => Err(Error::OutcomeUnknown { reason: error.to_string() }),
            }
        })
    }

    async fn delete_all(self: &Arc<Self>, shards: Vec<ShardId>) -> Result<(), Error> {
        let targets = self.map.ask(move |map| map.deletable(&shards)).await?;
        let most = MAX_TOMBSTONES.min(self.largest_payload() / SHARD_KEY_BYTES);
        for some in targets.chunks(most) {
            let number = self.numbers.next();
            let written = self.write_tombstones(some, number, 0, Taker::Delete).await?;
            written.segment.flush(&self.device).await?;
            let deleted = some.to_vec();
            let deleting = self.map.change(move |map| map.delete(&deleted, number));
            match deleting.await {
                Ok(()) => written.written(),
                Err(error) => {
                    self.unapplied.lock().push(Unapplied {
                        reservation: written,
                        shards: some.to_vec(),
                        number,
                    });
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Writes a tombstone extent, not durable yet. The caller settles it, at the earliest when the
    /// map knows what it says.
    pub(crate) async fn write_tombstones(
        self: &Arc<Self>,
        shards: &[ShardId],
        number: u64,
        relocation: u64,
        taker: Taker,
    ) -> Result<Reservation, Error> {
        let bytes = encode_tombstones(shards);
        let (inline, payload) =
            if bytes.len() <= INLINE_BYTES { (&bytes[..], &[][..]) } else { (&[][..], &bytes[..]) };
        let len = |bytes: &[u8]| u32::try_from(bytes.len()).expect("at most 1 MiB");
        let record = ExtentRecord {
            kind: Kind::Tombstones,
            packed: false,
            shard: ExtentRecord::NO_SHARD,
            instance: number,
            place: ShardPlacement { placement_group: PlacementGroupId(0), group_epoch: 0 },
            sequence: 0,
            relocation,
            at: shards.len() as u64,
            len: len(payload),
            inline_len: len(inline),
            trailer_len: 0,
            shard_len: 0,
            location: Location::default(),
            hashes: (!payload.is_empty()).then(|| payload_hash(payload)).into_iter().collect(),
        };
        let reserved = self.reserve(record, taker).await?;
        let payload = AlignedBuf::from_slice(payload);
        self.write_extent(&reserved, inline, payload).await?;
        Ok(reserved)
    }

    /// Tries again to apply what the map did not take. Waits for the map's store.
    pub(crate) fn apply_tombstones(&self) -> Result<(), Error> {
        loop {
            let Some(next) = self.unapplied.lock().pop() else {
                return Ok(());
            };
            if let Err(error) = self.map.delete(&next.shards, next.number) {
                self.unapplied.lock().push(next);
                return Err(error);
            }
            next.reservation.written();
        }
    }

    /// The longest payload of an extent on this drive.
    pub(crate) fn largest_payload(&self) -> usize {
        use crate::limits::MAX_EXTENT_BYTES;
        use crate::segment::Segment;
        let record = ExtentRecord::FIXED_BYTES + 32;
        let most = Segment::largest_footprint(self.sizes.segment_bytes, record);
        let most = usize::try_from(most).unwrap_or(MAX_EXTENT_BYTES);
        (most / ALIGN * ALIGN).saturating_sub(ALIGN).min(MAX_EXTENT_BYTES)
    }
}
