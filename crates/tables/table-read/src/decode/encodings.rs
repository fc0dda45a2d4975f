//! Iterates over the encodings of levels, dictionary indices and lengths, without allocating.
//!
//! An iterator ends where its input is truncated or invalid. The `parquet` crate reports that when it decodes the page.

/// Reads an unsigned LEB128 number from the start of `bytes`.
pub(super) fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

pub(super) fn zigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

fn count(bytes: &mut &[u8]) -> Option<usize> {
    varint(bytes)?.try_into().ok()
}

/// Takes `len` bytes, or all that are left: writers may omit the padding of the last run.
fn take_up_to<'a>(bytes: &mut &'a [u8], len: usize) -> &'a [u8] {
    bytes.split_off(..len.min(bytes.len())).unwrap_or_default()
}

/// A run of bit-packed values of up to 32 bits.
#[derive(Clone, Default)]
struct Packed<'a> {
    bytes: &'a [u8],
    width: usize,
    bit: usize,
    left: usize,
}

impl<'a> Packed<'a> {
    fn take(bytes: &mut &'a [u8], width: usize, len: usize) -> Option<Self> {
        let bytes = take_up_to(bytes, len.checked_mul(width)?.div_ceil(8));
        (width <= 32).then_some(Self { bytes, width, bit: 0, left: len })
    }

    fn next(&mut self) -> Option<u64> {
        self.left = self.left.checked_sub(1)?;
        let bytes = self.bytes.get(self.bit / 8..(self.bit + self.width).div_ceil(8))?;
        let value = (little_endian(bytes) >> (self.bit % 8)) & ((1 << self.width) - 1);
        self.bit += self.width;
        Some(value)
    }
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, byte| (value << 8) | u64::from(*byte))
}

/// The values of the hybrid of run-length encoding and bit-packing.
#[derive(Default)]
pub(super) struct Hybrid<'a> {
    rest: &'a [u8],
    width: usize,
    packed: Packed<'a>,
    repeated: u64,
    repeats_left: usize,
}

impl<'a> Hybrid<'a> {
    pub(super) fn new(bytes: &'a [u8], width: usize) -> Self {
        Self { rest: bytes, width, ..Self::default() }
    }

    /// Takes `len` values in the deprecated encoding `BIT_PACKED`, which is one run without a header.
    pub(super) fn take_packed(bytes: &mut &'a [u8], width: usize, len: usize) -> Option<Self> {
        Some(Self { packed: Packed::take(bytes, width, len)?, ..Self::default() })
    }
}

impl Iterator for Hybrid<'_> {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        while self.repeats_left == 0 {
            if self.packed.left > 0 {
                return self.packed.next();
            }
            let header = count(&mut self.rest)?;
            if header & 1 == 1 {
                self.packed =
                    Packed::take(&mut self.rest, self.width, (header / 2).checked_mul(8)?)?;
            } else {
                self.repeated = little_endian(self.rest.split_off(..self.width.div_ceil(8))?);
                self.repeats_left = header / 2;
            }
        }
        self.repeats_left -= 1;
        Some(self.repeated)
    }
}

/// The 32-bit values of the encoding `DELTA_BINARY_PACKED`.
#[derive(Clone)]
pub(super) struct Deltas<'a> {
    rest: &'a [u8],
    miniblocks_per_block: usize,
    miniblock_len: usize,
    /// The values that are not read yet, as the header states.
    pub(super) left: usize,
    is_at_first: bool,
    value: i64,
    min_delta: i64,
    /// The bit widths of the block's remaining miniblocks.
    widths: &'a [u8],
    miniblock: Packed<'a>,
}

impl<'a> Deltas<'a> {
    pub(super) fn new(mut bytes: &'a [u8]) -> Option<Self> {
        let block_len = count(&mut bytes)?;
        let miniblocks_per_block = count(&mut bytes)?;
        let left = count(&mut bytes)?;
        let value = zigzag(varint(&mut bytes)?);
        Some(Self {
            rest: bytes,
            miniblocks_per_block,
            miniblock_len: block_len.checked_div(miniblocks_per_block)?,
            left,
            is_at_first: true,
            value,
            min_delta: 0,
            widths: &[],
            miniblock: Packed::default(),
        })
    }

    /// Returns the bytes after the last value.
    pub(super) fn into_rest(mut self) -> &'a [u8] {
        self.by_ref().for_each(drop);
        self.rest
    }

    fn next_delta(&mut self) -> Option<i64> {
        if self.miniblock.left == 0 {
            if self.widths.is_empty() {
                self.min_delta = zigzag(varint(&mut self.rest)?);
                self.widths = self.rest.split_off(..self.miniblocks_per_block)?;
            }
            let width = usize::from(*self.widths.split_off_first()?);
            self.miniblock = Packed::take(&mut self.rest, width, self.miniblock_len)?;
        }
        Some(self.min_delta.wrapping_add_unsigned(self.miniblock.next()?))
    }
}

impl Iterator for Deltas<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        self.left = self.left.checked_sub(1)?;
        if !std::mem::take(&mut self.is_at_first) {
            self.value = self.value.wrapping_add(self.next_delta()?);
        }
        (self.value & i64::from(u32::MAX)).try_into().ok()
    }
}

/// Takes a byte array that is preceded by its length in four bytes.
pub(super) fn take_prefixed<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *bytes = rest;
    Some(value)
}

/// The lengths of byte arrays in the encoding `PLAIN`.
pub(super) fn plain_lengths(mut bytes: &[u8]) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || take_prefixed(&mut bytes).map(<[u8]>::len))
}
