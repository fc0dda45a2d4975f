use super::*;
use proptest::prelude::*;

/// The layout written down byte by byte: for each byte of the object, its shard and place there.
struct Model {
    bytes: Vec<(u8, u64)>,
    shard_lens: Vec<u64>,
}

impl Model {
    fn new(layout: &Layout) -> Self {
        let k = layout.geometry.k();
        let m = layout.geometry.m();
        let mut shard_lens = vec![0u64; k + m];
        let mut bytes = Vec::new();
        let mut shard = 0;
        let mut left_in_cell = layout.cell_bytes;
        for _ in 0..layout.size {
            if left_in_cell == 0 {
                shard = (shard + 1) % k;
                left_in_cell = layout.cell_bytes;
            }
            left_in_cell -= 1;
            bytes.push((u8::try_from(shard).unwrap(), shard_lens[shard]));
            shard_lens[shard] += 1;
            if shard == 0 {
                // A parity cell is as long as the first data cell of its stripe.
                shard_lens[k..].iter_mut().for_each(|len| *len += 1);
            }
        }
        Self { bytes, shard_lens }
    }
}

fn any_layout() -> impl Strategy<Value = Layout> {
    // Small cells, which `Layout::new` would refuse, so that objects of a few hundred bytes have
    // many stripes.
    (1..=12u8, 0..=4u8, 1..40u32, 0..2_000u64).prop_map(|(k, m, cell_bytes, size)| Layout {
        geometry: Geometry::new(k, m).unwrap(),
        cell_bytes,
        size,
    })
}

proptest! {
    #[test]
    fn slices_map_every_byte_once(layout in any_layout(), a in 0..2_200u64, n in 0..2_200u64) {
        let model = Model::new(&layout);
        let range = ByteRange::new(a, a + n).unwrap();
        let mut at = a;
        for slice in layout.slices(range) {
            prop_assert!(slice.len > 0);
            prop_assert_eq!(slice.object_offset, at);
            prop_assert_eq!(layout.stripe_of(slice.shard_offset), slice.stripe);
            let last = slice.shard_offset + u64::from(slice.len) - 1;
            prop_assert_eq!(layout.stripe_of(last), slice.stripe, "one cell only");
            for i in 0..u64::from(slice.len) {
                let byte = usize::try_from(at + i).unwrap();
                prop_assert_eq!(model.bytes[byte], (slice.shard, slice.shard_offset + i));
            }
            at += u64::from(slice.len);
        }
        prop_assert_eq!(at, (a + n).min(layout.size).max(a));
    }

    #[test]
    fn lengths_add_up(layout in any_layout()) {
        let model = Model::new(&layout);
        let width = layout.geometry.width();
        for shard in 0..width {
            prop_assert_eq!(layout.shard_len(shard), model.shard_lens[usize::from(shard)]);
            let cells = (0..layout.n_stripes()).map(|s| u64::from(layout.shard_cell_len(s, shard)));
            prop_assert_eq!(cells.sum::<u64>(), layout.shard_len(shard));
            prop_assert_eq!(layout.shard_cell_len(layout.n_stripes(), shard), 0);
        }
        let data = (0..layout.geometry.data).map(|shard| layout.shard_len(shard));
        prop_assert_eq!(data.sum::<u64>(), layout.size);
        prop_assert_eq!(layout.shard_len(width), 0);
        prop_assert_eq!(layout.shard_cell_len(0, width), 0);
        for stripe in 0..layout.n_stripes() {
            prop_assert_eq!(layout.parity_cell_len(stripe), layout.cell_len(stripe, 0));
            prop_assert!(layout.cell_len(stripe, 0) > 0);
            for shard in 1..layout.geometry.data {
                prop_assert!(layout.cell_len(stripe, shard) <= layout.cell_len(stripe, shard - 1));
            }
        }
    }

    #[test]
    fn rebuild_reads_cover_the_lost_range(
        layout in any_layout(), stripe in 0..200u64, lost in 0..16u8, a in 0..40u32, n in 0..50u32,
    ) {
        let lost = lost % layout.geometry.width();
        let reads: Vec<CellRead> = layout.rebuild_reads(stripe, lost, a, n).collect();
        prop_assert_eq!(reads.len(), usize::from(layout.geometry.width()) - 1);
        prop_assert!(reads.is_sorted_by_key(|read| read.shard));
        for read in reads {
            prop_assert_ne!(read.shard, lost);
            prop_assert_eq!(read.shard_offset, layout.cell_offset(stripe) + u64::from(a));
            let there = (a..a + n).filter(|at| *at < layout.shard_cell_len(stripe, read.shard));
            prop_assert_eq!(read.len as usize, there.count());
            if read.len > 0 {
                let end = read.shard_offset + u64::from(read.len);
                prop_assert!(end <= layout.shard_len(read.shard));
            }
        }
    }

    #[test]
    fn blocks_are_the_smallest_that_cover(
        size in 0..3_000_000u64, shard in 0..8u8, offset in 0..1_000_000u64, len in 0..400_000u32,
    ) {
        let layout = Layout::new(Geometry::new(4, 2).unwrap(), 2 * BLOCK, size).unwrap();
        let block = u64::from(BLOCK);
        let shard_len = layout.shard_len(shard);
        let span = layout.blocks(shard, offset, len);
        let end = (offset + u64::from(len)).min(shard_len);
        if offset >= end {
            prop_assert_eq!((span.n_blocks, span.len), (0, 0));
        } else {
            prop_assert_eq!(span.first_block, offset / block);
            prop_assert_eq!(span.first_block * block, span.shard_offset);
            prop_assert_eq!(span.shard_offset + u64::from(span.skip), offset);
            let last_block = span.first_block + u64::from(span.n_blocks) - 1;
            prop_assert_eq!(last_block, (end - 1) / block);
            prop_assert_eq!(span.shard_offset + span.len, ((last_block + 1) * block).min(shard_len));
        }
    }

    #[test]
    fn absurd_numbers_never_panic(
        size in any::<u64>(), cell in any::<u32>(), k in any::<u8>(), m in any::<u8>(),
        a in any::<u64>(), b in any::<u64>(), shard in any::<u8>(), len in any::<u32>(),
    ) {
        prop_assert!(Layout::cell_bytes_for(Some(size), k) <= MAX_CELL_BYTES);
        let geometry = Geometry { data: k, parity: m };
        let _ = Layout::new(geometry, cell, size);
        let geometry = Geometry::new(k % 12 + 1, m % 5).unwrap();
        let layout = Layout::new(geometry, (cell % 16 + 1) * BLOCK, size >> 8).unwrap();
        if let Some(range) = ByteRange::new(a, b) {
            let _ = layout.slices(range).take(3).count();
        }
        let _ = layout.blocks(shard, a, len);
        let _ = layout.shard_len(shard);
        let _ = layout.cell_len(a, shard);
        let _ = layout.rebuild_reads(a, shard, len, len).count();
    }
}

