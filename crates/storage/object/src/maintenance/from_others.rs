use super::census::Depth;
use super::rebuild::Rebuilt;
use crate::engine::Engine;
use crate::error::Error;
use crate::get::{CellRange, CheckedTrailer, Reading, Target, bytes_to_rebuild};
use crate::limits::HEAL_MEMORY_WAIT;
use crate::memory::Share;
use lakeport_checksum::BLOCK;
use lakeport_env::AlignedBuf;
use lakeport_shard::{Purpose, ShardPlacement, ShardWrite, Trailer};
use lakeport_types::DriveId;

struct ShardRepair {
    shard: u8,
    drive: DriveId,
    writer: Box<dyn ShardWrite>,
}

/// Cells of one stripe that were made again, by shard.
struct Stripe {
    number: u64,
    cells: Vec<(u8, AlignedBuf)>,
    /// Until the drives have taken them over.
    _memory: Share,
}

impl Engine {
    /// Makes shards from k others and writes them where they belong. `reads_back` says whether they are read
    /// again there.
    pub(super) async fn rebuild_from_others(
        &self,
        target: &Target,
        shards: &[u8],
        reads_back: bool,
        result: &mut Rebuilt,
    ) -> Result<(), Error> {
        let mut repairs = Vec::with_capacity(shards.len());
        for shard in shards.iter().copied() {
            match self.begin_repair(target, shard).await {
                Ok(repair) => repairs.push(repair),
                Err(error) => {
                    let write = target.stripes.write;
                    tracing::info!(%write, shard, %error, "a shard can't be healed now");
                    result.left |= 1 << shard;
                }
            }
        }
        if repairs.is_empty() {
            return Ok(());
        }
        let trailer = self.trailer_to_heal(target).await?;
        self.write_repairs(target, &trailer, &mut repairs, result).await?;
        for repair in repairs {
            let shard = repair.shard;
            let drive = repair.drive;
            let ending = repair.writer.finish(trailer_of(target, &trailer, shard));
            let is_good = match ending.await {
                Ok(()) if reads_back => {
                    let found = self.check_on(target, drive, shard, Depth::Verify).await;
                    found.is_ok()
                }
                Ok(()) => true,
                Err(error) => {
                    tracing::warn!(%drive, shard, %error, "flushing a healed shard failed");
                    false
                }
            };
            if is_good { result.written |= 1 << shard } else { result.left |= 1 << shard }
        }
        result.healed |= result.written;
        Ok(())
    }

    async fn begin_repair(&self, target: &Target, shard: u8) -> Result<ShardRepair, Error> {
        let unavailable = |what| Error::Unavailable { what };
        let drive = target.group.drives_of(shard).next();
        let drive = drive.ok_or_else(|| unavailable("no such position".to_owned()))?;
        let id = target.stripes.shard(shard);
        let place = place_of(target);
        let begun = self.shards().begin(drive, id, place, Purpose::Heal).await;
        let writer = begun.map_err(|e| unavailable(e.to_string()))?;
        Ok(ShardRepair { shard, drive, writer })
    }

    /// Makes one stripe after the other: while the drives take one, the next is read and made. Who is still
    /// in `repairs` afterwards has all of its bytes.
    async fn write_repairs(
        &self,
        target: &Target,
        trailer: &CheckedTrailer,
        repairs: &mut Vec<ShardRepair>,
        result: &mut Rebuilt,
    ) -> Result<(), Error> {
        let shards: Vec<u8> = repairs.iter().map(|repair| repair.shard).collect();
        let n_stripes = target.stripes.layout.n_stripes();
        let make = async |stripe| {
            if stripe < n_stripes {
                let made = self.make_stripe(target, trailer, stripe, &shards);
                made.await.map(Some)
            } else {
                Ok(None)
            }
        };
        let mut made = make(0).await?;
        while let Some(stripe) = made {
            let next = make(stripe.number + 1);
            let appending = append_all(repairs, target, trailer, stripe, result);
            let ((), following) = futures::join!(appending, next);
            if repairs.is_empty() {
                return Ok(());
            }
            made = following?;
        }
        Ok(())
    }

