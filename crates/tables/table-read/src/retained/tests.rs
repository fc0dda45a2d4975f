use super::*;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// The metadata of a version, with the snapshots of the last `n_unexpired` ones.
fn metadata(version: u64, n_unexpired: u64) -> TableMetadata {
    let snapshot = |id: u64| {
        json!({"snapshot-id": id, "parent-snapshot-id": id - 1, "sequence-number": id, "timestamp-ms": id,
            "manifest-list": format!("s3://b/t/{id}.avro"), "summary": {"operation": "overwrite"}})
    };
    let snapshots: Vec<Value> =
        (version.saturating_sub(n_unexpired) + 1..=version).map(snapshot).collect();
    let table = json!({
        "format-version": 2, "table-uuid": Uuid::from_u128(1).to_string(), "location": "s3://b/t",
        "last-sequence-number": version, "last-updated-ms": version, "last-column-id": 1,
        "current-schema-id": 0, "schemas": [{"type": "struct", "schema-id": 0,
            "fields": [{"id": 1, "name": "id", "required": true, "type": "long"}]}],
        "default-spec-id": 0, "partition-specs": [{"spec-id": 0, "fields": []}], "last-partition-id": 999,
        "default-sort-order-id": 0, "sort-orders": [{"order-id": 0, "fields": []}],
        "current-snapshot-id": version, "snapshots": snapshots,
    });
    TableMetadata::parse(table.to_string().as_bytes()).unwrap()
}

/// Each version's number is the id of its snapshot and the name of its file.
fn earlier(versions: RangeInclusive<u64>, latest: u64) -> EarlierVersions {
    let row = |version: u64| DeltaVersionRow {
        snapshot_id: Some(version.cast_signed()),
        metadata_location: version.to_string(),
        ..DeltaVersionRow::default()
    };
    EarlierVersions {
        versions: versions.map(|version| (version, row(version))).collect(),
        anchors: (1..=latest).map(|version| (version, version.to_string())).collect(),
        ..EarlierVersions::default()
    }
}

fn read(stored: &HashSet<String>, file: &str, n_unexpired: u64) -> Option<TableMetadata> {
    stored.contains(file).then(|| metadata(file.parse().unwrap(), n_unexpired))
}

#[test]
fn every_version_is_restored_from_the_files_that_repeated_releases_leave() {
    // The file of an anchor may have been deleted before it was promised.
    for (n_unexpired, lost, n_files) in [(1, 0, 130), (20, 0, 16), (70, 0, 4), (70, 64, 12)] {
        let mut stored = HashSet::new();
        for latest in (1..=130_u64).filter(|version| *version != lost) {
            stored.insert(latest.to_string());
            let promised = earlier(1..=latest, latest);
            let needed =
                promised.needed_files(&|file| Ok(read(&stored, file, n_unexpired))).unwrap();
            stored.retain(|file| needed.contains(file.as_str()));
        }
        assert_eq!(stored.len(), n_files, "{n_unexpired} {lost}");
        for version in (2..=130_u64).filter(|version| !(lost..=lost + 1).contains(version)) {
            let mut table = metadata(130, 1);
            let wanted = earlier(version - 1..=version, 130);
            wanted.restore(&|file| Ok(read(&stored, file, n_unexpired)), &mut table).unwrap();
            assert!((0..2).all(|at| wanted.complete(at, &table).is_some()), "{version}");
        }
    }
}

#[test]
fn a_version_that_is_promised_late_is_found_in_the_first_surviving_file() {
    let mut stored: HashSet<String> = (140..=600).map(|version: u64| version.to_string()).collect();
    let promised = earlier(3..=4, 600);
    let needed = promised.needed_files(&|file| Ok(read(&stored, file, 240))).unwrap();
    assert_eq!(needed, HashSet::from(["192"]));
    stored.retain(|file| needed.contains(file.as_str()));
    let mut table = metadata(600, 1);
    promised.restore(&|file| Ok(read(&stored, file, 240)), &mut table).unwrap();
    assert!(table.snapshot(3).is_some() && table.snapshot(4).is_some());
}

#[test]
fn versions_that_may_be_pinned_keep_their_own_files() {
    let promised = EarlierVersions { first_pinnable: Some(6), ..earlier(1..=8, 8) };
    let needed = promised.needed_files(&|file| Ok(Some(metadata(file.parse().unwrap(), 8))));
    assert_eq!(needed.unwrap(), HashSet::from(["6", "7", "8"]));
}
