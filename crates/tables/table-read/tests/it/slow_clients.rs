//! Clients that read slowly, or not at all, while others need the threads.

use crate::support::{Lake, add, metadata, protocol};
use lakeport_table_read::{At, Error, FileStream, Settings, TableSnapshot};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Far more than a scan reads ahead of its client.
const N_FILES: i64 = 20_000;

async fn large_table(lake: &Lake) -> Arc<TableSnapshot> {
    let mut actions = vec![protocol(), metadata()];
    actions.extend((0..N_FILES).map(|n| add(&n.to_string(), "a", n, n)));
    lake.commit(0, &actions);
    lake.reader.open(&lake.table, At::Latest).await.unwrap()
}

/// The paths of the files that come, and how the stream ends.
async fn drain(mut files: FileStream) -> (Vec<String>, Result<(), Error>) {
    let mut paths = Vec::new();
    while let Some(batch) = files.next().await {
        match batch {
            Ok(batch) => paths.extend(batch.rows().map(|row| row.path().to_owned())),
            Err(error) => return (paths, Err(error)),
        }
    }
    (paths, Ok(()))
}

fn one_thread(cache_bytes: u64) -> Lake {
    Lake::with(Settings { threads: 1, cache_bytes, ..Settings::default() })
}

/// Runs work that needs the only thread, which suspends a scan that waits for its client.
async fn take_the_thread(lake: &Lake) {
    assert_eq!(lake.reader.run_blocking(Duration::from_secs(60), |_| Ok(())).await, Ok(()));
}

/// With a small cache the results that were ready are dropped too.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_pauses_frees_its_thread_and_still_gets_every_file_once() {
    for cache_bytes in [1 << 30, 1 << 20] {
        let lake = one_thread(cache_bytes);
        let snapshot = large_table(&lake).await;
        let mut paused = lake.reader.files(&snapshot).await.unwrap();
        let mut paths = Vec::new();
        for _ in 0..7 {
            let batch = paused.next().await.unwrap().unwrap();
            paths.extend(batch.rows().map(|row| row.path().to_owned()));
            take_the_thread(&lake).await;
        }
        let (rest, end) = drain(paused).await;
        paths.extend(rest);
        assert_eq!((paths.len(), end), (20_000, Ok(())));
        let unpaused = drain(lake.reader.files(&snapshot).await.unwrap()).await;
        assert!(paths == unpaused.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_replaced_during_a_pause_ends_the_stream_with_an_error() {
    let lake = one_thread(1 << 30);
    let snapshot = large_table(&lake).await;
    let paused = lake.reader.files(&snapshot).await.unwrap();
    take_the_thread(&lake).await;
    let mut actions = vec![protocol(), metadata()];
    actions.extend((0..N_FILES).rev().map(|n| add(&n.to_string(), "a", n, n)));
    lake.commit(0, &actions);
    let (paths, end) = drain(paused).await;
    assert!(paths.len() < 20_000 && end.is_err(), "{end:?}");
}

/// Sixteen slow queries of one token kept everybody else from large tables for up to an hour.
#[tokio::test(flavor = "multi_thread")]
async fn slow_queries_of_one_client_leave_threads_to_others() {
    let lake = Lake::new();
    let snapshot = large_table(&lake).await;
    let slow = Uuid::from_u128(1);
    let other = Uuid::from_u128(2);
    let first = lake.reader.files_for(&snapshot, slow).await.unwrap();
    let mut second = pin!(lake.reader.files_for(&snapshot, slow));
    assert!(futures::poll!(second.as_mut()).is_pending());
    let theirs = lake.reader.files_for(&snapshot, other).await.unwrap();
    let count = |(paths, end): (Vec<String>, _)| (paths.len(), end);
    assert_eq!(count(drain(theirs).await), (20_000, Ok(())));
    drop(first);
    assert_eq!(count(drain(second.await.unwrap()).await), (20_000, Ok(())));
}
