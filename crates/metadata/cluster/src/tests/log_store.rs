use super::support::{CLUSTER, NODE, PLANE, Room, TightKv, append, blank, commands, log_id, store};
use crate::error::Error;
use crate::guard::{GuardedGroup, VoteGuard};
use crate::keys;
use crate::log::{GroupLog, check_against_guard};
use crate::types::{TypeConfig, Vote};
use lakeport_kv::{Durability, Kv, MemKv, WriteBatch};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use std::path::PathBuf;
use std::sync::Arc;

fn guarded(dirs: &[PathBuf]) -> GuardedGroup {
    let (_, record) = VoteGuard::open(dirs, CLUSTER, NODE).unwrap();
    let groups = record.map(|r| r.groups).unwrap_or_default();
    groups.get(&PLANE).copied().unwrap_or_default()
}

fn delete(kv: &dyn Kv, index: u64) {
    let mut batch = WriteBatch::new();
    batch.delete(keys::LOG, keys::log(PLANE, index));
    kv.write(batch, Durability::Synced).unwrap();
}

#[tokio::test]
async fn flushed_entries_survive_a_crash_and_unflushed_ones_may_not() {
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let mut store = store(&kv, &[]);
    for i in 0..50 {
        append(&mut store.storage, vec![commands(1, i, i, &["a", "b"])]).await.unwrap();
    }
    let vote = Vote::new(3, 1);
    store.storage.save_vote(&vote).await.unwrap();
    let after = mem.crash();
    let log = GroupLog::open(PLANE, &after, None).unwrap();
    assert_eq!(log.ends(), (None, Some(log_id(1, 49))));
    assert_eq!(log.vote(), Some(vote));
    assert_eq!(log.read(0, 100, usize::MAX).unwrap().len(), 50);
}

#[tokio::test]
async fn entries_are_readable_before_they_are_flushed() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut store = store(&kv, &[]);
    let (done, flushed) = TypeConfig::oneshot();
    let callback = IOFlushed::signal(done);
    store.storage.append(vec![blank(1, 0), blank(1, 1)], callback).await.unwrap();
    assert_eq!(store.log.read(0, 9, usize::MAX).unwrap().len(), 2);
    flushed.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_append_that_leaves_a_hole_is_refused() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut store = store(&kv, &[]);
    append(&mut store.storage, vec![blank(1, 0)]).await.unwrap();
    assert!(append(&mut store.storage, vec![blank(1, 2)]).await.is_err());
    assert!(append(&mut store.storage, vec![blank(1, 1), blank(1, 3)]).await.is_err());
    assert_eq!(store.log.ends().1, Some(log_id(1, 0)));
    append(&mut store.storage, vec![blank(1, 1)]).await.unwrap();
}

#[tokio::test]
async fn a_hole_or_a_damaged_entry_is_an_error_and_never_skipped() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut store = store(&kv, &[]);
    let entries = (0..10).map(|i| blank(1, i)).collect();
    append(&mut store.storage, entries).await.unwrap();

    let row = kv.rows(keys::LOG).get(&keys::log(PLANE, 5)).unwrap();
    let mut damaged = row.unwrap().to_vec();
    damaged[20] ^= 1;
    let mut batch = WriteBatch::new();
    batch.put(keys::LOG, keys::log(PLANE, 5), &damaged);
    kv.write(batch, Durability::Synced).unwrap();
    let opened = GroupLog::open(PLANE, &*kv, None);
    assert!(matches!(opened.err(), Some(Error::Damaged { .. })));

    delete(&*kv, 5);
    match GroupLog::open(PLANE, &*kv, None).err() {
        Some(Error::Hole { missing, beyond, .. }) => assert_eq!((missing, beyond), (5, 6)),
        other => panic!("{other:?}"),
    }
    for i in 0..5 {
        delete(&*kv, i);
    }
    // Nothing was purged, so the log must begin at 0.
    let opened = GroupLog::open(PLANE, &*kv, None);
    assert!(matches!(opened.err(), Some(Error::Hole { missing: 0, .. })));
}

#[tokio::test]
async fn a_reader_meets_the_hole_below_the_tail() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut first = store(&kv, &[]);
    let entries = (0..10).map(|i| blank(1, i)).collect();
    append(&mut first.storage, entries).await.unwrap();
    // Another handle has nothing in memory and reads rows.
    let log = GroupLog::open(PLANE, &*kv, None).unwrap();
    delete(&*kv, 4);
    assert!(log.read(0, 10, usize::MAX).is_err());
    assert!(log.read(4, 5, usize::MAX).is_err());
    assert_eq!(log.read(5, 10, usize::MAX).unwrap().len(), 5);
}

