//! The changes of consecutive versions lead from the files of one to those of the next.

use super::story::{Lake, Story};
use crate::support::EPOCH;
use lakeport_table_read::{Changed, ChangesOf, Commits, Error, FileAction, FileRow};
use lakeport_types::TimestampMs;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use uuid::Uuid;

/// A path, and how many of its rows are deleted.
type File = (String, i64);

fn file(row: &FileRow<'_>) -> File {
    let n_deleted = row.deletion_vector().map_or(0, |vector| vector.cardinality);
    (row.path().to_owned(), n_deleted)
}

async fn files(lake: &Lake, story: &Story, version: usize) -> BTreeSet<File> {
    let state = story.state_from_now(version);
    let snapshot = lake.reader.open_iceberg(&state).await.unwrap();
    let mut stream = lake.reader.files(&snapshot).await.unwrap();
    let mut files = BTreeSet::new();
    while let Some(batch) = stream.next().await {
        files.extend(batch.unwrap().rows().map(|row| file(&row)));
    }
    files
}

async fn commits(
    lake: &Lake,
    story: &Story,
    versions: RangeInclusive<usize>,
) -> Result<Arc<Commits>, Error> {
    let state = |version| story.state_from_now(version);
    let before = versions.start().checked_sub(1).map(state);
    let reader = &lake.reader;
    let states = versions.map(state).collect();
    let commits = reader.iceberg_commits_for(
        story.last(),
        before,
        Default::default(),
        states,
        ChangesOf::Rows,
        Uuid::nil(),
    );
    commits.await
}

async fn changes(
    lake: &Lake,
    story: &Story,
    versions: RangeInclusive<usize>,
) -> Result<BTreeSet<(u64, bool, File)>, Error> {
    listed(lake, &commits(lake, story, versions).await?).await
}

/// Each file with its version, and whether that added it.
async fn listed(lake: &Lake, commits: &Arc<Commits>) -> Result<BTreeSet<(u64, bool, File)>, Error> {
    let mut stream = lake.reader.changes_for(commits, Uuid::nil()).await?;
    let mut found = BTreeSet::new();
    while let Some(change) = stream.next().await.transpose()? {
        if let Changed::Files(action, batch) = change.what {
            for row in batch.rows() {
                assert!(found.insert((change.version, action == FileAction::Add, file(&row))));
            }
        }
    }
    Ok(found)
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_the_differences_between_snapshots() {
    let lake = Lake::new();
    for name in ["plain", "positions", "equalities", "vectors"] {
        let story = lake.story(name);
        let last = story.versions.len() - 1;
        let mut all = BTreeSet::new();
        for version in 1..=last {
            let before = files(&lake, &story, version - 1).await;
            let after = files(&lake, &story, version).await;
            let added = after.difference(&before).map(|file| (version as u64, true, file.clone()));
            let removed =
                before.difference(&after).map(|file| (version as u64, false, file.clone()));
            let expected: BTreeSet<_> = added.chain(removed).collect();
            let found = changes(&lake.reopened(), &story, version..=version).await;
            assert_eq!(found.unwrap(), expected, "{name}, version {version}");
            all.extend(expected);
        }
        assert!(all.len() > 2, "{name}");
        for first in 1..last {
            for end in first + 1..=last {
                let mut expected = all.clone();
                expected.retain(|(version, ..)| (first as u64..=end as u64).contains(version));
                for lake in [&lake, &lake.reopened()] {
                    let found = changes(lake, &story, first..=end).await.unwrap();
                    assert_eq!(found, expected, "{name}, versions {first} to {end}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_listed_without_reading_a_manifest_list_again() {
    let lake = Lake::new();
    let story = lake.story("equalities");
    let last = story.versions.len() - 1;
    let expected = changes(&lake, &story, 1..=last).await.unwrap();
    let lake = lake.reopened();
    let commits = commits(&lake, &story, 1..=last).await.unwrap();
    let mut lists = lake.store.keys("lake", "ns/equalities/metadata/");
    lists.retain(|key| key.contains("/snap-") || key.ends_with("-list.avro"));
    assert_eq!(lists.len(), 4);
    lists.iter().for_each(|key| lake.store.corrupt("lake", key));
    assert_eq!(listed(&lake, &commits).await.unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_changes_decode_no_file_again_but_need_their_metadata_and_lists() {
    let lake = Lake::new();
    let story = lake.story("plain");
    let all = 1..=story.versions.len() - 1;
    let expected = changes(&lake, &story, all.clone()).await.unwrap();
    let keys = lake.store.keys("lake", "ns/plain/metadata/");
    keys.iter().for_each(|key| lake.store.corrupt("lake", key));
    assert_eq!(changes(&lake, &story, all.clone()).await.unwrap(), expected);

    for part in ["/snap-", ".metadata.json"] {
        let lake = Lake::new();
        changes(&lake, &story, all.clone()).await.unwrap();
        keys.iter().filter(|key| key.contains(part)).for_each(|key| lake.store.delete("lake", key));
        let refused = changes(&lake, &story, all.clone()).await;
        assert!(matches!(refused, Err(Error::InvalidMetadata { .. })), "{part}: {refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_overwritten_files_are_refused() {
    let lake = Lake::new();
    let story = lake.story("plain");
    for key in lake.store.keys("lake", "ns/plain/data/") {
        let same_size = lake.store.get("lake", &key).unwrap();
        lake.store.put("lake", &key, same_size, TimestampMs(EPOCH));
    }
    let refused = changes(&lake, &story, 0..=story.versions.len() - 1).await;
    assert!(matches!(refused, Err(Error::ChangesUnavailable { .. })), "{refused:?}");
}
