//! The encoding of commands, outcomes and rows, as it was released. A file that was once released
//! is decoded for ever: a change of format gets a file of its own beside it.
//!
//! With `LAKEPORT_WRITE_GOLDEN=1` in the environment the file is written instead of compared.

use crate::catalog_golden;
use crate::identity_providers::{delete, put, row, row_with_role};
use crate::world::{
    World, create_share, create_token, delta_table, drive, id, initialize, join, sealed,
};
use bytes::Bytes;
use lakeport_metadata::control::ControlMachine;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AccessKeyRow, AddDrive, AddIndexGroups, AddPlacementGroups, AddSigningKey, AlterTable,
    BeginCreateBucket, BeginDeleteBucket, CancelDeleteBucket, CreateRecipient, DeleteAccessKey,
    DeleteGroup, DeletePolicy, DeleteUser, DriveState, FinishCreateBucket, FinishDeleteBucket,
    GrantShare, GroupRow, IndexGroupRow, IndexGroupState, MovePosition, NewSchema, NodeState,
    OpenLayout, PlacementGroupState, PutAccessKey, PutGroup, PutPolicy, PutSealedSecret, PutUser,
    RaiseFeatureLevel, ReleaseFormerVoters, ReleasePrevious, RemoveRecipient, RemoveShare,
    RemoveSigningKey, RemoveToken, ReplaceDrive, RevokeShare, RootKey, SetDriveState,
    SetIndexGroupState, SetIndexGroupVoters, SetKeyStatus, SetNodeLeaving, SetNodeState,
    SetPlacementGroupState, SetRootKey, SetSetting, SetSigningKeyState, SigningKeyState,
    StartIncarnation, TableName, UniformSource, UpdateShare, UserRow, new_table,
};
use std::fmt::Write as _;
use std::ops::Range;
use std::path::PathBuf;

fn text(text: &str) -> String {
    text.to_owned()
}

fn map_commands() -> Vec<Kind> {
    vec![
        Kind::Initialize(initialize()),
        Kind::StartIncarnation(StartIncarnation {
            node_id: 1,
            cluster_address: text("10.0.0.1:9010"),
            api_address: text("10.0.0.1:9000"),
            feature_level: 2,
        }),
        Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 2 }),
        Kind::SetNodeState(SetNodeState {
            node_id: 1,
            state: NodeState::NodeDown.into(),
            based_on: None,
        }),
        Kind::AddDrive(AddDrive { drive: Some(drive(5)) }),
        Kind::SetDriveState(SetDriveState {
            drive_id: id(3),
            state: DriveState::DriveFailed.into(),
            reason: text("fdatasync failed"),
            based_on: None,
        }),
        Kind::ReplaceDrive(ReplaceDrive {
            old_drive_id: id(3),
            new_drive: Some(drive(6)),
            based_on: None,
        }),
        Kind::MovePosition(MovePosition {
            placement_group: 1,
            based_on_epoch: 2,
            position: 0,
            to_drive_id: id(5),
        }),
        Kind::ReleasePrevious(ReleasePrevious {
            placement_group: 1,
            based_on_epoch: 3,
            position: 0,
        }),
        Kind::SetPlacementGroupState(SetPlacementGroupState {
            placement_group: 2,
            state: PlacementGroupState::PlacementGroupClosed.into(),
            based_on: None,
        }),
        Kind::SetIndexGroupState(SetIndexGroupState {
            index_group: 1,
            state: IndexGroupState::IndexGroupClosed.into(),
            based_on: None,
        }),
    ]
}

