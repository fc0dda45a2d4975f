mod degraded;

#[cfg(test)]
mod tests;

pub use degraded::{BlockSpan, CellRead};

use crate::error::Error;
use lakeport_types::{BLOCK_BYTES, ByteRange, Geometry};

/// Bytes of a block as a cell size.
const BLOCK: u32 = {
    assert!(BLOCK_BYTES == 64 * 1024);
    64 * 1024
};

/// Largest cell. An upload holds 1 + m of them, and a range within one touches one drive.
const MAX_CELL_BYTES: u32 = 1024 * 1024;

/// Cells below a block are multiples of this, which suits the vector kernels.
const SMALL_CELL_STEP: u32 = 64;

/// Largest size a layout takes, far above any object, so that no sum here can overflow.
const MAX_SIZE: u64 = 1 << 56;

/// Where the bytes of an object (or of one part) lie.
///
/// The bytes are cut into cells of `cell_bytes`, of which only the last may be shorter. Cells are
/// dealt round robin to the k data shards; k of them and their m parity cells are a stripe. In a
/// last, short stripe the absent data cells count as zeroes and are not stored, and the parity
/// cells are as long as the first data cell. A shard is its cells one behind the other. All
/// offsets and lengths are in bytes.
///
/// The fields are public to be read. [`Layout::new`] makes sure that they make sense, and the
/// methods rely on it: they may panic on a layout with no data shard or with cells of no bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pub geometry: Geometry,
    /// Bytes of a full cell: a multiple of a block, or less than a block if there is one stripe.
    pub cell_bytes: u32,
    pub size: u64,
}

/// The part of a byte range that lies in one data cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CellSlice {
    pub stripe: u64,
    /// Number of the data shard.
    pub shard: u8,
    /// Where the slice begins in that shard.
    pub shard_offset: u64,
    /// Bytes of the slice, at least one.
    pub len: u32,
    /// Where the slice begins in the object.
    pub object_offset: u64,
}

impl Layout {
    /// A layout read from a record or about to be written. Fails with [`Error::InvalidLayout`]
    /// unless the geometry is valid, the size is below 2^56, and cells are whole blocks up to 1
    /// MiB, or multiples of 64 bytes below a block that hold the object in one stripe. Either way
    /// every cell begins on a block of its shard.
    pub fn new(geometry: Geometry, cell_bytes: u32, size: u64) -> Result<Self, Error> {
        let cell_is_valid = match cell_bytes {
            0 => false,
            1..BLOCK => {
                let one_stripe = u64::from(cell_bytes) * u64::from(geometry.data);
                cell_bytes.is_multiple_of(SMALL_CELL_STEP) && size <= one_stripe
            }
            BLOCK.. => cell_bytes <= MAX_CELL_BYTES && cell_bytes.is_multiple_of(BLOCK),
        };
        let geometry_is_valid = Geometry::new(geometry.data, geometry.parity).is_some();
        if !cell_is_valid || !geometry_is_valid || size > MAX_SIZE {
            return Err(Error::InvalidLayout {
                data: geometry.data,
                parity: geometry.parity,
                cell_bytes,
                size,
            });
        }
        Ok(Self { geometry, cell_bytes, size })
    }

    /// The cell size for an object of `size` bytes over `k` data shards: as large as lets all shards
    /// share the object, in whole blocks, between one block and 1 MiB; 1 MiB when the size isn't
    /// known in advance.
    pub fn cell_bytes_for(size: Option<u64>, k: u8) -> u32 {
        let Some(size) = size else {
            return MAX_CELL_BYTES;
        };
        let share = size.div_ceil(u64::from(k.max(1)));
        let share = u32::try_from(share).unwrap_or(u32::MAX).min(MAX_CELL_BYTES);
        share.div_ceil(BLOCK).max(1) * BLOCK
    }