    /// As [`Engine::make_cells`]. Shards that are corrupt in different stripes may be too many to do without all at once:
    /// each is then made with the help of the others.
    async fn make_stripe(
        &self,
        target: &Target,
        trailer: &CheckedTrailer,
        stripe: u64,
        shards: &[u8],
    ) -> Result<Stripe, Error> {
        let together = self.make_cells(target, trailer, stripe, shards).await;
        let (Err(Error::Corrupt { .. }), [others @ .., last]) = (&together, shards) else {
            return together;
        };
        if others.is_empty() {
            return together;
        }
        let mut cells = Vec::new();
        for shard in others {
            let made = self.make_cells(target, trailer, stripe, &[*shard]).await?;
            cells.extend(made.cells);
        }
        let mut made = self.make_cells(target, trailer, stripe, &[*last]).await?;
        made.cells.extend(cells);
        Ok(made)
    }

    /// The cells of some shards in one stripe, made from k others.
    async fn make_cells(
        &self,
        target: &Target,
        trailer: &CheckedTrailer,
        stripe: u64,
        shards: &[u8],
    ) -> Result<Stripe, Error> {
        let layout = &target.stripes.layout;
        let range = CellRange {
            stripe,
            shard: shards.first().copied().unwrap_or_default(),
            offset_in_cell: 0,
            // The longest cell of a stripe is its first.
            len: layout.parity_cell_len(stripe),
            first_block: layout.cell_offset(stripe) / BLOCK as u64,
        };
        let bytes = bytes_to_rebuild(target, range, shards.len());
        let mut memory = self.heal_memory().take(bytes, HEAL_MEMORY_WAIT).await?;
        let without = shards.iter().fold(0u32, |bits, shard| bits | (1 << shard));
        // Nobody waits for a heal: reading more than is needed would only take from others.
        let bound = self.settings().hedge_ceiling;
        let rows = self.collect_rows(target, range, without, Reading::unchecked(bound));
        let len_of = |shard| layout.shard_cell_len(stripe, shard) as usize;
        let wanted: Vec<(u8, usize)> = shards.iter().map(|s| (*s, len_of(*s))).collect();
        let made = self.remake(target, trailer, range, &wanted, rows.await?, bound);
        let cells = made.await?;
        memory.shrink_to(cells.iter().map(AlignedBuf::capacity).sum());
        Ok(Stripe {
            number: stripe,
            cells: shards.iter().copied().zip(cells).collect(),
            _memory: memory,
        })
    }
}

/// Hands the cells of a stripe to their drives. A repair whose drive does not take its cell is
/// given up.
async fn append_all(
    repairs: &mut Vec<ShardRepair>,
    target: &Target,
    trailer: &CheckedTrailer,
    stripe: Stripe,
    result: &mut Rebuilt,
) {
    let Stripe { number, cells, _memory } = stripe;
    for (shard, cell) in cells {
        let Some(at) = repairs.iter().position(|repair| repair.shard == shard) else {
            continue;
        };
        match append(&mut repairs[at], target, trailer, number, cell).await {
            Ok(bytes) => result.bytes += bytes,
            Err(error) => {
                tracing::warn!(write = %target.stripes.write, shard, %error, "healing a shard failed");
                result.left |= 1 << shard;
                repairs.remove(at);
            }
        }
    }
}

/// What a shard of this write is told of its place.
pub(super) fn place_of(target: &Target) -> ShardPlacement {
    ShardPlacement { placement_group: target.group.id, group_epoch: target.group.epoch }
}

async fn append(
    repair: &mut ShardRepair,
    target: &Target,
    trailer: &CheckedTrailer,
    stripe: u64,
    cell: AlignedBuf,
) -> Result<u64, lakeport_shard::Error> {
    if cell.is_empty() {
        return Ok(0);
    }
    let bytes = cell.len() as u64;
    let offset = target.stripes.layout.cell_offset(stripe);
    let first_block = offset / BLOCK as u64;
    let hashes = trailer.hashes_of(repair.shard, first_block, cell.len());
    let hashes = hashes.to_vec();
    repair.writer.append(cell, hashes).await?;
    Ok(bytes)
}

/// What stands at the end of a shard.
pub(super) fn trailer_of(target: &Target, trailer: &CheckedTrailer, shard: u8) -> Trailer {
    let is_parity = shard >= target.stripes.layout.geometry.data;
    Trailer {
        shard_len: target.stripes.layout.shard_len(shard),
        roots: trailer.roots.clone(),
        all_blocks: if is_parity { trailer.all_blocks.clone() } else { Vec::new() },
    }
}
