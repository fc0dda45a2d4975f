//! Reads from one copy, and fails over to another.

use super::copies::Reader;
use super::disk_reads::CopyRef;
use super::errors::is_copys_fault;
use super::shared::Shared;
use crate::owned_scan::OwnedScan;
use crate::{Direction, Error, Family, RowIter, Rows};
use bytes::Bytes;
use metrics::counter;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The latest state of a family.
pub(super) struct MirrorRows {
    shared: Arc<Shared>,
    family: Family,
}

/// A snapshot of a family on one copy. It fails if that copy fails, and the caller must then take a
/// new snapshot, which uses another copy.
pub(super) struct MirrorSnapshot {
    rows: Arc<dyn Rows>,
    /// The in-memory view, or `None` if the snapshot is read directly.
    cached: Option<Arc<dyn Rows>>,
    copy: CopyRef,
}

impl MirrorRows {
    pub(super) fn new(shared: Arc<Shared>, family: Family) -> Self {
        Self { shared, family }
    }

    /// Returns a copy's in-memory view, or `None` if the copy is read directly.
    fn in_memory<'a>(&self, reader: &'a Reader) -> Option<&'a dyn Rows> {
        reader.in_memory(self.family).filter(|_| self.shared.has_spare())
    }
}

impl MirrorSnapshot {
    pub(super) fn new(shared: &Arc<Shared>, family: Family) -> Result<Self, Error> {
        shared.read_any(|reader| {
            reader.rows(family)?;
            let rows = reader.kv.snapshot(family)?;
            let cached = shared.has_spare().then(|| rows.cached()).flatten();
            let copy = CopyRef::of(shared, reader);
            Ok(Self { rows, cached, copy })
        })
    }
}

impl Shared {
    /// Whether another copy could take over from one that hangs.
    fn has_spare(&self) -> bool {
        self.readers.read().len() > 1
    }

    /// Asks a copy for [`crate::Kv::stored_bytes`].
    pub(super) fn stored_bytes(
        self: &Arc<Self>,
        family: Family,
        range: Option<(&[u8], &[u8])>,
    ) -> Option<u64> {
        let readers = self.readers.read().clone();
        let reader = readers.first()?;
        let kv = reader.kv.clone();
        let range = range.map(|(a, b)| (a.to_vec(), b.to_vec()));
        let ask =
            move || Ok(kv.stored_bytes(family, range.as_ref().map(|(a, b)| (&a[..], &b[..]))));
        CopyRef::of(self, reader).on_disk(ask).ok()?
    }

    /// Reads from one copy, and tries the next if the error is specific to that copy.
    fn read_any<T>(&self, read: impl Fn(&Reader) -> Result<T, Error>) -> Result<T, Error> {
        let readers = self.readers.read().clone();
        let (good, suspect): (Vec<&Reader>, Vec<&Reader>) =
            readers.iter().partition(|reader| !reader.is_suspect());
        let mut first_error = None;
        for reader in good.into_iter().chain(suspect) {
            let error = match read(reader) {
                Err(error) if is_copys_fault(&error) => error,
                other => return other,
            };
            self.suspect(reader, &error);
            first_error.get_or_insert(error);
            // This waits for the commit in progress, whose batch the next copy may still lack.
            drop(self.commit.lock());
        }
        Err(first_error.unwrap_or_else(|| Error::Failed {
            store: "mirror".into(),
            reason: "no copy is left".into(),
        }))
    }

    fn suspect(&self, reader: &Reader, error: &Error) {
        if reader.suspect() {
            counter!("lakeport_kv_mirror_read_failures_total").increment(1);
            tracing::error!(%error, "read of a metadata copy failed");
            self.notifier.notify();
        }
    }
}

impl CopyRef {
    fn of(shared: &Arc<Shared>, reader: &Reader) -> Self {
        Self { shared: shared.clone(), suspect: reader.flag() }
    }

    /// Marks the copy as suspect if it caused the error. If a healthy copy remains, the error
    /// becomes [`Error::ReadFailed`], which tells the caller to retry.
    fn classify_error(&self, error: Error) -> Error {
        if !is_copys_fault(&error) {
            return error;
        }
        if !self.suspect.swap(true, Ordering::AcqRel) {
            counter!("lakeport_kv_mirror_read_failures_total").increment(1);
            tracing::error!(%error, "read of a metadata copy failed");
            self.shared.notifier.notify();
        }
        let readers = self.shared.readers.read().clone();
        if readers.iter().all(Reader::is_suspect) {
            return error;
        }
        Error::ReadFailed { store: "copy".into(), reason: error.to_string() }
    }
}

impl Rows for MirrorRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.shared.read_any(|reader| {
            let rows = reader.rows(self.family)?;
            match self.in_memory(reader) {
                Some(cached) => CopyRef::of(&self.shared, reader).get(rows, cached, key),
                None => rows.get(key),
            }
        })
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        // A scan that fails at its first row starts again on another copy.
        let begun = self.shared.read_any(|reader| {
            let rows = reader.rows(self.family)?.clone();
            let copy = CopyRef::of(&self.shared, reader);
            let mut scan: RowIter<'static> = match self.in_memory(reader) {
                Some(_) => copy.scan(reader.kv.snapshot(self.family)?, from, to, dir),
                None => Box::new(OwnedScan::new(rows, |rows| rows.scan(from, to, dir))),
            };
            let first = scan.next().transpose()?;
            Ok((first, scan, copy))
        });
        match begun {
            Err(error) => Box::new(std::iter::once(Err(error))),
            Ok((first, scan, copy)) => {
                let rest = scan.map(move |row| row.map_err(|error| copy.classify_error(error)));
                Box::new(first.map(Ok).into_iter().chain(rest))
            }
        }
    }
}

impl Rows for MirrorSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let found = match &self.cached {
            Some(cached) => self.copy.get(&self.rows, &**cached, key),
            None => self.rows.get(key),
        };
        found.map_err(|error| self.copy.classify_error(error))
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        let rows = match &self.cached {
            Some(_) => self.copy.scan(self.rows.clone(), from, to, dir),
            None => self.rows.scan(from, to, dir),
        };
        Box::new(rows.map(|row| row.map_err(|error| self.copy.classify_error(error))))
    }
}
