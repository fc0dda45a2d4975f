use crate::support::{bucket_exists, create_bucket, deps, initialize, settings};
use lakeport_cluster::ClusterNode;
use lakeport_kv::{Kv, MemKv};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Writers run until the power goes; what was acknowledged is there in the next incarnation, from the
/// first read on, and no healthy log is taken for a damaged one.
async fn restarts(n: u64, guard_dirs: Vec<PathBuf>, keep: impl Fn(&MemKv, u64) -> MemKv) {
    let mut mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    initialize(&kv).await.shutdown().await;
    drop(kv);
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let next = Arc::new(AtomicU64::new(1));
    for incarnation in 0..n {
        let kv: Arc<dyn Kv> = Arc::new(mem.clone());
        let (mut settings, _) = settings();
        settings.guard_dirs.clone_from(&guard_dirs);
        let node = ClusterNode::start(settings, deps(&kv)).await.unwrap();
        let client = node.client();
        let known: Vec<u64> = acknowledged.lock().clone();
        for id in &known {
            assert!(bucket_exists(&*client, *id).await, "bucket {id} is lost");
        }
        let mut writers = tokio::task::JoinSet::new();
        for _ in 0..16 {
            let client = node.client();
            let next = next.clone();
            let acknowledged = acknowledged.clone();
            writers.spawn(async move {
                loop {
                    let id = next.fetch_add(1, Ordering::Relaxed);
                    if create_bucket(&*client, id).await.is_err() {
                        return;
                    }
                    acknowledged.lock().push(id);
                }
            });
        }
        // The moment of the cut differs between runs.
        while acknowledged.lock().len() < known.len() + 40 + 17 * incarnation as usize {
            tokio::task::yield_now().await;
        }
        mem = keep(&mem, incarnation);
        writers.shutdown().await;
        drop(node);
    }
    assert!(acknowledged.lock().len() > 100);
}

#[tokio::test]
async fn nothing_acknowledged_is_lost_in_a_power_cut() {
    restarts(6, vec![], |mem, _| mem.crash()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_when_some_of_the_rest_survives() {
    let dir = tempfile::tempdir().unwrap();
    let guards = vec![dir.path().join("a"), dir.path().join("b")];
    restarts(8, guards, |mem, incarnation| {
        let n = mem.n_buffered();
        mem.crash_keeping(n * (incarnation as usize % 4) / 3)
    })
    .await;
}