#[test]
fn cell_sizes() {
    let check = |size, k, expected| {
        let cell_bytes = Layout::cell_bytes_for(size, k);
        assert_eq!(cell_bytes, expected, "{size:?} over {k}");
        let geometry = Geometry::new(k, 0).unwrap();
        assert!(Layout::new(geometry, cell_bytes, size.unwrap_or(0).min(MAX_SIZE)).is_ok());
    };
    let block = BLOCK;
    let mib = MAX_CELL_BYTES;
    check(None, 8, mib);
    check(Some(0), 8, block);
    check(Some(1), 1, block);
    check(Some(65_536), 1, block);
    check(Some(65_537), 1, 2 * block);
    check(Some(8 * 65_536), 8, block);
    check(Some(8 * 65_536 + 1), 8, 2 * block);
    check(Some(8 << 20), 8, mib);
    check(Some(u64::MAX), 1, mib);
}

#[test]
fn layouts_that_no_object_has_are_refused() {
    let good = Geometry::new(4, 2).unwrap();
    assert!(Layout::new(good, BLOCK, MAX_SIZE).is_ok());
    for (geometry, cell_bytes, size) in [
        (Geometry { data: 0, parity: 2 }, BLOCK, 1),
        (Geometry { data: 200, parity: 100 }, BLOCK, 1),
        (good, 0, 1),
        (good, BLOCK + 1, 1),
        (good, BLOCK + 64, 1),
        (good, 100, 1),
        // A second stripe would not begin on a block.
        (good, 6_400, 4 * 6_400 + 1),
        (good, MAX_CELL_BYTES + BLOCK, 1),
        (good, BLOCK, MAX_SIZE + 1),
    ] {
        let refused = Layout::new(geometry, cell_bytes, size);
        assert!(matches!(refused, Err(Error::InvalidLayout { .. })));
    }
}

#[test]
fn a_short_last_stripe() {
    let layout = Layout::new(Geometry::new(4, 2).unwrap(), BLOCK, 5 * 65_536 + 10).unwrap();
    assert_eq!(layout.n_stripes(), 2);
    let lens = |stripe| (0..6).map(move |shard| layout.shard_cell_len(stripe, shard));
    assert!(lens(0).eq([65_536; 6]));
    assert!(lens(1).eq([65_536, 10, 0, 0, 65_536, 65_536]));

    // The lost second cell needs ten bytes each of shards 0, 4 and 5; 2 and 3 are free.
    let reads: Vec<(u8, u32)> =
        layout.rebuild_reads(1, 1, 0, 10).map(|read| (read.shard, read.len)).collect();
    assert_eq!(reads, [(0, 10), (2, 0), (3, 0), (4, 10), (5, 10)]);
}
