use crate::rig::{
    Rig, assert_gone, assert_here, contents, get, hashes, id, long_trailer, place, put, put_bytes,
    put_with, trailer,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Answer, Error, MAX_READ_BLOCKS, Purpose, ShardStat};
use lakeport_env::AlignedBuf;

/// Lengths around everything that is rounded.
const LENGTHS: [usize; 10] =
    [0, 1, 4095, 4096, 4097, BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK + 5, 12 * BLOCK];

#[tokio::test]
async fn shards_are_read_as_written() {
    let rig = Rig::new().await;
    for (n, len) in LENGTHS.into_iter().enumerate() {
        put(&rig.drive, id(n as u64), len).await.unwrap();
        assert_here(&rig.drive, id(n as u64), len).await;
    }
    let rig = rig.crash(0).await;
    for (n, len) in LENGTHS.into_iter().enumerate() {
        assert_here(&rig.drive, id(n as u64), len).await;
        let stat = ShardStat { place: place(), shard_len: len as u64 };
        assert_eq!(rig.drive.stat(id(n as u64)).await, Ok(stat));
    }
}

#[tokio::test]
async fn ranges_of_blocks() {
    let rig = Rig::new().await;
    let len = 5 * BLOCK + 100;
    put(&rig.drive, id(1), len).await.unwrap();
    let all = contents(id(1), len);
    for first in 0..6 {
        for n in 1..8 {
            let read = rig.drive.read(id(1), first, n).await.unwrap();
            let from = first as usize * BLOCK;
            let to = (from + n as usize * BLOCK).min(len);
            assert_eq!(read.data[..], all[from..to], "{n} blocks from {first}");
            assert_eq!(read.hashes, hashes(id(1), &all)[from / BLOCK..to.div_ceil(BLOCK)]);
        }
    }
    for (first, n) in [(6, 1), (u64::MAX, 1), (u64::MAX / 2, 3), (0, 0), (0, MAX_READ_BLOCKS + 1)] {
        let answer = rig.drive.read(id(1), first, n).await.unwrap_err();
        let expected =
            Answer::OutOfBounds { first_block: first, n_blocks: n, shard_len: len as u64 };
        assert_eq!(answer, expected);
    }
    let absent = rig.drive.read(id(2), 0, 1).await.unwrap_err();
    assert_eq!(absent, Answer::Absent);
    let absent = rig.drive.read(id(2), 0, 1000).await.unwrap_err();
    assert_eq!(absent, Answer::Absent);
}

/// What the design promises of a footer read: one row of the map, one read of the device.
#[tokio::test]
async fn a_small_shard_is_one_device_write_and_one_sync() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 20_000).await.unwrap();
    let ops = rig.disk.ops();
    let syncs = rig.disk.syncs();
    put(&rig.drive, id(2), 20_000).await.unwrap();
    assert_eq!(rig.disk.ops() - ops, 2);
    assert_eq!(rig.disk.syncs() - syncs, 1);
}

#[tokio::test]
async fn long_trailers() {
    let rig = Rig::new().await;
    for (n, n_blocks) in [1, 20, 40, 100, 5000].into_iter().enumerate() {
        for (k, len) in [0, 100, 2 * BLOCK].into_iter().enumerate() {
            let shard = id((10 * n + k) as u64);
            let bytes = contents(shard, len);
            let trailer = long_trailer(shard, &bytes, n_blocks);
            put_with(&rig.drive, shard, &bytes, Purpose::Client, trailer.clone()).await.unwrap();
            assert_eq!(rig.drive.trailer(shard).await.unwrap(), trailer);
            assert_here(&rig.drive, shard, len).await;
        }
    }
    let rig = rig.crash_without_map(0).await;
    for n in 0..5 {
        for (k, len) in [0, 100, 2 * BLOCK].into_iter().enumerate() {
            assert_here(&rig.drive, id((10 * n + k) as u64), len).await;
        }
    }
}

