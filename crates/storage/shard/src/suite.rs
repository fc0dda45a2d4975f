//! What every [`ShardStore`] must do, as tests that any implementation can run.
//!
//! [`run`] takes a store with at least two empty drives and panics at the first thing that is not
//! as it should be. Faults are not its business: they are each implementation's own.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a suite fails by panicking")]

use crate::error::Error;
use crate::store::{ShardStore, ShardWrite};
use lakeport_checksum::{BLOCK, Hash, block_hashes, shard_root, verify_blocks};
use lakeport_drive::{Answer, DriveState, Purpose, ShardPlacement, Trailer};
use lakeport_env::AlignedBuf;
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, ShardId, WriteId};
use uuid::Uuid;

const CELL: usize = 1024 * 1024;

pub async fn run(store: &dyn ShardStore, drives: &[DriveId]) {
    run_far(store, drives).await;
    broken_rules_are_refused(store, drives[0]).await;
}

/// Runs all cases that drives of other nodes pass as well. Broken rules are found out there, and come back like any
/// other failure.
pub async fn run_far(store: &dyn ShardStore, drives: &[DriveId]) {
    assert!(drives.len() >= 2, "the suite needs two drives");
    let first = drives[0];
    let second = drives[1];
    nothing_is_absent(store, first).await;
    what_was_written_is_read(store, first).await;
    unfinished_shards_are_not_there(store, first).await;
    deleted_shards_are_gone(store, first).await;
    drives_are_apart(store, first, second).await;
    older_epochs_are_refused(store, first).await;
    a_second_write_replaces_the_first(store, first).await;
    shards_are_listed_by_group(store, second).await;
    an_unknown_drive_says_nothing(store).await;
    drives_tell_how_they_are(store, drives);
}

fn shard(counter: u64, index: u8) -> ShardId {
    ShardId { write: WriteId { group: IndexGroupId(3), epoch: 5, incarnation: 7, counter }, index }
}

fn place(group: u32, group_epoch: u64) -> ShardPlacement {
    ShardPlacement { placement_group: PlacementGroupId(group), group_epoch }
}

/// Bytes that differ from place to place and from seed to seed.
fn pattern(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(99);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(len).collect()
}

fn trailer(shard: ShardId, data: &[u8]) -> Trailer {
    let blocks = block_hashes(&shard.write, shard.index, 0, data);
    let len = data.len() as u64;
    let root = shard_root(&shard.write, shard.index, len, &blocks);
    let own = usize::from(shard.index);
    let mut roots: Vec<Hash> = vec![[9; 32]; own + 2];
    let mut all_blocks: Vec<Vec<Hash>> = vec![vec![[1; 32]; 3]; own + 2];
    (roots[own], all_blocks[own]) = (root, blocks);
    Trailer { shard_len: len, roots, all_blocks }
}

async fn append_all(writer: &mut dyn ShardWrite, shard: ShardId, data: &[u8]) {
    for (n, cell) in data.chunks(CELL).enumerate() {
        let first_block = (n * CELL / BLOCK) as u64;
        let hashes = block_hashes(&shard.write, shard.index, first_block, cell);
        let appended = writer.append(AlignedBuf::from_slice(cell), hashes).await;
        appended.unwrap();
    }
}

async fn write(
    store: &dyn ShardStore,
    drive: DriveId,
    shard: ShardId,
    place: ShardPlacement,
    data: &[u8],
) {
    let begun = store.begin(drive, shard, place, Purpose::Client).await;
    let mut writer = begun.unwrap();
    append_all(&mut *writer, shard, data).await;
    writer.finish(trailer(shard, data)).await.unwrap();
}

async fn read_all(store: &dyn ShardStore, drive: DriveId, shard: ShardId) -> Vec<u8> {
    let mut data = Vec::new();
    loop {
        let first_block = (data.len() / BLOCK) as u64;
        let blocks = store.read(drive, shard, first_block, 16).await.unwrap();
        verify_blocks(shard, first_block, &blocks.data, &blocks.hashes).unwrap();
        data.extend_from_slice(&blocks.data);
        if data.len() as u64 >= blocks.shard_len {
            return data;
        }
    }
}

async fn assert_gone(store: &dyn ShardStore, drive: DriveId, shard: ShardId) {
    assert!(store.read(drive, shard, 0, 1).await.unwrap_err().is_gone());
    assert!(store.trailer(drive, shard).await.unwrap_err().is_gone());
    assert!(store.stat(drive, shard).await.unwrap_err().is_gone());
    assert!(store.verify(drive, shard).await.unwrap_err().is_gone());
}

