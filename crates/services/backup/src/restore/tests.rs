//! Plans for a 2+1 group on drives 1, 2 and 3 of nodes 1, 2 and 3.

use super::*;
use bytes::Bytes;
use lakeport_metadata::control::sequencers::EPOCH_SETTING;
use lakeport_metadata::control::{ClusterRows, ControlView, OfflineControl};
use lakeport_proto::control::{
    DriveRow, DriveState, IndexGroupRow, NodeRow, NodeState, PlacementGroupRow, Position,
    SettingRow, SettingValue,
};
use lakeport_types::{ClusterId, DriveId};
use uuid::Uuid;

const EPOCH: u64 = 5;

/// ID, path, latest epoch, and the positions that it has shards of.
type Found = (u128, &'static str, u64, &'static [u8]);

fn bytes(drive: u128) -> Bytes {
    Bytes::copy_from_slice(&drive.to_be_bytes())
}

fn backup() -> Summary {
    Summary {
        id: BackupId::parse("20260301T120000.000Z-00000000-0001").unwrap(),
        cluster: ClusterId(Uuid::from_u128(1)),
        created_ms: 1_000,
        feature_level: 9,
        index_groups: vec![1],
        objects: 0,
        key_id: String::new(),
        parts: 1,
        bytes: 1,
    }
}

/// Node 1 has a spare drive, 4.
fn rows() -> ClusterRows {
    let mut rows = ClusterRows::default();
    for (drive, node_id, label) in [(1, 1, "/a"), (2, 2, "/a"), (3, 3, "/a"), (4, 1, "/b")] {
        let node = NodeRow { node_id, ..NodeRow::default() };
        rows.nodes.insert(node_id, node);
        let row = DriveRow {
            drive_id: bytes(drive),
            node_id,
            label: label.to_owned(),
            state: DriveState::DriveOk.into(),
            ..DriveRow::default()
        };
        rows.drives.insert(Uuid::from_u128(drive), row);
    }
    let position = |drive| Position { drive_id: bytes(drive), previous_drive_id: Bytes::new() };
    let group = PlacementGroupRow {
        placement_group: 1,
        epoch: EPOCH,
        most_per_node: 1,
        positions: [1, 2, 3].map(position).into(),
        ..PlacementGroupRow::default()
    };
    rows.placement_groups.insert(1, group);
    let index = IndexGroupRow { index_group: 1, voters: vec![2, 3, 1], ..IndexGroupRow::default() };
    rows.index_groups.insert(1, index);
    rows
}

fn survey(drives: &[Found]) -> Survey {
    let drive = |(id, path, epoch, shards): &Found| {
        let shards = shards.iter().map(|shard| (*shard, 10)).collect();
        SurveyedDrive {
            id: DriveId(Uuid::from_u128(*id)),
            path: (*path).to_owned(),
            capacity_bytes: 1,
            groups: [(1, GroupOnDrive { epoch: *epoch, shards })].into(),
        }
    };
    Survey {
        cluster: backup().cluster,
        taken_ms: 2_000,
        has_metadata: false,
        journal: None,
        drives: drives.iter().map(drive).collect(),
    }
}

/// Checks drive and previous drive (0: none) of each position.
#[track_caller]
fn check(nodes: &[&[Found]], expected: [(u128, u128); 3]) -> Plan {
    let mut surveys: Vec<Survey> = nodes.iter().map(|drives| survey(drives)).collect();
    let plan = Plan::new(&backup(), rows(), surveys.clone()).unwrap();
    surveys.reverse();
    assert_eq!(Plan::new(&backup(), rows(), surveys).as_ref(), Ok(&plan));
    let id = |bytes: &Bytes| Uuid::from_slice(bytes).unwrap_or_default().as_u128();
    let group = &plan.rows.placement_groups[&1];
    let positions = group.positions.iter();
    let positions = positions.map(|p| (id(&p.drive_id), id(&p.previous_drive_id)));
    assert_eq!(positions.collect::<Vec<_>>(), expected);
    assert!(nodes.concat().iter().all(|found| found.2 < group.epoch));
    plan
}

const ONE: &[Found] = &[(1, "/a", EPOCH, &[0]), (4, "/b", 0, &[])];
const TWO: &[Found] = &[(2, "/a", EPOCH, &[1])];
const THREE: &[Found] = &[(3, "/a", EPOCH, &[2])];

#[test]
fn unchanged_drives_keep_their_positions_and_counters_skip_ahead() {
    // Drive 4 has leftovers from before the backup.
    let one = &[(1, "/a", EPOCH, &[0][..]), (4, "/b", EPOCH - 1, &[0])];
    let plan = check(&[one, TWO, THREE], [(1, 0), (2, 0), (3, 0)]);
    assert_eq!(plan.findings, Findings::default());
    let counters = plan.rows.counters;
    let next = [counters.revision, counters.last_incarnation, counters.last_bucket_id];
    assert_eq!(next, [2_000_000; 3]);
    assert_eq!(plan.rows.index_groups[&1].voters, [2, 3, 1]);
}