#[tokio::test]
async fn deleted_is_not_absent() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 1000).await.unwrap();
    rig.drive.delete(&[id(1), id(2)]).await.unwrap();
    assert_eq!(rig.drive.stat(id(1)).await, Err(Answer::Deleted));
    assert_eq!(rig.drive.stat(id(2)).await, Err(Answer::Absent));
    assert_gone(&rig.drive, id(1)).await;
    let ops = rig.disk.ops();
    rig.drive.delete(&[id(1), id(2)]).await.unwrap();
    assert_eq!(rig.disk.ops(), ops, "nothing left to write");
    // A shard that moves away and back is written under the same name.
    put(&rig.drive, id(1), 1000).await.unwrap();
    assert_here(&rig.drive, id(1), 1000).await;
    let rig = rig.crash_without_map(0).await;
    assert_here(&rig.drive, id(1), 1000).await;
}

#[tokio::test]
async fn many_deletes_in_one_call() {
    let rig = Rig::new().await;
    let all: Vec<_> = (0..300).map(id).collect();
    for shard in &all {
        put(&rig.drive, *shard, 10).await.unwrap();
    }
    rig.drive.delete(&all[..250]).await.unwrap();
    let rig = rig.crash(0).await;
    for shard in &all[..250] {
        assert_gone(&rig.drive, *shard).await;
    }
    for shard in &all[250..] {
        assert_here(&rig.drive, *shard, 10).await;
    }
}

#[tokio::test]
async fn deletes_of_one_call_share_a_write_and_a_sync() {
    let rig = Rig::new().await;
    let all: Vec<_> = (0..20).map(id).collect();
    for shard in &all {
        put(&rig.drive, *shard, 10).await.unwrap();
    }
    let ops = rig.disk.ops();
    rig.drive.delete(&all).await.unwrap();
    assert_eq!(rig.disk.ops() - ops, 2);
}

#[tokio::test]
async fn nothing_is_seen_before_finish() {
    let rig = Rig::new().await;
    let bytes = contents(id(1), 2 * BLOCK);
    let mut writer = rig.drive.begin(id(1), place(), Purpose::Client).unwrap();
    for (n, cell) in bytes.chunks(BLOCK).enumerate() {
        let hashes = vec![hashes(id(1), &bytes)[n]];
        writer.append(AlignedBuf::from_slice(cell), hashes).await.unwrap();
        assert_eq!(rig.drive.stat(id(1)).await, Err(Answer::Absent));
    }
    writer.abort().await;
    assert_eq!(rig.drive.stat(id(1)).await, Err(Answer::Absent));
    let rig = rig.crash(1).await;
    assert_eq!(rig.drive.stat(id(1)).await, Err(Answer::Absent));
}

#[tokio::test]
async fn a_later_attempt_replaces_an_earlier_one() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 3 * BLOCK).await.unwrap();
    let bytes = contents(id(1), 3 * BLOCK);
    put_bytes(&rig.drive, id(1), &bytes, Purpose::Heal).await.unwrap();
    assert_here(&rig.drive, id(1), 3 * BLOCK).await;
    let space = rig.drive.space();
    assert!(space.reclaimable_bytes >= 3 * BLOCK as u64, "{space:?}");
    let rig = rig.crash_without_map(0).await;
    assert_here(&rig.drive, id(1), 3 * BLOCK).await;
    rig.drive.delete(&[id(1)]).await.unwrap();
    let rig = rig.crash_without_map(0).await;
    assert_gone(&rig.drive, id(1)).await;
}

#[tokio::test]
async fn a_delete_ends_the_writing_of_a_shard() {
    let rig = Rig::new().await;
    let bytes = contents(id(1), 100);
    let mut writer = rig.drive.begin(id(1), place(), Purpose::Client).unwrap();
    writer.append(AlignedBuf::from_slice(&bytes), hashes(id(1), &bytes)).await.unwrap();
    rig.drive.delete(&[id(1)]).await.unwrap();
    let result = writer.finish(trailer(id(1), &bytes)).await;
    assert_eq!(result, Err(Error::Deleted));
    assert_gone(&rig.drive, id(1)).await;
    let rig = rig.crash_without_map(1).await;
    assert_gone(&rig.drive, id(1)).await;
}

