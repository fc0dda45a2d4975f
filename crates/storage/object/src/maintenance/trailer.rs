use crate::engine::Engine;
use crate::error::Error;
use crate::get::{CellRange, CheckedTrailer, Miss, Reading, Target, miss_of};
use crate::stripes::all_bits;
use lakeport_checksum::{BLOCK, Hash, block_hashes, roots_hash, shard_root};
use lakeport_env::AlignedBuf;
use std::sync::Arc;

impl Engine {
    /// The block hashes of all shards of a write that is being healed. Parity shards carry them;
    /// when all of these are lost, the data shards must all be there, and the hashes are made again
    /// from what was stored.
    pub(super) async fn trailer_to_heal(
        &self,
        target: &Target,
    ) -> Result<Arc<CheckedTrailer>, Error> {
        let miss = match self.checked_trailer(target).await {
            Ok(trailer) => return Ok(trailer),
            Err(miss) => miss,
        };
        match self.trailer_from_data(target).await {
            Ok(trailer) => Ok(Arc::new(trailer)),
            // A parity shard that doesn't say may bring it back another time.
            Err(Error::Corrupt { .. }) if miss == Miss::Unknown => Err(Error::Unavailable {
                what: format!("no valid trailer of write {} is reachable", target.stripes.write),
            }),
            Err(error) => Err(error),
        }
    }

    /// Reads all data shards, makes the parity again, and checks that the hashes of both are those
    /// that the record vouches for.
    async fn trailer_from_data(&self, target: &Target) -> Result<CheckedTrailer, Error> {
        let stripes = &target.stripes;
        let layout = &target.stripes.layout;
        let k = layout.geometry.data;
        let width = layout.geometry.width();
        let roots = self.roots_from_data(target).await?;
        let parity_bits = all_bits(layout.geometry) & !((1 << k) - 1);
        let mut all_blocks: Vec<Vec<Hash>> = vec![Vec::new(); usize::from(width)];
        for stripe in 0..layout.n_stripes() {
            let range = CellRange {
                stripe,
                shard: k,
                offset_in_cell: 0,
                len: layout.parity_cell_len(stripe),
                first_block: layout.cell_offset(stripe) / BLOCK as u64,
            };
            let checked = Reading { bound: self.settings().hedge_ceiling, is_checked: true };
            let rows = self.collect_rows(target, range, parity_bits, checked);
            let rows = rows.await?;
            let mut parity: Vec<AlignedBuf> =
                (k..width).map(|_| AlignedBuf::zeroed(range.len as usize)).collect();
            let mut want: Vec<(usize, &mut [u8])> = (usize::from(k)..)
                .zip(&mut parity)
                .map(|(shard, cell)| (shard, &mut cell[..]))
                .collect();
            let present = rows.present();
            self.codec(layout.geometry).reconstruct(&present, &mut want).map_err(|error| {
                Error::Internal { what: format!("recomputing parity: {error}") }
            })?;
            let data = present.iter().take(usize::from(k)).copied();
            let cells = data.chain(parity.iter().map(|cell| Some(&cell[..])));
            for ((cell, blocks), shard) in cells.zip(&mut all_blocks).zip(0u8..) {
                let cell = cell.unwrap_or_default();
                blocks.extend(block_hashes(&stripes.write, shard, range.first_block, cell));
            }
        }
        let numbered = all_blocks.iter().zip(&roots).zip(0u8..);
        for ((blocks, root), shard) in numbered {
            if shard_root(&stripes.write, shard, layout.shard_len(shard), blocks) != *root {
                return Err(Error::Corrupt {
                    what: format!(
                        "the data shards of write {} do not match their checksums",
                        stripes.write
                    ),
                });
            }
        }
        Ok(CheckedTrailer { roots, all_blocks })
    }

    /// The roots of all shards, from the first data shard whose trailer has those that the record
    /// vouches for.
    async fn roots_from_data(&self, target: &Target) -> Result<Vec<Hash>, Error> {
        let stripes = &target.stripes;
        let geometry = stripes.layout.geometry;
        let mut worst = Miss::Absent;
        for shard in (0..geometry.data).filter(|shard| stripes.has_bytes(*shard)) {
            for drive in target.group.drives_of(shard) {
                let trailer = self.shards().trailer(drive, stripes.shard(shard)).await;
                match trailer {
                    Ok(t) if roots_hash(&stripes.write, &t.roots) == stripes.roots_hash => {
                        if t.roots.len() == usize::from(geometry.width()) {
                            return Ok(t.roots);
                        }
                        worst = worst.max(Miss::Damaged);
                    }
                    Ok(_) => worst = worst.max(Miss::Damaged),
                    Err(answer) => worst = worst.max(miss_of(&answer)),
                }
            }
        }
        let what = format!("write {} has no valid trailer", stripes.write);
        Err(match worst {
            Miss::Unknown => Error::Unavailable { what },
            Miss::Absent | Miss::Damaged => Error::Corrupt { what },
        })
    }
}
