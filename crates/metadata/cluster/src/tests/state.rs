use super::support::{
    FAT_BYTES, Journal, PLANE, Room, TightKv, blank, commands, hook, log_id, state,
};
use crate::keys;
use crate::propose::{check_space, index_command_grows};
use crate::state::{GroupState, RaftMachine, SnapshotData};
use lakeport_kv::{Direction, Durability, Kv, MAX_BATCH_BYTES, MemKv, Rows, WriteBatch};
use lakeport_proto::index::{CommitVersion, DeleteObject, command::Kind as Command};
use openraft::storage::RaftStateMachine;
use std::ops::Bound;
use std::sync::Arc;

fn all(rows: &dyn Rows) -> Vec<(bytes::Bytes, bytes::Bytes)> {
    rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward)
        .collect::<Result<_, _>>()
        .unwrap()
}

fn text(outcome: &[u8]) -> &str {
    std::str::from_utf8(outcome).unwrap()
}

#[test]
fn every_command_has_an_outcome_and_an_order_of_its_own() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let state = state(&kv);
    let entries = [blank(1, 0), commands(1, 1, 100, &["a", "b"]), commands(1, 2, 50, &["c"])];
    let outcomes = state.apply(&entries).unwrap();
    let texts: Vec<Vec<&str>> =
        outcomes.iter().map(|o| o.outcomes.iter().map(|o| text(o)).collect()).collect();
    // The stamp of the last entry went back; what is applied does not.
    assert_eq!(texts, [vec![], vec!["4096 100", "4097 100"], vec!["8192 100"]]);
    assert_eq!(all(&*state.view().unwrap()).len(), 3);
}

#[test]
fn rows_and_mark_are_of_one_moment_after_a_crash() {
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let applied = state(&kv);
    for i in 0..20 {
        applied.apply(&[commands(1, i, i, &["x"])]).unwrap();
    }
    let n = mem.n_buffered();
    assert!(n > 10);
    let after: Arc<dyn Kv> = Arc::new(mem.crash_keeping(n / 2));
    let found = state(&after);
    let next = found.applied().0.map_or(0, |id| id.index + 1);
    assert!(next > 0 && next < 20);
    assert_eq!(all(&*found.view().unwrap()).len() as u64, next);
}

/// One entry can change more than the store takes in a batch; the node stopped then, and did so again
/// at each start. A crash between the batches leaves the first commands of the entry applied, once.
#[tokio::test]
async fn an_entry_larger_than_a_batch_is_written_in_several() {
    const N: usize = 70;
    const _: () = assert!(N * FAT_BYTES > MAX_BATCH_BYTES);
    let entries =
        [commands(1, 0, 1, &["x"]), commands(1, 1, 2, &["fat"; N]), commands(1, 2, 3, &["x"])];
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let before = mem.n_buffered();
    let outcomes = state(&kv).apply(&entries).unwrap();
    assert_eq!(outcomes[1].outcomes, vec![b"fat".to_vec(); N]);
    let rows = all(&*state(&kv).view().unwrap());
    assert_eq!(rows.len(), N + 2);
    let n_batches = mem.n_buffered() - before;
    assert!((4..20).contains(&n_batches), "{n_batches}");
    let mut within = 0;
    for kept in 0..n_batches {
        let mem = MemKv::with_crashes();
        let kv: Arc<dyn Kv> = Arc::new(mem.clone());
        let first = state(&kv);
        let before = mem.n_buffered();
        first.apply(&entries).unwrap();
        let left: Arc<dyn Kv> = Arc::new(mem.crash_keeping(before + kept));
        let mut found = state(&left);
        if found.applied().0 == Some(log_id(1, 0)) {
            within += 1;
            // What a snapshot of this moment holds is no more applied twice than the rest.
            let machine = &mut RaftMachine::new(found);
            let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
            found = state(&(Arc::new(MemKv::new()) as Arc<dyn Kv>));
            let mut machine = RaftMachine::new(found.clone());
            machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
        }
        let next = found.applied().0.map_or(0, |id| usize::try_from(id.index).unwrap() + 1);
        let outcomes = found.apply(&entries[next..]).unwrap();
        assert_eq!(outcomes.len(), entries.len() - next);
        assert!(all(&*found.view().unwrap()) == rows, "{kept} batches kept");
    }
    assert!(within > 2, "{within}");
}

#[test]
fn what_cannot_be_applied_ends_the_node() {
    for bad in ["unknown", "panic"] {
        let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
        let (fatal, reports) = hook();
        let state = GroupState::open(PLANE, kv, Arc::new(Journal), fatal).unwrap();
        state.apply(&[commands(1, 0, 1, &["good"])]).unwrap();
        let entries = [commands(1, 1, 2, &["good", bad, "good"])];
        assert!(state.apply(&entries).is_err());
        assert_eq!(reports.lock().len(), 1, "{bad}");
        // Nothing of the entry is there.
        assert_eq!(state.applied().0, Some(log_id(1, 0)));
        assert_eq!(all(&*state.view().unwrap()).len(), 1);
    }
}

/// A node whose store had failed was sent one snapshot after the other, and never ended.
#[tokio::test]
async fn a_store_that_fails_under_a_snapshot_ends_the_node() {
    let source = state(&(Arc::new(MemKv::new()) as Arc<dyn Kv>));
    source.apply(&[commands(1, 0, 1, &["x"])]).unwrap();
    let snapshot = RaftMachine::new(source).get_current_snapshot().await;
    let snapshot = snapshot.unwrap().unwrap();
    let mem = MemKv::new();
    let (fatal, reports) = hook();
    let target = GroupState::open(PLANE, Arc::new(mem.clone()), Arc::new(Journal), fatal).unwrap();
    mem.fail();
    let frames: Vec<_> = snapshot.snapshot.into_frames().map(Result::unwrap).collect();
    let of = (crate::types::Vote::new(1, 1), snapshot.meta);
    assert!(target.receive_part(of, 0, &frames).is_err());
    assert_eq!(reports.lock().len(), 1);
}