#[tokio::test]
async fn misuse_is_refused() {
    let rig = Rig::new().await;
    let is_misuse = |result: Result<(), Error>| matches!(result, Err(Error::Misuse { .. }));
    let begin = || rig.drive.begin(id(1), place(), Purpose::Client).unwrap();
    let buf = |len: usize| AlignedBuf::zeroed(len);
    assert!(is_misuse(begin().append(buf(0), vec![]).await));
    assert!(is_misuse(begin().append(buf((1 << 20) + 1), vec![[0; 32]; 17]).await));
    assert!(is_misuse(begin().append(buf(10), vec![]).await));
    assert!(is_misuse(begin().append(buf(10), vec![[0; 32]; 2]).await));
    let mut writer = begin();
    writer.append(buf(10), vec![[0; 32]]).await.unwrap();
    assert!(is_misuse(writer.append(buf(10), vec![[0; 32]]).await));
    let mut writer = begin();
    writer.append(buf(10), vec![[0; 32]]).await.unwrap();
    assert!(is_misuse(writer.finish(trailer(id(1), &[0; 11])).await));
    let mut bad = trailer(id(1), &[]);
    bad.roots.clear();
    assert!(is_misuse(begin().finish(bad).await));
    let mut bad = trailer(id(1), &[]);
    bad.all_blocks = vec![vec![]];
    assert!(is_misuse(begin().finish(bad).await));
    let bad = long_trailer(id(1), &[], 100_000);
    assert!(is_misuse(begin().finish(bad).await));
    assert_eq!(get(&rig.drive, id(1)).await, Err(Answer::Absent));
}

#[tokio::test]
async fn epochs_fence_writers() {
    let rig = Rig::new().await;
    let group = place().placement_group;
    rig.drive.set_epoch(group, 5).await.unwrap();
    put(&rig.drive, id(1), 10).await.unwrap();
    rig.drive.set_epoch(group, 6).await.unwrap();
    rig.drive.set_epoch(group, 4).await.unwrap();
    let stale = Error::StaleEpoch { group, known: 6, given: 5 };
    assert_eq!(put(&rig.drive, id(2), 10).await, Err(stale.clone()));
    for seed in 0..4 {
        let disk = rig.disk.crash(seed);
        let found = Rig::initialize(disk, lakeport_kv::MemKv::with_crashes()).await;
        assert_eq!(put(&found.drive, id(2), 10).await, Err(stale.clone()));
        assert_eq!(found.drive.epoch(group), 6);
    }
}

#[tokio::test]
async fn census_by_placement_group() {
    let rig = Rig::new().await;
    let group = place().placement_group;
    for n in 0..10 {
        put(&rig.drive, id(n), n as usize).await.unwrap();
    }
    // Two shards of one write: a page never ends between them.
    let mut twin = id(4);
    twin.index = 1;
    put(&rig.drive, twin, 77).await.unwrap();
    rig.drive.delete(&[id(0)]).await.unwrap();
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let page = rig.drive.shards_of(group, after, 4).await.unwrap();
        after = page.last().map(|(shard, _)| shard.write);
        let is_last = page.len() < 4;
        seen.extend(page.into_iter().map(|(shard, stat)| (shard, stat.shard_len)));
        if is_last {
            break;
        }
    }
    let mut expected: Vec<_> = (1..10).map(|n| (id(n), n)).collect();
    expected.insert(4, (twin, 77));
    assert_eq!(seen, expected);
    let other = lakeport_types::PlacementGroupId(group.0 + 1);
    assert_eq!(rig.drive.shards_of(other, None, 4).await, Ok(vec![]));
}
