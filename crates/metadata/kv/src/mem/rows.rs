use super::mem_kv::Shared;
use crate::range::OwnedRange;
use crate::{Direction, Error, Family, RowIter, Rows};
use bytes::Bytes;
use std::ops::Bound;
use std::sync::Arc;

/// Rows taken under one hold of the lock: long enough to hide its cost, short enough to let
/// writers through.
const PAGE_ROWS: usize = 128;

/// The latest state of a family.
pub(super) struct LiveRows {
    shared: Arc<Shared>,
    family: Family,
}

/// A family as it was; keeps its versions until dropped.
pub(super) struct SnapshotRows {
    pin: Pin,
    family: Family,
}

/// Keeps the versions of one moment.
struct Pin {
    shared: Arc<Shared>,
    sequence: u64,
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.shared.release(self.sequence);
    }
}

impl Pin {
    fn new(shared: Arc<Shared>) -> Result<Self, Error> {
        let sequence = shared.with(|versions| versions.pin())?;
        Ok(Self { shared, sequence })
    }
}

impl LiveRows {
    pub(super) fn new(shared: Arc<Shared>, family: Family) -> Self {
        Self { shared, family }
    }
}

impl SnapshotRows {
    pub(super) fn new(shared: Arc<Shared>, family: Family) -> Result<Self, Error> {
        let pin = Pin::new(shared)?;
        Ok(Self { pin, family })
    }
}

impl Rows for LiveRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.shared.with(|versions| versions.get(self.family, key, versions.sequence()))
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        match Pin::new(self.shared.clone()) {
            Ok(pin) => Box::new(Scan::new(pin, self.family, OwnedRange::new(from, to), dir)),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }
}

impl Rows for SnapshotRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.pin.shared.with(|versions| versions.get(self.family, key, self.pin.sequence))
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        let range = OwnedRange::new(from, to);
        Box::new(Scan::new(&self.pin, self.family, range, dir))
    }
}

/// A scan in pages; `P` owns or borrows the pin.
struct Scan<P> {
    pin: P,
    family: Family,
    rest: OwnedRange,
    direction: Direction,
    page: std::vec::IntoIter<(Bytes, Bytes)>,
    ended: bool,
}

impl<P: std::borrow::Borrow<Pin>> Scan<P> {
    fn new(pin: P, family: Family, range: OwnedRange, direction: Direction) -> Self {
        let page = Vec::new().into_iter();
        Self { pin, family, rest: range, direction, page, ended: false }
    }

    fn slot(&mut self) -> Result<(), Error> {
        let pin = self.pin.borrow();
        let (page, ended) = pin.shared.with(|versions| {
            versions.page(self.family, &self.rest, self.direction, pin.sequence, PAGE_ROWS)
        })?;
        self.ended = ended;
        if let Some((last, _)) = page.last() {
            let bound = Bound::Excluded(last.clone());
            match self.direction {
                Direction::Forward => self.rest.from = bound,
                Direction::Reverse => self.rest.to = bound,
            }
        }
        self.page = page.into_iter();
        Ok(())
    }
}

impl<P: std::borrow::Borrow<Pin>> Iterator for Scan<P> {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.page.next() {
                return Some(Ok(row));
            }
            if self.ended {
                return None;
            }
            if let Err(error) = self.slot() {
                self.ended = true;
                return Some(Err(error));
            }
        }
    }
}