#[tokio::test]
async fn reads_are_bounded_in_bytes() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut first = store(&kv, &[]);
    let big: &'static str = Box::leak("x".repeat(1000).into_boxed_str());
    let entries = (0..100).map(|i| commands(1, i, 0, &[big])).collect();
    append(&mut first.storage, entries).await.unwrap();
    let cold = GroupLog::open(PLANE, &*kv, None).unwrap();
    for log in [&first.log, &cold] {
        let some = log.read(10, 100, 5_000).unwrap();
        assert!((2..10).contains(&some.len()), "{}", some.len());
        assert_eq!(some[0].log_id.index, 10);
        assert_eq!(log.read(10, 100, 1).unwrap().len(), 1);
        assert!(log.read(100, 100, 1).unwrap().is_empty());
    }
}

#[tokio::test]
async fn the_guard_is_at_most_one_batch_behind_and_never_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let dirs = [dir.path().to_owned()];
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut store = store(&kv, &dirs);
    for i in 0..20 {
        append(&mut store.storage, vec![blank(1, i)]).await.unwrap();
        let flushed = guarded(&dirs).flushed.map(|id| id.index + 1).unwrap_or(0);
        assert!((i..=i + 1).contains(&flushed), "{flushed} after {i}");
    }
    store.writer.barrier().await.unwrap();
    assert_eq!(guarded(&dirs).flushed, Some(log_id(1, 19)));
    let vote = Vote::new_committed(5, 1);
    store.storage.save_vote(&vote).await.unwrap();
    assert_eq!(guarded(&dirs).vote, Some(vote));
}

#[tokio::test]
async fn truncation_lowers_the_guard_first() {
    let dir = tempfile::tempdir().unwrap();
    let dirs = [dir.path().to_owned()];
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let mut store = store(&kv, &dirs);
    let entries = (0..10).map(|i| blank(1, i)).collect();
    append(&mut store.storage, entries).await.unwrap();
    store.writer.barrier().await.unwrap();
    store.storage.truncate_after(Some(log_id(1, 4))).await.unwrap();
    assert_eq!(guarded(&dirs).flushed, Some(log_id(1, 4)));
    append(&mut store.storage, vec![blank(2, 5)]).await.unwrap();
    store.writer.barrier().await.unwrap();
    let guarded = guarded(&dirs);
    assert_eq!(guarded.flushed, Some(log_id(2, 5)));
    let after = mem.crash();
    let log = GroupLog::open(PLANE, &after, None).unwrap();
    check_against_guard(&log, &after, guarded, false).unwrap();
}

#[tokio::test]
async fn a_log_behind_the_guard_does_not_vote() {
    let kv = MemKv::new();
    let shared: Arc<dyn Kv> = Arc::new(kv.clone());
    let mut store = store(&shared, &[]);
    let entries = (0..10).map(|i| blank(2, i)).collect();
    append(&mut store.storage, entries).await.unwrap();
    let log = store.log;
    let check = |flushed, accept| {
        let guarded = GuardedGroup { vote: None, flushed };
        check_against_guard(&log, &kv, guarded, accept)
    };
    check(None, false).unwrap();
    check(Some(log_id(2, 9)), false).unwrap();
    check(Some(log_id(2, 3)), false).unwrap();
    // Behind, and another entry in the same place.
    for lost in [log_id(2, 10), log_id(1, 9), log_id(3, 9), log_id(3, 2)] {
        let error = check(Some(lost), false).unwrap_err();
        assert!(matches!(error, Error::Amnesiac { .. }), "{lost}");
        check(Some(lost), true).unwrap();
    }
}

#[tokio::test]
async fn what_was_purged_need_not_be_there() {
    let kv = MemKv::new();
    let shared: Arc<dyn Kv> = Arc::new(kv.clone());
    let mut store = store(&shared, &[]);
    let entries = (0..10).map(|i| blank(2, i)).collect();
    append(&mut store.storage, entries).await.unwrap();
    store.storage.purge(log_id(2, 7)).await.unwrap();
    let log = GroupLog::open(PLANE, &kv, None).unwrap();
    assert_eq!(log.ends(), (Some(log_id(2, 7)), Some(log_id(2, 9))));
    let guarded = GuardedGroup { vote: None, flushed: Some(log_id(2, 5)) };
    check_against_guard(&log, &kv, guarded, false).unwrap();
}

