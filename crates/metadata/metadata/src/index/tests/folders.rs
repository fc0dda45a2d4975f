//! The record of changes in watched folders.

use super::harness::{BUCKET, Group};
use super::retained::release;
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::{FolderState, RangeQuery, Versioning, WatchFolder, range_query};

#[derive(Debug, PartialEq)]
enum Seen {
    Nothing,
    Replaced,
    Deleted,
}

fn state(group: &Group, folder: &str) -> FolderState {
    let watch = WatchFolder { bucket_id: BUCKET, folder: folder.into(), from: folder.into() };
    match group.query(Query::Range(RangeQuery { kind: Some(range_query::Kind::Folder(watch)) })) {
        Answer::Folder(state) => state,
        answer => panic!("not a folder: {answer:?}"),
    }
}

fn seen<T>(group: &mut Group, folder: &str, change: impl FnOnce(&mut Group) -> T) -> Seen {
    let before = state(group, folder).position;
    change(group);
    let after = state(group, folder);
    if after.deleted_before > before {
        assert!(after.changed_before > before);
        Seen::Deleted
    } else if after.changed_before > before {
        Seen::Replaced
    } else {
        Seen::Nothing
    }
}

#[test]
fn overwrites_and_deletes_count_at_and_below_a_folder() {
    for folder in ["", "db", "db/t", "db/t/day=1/a.parquet"] {
        let key = "db/t/day=1/a.parquet";
        let mut group = Group::new();
        assert_eq!(seen(&mut group, folder, |group| group.put(key, "a")), Seen::Nothing);
        assert_eq!(seen(&mut group, folder, |group| group.put(key, "a")), Seen::Replaced);
        assert_eq!(seen(&mut group, folder, |group| group.delete(key, "")), Seen::Deleted);
        group.check_replay(3);
    }
}

#[test]
fn other_folders_and_table_metadata_do_not_count() {
    let mut group = Group::new();
    for key in [
        "t2/a.parquet",
        "u/t/a.parquet",
        "t/_delta_log/_last_checkpoint",
        "t/_delta_log/00000000000000000010.checkpoint.parquet",
        "t/metadata/00001.metadata.json",
        "t/metadata/snap-1.avro",
        "t/day=1/",
    ] {
        let change = |group: &mut Group| {
            group.put(key, "a");
            group.put(key, "b");
            group.delete(key, "");
        };
        assert_eq!(seen(&mut group, "t", change), Seen::Nothing, "{key}");
    }
}

#[test]
fn every_change_of_the_current_version_counts() {
    let mut group = Group::new();
    group.set_versioning(BUCKET, Versioning::Enabled);
    let versions = ["a", "b", "c"].map(|etag| group.put("t/a", etag).0.version_id);
    assert_eq!(seen(&mut group, "t", |group| group.delete("t/a", &versions[0])), Seen::Nothing);
    assert_eq!(seen(&mut group, "t", |group| group.delete("t/a", &versions[2])), Seen::Replaced);
    assert_eq!(seen(&mut group, "t", |group| group.delete("t/a", "")), Seen::Replaced);
}

#[test]
fn a_retained_version_counts_when_it_is_superseded_or_released() {
    let mut group = Group::new();
    let order = group.put("t/a", "a").0.commit_order;
    group.delete_retaining("t/a", "");
    assert_eq!(seen(&mut group, "t", |group| group.put("t/a", "b")), Seen::Replaced);
    assert_eq!(seen(&mut group, "t", |group| group.ok(release("t/a", order))), Seen::Deleted);
}