#[tokio::test]
async fn a_snapshot_takes_the_place_of_all_rows() {
    let from: Arc<dyn Kv> = Arc::new(MemKv::new());
    let to: Arc<dyn Kv> = Arc::new(MemKv::new());
    let source = state(&from);
    let target = state(&to);
    for i in 0..2000 {
        source.apply(&[commands(1, i, 1000 + i, &["x"])]).unwrap();
    }
    target.apply(&[commands(1, 7000, 5, &["old"])]).unwrap();
    let view = target.view().unwrap();

    let snapshot = RaftMachine::new(source.clone()).get_current_snapshot().await;
    let snapshot = snapshot.unwrap().unwrap();
    let meta = snapshot.meta.clone();
    // As a transport would carry it.
    let frames: Vec<_> = snapshot.snapshot.into_frames().collect();
    let data = SnapshotData::from_frames(Box::new(frames.into_iter()));
    let mut machine = RaftMachine::new(target.clone());
    machine.install_snapshot(&meta, data).await.unwrap();

    assert_eq!(target.applied(), source.applied());
    assert_eq!(target.stamp(), source.stamp());
    let rows = all(&*source.view().unwrap());
    assert_eq!(all(&*target.view().unwrap()), rows);
    // A view made before still shows what was there.
    assert_eq!(all(&*view).len(), 1);
    let again = state(&to);
    assert_eq!(all(&*again.view().unwrap()), rows);
}

#[tokio::test]
async fn a_snapshot_broken_off_changes_nothing() {
    let from: Arc<dyn Kv> = Arc::new(MemKv::new());
    let source = state(&from);
    for i in 0..2000 {
        source.apply(&[commands(1, i, i, &["x"])]).unwrap();
    }
    let machine = &mut RaftMachine::new(source);
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
    let meta = snapshot.meta.clone();
    let frames: Vec<_> = snapshot.snapshot.into_frames().map(|f| f.unwrap()).collect();
    assert!(frames.len() > 2);
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let target = state(&kv);
    target.apply(&[commands(1, 1, 5, &["old"])]).unwrap();
    kv.flush().unwrap();
    for n in 0..frames.len() {
        let part: Vec<_> = frames[..n].iter().cloned().map(Ok).collect();
        let data = SnapshotData::from_frames(Box::new(part.into_iter()));
        let mut machine = RaftMachine::new(target.clone());
        assert!(machine.install_snapshot(&meta, data).await.is_err());
        assert_eq!(all(&*target.view().unwrap()).len(), 1);
        assert_eq!(target.applied().0, Some(log_id(1, 1)));
    }
    // The next start removes what was received.
    kv.flush().unwrap();
    let after: Arc<dyn Kv> = Arc::new(mem.crash());
    let found = state(&after);
    assert_eq!(found.applied().0, Some(log_id(1, 1)));
    let rows = after.rows(keys::ROWS);
    assert_eq!(all(&*rows).len(), 2);
}

#[test]
fn a_damaged_mark_is_an_error() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    state(&kv).apply(&[blank(1, 0)]).unwrap();
    let mut batch = WriteBatch::new();
    batch.put(keys::ROWS, keys::applied(PLANE), b"nonsense");
    kv.write(batch, Durability::Synced).unwrap();
    let opened = GroupState::open(PLANE, kv, Arc::new(Journal), hook().0);
    assert!(opened.is_err());
}

/// Without space a start writes nothing, and what is committed is applied when there is some. A node
/// can stop meanwhile, and that is no failure.
#[test]
fn applying_waits_for_space() {
    let tight = TightKv::new();
    let kv: Arc<dyn Kv> = tight.clone();
    tight.set(Room::Nothing);
    let (fatal, reports) = hook();
    let state = GroupState::open(PLANE, kv, Arc::new(Journal), fatal).unwrap();
    let apply = |index| {
        let state = state.clone();
        std::thread::spawn(move || state.apply(&[commands(1, index, 5, &["x"])]))
    };
    let applying = apply(0);
    tight.until_refused();
    tight.set(Room::Everything);
    let outcomes = applying.join().unwrap().unwrap();
    assert_eq!(text(&outcomes[0].outcomes[0]), "0 5");

    tight.set(Room::Nothing);
    let applying = apply(1);
    tight.until_refused();
    state.stop_waiting();
    assert!(applying.join().unwrap().is_err());
    assert_eq!(all(&*state.view().unwrap()).len(), 1);
    assert!(reports.lock().is_empty());
}

#[test]
fn removals_are_taken_when_additions_no_longer_are() {
    let tight = TightKv::new();
    let kv: Arc<dyn Kv> = tight.clone();
    let state = state(&kv);
    let is_taken = |command| check_space(&state, index_command_grows(&command)).is_ok();
    for (room, adds, removes) in [
        (Room::Everything, true, true),
        (Room::Removals, false, true),
        (Room::Nothing, false, false),
    ] {
        tight.set(room);
        let add = Command::CommitVersion(CommitVersion::default());
        let remove = Command::DeleteObject(DeleteObject::default());
        assert_eq!((is_taken(add), is_taken(remove)), (adds, removes), "{room:?}");
    }
}