/// Commands of feature level 2.
fn growth_commands() -> Vec<Kind> {
    let mut moved = initialize().placement_groups[0].clone();
    (moved.placement_group, moved.layout_generation) = (3, 2);
    moved.positions[2].drive_id = id(6);
    vec![
        Kind::AddNode(join(2, &[20, 21])),
        Kind::SetIndexGroupVoters(SetIndexGroupVoters {
            index_group: 1,
            voters: vec![2],
            based_on: None,
        }),
        Kind::ReleaseFormerVoters(ReleaseFormerVoters { index_group: 1, based_on: None }),
        Kind::AddNode(join(3, &[30])),
        Kind::SetNodeLeaving(SetNodeLeaving {
            node_id: 3,
            leaving: true,
            lost: true,
            based_on: None,
        }),
        Kind::SetNodeState(SetNodeState {
            node_id: 3,
            state: NodeState::NodeRemoved.into(),
            based_on: None,
        }),
        Kind::AddPlacementGroups(AddPlacementGroups { groups: vec![moved] }),
        Kind::OpenLayout(OpenLayout { layout_generation: 2, close_older: true }),
        Kind::SetDriveState(SetDriveState {
            drive_id: id(5),
            state: DriveState::DriveRemoved.into(),
            reason: String::new(),
            based_on: None,
        }),
    ]
}

/// Commands of feature level 7.
fn index_group_commands() -> Vec<Kind> {
    let group = IndexGroupRow { index_group: 9, voters: vec![2], ..IndexGroupRow::default() };
    vec![Kind::AddIndexGroups(AddIndexGroups { groups: vec![group] })]
}

fn key_commands() -> Vec<Kind> {
    let setting = |value: &str| {
        Kind::SetSetting(SetSetting {
            key: text("delta-sharing/endpoint"),
            value: text(value),
            source: text("admin"),
            changed_by: text("root"),
            ..SetSetting::default()
        })
    };
    vec![
        setting("http://localhost:9000"),
        setting("https://lake.example.net"),
        Kind::AddSigningKey(AddSigningKey { number: 2, secret: sealed("second") }),
        Kind::SetSigningKeyState(SetSigningKeyState {
            number: 2,
            state: SigningKeyState::SigningKeySigning.into(),
            based_on: None,
        }),
        Kind::AddSigningKey(AddSigningKey { number: 3, secret: sealed("third") }),
        Kind::RemoveSigningKey(RemoveSigningKey { number: 3, based_on: None }),
        Kind::PutSealedSecret(PutSealedSecret {
            name: text("token-hash"),
            secret: sealed("hmac"),
            based_on: None,
        }),
    ]
}

#[allow(clippy::too_many_lines)] // a list
fn identity_commands() -> Vec<Kind> {
    let user = |name: &str, policies: &[&str], groups: &[&str]| {
        Kind::PutUser(PutUser {
            user: Some(UserRow {
                name: text(name),
                enabled: true,
                policies: policies.iter().map(|p| text(p)).collect(),
                groups: groups.iter().map(|g| text(g)).collect(),
                description: text("a user"),
                ..UserRow::default()
            }),
            based_on: None,
        })
    };
    let key = |access_key_id: &str, user: &str| {
        Kind::PutAccessKey(PutAccessKey {
            key: Some(AccessKeyRow {
                access_key_id: text(access_key_id),
                user: text(user),
                secret: sealed("secret"),
                enabled: true,
                expires_ms: 2_000_000_000_000,
                ..AccessKeyRow::default()
            }),
            based_on: None,
        })
    };
    let policy = |name: &str| {
        let name = text(name);
        Kind::PutPolicy(PutPolicy { name, document: text("{}"), based_on: None })
    };
    let group = |name: &str| {
        let group = GroupRow {
            name: text(name),
            enabled: true,
            policies: vec![text("lake")],
            ..GroupRow::default()
        };
        Kind::PutGroup(PutGroup { group: Some(group), based_on: None, expected_members: None })
    };
    vec![
        policy("lake"),
        policy("gone"),
        Kind::DeletePolicy(DeletePolicy { name: text("gone"), based_on: None }),
        group("team"),
        group("former"),
        Kind::DeleteGroup(DeleteGroup { name: text("former"), based_on: None }),
        user("anna", &["lake", "readwrite"], &["team"]),
        user("bob", &[], &[]),
        key("KEY1", "anna"),
        key("KEY2", "anna"),
        key("KEY3", "bob"),
        Kind::SetKeyStatus(SetKeyStatus {
            access_key_id: text("KEY1"),
            enabled: false,
            based_on: None,
        }),
        Kind::DeleteAccessKey(DeleteAccessKey { access_key_id: text("KEY2"), based_on: None }),
        Kind::DeleteUser(DeleteUser { name: text("bob"), based_on: None }),
        Kind::SetRootKey(SetRootKey {
            key: Some(RootKey { access_key_id: text("root1"), secret: sealed("root") }),
        }),
    ]
}