async fn nothing_is_absent(store: &dyn ShardStore, drive: DriveId) {
    assert_gone(store, drive, shard(1, 0)).await;
    assert_eq!(store.stat(drive, shard(1, 0)).await, Err(Answer::Absent));
}

async fn what_was_written_is_read(store: &dyn ShardStore, drive: DriveId) {
    let sizes = [1, 4_096, BLOCK - 1, BLOCK, BLOCK + 1, CELL, CELL + 5, 3 * CELL];
    for (size, counter) in sizes.into_iter().zip(100..) {
        let id = shard(counter, 1);
        let data = pattern(counter, size);
        write(store, drive, id, place(1, 4), &data).await;
        assert!(read_all(store, drive, id).await == data, "{size}");
        assert_eq!(store.trailer(drive, id).await.unwrap(), trailer(id, &data));
        let stat = store.stat(drive, id).await.unwrap();
        assert_eq!((stat.place, stat.shard_len), (place(1, 4), size as u64));
        assert_eq!(store.verify(drive, id).await, Ok(()));

        let n_blocks = size.div_ceil(BLOCK) as u64;
        let last = store.read(drive, id, n_blocks - 1, 5).await.unwrap();
        assert_eq!(last.hashes.len(), 1, "no more than there is");
        assert!(data.ends_with(&last.data) && !last.data.is_empty());
        let behind = store.read(drive, id, n_blocks, 1).await.unwrap_err();
        assert!(matches!(behind, Answer::OutOfBounds { .. }), "{behind}");
        let far = store.read(drive, id, u64::MAX / 2, 1).await.unwrap_err();
        assert!(matches!(far, Answer::OutOfBounds { .. }), "{far}");
    }
}

async fn unfinished_shards_are_not_there(store: &dyn ShardStore, drive: DriveId) {
    let data = pattern(2, CELL);
    for aborts in [true, false] {
        let id = shard(200 + u64::from(aborts), 0);
        let begun = store.begin(drive, id, place(1, 4), Purpose::Client).await;
        let mut writer = begun.unwrap();
        append_all(&mut *writer, id, &data).await;
        assert_gone(store, drive, id).await;
        if aborts {
            writer.abort().await
        } else {
            drop(writer)
        }
        assert_gone(store, drive, id).await;
    }
}

async fn deleted_shards_are_gone(store: &dyn ShardStore, drive: DriveId) {
    let ids: Vec<ShardId> = (300..310).map(|n| shard(n, 2)).collect();
    for id in &ids {
        write(store, drive, *id, place(1, 4), &pattern(3, BLOCK)).await;
    }
    let (some, rest) = ids.split_at(4);
    store.delete(drive, some).await.unwrap();
    store.delete(drive, some).await.unwrap();
    store.delete(drive, &[shard(399, 0)]).await.unwrap();
    store.delete(drive, &[]).await.unwrap();
    for id in some {
        assert_gone(store, drive, *id).await;
    }
    for id in rest {
        assert!(read_all(store, drive, *id).await == pattern(3, BLOCK));
    }
}

async fn drives_are_apart(store: &dyn ShardStore, first: DriveId, second: DriveId) {
    let id = shard(400, 0);
    write(store, first, id, place(1, 4), &pattern(4, BLOCK)).await;
    assert_gone(store, second, id).await;
    store.delete(second, &[id]).await.unwrap();
    assert!(read_all(store, first, id).await == pattern(4, BLOCK));
}

async fn older_epochs_are_refused(store: &dyn ShardStore, drive: DriveId) {
    write(store, drive, shard(500, 0), place(9, 6), b"of its time").await;
    let group = PlacementGroupId(9);
    store.set_epochs(drive, &[(group, 7)]).await.unwrap();
    store.set_epochs(drive, &[(group, 5)]).await.unwrap();
    write(store, drive, shard(503, 0), place(9, 7), b"new").await;
    let stale = refusal(store, drive, shard(501, 0), place(9, 6)).await;
    assert_eq!(stale, Some(Error::StaleEpoch { drive, seen: 7 }));
    write(store, drive, shard(502, 0), place(10, 1), b"another group").await;
}

/// Why a shard can't be written. It may be told with any step.
async fn refusal(
    store: &dyn ShardStore,
    drive: DriveId,
    shard: ShardId,
    place: ShardPlacement,
) -> Option<Error> {
    let begun = store.begin(drive, shard, place, Purpose::Client).await;
    let mut writer = match begun {
        Ok(writer) => writer,
        Err(error) => return Some(error),
    };
    let data = b"too late";
    let hashes = block_hashes(&shard.write, shard.index, 0, data);
    match writer.append(AlignedBuf::from_slice(data), hashes).await {
        Ok(()) => writer.finish(trailer(shard, data)).await.err(),
        Err(error) => Some(error),
    }
}

