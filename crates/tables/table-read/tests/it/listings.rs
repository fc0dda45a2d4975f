//! The order of paged files does not depend on the log's layout, on the node, or on its memory.

use crate::support::{Lake, add, metadata, protocol};
use lakeport_table_read::{At, Changed, Position, Settings, Subject};
use uuid::Uuid;

const N_FILES: i64 = 3_000;

fn lake(cache_bytes: u64, n_commits: i64) -> Lake {
    let lake = Lake::with(Settings { threads: 2, cache_bytes, ..Settings::default() });
    for version in 0..4 {
        let mut actions = vec![protocol(), metadata()];
        let numbers = (0..N_FILES).filter(|n| n % n_commits == version);
        actions.extend(numbers.map(|n| add(&format!("{n}.parquet"), &format!("p{n}"), n, n)));
        lake.commit(version.unsigned_abs(), &actions);
    }
    lake
}

/// At most so many files from a position on, and the digest of all.
async fn page(lake: &Lake, from: Position, max: usize) -> (Vec<(Position, String)>, u128) {
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let id = snapshot.listing_id("");
    let subject = Subject::Snapshot(snapshot);
    let cursor = lake.reader.list_from(id, &subject, from, Uuid::nil());
    let mut cursor = cursor.await.unwrap();
    let mut files = Vec::new();
    while files.len() < max
        && let Some(listed) = cursor.next_listed().await.unwrap()
    {
        let Changed::Files(_, batch) = listed.change.what else {
            panic!("a snapshot has only files");
        };
        for (position, row) in listed.positions.into_iter().zip(batch.rows()) {
            let n = row.path().strip_suffix(".parquet").unwrap();
            let partition = format!("p{n}");
            assert!(row.partition_values().eq([("p", Some(&*partition))]));
            assert_eq!((row.size(), row.n_rows()), (100, Some(10)));
            files.push((position, row.path().to_owned()));
        }
    }
    files.truncate(max);
    (files, cursor.digest())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_in_windows_has_the_order_of_a_whole_one() {
    let whole = lake(64 << 20, 1);
    let (files, digest) = page(&whole, Position::default(), usize::MAX).await;
    assert!(files.is_sorted_by(|a, b| a.0 < b.0));
    let mut paths: Vec<_> = files.iter().map(|(_, path)| path.clone()).collect();
    paths.sort();
    assert_eq!(paths, whole.paths(At::Latest).await.unwrap());

    // The same files in other commits, on a node with memory for about a third of them.
    let small = lake(1 << 20, 4);
    for from in [1_500, 0, 2_999] {
        let rest = page(&small, files[from].0, usize::MAX).await;
        assert_eq!(rest, (files[from..].to_vec(), digest), "from {from}");
    }
    assert_eq!(page(&whole, files[77].0, 5).await.0, files[77..82]);
}