fn bucket_commands() -> Vec<Kind> {
    let begin = |name: &str| {
        Kind::BeginCreateBucket(BeginCreateBucket {
            name: text(name),
            owner: text("anna"),
            settings: Bytes::from_static(b"settings"),
        })
    };
    let finish = |name: &str, bucket_id| {
        Kind::FinishCreateBucket(FinishCreateBucket { name: text(name), bucket_id })
    };
    let delete = |name: &str, bucket_id| {
        Kind::BeginDeleteBucket(BeginDeleteBucket { name: text(name), bucket_id })
    };
    vec![
        begin("lake"),
        finish("lake", 1),
        begin("pending"),
        begin("former"),
        finish("former", 3),
        delete("former", 3),
        Kind::FinishDeleteBucket(FinishDeleteBucket { name: text("former"), bucket_id: 3 }),
        delete("lake", 1),
        // Not the attempt: refused.
        Kind::CancelDeleteBucket(CancelDeleteBucket {
            name: text("lake"),
            bucket_id: 1,
            attempt_revision: 1,
        }),
    ]
}

fn sharing_commands() -> Vec<Kind> {
    let mut uniform = delta_table(11, "tpch", "customer");
    uniform.source = Some(new_table::Source::Uniform(UniformSource {
        warehouse: text("testice"),
        namespace: vec![text("tpch")],
        table: text("customer"),
        ..UniformSource::default()
    }));
    let mut of_recipient = create_token(21, 1);
    of_recipient.share_id.clear();
    of_recipient.recipient_id = id(50);
    let recipient = |n, name: &str| {
        Kind::CreateRecipient(CreateRecipient {
            recipient_id: id(n),
            name: text(name),
            description: text("who reads"),
        })
    };
    let grant = |share| Kind::GrantShare(GrantShare { recipient_id: id(50), share_id: id(share) });
    vec![
        create_share(1, "Test", vec![delta_table(10, "tpch", "orders"), uniform]),
        create_share(2, "former", vec![]),
        Kind::UpdateShare(UpdateShare {
            share_id: id(1),
            set_description: true,
            description: text("what it is"),
            remove_tables: vec![TableName { schema: text("tpch"), table: text("customer") }],
            add_schemas: vec![NewSchema { name: text("HR"), description: text("people") }],
            add_tables: vec![delta_table(12, "hr", "sales")],
            alter_tables: vec![AlterTable {
                schema: text("tpch"),
                table: text("orders"),
                history: true,
                start_version: 3,
                description: text("orders since version 3"),
                options: None,
            }],
            ..UpdateShare::default()
        }),
        recipient(50, "Acme"),
        recipient(51, "former"),
        Kind::RemoveRecipient(RemoveRecipient { recipient_id: id(51), based_on: None }),
        grant(1),
        grant(2),
        Kind::RevokeShare(RevokeShare { recipient_id: id(50), share_id: id(2) }),
        Kind::CreateToken(create_token(20, 1)),
        Kind::CreateToken(of_recipient),
        Kind::CreateToken(create_token(22, 1)),
        Kind::RemoveToken(RemoveToken { token_id: id(22) }),
        Kind::CreateToken(create_token(23, 2)),
        Kind::RemoveShare(RemoveShare { share_id: id(2), based_on: None }),
    ]
}

fn commands() -> Vec<Kind> {
    let mut all = map_commands();
    all.extend(key_commands());
    all.extend(identity_commands());
    all.extend(bucket_commands());
    all.extend(sharing_commands());
    all.extend(growth_commands());
    all.extend(catalog_golden::commands());
    all.extend([
        put(row("sso")),
        put(row_with_role("ci", &["lake"])),
        put(row("former")),
        delete("former"),
    ]);
    all.extend(catalog_golden::shared_tables());
    all.extend(index_group_commands());
    all
}

