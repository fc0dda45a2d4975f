use crate::bytes::pattern;
use crate::world::{Shape, World, key};
use futures::StreamExt;
use lakeport_object::{Error, GetRequest, RangeSpec, Settings};
use lakeport_shard::testing::ReadFault;
use proptest::prelude::*;
use std::time::Duration;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * 1024;

fn reads(world: &World) -> Vec<u64> {
    let of = |d| world.shards.counters(d).reads;
    world.drives.iter().map(|d| of(*d)).collect()
}

#[tokio::test]
async fn a_range_in_one_cell_touches_one_drive() {
    let world = Shape::new(4, 2).build().await;
    let bytes = pattern(3, (8 * MIB) as usize);
    world.put("table.parquet", &bytes).await.unwrap();
    for (start, drives_touched) in [
        (0, 1),
        (MIB - 64 * KIB, 1),
        (3 * MIB + 5, 1),
        (8 * MIB - 64 * KIB, 1),
        (MIB - 32 * KIB, 2),
    ] {
        world.shards.reset_counters();
        let range = RangeSpec::FromTo(start, start + 64 * KIB - 1);
        let got = world.get_range("table.parquet", range).await.unwrap();
        let start = start as usize;
        assert!(got == bytes.slice(start..start + 65_536));
        let touched = reads(&world);
        assert_eq!(touched.iter().sum::<u64>(), drives_touched, "{touched:?}");
        let blocks: u64 = world.drives.iter().map(|d| world.shards.counters(*d).blocks).sum();
        assert!(blocks <= 2, "only the blocks of the range are read, not {blocks}");
    }
}

#[tokio::test]
async fn a_small_object_is_read_from_few_drives() {
    for (k, m, size, n_reads) in [(2, 2, 20_000, 1), (8, 4, 20_000, 3), (4, 2, 60_000, 3)] {
        let world = Shape::new(k, m).build().await;
        let bytes = pattern(3, size);
        world.put("log.json", &bytes).await.unwrap();
        world.shards.reset_counters();
        assert!(world.get("log.json").await.unwrap() == bytes);
        assert_eq!(reads(&world).iter().sum::<u64>(), n_reads, "{k}+{m}");
    }
}

#[tokio::test]
async fn a_stream_fetches_a_few_cells_ahead_and_no_more() {
    let world = Shape::new(4, 2).build().await;
    world.put("large", &pattern(3, (64 * MIB) as usize)).await.unwrap();
    world.shards.reset_counters();
    let request = GetRequest::new(&world.bucket, key("large"));
    let mut answer = world.engine.get(&request).await.unwrap();
    let first = answer.body.next().await.unwrap().unwrap();
    assert_eq!(first.len() as u64, MIB);
    world.settle().await;
    let fetched: u64 = reads(&world).iter().sum();
    assert!(fetched <= 9, "{fetched} cells for a client that took one");
}

#[tokio::test]
async fn ranges_that_make_no_sense() {
    let world = Shape::new(2, 1).build().await;
    world.put("a", &pattern(1, 100)).await.unwrap();
    world.put("empty", &pattern(1, 0)).await.unwrap();
    for (name, size, range) in [
        ("a", 100, RangeSpec::From(100)),
        ("a", 100, RangeSpec::FromTo(200, 300)),
        ("a", 100, RangeSpec::Suffix(0)),
        ("empty", 0, RangeSpec::From(0)),
        ("empty", 0, RangeSpec::Suffix(5)),
    ] {
        let got = world.get_range(name, range).await.unwrap_err();
        assert_eq!(got, Error::RangeNotSatisfiable { size });
    }
}

#[test]
fn any_range_is_that_of_the_model() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let bytes = pattern(9, 5 * MIB as usize + 12_345);
    let world = runtime.block_on(async {
        let world = Shape::new(3, 2).build().await;
        world.put("o", &bytes).await.unwrap();
        world
    });
    let size = bytes.len() as u64;
    let config = ProptestConfig::with_cases(200);
    proptest!(config, |(a in 0..size, b in 0..size + MIB, kind in 0..3u8)| {
        let (spec, from, to) = match kind {
            0 => (RangeSpec::From(a), a, size),
            1 => (RangeSpec::FromTo(a, b), a, (b + 1).min(size)),
            _ => (RangeSpec::Suffix(b.max(1)), size.saturating_sub(b.max(1)), size),
        };
        let got = runtime.block_on(world.get_range("o", spec));
        if from < to {
            prop_assert!(got.unwrap() == bytes.slice(from as usize..to as usize));
        } else {
            prop_assert_eq!(got.unwrap_err(), Error::RangeNotSatisfiable { size });
        }
    });
}

/// Readers that don't take their bytes held a megabyte each, as many of them as came.
#[tokio::test(start_paused = true)]
async fn reads_wait_for_memory_and_are_told_when_there_is_none() {
    let settings = Settings {
        read_memory_bytes: 8 << 20,
        read_memory_wait: Duration::from_secs(2),
        ..Settings::default()
    };
    let world = Shape::new(2, 1).settings(settings).build().await;
    let bytes = pattern(1, 4 << 20);
    world.put("o", &bytes).await.unwrap();
    world.put("small", &pattern(2, 1_000)).await.unwrap();
    let request = GetRequest::new(&world.bucket, key("o"));
    let mut open = Vec::new();
    let refused = loop {
        match world.engine.get(&request).await {
            Ok(answer) => open.push(answer.body),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, Error::Busy { .. }), "{refused:?}");
    assert_eq!(open.len(), 31, "two slices of a cell each, and a little");
    // What came with its record takes next to nothing.
    assert!(world.get("small").await.unwrap() == pattern(2, 1_000));
    open.pop();
    let range = RangeSpec::FromTo(70_001, 3_000_000);
    assert!(world.get_range("o", range).await.unwrap() == bytes.slice(70_001..3_000_001));
    assert!(world.get("o").await.unwrap() == bytes);
    world.shards.read_fault(world.drives[0], Some(ReadFault::Absent));
    assert!(world.get("o").await.unwrap() == bytes);
}

/// Each degraded read takes k cells: many at once wait for one another, and all come to their end.
#[tokio::test]
async fn degraded_reads_share_their_memory() {
    let settings = Settings { rebuild_memory_bytes: 8 << 20, ..Settings::default() };
    let world = Shape::new(4, 2).settings(settings).build().await;
    let bytes = pattern(1, 6 << 20);
    world.put("o", &bytes).await.unwrap();
    let lost = Some(ReadFault::Absent);
    world.shards.read_fault(world.drives[0], lost);
    let reads = (0..20).map(|_| world.get("o"));
    for read in futures::future::join_all(reads).await {
        assert!(read.unwrap() == bytes);
    }
}
