use crate::ALIGN;
use std::collections::BTreeMap;
use std::sync::Arc;

type PageBytes = [u8; ALIGN];

/// Bytes of a file that is mostly zeroes: only pages that were written take memory. Cloning
/// shares the pages.
#[derive(Clone, Default)]
pub(super) struct Pages(BTreeMap<u64, Arc<PageBytes>>);

impl Pages {
    /// Overwrites the bytes from `offset` on; any alignment.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        for (page, from, range) in pieces(offset, bytes.len()) {
            let slot = self.0.entry(page).or_insert_with(|| Arc::new([0; ALIGN]));
            let len = range.len();
            Arc::make_mut(slot)[from..from + len].copy_from_slice(&bytes[range]);
        }
    }

    /// Reads the bytes from `offset` on; any alignment.
    pub(super) fn read(&self, offset: u64, out: &mut [u8]) {
        for (page, from, range) in pieces(offset, out.len()) {
            let len = range.len();
            match self.0.get(&page) {
                Some(bytes) => out[range].copy_from_slice(&bytes[from..from + len]),
                None => out[range].fill(0),
            }
        }
    }

    /// Makes a page-aligned range read as zeroes.
    pub(super) fn clear(&mut self, offset: u64, len: u64) {
        let first = offset / ALIGN as u64;
        let last = (offset + len) / ALIGN as u64;
        let mut tail = self.0.split_off(&first);
        self.0.append(&mut tail.split_off(&last));
    }
}

/// Cuts `[offset, offset + len)` at page boundaries: page number, where in the page, and which
/// bytes of the caller's buffer.
fn pieces(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        if done == len {
            return None;
        }
        let at = offset + done as u64;
        let from = usize::try_from(at % ALIGN as u64).expect("below a page");
        let n = (ALIGN - from).min(len - done);
        let range = done..done + n;
        done += n;
        Some((at / ALIGN as u64, from, range))
    })
}