async fn a_second_write_replaces_the_first(store: &dyn ShardStore, drive: DriveId) {
    let id = shard(600, 3);
    write(store, drive, id, place(1, 4), &pattern(6, CELL)).await;
    let begun = store.begin(drive, id, place(1, 4), Purpose::Heal).await;
    let mut writer = begun.unwrap();
    append_all(&mut *writer, id, &pattern(7, BLOCK)).await;
    assert!(read_all(store, drive, id).await == pattern(6, CELL), "until it is finished");
    writer.finish(trailer(id, &pattern(7, BLOCK))).await.unwrap();
    assert!(read_all(store, drive, id).await == pattern(7, BLOCK));
    assert_eq!(store.verify(drive, id).await, Ok(()));
}

async fn shards_are_listed_by_group(store: &dyn ShardStore, drive: DriveId) {
    for counter in [705, 701, 703, 702, 704] {
        write(store, drive, shard(counter, 0), place(77, 1), b"of the group").await;
        write(store, drive, shard(counter + 100, 0), place(78, 1), b"of another").await;
    }
    let group = PlacementGroupId(77);
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = store.shards_of(drive, group, after, 2).await.unwrap();
        found.extend(page.iter().map(|(id, _)| id.write.counter));
        after = page.last().map(|(id, _)| id.write);
        if page.len() < 2 {
            break;
        }
    }
    assert_eq!(found, [701, 702, 703, 704, 705]);
    let none = store.shards_of(drive, PlacementGroupId(79), None, 10).await;
    assert_eq!(none, Ok(Vec::new()));
}

async fn broken_rules_are_refused(store: &dyn ShardStore, drive: DriveId) {
    let id = shard(800, 0);
    let start = || async {
        let begun = store.begin(drive, id, place(1, 4), Purpose::Client).await;
        begun.unwrap()
    };
    let misuse = |done: Result<(), Error>| {
        assert!(matches!(done, Err(Error::Misuse { .. })), "{done:?}");
    };
    let buf = |len| AlignedBuf::zeroed(len);
    misuse(start().await.append(buf(0), vec![]).await);
    misuse(start().await.append(buf(BLOCK), vec![]).await);
    misuse(start().await.append(buf(2 * CELL), vec![[0; 32]; 32]).await);
    let mut writer = start().await;
    writer.append(buf(10), vec![[0; 32]]).await.unwrap();
    misuse(writer.append(buf(10), vec![[0; 32]]).await);
    let mut writer = start().await;
    writer.append(buf(BLOCK), vec![[0; 32]]).await.unwrap();
    misuse(writer.finish(trailer(id, b"shorter")).await);
    assert_gone(store, drive, id).await;
}

async fn an_unknown_drive_says_nothing(store: &dyn ShardStore) {
    let nowhere = DriveId(Uuid::from_u128(0xdead));
    let id = shard(100, 1);
    let unknown = |answer: Answer| assert!(matches!(answer, Answer::Unknown { .. }), "{answer}");
    unknown(store.read(nowhere, id, 0, 1).await.unwrap_err());
    unknown(store.trailer(nowhere, id).await.unwrap_err());
    unknown(store.stat(nowhere, id).await.unwrap_err());
    unknown(store.verify(nowhere, id).await.unwrap_err());
    let listed = store.shards_of(nowhere, PlacementGroupId(1), None, 1).await;
    unknown(listed.unwrap_err());
    let no_drive = Some(Error::NoSuchDrive { drive: nowhere });
    let begun = store.begin(nowhere, id, place(1, 4), Purpose::Client).await;
    assert_eq!(begun.err(), no_drive);
    assert_eq!(store.delete(nowhere, &[id]).await.err(), no_drive);
    assert_eq!(store.set_epochs(nowhere, &[]).await.err(), no_drive);
}

fn drives_tell_how_they_are(store: &dyn ShardStore, drives: &[DriveId]) {
    let status = store.drives();
    assert_eq!(status.len(), drives.len());
    assert_eq!(store.status(DriveId(Uuid::from_u128(0xdead))), None);
    for drive in status {
        assert_eq!(store.status(drive.drive).unwrap().state, drive.state);
        assert!(drives.contains(&drive.drive));
        assert_eq!(drive.state, DriveState::Ok);
        assert!(drive.free_bytes > 0 && drive.free_bytes <= drive.total_bytes);
    }
}