fn view_of(rows: &ClusterRows) -> ControlView {
    let mut control = OfflineControl::default();
    for (key, value) in rows.encode() {
        control.load(&key, &value).unwrap();
    }
    control.view().unwrap()
}

#[test]
fn the_rows_name_the_plan_whatever_changes_its_id() {
    let mut plan = check(&[ONE, TWO, THREE], [(1, 0), (2, 0), (3, 0)]);
    let mut later = rows();
    later.counters.revision = 7;
    let epoch = SettingValue { is_set: true, value: "3".to_owned(), ..SettingValue::default() };
    let row = SettingRow { key: EPOCH_SETTING.to_owned(), current: Some(epoch), history: vec![] };
    later.settings.insert(row.key.clone(), row);
    let newest = crate::NewestAccess { view: Some(view_of(&later)), gaps: Vec::new() };
    let stored_id = |plan: &Plan| latest_restore(&view_of(&plan.rows)).unwrap().plan;

    let first = plan.id();
    assert_eq!(stored_id(&plan), first);
    plan.depend_on(&newest).unwrap();
    let second = plan.id();
    assert_eq!(stored_id(&plan), second);
    plan.raise_sequencer_epoch(&view_of(&rows()), &newest).unwrap();
    assert_eq!(stored_id(&plan), plan.id());
    assert!(first != second && second != plan.id());
    assert_eq!(plan.rows.counters.n_settings, 2);
}

#[test]
fn positions_follow_their_shards() {
    let moved = &[(1, "/a", 7, &[][..]), (4, "/b", 7, &[0])];
    check(&[moved, TWO, THREE], [(4, 0), (2, 0), (3, 0)]);
    let moving = &[(1, "/a", 6, &[0][..]), (4, "/b", 6, &[0])];
    check(&[moving, TWO, THREE], [(4, 1), (2, 0), (3, 0)]);
    // Drive 1 may be unmounted, and still have shards that drive 4 lacks.
    let plan = check(&[&[(4, "/b", 6, &[0])], TWO, THREE], [(4, 1), (2, 0), (3, 0)]);
    assert_eq!(plan.findings.missing_drives, ["/a of node 1"]);
}

#[test]
fn a_new_drive_at_the_path_of_a_missing_one_replaces_it() {
    for shards in [&[0][..], &[]] {
        let one = &[(4, "/b", 0, &[][..]), (9, "/a", 6, shards)];
        let plan = check(&[one, TWO, THREE], [(9, 1), (2, 0), (3, 0)]);
        assert_eq!(plan.rows.drives[&Uuid::from_u128(1)].replaced_by, bytes(9));
    }
}

#[test]
fn a_position_without_shards_makes_room() {
    let two = &[(2, "/a", 8, &[][..])];
    let three = &[(3, "/a", 8, &[1][..])];
    check(&[ONE, two, three], [(1, 0), (3, 0), (2, 0)]);
}

#[test]
fn a_new_node_takes_the_votes_of_a_missing_one() {
    let plan = check(&[ONE, TWO, &[(9, "/a", 7, &[2])]], [(1, 0), (2, 0), (9, 3)]);
    assert_eq!(plan.findings.added_nodes, [4]);
    assert_eq!(plan.findings.missing_nodes, [3]);
    assert_eq!(plan.rows.nodes[&3].state(), NodeState::NodeDown);
    assert_eq!(plan.rows.index_groups[&1].voters, [2, 1, 4]);
    assert_eq!(plan.control_voters, [1, 2, 4].into());
}

#[test]
fn surveys_that_do_not_fit_are_refused() {
    let foreign = Survey { cluster: ClusterId(Uuid::from_u128(2)), ..survey(ONE) };
    let early = Survey { taken_ms: 999, ..survey(ONE) };
    for surveys in [vec![], vec![foreign], vec![early], vec![survey(ONE); 2], vec![survey(&[])]] {
        let plan = Plan::new(&backup(), rows(), surveys);
        assert!(matches!(plan, Err(Error::Refused { .. })), "{plan:?}");
    }
}

#[test]
fn new_drives_stand_in_for_all_drives_of_one_node() {
    let assign = |node, paths: &[&str]| {
        let paths = paths.iter().map(PathBuf::from).collect();
        let found = drives_of_node(backup().id, &rows(), node, paths).ok()?;
        let ids = found.drives.iter().map(|(_, id)| id.0.as_u128());
        Some(ids.collect::<Vec<_>>())
    };
    assert_eq!(assign(Some(1), &["/y", "/x"]), Some(vec![1, 4]));
    // "/b" keeps its drive.
    assert_eq!(assign(Some(1), &["/b", "/c"]), Some(vec![4, 1]));
    assert_eq!(assign(None, &["/a"]), None);
    assert_eq!(assign(Some(9), &["/a"]), None);
    assert_eq!(assign(Some(1), &["/a"]), None);
    assert_eq!(assign(Some(1), &["/a", "/a"]), None);
}
