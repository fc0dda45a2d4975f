//! The process is killed before every operation on the device of a boot, the start of the drive
//! included: one after the other on the same drive, which has to live with what each kill left.
//! What a power cut leaves beyond that only the simulated drive can show (`crash`).

use super::subject::Subject;
use crate::rig::{assert_gone, assert_here, contents, get, id, is_long, maintenance, put};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, Error};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the caller of the drive knows of a shard.
#[derive(Clone, Copy, Debug, Default)]
struct ShardHistory {
    len: usize,
    put: bool,
    delete_tried: bool,
    deleted: bool,
}

type Known = BTreeMap<u64, ShardHistory>;

pub(super) fn killed_before_every_operation(subject: impl Fn() -> Subject) {
    let subject = subject();
    let mut known = Known::new();
    // Each boot of a folder opens a RocksDB, so only the long form kills those at every operation.
    let step = if subject.data().is_some() && !is_long() { 7 } else { 1 };
    for cut in (0..).step_by(step) {
        let hand = subject.hand();
        hand.cut_after(cut);
        let lived = subject.try_boot(async |drive| script(drive, cut, &mut known).await);
        let is_over = hand.changes() < cut;
        assert!(lived.is_ok_and(|script| script.is_ok()) || !is_over);
        if cut % 4 == 0 {
            subject.lose_map();
        }
        subject.boot(async |drive| {
            check(drive, &mut known).await;
            maintenance(drive).await.unwrap();
            check(drive, &mut known).await;
        });
        if is_over {
            assert!(cut > 30, "{cut} operations: the script did nothing");
            break;
        }
        assert!(cut < 500, "a life that never ends");
    }
    subject.lose_map();
    subject.boot(async |drive| check(drive, &mut known).await);
}

/// A boot: shards of several kinds, deletes, a full segment, and maintenance.
async fn script(drive: &Arc<Drive>, boot: u64, known: &mut Known) -> Result<(), Error> {
    let first = boot * 100;
    let old: Vec<u64> = known.range(..first).map(|(n, _)| *n).collect();
    try_put(drive, first, 100, known).await?;
    try_put(drive, first + 1, 2 * BLOCK + 7, known).await?;
    try_delete(drive, &[first], known).await?;
    drive.checkpoint().await?;
    for n in 2..5 {
        try_put(drive, first + n, BLOCK, known).await?;
    }
    try_delete(drive, &[first + 2, first + 3], known).await?;
    try_put(drive, first + 5, 0, known).await?;
    try_delete(drive, &old, known).await?;
    maintenance(drive).await?;
    Ok(())
}

async fn try_put(drive: &Arc<Drive>, n: u64, len: usize, known: &mut Known) -> Result<(), Error> {
    known.entry(n).or_default().len = len;
    put(drive, id(n), len).await?;
    known.entry(n).or_default().put = true;
    Ok(())
}

async fn try_delete(drive: &Arc<Drive>, some: &[u64], known: &mut Known) -> Result<(), Error> {
    for n in some {
        known.entry(*n).or_default().delete_tried = true;
    }
    let shards: Vec<_> = some.iter().map(|n| id(*n)).collect();
    drive.delete(&shards).await?;
    for n in some {
        known.entry(*n).or_default().deleted = true;
    }
    Ok(())
}

/// The promise. What was under way has come out one way or the other, and stays so.
async fn check(drive: &Arc<Drive>, known: &mut Known) {
    for (n, history) in known {
        let shard = id(*n);
        if history.deleted {
            assert_gone(drive, shard).await;
        } else if history.put && !history.delete_tried {
            assert_here(drive, shard, history.len).await;
        } else {
            let here = match get(drive, shard).await {
                Ok(bytes) => {
                    assert!(bytes == contents(shard, history.len), "{shard} torn");
                    true
                }
                Err(answer) => {
                    assert!(answer.is_gone(), "{shard}: {answer}");
                    false
                }
            };
            (history.put, history.delete_tried, history.deleted) = (here, !here, !here);
        }
    }
}