/// One line for each command and its outcome, then one for each row.
fn render(encoded: &[Vec<u8>]) -> String {
    let mut world = World::empty();
    let mut out = String::new();
    for command in encoded {
        let outcome = world.apply_bytes(command);
        writeln!(out, "{} {}", hex::encode(command), hex::encode(outcome)).unwrap();
    }
    out.push('\n');
    for (key, value) in &world.rows.0 {
        writeln!(out, "{} {}", hex::encode(key), hex::encode(value)).unwrap();
    }
    out
}

/// Applies commands and compares them, their outcomes and the rows with a tag in `tags` to a file like `control.txt`.
pub(crate) fn assert_history(mut world: World, commands: Vec<Kind>, tags: Range<u8>, path: &str) {
    let mut text = String::new();
    for command in commands.into_iter().map(ControlMachine::encode) {
        let outcome = world.apply_bytes(&command);
        writeln!(text, "{} {}", hex::encode(command), hex::encode(outcome)).unwrap();
    }
    text.push('\n');
    for (key, value) in world.rows.0.range(vec![tags.start]..vec![tags.end]) {
        writeln!(text, "{} {}", hex::encode(key), hex::encode(value)).unwrap();
    }
    if std::env::var_os("LAKEPORT_WRITE_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}

fn path() -> PathBuf {
    PathBuf::from("tests/data/v1/control.txt")
}

#[test]
fn released_commands_still_give_the_released_rows() {
    let today: Vec<_> = commands().into_iter().map(ControlMachine::encode).collect();
    if std::env::var_os("LAKEPORT_WRITE_GOLDEN").is_some() {
        std::fs::create_dir_all(path().parent().unwrap()).unwrap();
        std::fs::write(path(), render(&today)).unwrap();
    }
    let golden = std::fs::read_to_string(path()).unwrap();
    let (history, _) = golden.split_once("\n\n").unwrap();
    let released = history.lines().map(|line| line.split_once(' ').unwrap().0);
    let released: Vec<_> = released.map(|command| hex::decode(command).unwrap()).collect();
    assert_eq!(render(&released), golden, "released commands are applied otherwise");
    assert_eq!(today, released, "commands are encoded otherwise");
}

#[test]
fn zones_and_key_ranges_give_the_recorded_rows() {
    use lakeport_proto::control::change_ranges::Change;
    use lakeport_proto::control::{ChangeRanges, RangeMoveRow, SetNodeZone};
    let with_bucket = || {
        let mut world = World::empty();
        let mut first = initialize();
        (first.feature_level, first.nodes[0].feature_level) = (11, 11);
        world.done(Kind::Initialize(first));
        for command in bucket_commands().into_iter().take(2) {
            world.bucket(command);
        }
        world
    };
    let change =
        |change| Kind::ChangeRanges(ChangeRanges { name: text("lake"), change: Some(change) });
    let begin = change(Change::Begin(RangeMoveRow {
        start: text("m"),
        end: text("t"),
        target: 1,
        ..RangeMoveRow::default()
    }));
    let mut world = with_bucket();
    let switch = change(Change::Switch(world.done(begin.clone())));
    let zone = Kind::SetNodeZone(SetNodeZone { node_id: 1, zone: text("rack-a") });
    world.done(switch.clone());
    world.done(zone.clone());
    let path = "tests/data/v1/control-ranges.txt";
    assert_history(with_bucket(), vec![begin, switch, zone], 0x10..0x44, path);
}

/// So that no command is left out of the file: a new one must be added to the history above.
#[test]
fn the_file_has_every_command() {
    let kinds: std::collections::BTreeSet<_> = commands()
        .into_iter()
        .map(|command| {
            let rendered = format!("{command:?}");
            rendered[..rendered.find('(').unwrap()].to_owned()
        })
        .collect();
    assert_eq!(kinds.len(), 56, "{kinds:?}");
}
