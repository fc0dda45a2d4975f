mod inverse_cache;
mod matrix;
mod segments;

#[cfg(test)]
mod tests;

use crate::error::Error;
use crate::kernel::{Kernel, MAX_CELLS, Mode, Row};
use inverse_cache::InverseCache;
use lakeport_types::Geometry;
use matrix::Square;
use reed_solomon_erasure::galois_8::ReedSolomon;
use segments::apply;
use std::sync::Arc;

/// Stripes above this many bytes, data and parity, get their parity written around the cache. It is
/// the second-level cache of today's server cores (1 to 2 MiB): below it the parity is still there
/// when it is hashed and sent, above it it would only push the data out.
const STREAM_ABOVE_BYTES: usize = 2 * 1024 * 1024;

/// Makes parity cells and rebuilds lost cells, for one geometry. A clone costs one counter.
///
/// Cells of a stripe may differ in length: what a shorter (or empty) one lacks counts as zeroes.
/// So a short last stripe, and equal sub-ranges of all cells of a stripe, work without padding.
#[derive(Clone)]
pub struct Codec {
    inner: Arc<Inner>,
}

struct Inner {
    geometry: Geometry,
    kernel: Kernel,
    /// One row of k coefficients for each parity shard.
    parity_rows: Vec<Row>,
    inverses: InverseCache,
}

impl Codec {
    /// A codec that uses the kernel of this process.
    ///
    /// # Panics
    ///
    /// When the geometry is none that [`Geometry::new`] gives.
    pub fn new(geometry: Geometry) -> Self {
        Self::with_kernel(geometry, Kernel::chosen())
    }

    /// A codec that uses the given kernel; for tests and benchmarks.
    ///
    /// # Panics
    ///
    /// As [`Codec::new`].
    pub fn with_kernel(geometry: Geometry, kernel: Kernel) -> Self {
        assert!(
            Geometry::new(geometry.data, geometry.parity).is_some(),
            "geometry {geometry} was not checked"
        );
        Self {
            inner: Arc::new(Inner {
                geometry,
                kernel,
                parity_rows: parity_rows(geometry),
                inverses: InverseCache::default(),
            }),
        }
    }

