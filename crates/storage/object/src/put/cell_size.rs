//! The cell size of a new write.
//!
//! Parity cells are as long as the first data cell, so an object that fills few cells of 64 KiB is
//! stored up to m+1 times. Smaller cells save that space, but each further shard costs a header
//! page, a write, and a read in every GET. So a small object uses as few shards as keep it close to
//! its nominal size.

use lakeport_checksum::BLOCK;
use lakeport_erasure::Layout;
use lakeport_shard::small_shard_footprint;
use lakeport_types::Geometry;

/// What an object may take beyond `size × (k+m)/k` in order to use fewer shards.
const SLACK_BYTES: u64 = 32 * 1024;

/// The cell size for a body of `size` bytes, if that is known.
pub(super) fn cell_bytes(geometry: Geometry, size: Option<u64>) -> u32 {
    let standard = Layout::cell_bytes_for(size, geometry.data);
    let is_small = standard as usize == BLOCK;
    let Some(size) = size.filter(|_| is_small) else {
        return standard;
    };
    let nominal = size * u64::from(geometry.width()) / u64::from(geometry.data);
    // By rising number of shards; the first of equals wins.
    let small = (2..=geometry.data).filter_map(|n| Layout::small(geometry, size, n));
    let layouts = Layout::new(geometry, standard, size).into_iter().chain(small);
    let best = layouts.min_by_key(|layout| footprint(layout).max(nominal + SLACK_BYTES));
    best.map_or(standard, |layout| layout.cell_bytes)
}

/// Bytes on the drives of a layout with one block per shard.
fn footprint(layout: &Layout) -> u64 {
    let geometry = layout.geometry;
    let stored = (0..geometry.width()).filter(|shard| layout.shard_len(*shard) > 0);
    let n_stored = stored.clone().count();
    let pages = stored.map(|shard| {
        let n_hashes = if shard < geometry.data { 0 } else { n_stored };
        let len = layout.shard_cell_len(0, shard) as usize;
        small_shard_footprint(len, geometry.width().into(), n_hashes) as u64
    });
    pages.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(k: u8, m: u8, size: u64) -> Layout {
        let geometry = Geometry::new(k, m).unwrap();
        Layout::new(geometry, cell_bytes(geometry, Some(size)), size).unwrap()
    }

    #[test]
    fn small_objects_stay_close_to_their_nominal_size() {
        for (sizes, most) in [(20_000..100_000, 3), (100_000..8 * 65_536, 2)] {
            for size in sizes.step_by(32) {
                let taken = footprint(&layout(8, 4, size));
                assert!(taken <= most * size, "{size} takes {taken}");
            }
        }
    }

    #[test]
    fn no_more_shards_are_used_than_that_needs() {
        let n_cells = |k, m, size: u64| size.div_ceil(layout(k, m, size).cell_bytes.into());
        assert_eq!(n_cells(8, 4, 20_000), 3);
        assert_eq!(n_cells(8, 4, 100_000), 7);
        assert_eq!(n_cells(2, 2, 20_000), 1);
        assert_eq!(n_cells(1, 2, 60_000), 1);
    }
}