#[tokio::test]
async fn a_vote_that_only_the_guard_knows_is_kept() {
    let kv = MemKv::new();
    let shared: Arc<dyn Kv> = Arc::new(kv.clone());
    let mut store = store(&shared, &[]);
    store.storage.save_vote(&Vote::new(3, 1)).await.unwrap();
    let newer = GuardedGroup { vote: Some(Vote::new(4, 2)), flushed: None };
    check_against_guard(&store.log, &kv, newer, false).unwrap();
    let log = GroupLog::open(PLANE, &kv, None).unwrap();
    assert_eq!(log.vote(), Some(Vote::new(4, 2)));
    let older = GuardedGroup { vote: Some(Vote::new(2, 2)), flushed: None };
    let kept = check_against_guard(&log, &kv, older, false).unwrap();
    assert_eq!(kept.vote, Some(Vote::new(4, 2)));
}

#[tokio::test]
async fn a_failed_write_is_final() {
    let mem = MemKv::new();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let mut store = store(&kv, &[]);
    append(&mut store.storage, vec![blank(1, 0)]).await.unwrap();
    mem.fail();
    assert!(append(&mut store.storage, vec![blank(1, 1)]).await.is_err());
    assert!(store.storage.save_vote(&Vote::new(9, 1)).await.is_err());
    assert_eq!(store.reports.lock().len(), 1);
}

/// A full file system ended the node, which could then not start again to delete anything.
#[tokio::test]
async fn a_write_without_space_waits_for_it() {
    let tight = TightKv::new();
    let kv: Arc<dyn Kv> = tight.clone();
    let mut store = store(&kv, &[]);
    append(&mut store.storage, vec![blank(1, 0)]).await.unwrap();
    tight.set(Room::Nothing);
    let (done, flushed) = TypeConfig::oneshot();
    let appended = store.storage.append(vec![blank(1, 1)], IOFlushed::signal(done));
    appended.await.unwrap();
    tight.until_refused();
    tight.set(Room::Everything);
    flushed.await.unwrap().unwrap();
    store.storage.save_vote(&Vote::new(2, 1)).await.unwrap();
    assert!(store.reports.lock().is_empty());
    let log = GroupLog::open(PLANE, &*kv, None).unwrap();
    assert_eq!(log.ends().1, Some(log_id(1, 1)));
}

/// A node can stop while it has no space, and that is no failure.
#[tokio::test]
async fn a_writer_that_waits_for_space_can_be_ended() {
    let tight = TightKv::new();
    let kv: Arc<dyn Kv> = tight.clone();
    let mut store = store(&kv, &[]);
    tight.set(Room::Nothing);
    let (done, flushed) = TypeConfig::oneshot();
    let appended = store.storage.append(vec![blank(1, 0)], IOFlushed::signal(done));
    appended.await.unwrap();
    tight.until_refused();
    store.writer.stop_waiting();
    assert!(flushed.await.unwrap().is_err());
    assert!(store.writer.end().await.is_err());
    assert!(store.reports.lock().is_empty());
}

#[tokio::test]
async fn an_ended_writer_has_done_all_and_lets_go_of_the_store() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut store = store(&kv, &[]);
    let (done, flushed) = TypeConfig::oneshot();
    let appended = store.storage.append(vec![blank(1, 0)], IOFlushed::signal(done));
    appended.await.unwrap();
    store.writer.end().await.unwrap();
    assert_eq!(Arc::strong_count(&kv), 1);
    flushed.await.unwrap().unwrap();
    assert!(append(&mut store.storage, vec![blank(1, 1)]).await.is_err());
}

// A node that gave up its copy of a group and got a new one would vote a second time in a term, had it
// forgotten its vote; and it would refuse to start, had the guard kept what was flushed.
#[tokio::test]
async fn of_a_group_that_is_forgotten_only_the_vote_stays() {
    let home = tempfile::tempdir().unwrap();
    let dirs = [home.path().to_owned()];
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let mut store = store(&kv, &dirs);
    let entries = (0..10).map(|i| blank(1, i)).collect();
    append(&mut store.storage, entries).await.unwrap();
    let vote = Vote::new(3, 1);
    store.storage.save_vote(&vote).await.unwrap();
    store.writer.forget(PLANE).await.unwrap();
    store.writer.end().await.unwrap();

    let after = mem.crash();
    let log = GroupLog::open(PLANE, &after, None).unwrap();
    assert_eq!((log.ends(), log.vote()), ((None, None), Some(vote)));
    let found = check_against_guard(&log, &after, guarded(&dirs), false).unwrap();
    assert_eq!(found.flushed, None);
}