    /// One stripe that spreads an object evenly over its first `n` data shards, in cells below a
    /// block. `None` if the object is empty or too large for that.
    pub fn small(geometry: Geometry, size: u64, n: u8) -> Option<Self> {
        let share = u32::try_from(size.div_ceil(u64::from(n.max(1)))).ok()?;
        let cell_bytes = share.checked_next_multiple_of(SMALL_CELL_STEP)?;
        let layout = Self::new(geometry, cell_bytes, size).ok();
        layout.filter(Self::has_small_cells)
    }

    /// Whether cells are smaller than a block. The object is then a single stripe.
    pub fn has_small_cells(&self) -> bool {
        self.cell_bytes < BLOCK
    }

    fn k(&self) -> u64 {
        u64::from(self.geometry.data)
    }

    fn cell(&self) -> u64 {
        u64::from(self.cell_bytes)
    }

    fn stripe_bytes(&self) -> u64 {
        self.cell() * self.k()
    }

    /// Stripes, the short one included; 0 for an empty object.
    pub fn n_stripes(&self) -> u64 {
        self.size.div_ceil(self.stripe_bytes())
    }

    /// Bytes of a data cell: full, shorter in the one that holds the end, or 0 where there is none.
    pub fn cell_len(&self, stripe: u64, data_index: u8) -> u32 {
        if stripe >= self.n_stripes() || data_index >= self.geometry.data {
            return 0;
        }
        let begin = stripe * self.stripe_bytes() + u64::from(data_index) * self.cell();
        let len = self.size.saturating_sub(begin).min(self.cell());
        u32::try_from(len).expect("not longer than cell_bytes")
    }

    /// Bytes of each parity cell of a stripe: those of its first data cell.
    pub fn parity_cell_len(&self, stripe: u64) -> u32 {
        self.cell_len(stripe, 0)
    }

    /// Bytes of the cell of any shard, data or parity.
    pub fn shard_cell_len(&self, stripe: u64, shard: u8) -> u32 {
        if shard < self.geometry.data {
            self.cell_len(stripe, shard)
        } else if shard < self.geometry.width() {
            self.parity_cell_len(stripe)
        } else {
            0
        }
    }

    /// Bytes of a whole shard, data or parity.
    pub fn shard_len(&self, shard: u8) -> u64 {
        if shard >= self.geometry.width() {
            return 0;
        }
        let Some(last) = self.n_stripes().checked_sub(1) else {
            return 0;
        };
        last * self.cell() + u64::from(self.shard_cell_len(last, shard))
    }

    /// Where a stripe's cell begins in its shard; the same for all shards.
    pub fn cell_offset(&self, stripe: u64) -> u64 {
        stripe.saturating_mul(self.cell())
    }

    /// The stripe that byte `shard_offset` of a shard belongs to.
    pub fn stripe_of(&self, shard_offset: u64) -> u64 {
        shard_offset / self.cell()
    }

    /// The cells that hold `range`, in the order of the object. What lies behind the end of the
    /// object is left out.
    pub fn slices(&self, range: ByteRange) -> impl Iterator<Item = CellSlice> + use<> {
        let layout = *self;
        let end = range.end.min(layout.size);
        let mut at = range.start;
        std::iter::from_fn(move || {
            let slice = layout.slice_at(at, end)?;
            at += u64::from(slice.len);
            Some(slice)
        })
    }

    /// The slice from `at` to the end of its cell, or to `end` if that comes first.
    fn slice_at(&self, at: u64, end: u64) -> Option<CellSlice> {
        if at >= end {
            return None;
        }
        let cell_number = at / self.cell();
        let in_cell = at % self.cell();
        let stripe = cell_number / self.k();
        let len = (self.cell() - in_cell).min(end - at);
        Some(CellSlice {
            stripe,
            shard: u8::try_from(cell_number % self.k()).expect("below k"),
            shard_offset: self.cell_offset(stripe) + in_cell,
            len: u32::try_from(len).expect("not longer than a cell"),
            object_offset: at,
        })
    }
}
