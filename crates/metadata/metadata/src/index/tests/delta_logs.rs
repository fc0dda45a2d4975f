//! The revision of a Delta log.

use super::harness::{BUCKET, Group};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::{ClusterTime, ListObjects, Versioning};

const COMMIT: &str = "t/_delta_log/00000000000000000001.json";

fn at_level_11() -> Group {
    let mut group = Group::new();
    group.time = Some(ClusterTime { now_ms: group.now_ms, ..ClusterTime::default() });
    group
}

/// Overwrites and deletes, as a listing of the log of table `t` has them.
fn revision(group: &Group) -> (u64, u64) {
    let query = ListObjects {
        bucket_id: BUCKET,
        prefix: "t/_delta_log/0".to_owned(),
        internal: true,
        ..ListObjects::default()
    };
    let Answer::Objects(page) = group.query(Query::ListObjects(query)) else {
        panic!("not a page");
    };
    let revision = page.log_revision.unwrap();
    (revision.overwrites, revision.deletes)
}

#[test]
fn only_changes_to_existing_files_of_the_log_count() {
    let mut group = at_level_11();
    for key in [
        "t/_delta_log/_last_checkpoint",
        "t/_delta_log/00000000000000000001.json.tmp",
        "t/x_delta_log/00000000000000000001.json",
        "u/_delta_log/00000000000000000001.json",
        "t/0.parquet",
    ] {
        group.put(key, "a");
        group.put(key, "b");
        group.delete(key, "");
    }
    let sidecar = "t/_delta_log/_sidecars/a.parquet";
    group.put(COMMIT, "a");
    group.put(sidecar, "a");
    assert_eq!(revision(&group), (0, 0));
    group.put(COMMIT, "b");
    group.put(sidecar, "b");
    assert_eq!(revision(&group), (2, 0));
    group.delete(COMMIT, "");
    assert_eq!(revision(&group), (2, 1));
    group.check_replay(3);
}

#[test]
fn every_change_of_the_current_version_counts() {
    let mut group = at_level_11();
    group.set_versioning(BUCKET, Versioning::Enabled);
    let versions = ["a", "b", "c"].map(|etag| group.put(COMMIT, etag).0.version_id);
    assert_eq!(revision(&group), (2, 0));
    group.delete(COMMIT, &versions[0]);
    assert_eq!(revision(&group), (2, 0));
    // The previous version takes its place.
    group.delete(COMMIT, &versions[2]);
    assert_eq!(revision(&group), (3, 0));
    group.delete(COMMIT, "");
    assert_eq!(revision(&group), (3, 1));
}

#[test]
fn nothing_is_counted_below_level_11() {
    let mut group = Group::new();
    group.put(COMMIT, "a");
    group.put(COMMIT, "b");
    group.delete(COMMIT, "");
    assert_eq!(revision(&group), (0, 0));
}
