use bytes::Bytes;
use std::ops::Bound;

/// A range with bounds of its own, that shrinks from one end as a scan goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedRange {
    pub from: Bound<Bytes>,
    pub to: Bound<Bytes>,
}

impl OwnedRange {
    pub fn new(from: Bound<&[u8]>, to: Bound<&[u8]>) -> Self {
        Self { from: from.map(Bytes::copy_from_slice), to: to.map(Bytes::copy_from_slice) }
    }

    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (self.from.as_ref().map(AsRef::as_ref), self.to.as_ref().map(AsRef::as_ref))
    }

    /// Whether no key can lie in it. `BTreeMap::range` panics on such ranges, and RocksDB takes
    /// them differently by direction, so nobody asks them.
    pub fn is_empty(&self) -> bool {
        match (&self.from, &self.to) {
            (Bound::Included(a), Bound::Included(b)) => a > b,
            (Bound::Included(a) | Bound::Excluded(a), Bound::Excluded(b))
            | (Bound::Excluded(a), Bound::Included(b)) => a >= b,
            (Bound::Unbounded, Bound::Excluded(b)) => b.is_empty(),
            _ => false,
        }
    }
}
