use crate::spare;
use bytemuck::{Pod, Zeroable};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// Alignment of addresses, offsets and lengths in direct I/O, in bytes.
pub const ALIGN: usize = 4096;

/// `n` rounded up to a multiple of [`ALIGN`].
pub const fn round_up(n: usize) -> usize {
    n.div_ceil(ALIGN) * ALIGN
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, align(4096))]
pub(crate) struct Page([u8; ALIGN]);

/// A buffer for direct I/O: starts on a 4 KiB boundary, and its capacity is a multiple of 4 KiB.
/// The length may be anything up to the capacity. Bytes past the length are kept, not cleared.
///
/// Buffers with the size of a cell are pooled.
pub struct AlignedBuf {
    pages: Vec<Page>,
    len: usize,
}

impl AlignedBuf {
    pub fn zeroed(len: usize) -> Self {
        match Self::spare(len) {
            Some(mut buf) => {
                buf.whole_mut().fill(0);
                buf
            }
            None => Self::cleared(len),
        }
    }

    /// A buffer of `len` bytes for who writes all of them before anybody reads one. Until then they are any:
    /// what somebody else had there.
    pub fn unfilled(len: usize) -> Self {
        Self::spare(len).unwrap_or_else(|| Self::cleared(len))
    }

    fn spare(len: usize) -> Option<Self> {
        let pages = spare::take(len.div_ceil(ALIGN))?;
        Some(Self { pages, len })
    }

    fn cleared(len: usize) -> Self {
        Self { pages: vec![Page::zeroed(); len.div_ceil(ALIGN)], len }
    }

    /// A copy of `bytes`, zero-filled up to the capacity.
    pub fn from_slice(bytes: &[u8]) -> Self {
        if let Some(mut buf) = Self::spare(bytes.len()) {
            let (front, behind) = buf.whole_mut().split_at_mut(bytes.len());
            front.copy_from_slice(bytes);
            behind.fill(0);
            return buf;
        }
        let (whole, rest) = bytes.as_chunks::<ALIGN>();
        // Page by page, so that nothing is cleared first.
        let mut pages = Vec::with_capacity(bytes.len().div_ceil(ALIGN));
        pages.extend(whole.iter().map(|page| Page(*page)));
        if !rest.is_empty() {
            let mut last = Page::zeroed();
            last.0[..rest.len()].copy_from_slice(rest);
            pages.push(last);
        }
        Self { pages, len: bytes.len() }
    }

    /// Bytes that fit; a multiple of [`ALIGN`].
    pub fn capacity(&self) -> usize {
        self.pages.len() * ALIGN
    }

    /// Bytes of memory that it takes, which may be more than its capacity.
    pub fn allocated(&self) -> usize {
        self.pages.capacity() * ALIGN
    }

    /// Changes the length. Panics when it is above the capacity.
    pub fn set_len(&mut self, len: usize) {
        assert!(len <= self.capacity(), "length {len} above capacity {}", self.capacity());
        self.len = len;
    }

    /// Drops the pages past the length and clears the bytes past it in the last page, so that
    /// [`Self::whole`] is the contents padded with zeroes. Copies nothing.
    pub fn pad_to_page(&mut self) {
        self.pages.truncate(self.len.div_ceil(ALIGN));
        let len = self.len;
        self.whole_mut()[len..].fill(0);
    }

    /// All of it up to the capacity, whatever the length.
    pub fn whole(&self) -> &[u8] {
        bytemuck::cast_slice(&self.pages)
    }

    /// All of it up to the capacity, to write to.
    pub fn whole_mut(&mut self) -> &mut [u8] {
        bytemuck::cast_slice_mut(&mut self.pages)
    }
}

impl Drop for AlignedBuf {
    fn drop(&mut self) {
        spare::give(std::mem::take(&mut self.pages));
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.whole()[..self.len]
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        let len = self.len;
        &mut self.whole_mut()[..len]
    }
}

/// So that `bytes::Bytes::from_owner` can hand it to a socket without a copy.
impl AsRef<[u8]> for AlignedBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuf({} of {})", self.len, self.capacity())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_hides_what_was_there() {
        let mut buf = AlignedBuf::from_slice(&[7; 3 * ALIGN]);
        buf.set_len(ALIGN + 1);
        buf.pad_to_page();
        assert_eq!((buf.len(), buf.capacity()), (ALIGN + 1, 2 * ALIGN));
        assert_eq!(buf.whole()[..ALIGN + 1], [7; ALIGN + 1]);
        assert_eq!(buf.whole()[ALIGN + 1..], [0; ALIGN - 1]);
    }

    #[test]
    fn a_copy_is_whole_and_padded() {
        for len in [0, 1, ALIGN - 1, ALIGN, ALIGN + 1, 3 * ALIGN + 7] {
            let bytes: Vec<u8> = (1..=250).cycle().take(len).collect();
            // From an odd address too.
            for from in [0, len.min(1)] {
                let buf = AlignedBuf::from_slice(&bytes[from..]);
                assert_eq!(&buf[..], &bytes[from..]);
                assert_eq!(buf.capacity(), round_up(len - from));
                assert!(buf.whole()[buf.len()..].iter().all(|byte| *byte == 0));
            }
        }
    }

    #[test]
    fn starts_on_a_page() {
        for len in [0, 1, ALIGN, ALIGN + 1, CELL - 1, CELL] {
            for buf in [AlignedBuf::zeroed(len), AlignedBuf::unfilled(len)] {
                assert_eq!(buf.as_ptr() as usize % ALIGN, 0);
                assert_eq!((buf.len(), buf.capacity()), (len, round_up(len)));
            }
        }
    }

    const CELL: usize = spare::PAGES * ALIGN;

    /// Whoever had a buffer before leaves nothing in a new one, however much of it was cut off.
    #[test]
    fn a_buffer_that_is_used_again_is_as_new() {
        for left in [CELL, CELL - ALIGN, 1] {
            for _ in 0..32 {
                let mut used = AlignedBuf::unfilled(CELL);
                used.fill(7);
                used.set_len(left);
                used.pad_to_page();
            }
            let zeroed = AlignedBuf::zeroed(CELL - 1);
            assert!(zeroed.whole().iter().all(|byte| *byte == 0));
            let copy = AlignedBuf::from_slice(&vec![9; CELL - ALIGN + 1]);
            assert!(copy.iter().all(|byte| *byte == 9));
            assert!(copy.whole()[copy.len()..].iter().all(|byte| *byte == 0));
        }
    }
}
