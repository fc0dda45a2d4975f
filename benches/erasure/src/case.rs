//! What is measured: an operation on a stripe of a geometry and size.

use crate::buffers::{Aligned, slices, slices_mut};
use lakeport_erasure::{Codec, Kernel};
use lakeport_types::Geometry;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// All parity of a stripe from all its data.
    Encode,
    /// The same one data cell after the other, as a PUT does it while the body comes in.
    Update,
    /// That many lost data cells from k others.
    Decode(usize),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Case {
    pub(crate) geometry: Geometry,
    pub(crate) shard_bytes: usize,
    pub(crate) operation: Operation,
}

impl Case {
    pub(crate) fn name(&self) -> String {
        let operation = match self.operation {
            Operation::Encode => "encode".to_owned(),
            Operation::Update => "update".to_owned(),
            Operation::Decode(lost) => format!("decode-{lost}"),
        };
        let kib = self.shard_bytes >> 10;
        format!("{}+{} {kib}KiB {operation}", self.geometry.data, self.geometry.parity)
    }

    pub(crate) fn data_bytes(&self) -> usize {
        self.geometry.k() * self.shard_bytes
    }
}

/// A stripe with right parity, and the coefficients that made it.
pub(crate) struct Stripe {
    /// k data cells, then m parity cells.
    pub(crate) cells: Vec<Aligned>,
    /// m rows of k coefficients.
    pub(crate) parity_rows: Vec<Vec<u8>>,
}

impl Stripe {
    pub(crate) fn new(geometry: Geometry, shard_bytes: usize) -> Self {
        let k = geometry.k();
        let m = geometry.m();
        let mut cells: Vec<Aligned> =
            (1u64..).take(k).map(|seed| Aligned::random(shard_bytes, seed)).collect();
        let mut parity: Vec<Aligned> = (0..m).map(|_| Aligned::zeroed(shard_bytes)).collect();
        // The reference is the definition itself, not the form under test.
        let scalar = *Kernel::available().last().expect("scalar is always there");
        let codec = Codec::with_kernel(geometry, scalar);
        codec.encode(&slices(&cells), &mut slices_mut(&mut parity));
        cells.extend(parity);
        Self { cells, parity_rows: parity_rows(&codec) }
    }

    /// The cells as a reader has them that lost the first `lost` data cells.
    pub(crate) fn survivors(&self, lost: usize) -> Vec<Option<&[u8]>> {
        let cells = self.cells.iter().enumerate();
        cells.map(|(i, cell)| (i >= lost).then_some(cell.as_ref())).collect()
    }
}

/// Coefficients are parity of unit vectors.
fn parity_rows(codec: &Codec) -> Vec<Vec<u8>> {
    let k = codec.geometry().k();
    let m = codec.geometry().m();
    let unit = unit_vectors(k);
    let mut rows = vec![vec![0; k]; m];
    let mut outs: Vec<&mut [u8]> = rows.iter_mut().map(|row| &mut row[..]).collect();
    codec.encode(&unit.iter().map(|u| &u[..]).collect::<Vec<_>>(), &mut outs);
    rows
}

/// What each of the first k survivors contributes to each of the first `lost` data cells.
pub(crate) fn decode_rows(geometry: Geometry, lost: usize) -> Vec<Vec<u8>> {
    let k = geometry.k();
    let unit = unit_vectors(k);
    let mut present: Vec<Option<&[u8]>> = vec![None; usize::from(geometry.width())];
    for (cell, unit) in present[lost..].iter_mut().zip(&unit) {
        *cell = Some(&unit[..]);
    }
    let mut rows = vec![vec![0; k]; lost];
    let mut want: Vec<(usize, &mut [u8])> =
        rows.iter_mut().enumerate().map(|(i, row)| (i, &mut row[..])).collect();
    let codec = Codec::new(geometry);
    codec.reconstruct(&present, &mut want).expect("k cells are present");
    rows
}

fn unit_vectors(k: usize) -> Vec<Vec<u8>> {
    (0..k).map(|i| (0..k).map(|at| u8::from(at == i)).collect()).collect()
}
