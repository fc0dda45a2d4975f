use crate::answer::{Answer, Damage};
use crate::drive::Drive;
use crate::extent::{ExtentRecord, Kind, decode_header, decode_trailer, payload_of};
use crate::limits::{MAX_READ_BLOCKS, MAX_TRAILER_BYTES};
use crate::map::Lookup;
use crate::segment::{Pin, payload_is_whole};
use crate::shard::{Blocks, ShardStat, Trailer};
use futures::future::{BoxFuture, try_join_all};
use lakeport_checksum::{BLOCK, block_hash, shard_root};
use lakeport_env::{ALIGN, AlignedBuf};
use lakeport_types::{PlacementGroupId, ShardId, WriteId};
use std::borrow::Cow;
use std::sync::atomic::Ordering;

/// Times a read looks again when what it reads is moved or given away under it. Each time maintenance
/// must have come in between, which does one step a second.
const MAX_LOOKS: usize = 8;

enum Miss {
    /// The map has changed meanwhile: look again.
    Moved,
    Answer(Answer),
}

impl From<Answer> for Miss {
    fn from(answer: Answer) -> Self {
        Self::Answer(answer)
    }
}

impl Drive {
    /// Reads blocks of 64 KiB with the hashes the map has for them: one row and one device read
    /// when they lie in one extent. Fewer come back at the end of the shard. The drive does not
    /// verify them: the reader does. At most [`MAX_READ_BLOCKS`] can be read at once. Cancel safe.
    pub async fn read(
        &self,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Answer> {
        self.check_readable()?;
        if n_blocks > MAX_READ_BLOCKS {
            return Err(Answer::OutOfBounds {
                first_block,
                n_blocks,
                shard_len: self.stat(shard).await?.shard_len,
            });
        }
        let look = || self.map.look(move |rows| rows.blocks(shard, first_block, n_blocks));
        for _ in 0..MAX_LOOKS {
            let moves = self.moves.load(Ordering::SeqCst);
            let lookup = look().await?;
            let result = self.read_blocks(&lookup, first_block, n_blocks).await;
            // What was read may have been given away meanwhile, unless nothing was.
            let is_steady = moves == self.moves.load(Ordering::SeqCst) || look().await? == lookup;
            let is_lost = matches!(result, Err(Miss::Moved)) && look().await? == lookup;
            match result {
                Ok(blocks) if is_steady => return Ok(blocks),
                Err(Miss::Answer(answer)) if is_steady => return Err(answer),
                Err(Miss::Moved) if is_lost => {
                    return Err(Answer::corrupt(Damage::SegmentLost));
                }
                _ => {}
            }
        }
        Err(Answer::unknown("the shard kept moving during the read; retry"))
    }

    async fn read_blocks(
        &self,
        lookup: &Lookup,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Miss> {
        let start = first_block * BLOCK as u64;
        let end = (start + u64::from(n_blocks) * BLOCK as u64).min(lookup.shard_len);
        let mut pieces = Vec::new();
        for extent in &lookup.extents {
            let from = start.max(extent.at);
            let to = end.min(extent.at + u64::from(extent.len));
            if from >= to {
                return Err(Answer::corrupt(Damage::Map).into());
            }
            pieces.push((extent, from - extent.at, to - extent.at));
        }
        let mut hashes = Vec::new();
        let mut reads = Vec::new();
        for (extent, from, to) in pieces {
            let blocks = index(from) / BLOCK..index(to).div_ceil(BLOCK);
            let some = extent.hashes.get(blocks);
            hashes.extend_from_slice(some.ok_or(Answer::corrupt(Damage::Map))?);
            reads.push(self.read_payload(extent, from, to));
        }
        let mut parts = try_join_all(reads).await?;
        let data = match parts.len() {
            1 => parts.remove(0),
            _ => {
                let mut all = AlignedBuf::unfilled(index(end - start));
                let mut at = 0;
                for part in &parts {
                    all[at..at + part.len()].copy_from_slice(part);
                    at += part.len();
                }
                all
            }
        };
        Ok(Blocks { data, hashes, shard_len: lookup.shard_len })
    }

    /// Bytes `[from, to)` of an extent's payload, in one device read.
    async fn read_payload(
        &self,
        extent: &ExtentRecord,
        from: u64,
        to: u64,
    ) -> Result<AlignedBuf, Miss> {
        let pin = self.pin(extent).await?;
        if !extent.packed {
            let offset = extent.payload_offset() + from;
            return self.read_piece(pin, offset, index(to - from)).await;
        }
        let whole = self.read_piece(pin, extent.location.offset, extent.footprint_len());
        let whole = whole.await?;
        let payload = payload_of(extent, &whole);
        Ok(AlignedBuf::from_slice(&payload[index(from)..index(to)]))
    }

    async fn pin(&self, extent: &ExtentRecord) -> Result<Pin, Miss> {
        let location = extent.location;
        let found = self.pin_segment((location.segment, location.incarnation));
        let pin = found.ok_or(Miss::Moved)?;
        match self.open_file(&pin).await {
            Ok(true) => Ok(pin),
            Ok(false) => Err(Answer::corrupt(Damage::SegmentLost).into()),
            Err(error) => Err(Answer::failed(error).into()),
        }
    }

    async fn read_piece(&self, pin: Pin, offset: u64, len: usize) -> Result<AlignedBuf, Miss> {
        let buf = AlignedBuf::unfilled(len);
        let read = self.device.read(pin.file(), offset, buf).await;
        read.map_err(|error| Miss::Answer(Answer::failed(error)))
    }

    /// Reads what was written at the end of a shard. It is the one written there: header and
    /// payload carry hashes of their own. Cancel safe.
    pub fn trailer(&self, shard: ShardId) -> BoxFuture<'_, Result<Trailer, Answer>> {
        Box::pin(async move {
            self.check_readable()?;
            let look = || self.map.look(move |rows| rows.trailer_extents(shard));
            for _ in 0..MAX_LOOKS {
                let lookup = look().await?;
                let result = self.read_trailer(&lookup).await;
                let is_steady = look().await? == lookup;
                match result {
                    Ok(trailer) => return Ok(trailer),
                    Err(Miss::Answer(answer)) if is_steady => return Err(self.note_damage(answer)),
                    Err(Miss::Moved) if is_steady => {
                        return Err(Answer::corrupt(Damage::SegmentLost));
                    }
                    _ => {}
                }
            }
            Err(Answer::unknown("the shard kept moving during the read; retry"))
        })
    }

    async fn read_trailer(&self, lookup: &Lookup) -> Result<Trailer, Miss> {
        let bad = || Miss::Answer(Answer::corrupt(Damage::Trailer));
        let mut bytes = Vec::new();
        for extent in &lookup.extents {
            let with_payload = extent.kind == Kind::Trailer;
            let found = self.read_extent(extent, with_payload).await?;
            if with_payload && !payload_is_whole(extent, &found.payload()) {
                return Err(bad());
            }
            bytes.extend_from_slice(&found.inline);
            bytes.extend_from_slice(&found.payload());
            if bytes.len() > MAX_TRAILER_BYTES {
                return Err(bad());
            }
        }
        let trailer = decode_trailer(&bytes).ok_or_else(bad)?;
        if trailer.shard_len == lookup.shard_len { Ok(trailer) } else { Err(bad()) }
    }

    /// Reads an extent with its header, and checks that it is the one that the map speaks of.
    async fn read_extent(
        &self,
        expected: &ExtentRecord,
        with_payload: bool,
    ) -> Result<ReadExtent, Miss> {
        let pin = self.pin(expected).await?;
        let len = if with_payload { expected.footprint_len() } else { ALIGN };
        let whole = self.read_piece(pin, expected.location.offset, len).await?;
        let key = &self.keyring.mac_key;
        let drive = self.keyring.drive;
        let header = decode_header(&whole[..ALIGN], key, drive, expected.location);
        let Some((record, inline)) = header.filter(|(found, _)| is_same(found, expected)) else {
            return Err(Answer::corrupt(Damage::Header).into());
        };
        let inline = inline.to_vec();
        let record = with_payload.then_some(record);
        Ok(ReadExtent { inline, whole, record })
    }

    /// Whether a finished shard is here, from the map alone. Cancel safe.
    pub fn stat(&self, shard: ShardId) -> BoxFuture<'_, Result<ShardStat, Answer>> {
        Box::pin(async move {
            self.check_readable()?;
            let live = self.map.look(move |rows| rows.live(shard)).await?;
            Ok(live.stat())
        })
    }