    /// Name of the kernel of this process, for the start-up log.
    pub fn kernel_name() -> &'static str {
        Kernel::chosen().name()
    }

    pub fn geometry(&self) -> Geometry {
        self.inner.geometry
    }

    /// Writes all parity cells of a stripe from all its data cells. What the parity held is lost.
    ///
    /// # Panics
    ///
    /// When there are not k data cells and m parity cells, when the parity cells differ in length,
    /// or when a data cell is longer than they are.
    pub fn encode(&self, data: &[&[u8]], parity: &mut [&mut [u8]]) {
        let geometry = self.inner.geometry;
        assert!(data.len() == geometry.k() && parity.len() == geometry.m());
        let Some(len) = parity.first().map(|cell| cell.len()) else {
            return;
        };
        assert!(parity.iter().all(|cell| cell.len() == len));
        assert!(data.iter().all(|cell| cell.len() <= len));

        let stripe_bytes = len.saturating_mul(usize::from(geometry.width()));
        let mode = if stripe_bytes > STREAM_ABOVE_BYTES { Mode::Stream } else { Mode::Write };
        apply(self.inner.kernel, &self.inner.parity_rows, data, parity, mode);
    }

    /// Adds one data cell to the parity of its stripe. After every data cell was added once, in any
    /// order, to parity that began as zeroes, the parity is what [`Codec::encode`] writes. Parity
    /// behind the end of `data` stays as it is.
    ///
    /// # Panics
    ///
    /// When `data_index` is not below k, when there are not m parity cells, or when `data` is longer
    /// than one of them.
    pub fn accumulate(&self, data_index: usize, data: &[u8], parity: &mut [&mut [u8]]) {
        let mut parity = self.checked_parity(data_index, data, parity);
        for cell in &mut parity {
            let whole = std::mem::take(cell);
            *cell = &mut whole[..data.len()];
        }
        self.add_column(data_index, data, &mut parity, Mode::Add);
    }

    /// Begins the parity of a stripe with one data cell: as [`Codec::accumulate`] onto zeroes, but
    /// what the parity held doesn't matter. Spares clearing and reading it.
    ///
    /// # Panics
    ///
    /// As [`Codec::accumulate`].
    pub fn accumulate_first(&self, data_index: usize, data: &[u8], parity: &mut [&mut [u8]]) {
        let mut parity = self.checked_parity(data_index, data, parity);
        for cell in &mut parity {
            let (front, behind) = std::mem::take(cell).split_at_mut(data.len());
            behind.fill(0);
            *cell = front;
        }
        self.add_column(data_index, data, &mut parity, Mode::Write);
    }

    fn checked_parity<'a>(
        &self,
        data_index: usize,
        data: &[u8],
        parity: &'a mut [&mut [u8]],
    ) -> Vec<&'a mut [u8]> {
        let geometry = self.inner.geometry;
        assert!(data_index < geometry.k() && parity.len() == geometry.m());
        assert!(parity.iter().all(|cell| data.len() <= cell.len()));
        parity.iter_mut().map(|cell| &mut **cell).collect()
    }

    fn add_column(&self, data_index: usize, data: &[u8], parity: &mut [&mut [u8]], mode: Mode) {
        let mut column = [[0; MAX_CELLS]; MAX_CELLS];
        for (one, row) in column.iter_mut().zip(&self.inner.parity_rows) {
            one[0] = row[data_index];
        }
        let rows = &column[..parity.len()];
        self.inner.kernel.run(rows, &[data], parity, mode);
    }

    /// Rebuilds cells of a stripe, or the same sub-range of them, from k others.
    ///
    /// `present` has an entry for each of the k+m shards, in order; the first k that are `Some` are
    /// used. An absent cell of a short stripe is present and empty: `Some(&[])`. Each wanted cell
    /// is a shard number, of data or parity, and a buffer; as many bytes are rebuilt as it holds.
    /// Contents are not verified: check the result against its stored block hashes. After an error
    /// nothing is written.
    pub fn reconstruct(
        &self,
        present: &[Option<&[u8]>],
        want: &mut [(usize, &mut [u8])],
    ) -> Result<(), Error> {
        let geometry = self.inner.geometry;
        let k = geometry.k();
        let width = usize::from(geometry.width());
        if present.len() != width {
            let given = present.len();
            return Err(Error::WrongWidth { given, width });
        }
        if let Some(&(shard, _)) = want.iter().find(|(shard, _)| *shard >= width) {
            return Err(Error::NoSuchShard { shard, width });
        }
        let mut chosen = Vec::with_capacity(k);
        let mut cells = Vec::with_capacity(k);
        for (shard, cell) in present.iter().enumerate() {
            if let (Some(cell), true) = (cell, chosen.len() < k) {
                chosen.push(shard);
                cells.push(*cell);
            }
        }
        if chosen.len() < k {
            let present = chosen.len();
            return Err(Error::TooFewCells { present, needed: k });
        }

        let inverse = self.inner.inverse_for(&chosen);
        let rows: Vec<Row> = want
            .iter()
            .map(|(shard, _)| match shard.checked_sub(k) {
                None => inverse.row(*shard),
                Some(parity) => inverse.row_times(&self.inner.parity_rows[parity]),
            })
            .collect();
        let mut outs: Vec<&mut [u8]> = want.iter_mut().map(|(_, out)| &mut **out).collect();
        apply(self.inner.kernel, &rows, &cells, &mut outs, Mode::Write);
        Ok(())
    }
}

impl Inner {
    /// The matrix that gives the k data cells from the cells of the k `chosen` shards.
    fn inverse_for(&self, chosen: &[usize]) -> Arc<Square> {
        let mask = chosen.iter().fold(0u16, |mask, shard| mask | (1 << shard));
        self.inverses.get_or_insert(mask, || {
            let k = self.geometry.k();
            let rows = chosen.iter().map(|shard| match shard.checked_sub(k) {
                None => matrix::unit_row(*shard),
                Some(parity) => self.parity_rows[parity],
            });
            Square::new(rows)
                .inverse()
                .expect("any k rows of a Vandermonde-derived matrix are independent")
        })
    }
}

/// The coefficients of the parity shards as `reed-solomon-erasure` defines them: parity of unit
/// vectors.
fn parity_rows(geometry: Geometry) -> Vec<Row> {
    let k = geometry.k();
    let m = geometry.m();
    let mut rows = vec![[0; MAX_CELLS]; m];
    if m == 0 {
        return rows;
    }
    // Cell i holds a one at byte i, so byte i of parity j is coefficient (j, i).
    let data: Vec<Row> = (0..k).map(matrix::unit_row).collect();
    ReedSolomon::new(k, m)
        .and_then(|definition| definition.encode_sep(&data, &mut rows))
        .expect("the geometry was checked, and all cells are equally long");
    rows
}
