//! The size of a table.

use crate::error::Error;
use crate::kernel::{FileBatch, FileRow};
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use futures::future::BoxFuture;
use std::sync::Arc;

/// Clients read the size as a `long`.
const BYTES_MAX: u64 = i64::MAX.unsigned_abs();

/// The live data files of a snapshot, added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub n_files: u64,
    /// The sum of their sizes.
    pub bytes: u64,
}

impl Totals {
    /// For a table that was not counted. Spark needs a size, and takes this one for "unknown".
    pub const UNKNOWN: Self = Self { n_files: 0, bytes: BYTES_MAX };

    pub fn is_unknown(self) -> bool {
        self == Self::UNKNOWN
    }

    pub(crate) fn add(&mut self, batch: &FileBatch) {
        batch.rows().for_each(|row| self.add_file(&row));
    }

    pub(crate) fn add_file(&mut self, row: &FileRow<'_>) {
        self.n_files += 1;
        self.bytes = self.bytes.saturating_add(row.size()).min(BYTES_MAX);
    }
}

impl std::iter::Sum for Totals {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |all, part| Self {
            n_files: all.n_files + part.n_files,
            bytes: all.bytes.saturating_add(part.bytes).min(BYTES_MAX),
        })
    }
}

impl TableSnapshot {
    /// Its totals, if they are known without a scan.
    pub fn known_totals(&self) -> Option<Totals> {
        let of_iceberg = self
            .iceberg_totals()
            .map(|(n_files, bytes)| Totals { bytes: bytes.min(BYTES_MAX), n_files });
        let of_iceberg = of_iceberg.filter(|_| !self.is_view);
        of_iceberg.or_else(|| self.totals.get().copied())
    }
}

impl TableReader {
    /// The totals of a snapshot. If they are not known, its files are scanned, once for all concurrent callers.
    pub fn totals<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
    ) -> BoxFuture<'a, Result<Totals, Error>> {
        Box::pin(async move {
            if snapshot.is_view {
                return Ok(snapshot.known_totals().unwrap_or(Totals::UNKNOWN));
            }
            if snapshot.known_totals().is_none()
                && let Some(index) = self.delta_index(snapshot).await
            {
                snapshot.learn_from(&[index]);
            }
            if let Some(known) = snapshot.known_totals() {
                return Ok(known);
            }
            let count = || async {
                let mut totals = Totals::default();
                let mut files = self.files(snapshot).await?;
                while let Some(batch) = files.next().await {
                    totals.add(&batch?);
                }
                Ok::<_, Error>(totals)
            };
            snapshot.totals.get_or_try_init(count).await.copied()
        })
    }
}