    /// Finished shards of a placement group in the order of their ids, behind `after`: `max` of
    /// them, and then the rest of the last write. Fewer than `max` means that there are no more.
    /// Cancel safe.
    pub fn shards_of(
        &self,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> BoxFuture<'_, Result<Vec<(ShardId, ShardStat)>, Answer>> {
        Box::pin(async move {
            self.check_readable()?;
            self.map.look(move |rows| rows.shards_of(group, after, max)).await
        })
    }

    /// The first placement group from `from` on that has a finished shard here. Cancel safe.
    pub fn first_group(
        &self,
        from: PlacementGroupId,
    ) -> BoxFuture<'_, Result<Option<PlacementGroupId>, Answer>> {
        Box::pin(async move {
            self.check_readable()?;
            self.map.look(move |rows| rows.first_group(from)).await
        })
    }

    /// Reads a whole shard and checks headers, every block against its hash, the hashes against
    /// the root, and the trailer. Holds one extent in memory at a time. Cancel safe.
    pub fn verify(&self, shard: ShardId) -> BoxFuture<'_, Result<(), Answer>> {
        Box::pin(async move {
            self.check_readable()?;
            let look = || self.map.look(move |rows| rows.all_extents(shard));
            for _ in 0..MAX_LOOKS {
                let lookup = look().await?;
                let result = self.verify_extents(shard, &lookup).await;
                let is_steady = look().await? == lookup;
                match result {
                    Ok(()) => return Ok(()),
                    Err(Miss::Answer(answer)) if is_steady => return Err(self.note_damage(answer)),
                    Err(Miss::Moved) if is_steady => {
                        return Err(Answer::corrupt(Damage::SegmentLost));
                    }
                    _ => {}
                }
            }
            Err(Answer::unknown("the shard kept moving during the read; retry"))
        })
    }

    async fn verify_extents(&self, shard: ShardId, lookup: &Lookup) -> Result<(), Miss> {
        let mut hashes = Vec::new();
        for extent in lookup.extents.iter().filter(|e| e.kind == Kind::Data) {
            let found = self.read_extent(extent, true).await?;
            for (n, bytes) in found.payload().chunks(BLOCK).enumerate() {
                let block = extent.first_block() + n as u64;
                if Some(&block_hash(&shard.write, shard.index, block, bytes))
                    != extent.hashes.get(n)
                {
                    return Err(Answer::corrupt(Damage::Block { block }).into());
                }
            }
            hashes.extend_from_slice(&extent.hashes);
        }
        let root = shard_root(&shard.write, shard.index, lookup.shard_len, &hashes);
        let mut trailer_lookup =
            Lookup { shard_len: lookup.shard_len, extents: lookup.extents.clone() };
        trailer_lookup.extents.retain(|e| e.trailer_len > 0);
        let trailer = self.read_trailer(&trailer_lookup).await?;
        if trailer.roots.get(usize::from(shard.index)) == Some(&root) {
            Ok(())
        } else {
            Err(Answer::corrupt(Damage::Root).into())
        }
    }

    fn check_readable(&self) -> Result<(), Answer> {
        if self.health.is_started() {
            return Ok(());
        }
        match self.health.failure() {
            Some(reason) => Err(Answer::Failed { reason }),
            None => Err(Answer::unknown(self.health.state().as_str())),
        }
    }

    fn note_damage(&self, answer: Answer) -> Answer {
        if matches!(answer, Answer::Corrupt { .. }) {
            self.device.count_bitrot();
        }
        answer
    }
}

struct ReadExtent {
    inline: Vec<u8>,
    whole: AlignedBuf,
    /// `None` if only the header was read.
    record: Option<ExtentRecord>,
}

impl ReadExtent {
    fn payload(&self) -> Cow<'_, [u8]> {
        let record = self.record.as_ref();
        record.map_or(Cow::Borrowed(&[]), |record| payload_of(record, &self.whole))
    }
}

/// Whether a header is the one the map speaks of. The map knows the shard's length in every row.
fn is_same(found: &ExtentRecord, expected: &ExtentRecord) -> bool {
    let mut found = found.clone();
    found.shard_len = expected.shard_len;
    found == *expected
}

/// Sizes within an extent fit any platform.
fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("below the largest read")
}
