//! Random histories over a small world, held to the invariants after each command.

use crate::lake::{lake, lake_with_data};
use crate::world::{
    T0, World, create_share, create_token, delta_table, drive, id, initialize, join, sealed,
};
use crate::{catalog_history, invariants};
use bytes::Bytes;
use lakeport_metadata::control::{ControlMachine, basis_revision};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    AccessKeyRow, AddIndexGroups, AddPlacementGroups, AddSigningKey, AlterTable, Basis,
    BeginCreateBucket, BeginDeleteBucket, CancelDeleteBucket, CreateRecipient, DeleteAccessKey,
    DeleteGroup, DeletePolicy, DeleteUser, DriveState, FinishCreateBucket, FinishDeleteBucket,
    GrantShare, GroupRow, IndexGroupRow, MovePosition, NewSchema, NodeState, OpenLayout,
    PutAccessKey, PutGroup, PutPolicy, PutUser, RaiseFeatureLevel, ReleaseFormerVoters,
    ReleasePrevious, RemoveRecipient, RemoveShare, RemoveSigningKey, RemoveToken, ReplaceDrive,
    RevokeShare, RootKey, SetDriveState, SetIndexGroupVoters, SetNodeLeaving, SetNodeState,
    SetRootKey, SetSetting, SetSigningKeyState, SigningKeyState, StartIncarnation, TableName,
    UpdateShare, UserRow,
};
use proptest::prelude::*;

const NAMES: [&str; 4] = ["aaa", "AAA", "bbb", "ccc"];
const LOWER: [&str; 3] = ["aaa", "bbb", "ccc"];

fn name() -> impl Strategy<Value = String> {
    prop::sample::select(&NAMES[..]).prop_map(str::to_owned)
}

fn lower() -> impl Strategy<Value = String> {
    prop::sample::select(&LOWER[..]).prop_map(str::to_owned)
}

fn lowers() -> impl Strategy<Value = Vec<String>> {
    prop::collection::vec(lower(), 0..=2)
}

fn small() -> impl Strategy<Value = u128> {
    1..=4u128
}

/// Mostly none, sometimes one that fits or not.
fn basis() -> impl Strategy<Value = Option<Basis>> {
    prop_oneof![
        6 => Just(None),
        1 => (1..60u64).prop_map(basis_revision),
        1 => Just(Some(Basis { absent: true, revision: 0 })),
    ]
}

fn map_command() -> BoxedStrategy<Kind> {
    prop_oneof![
        Just(Kind::Initialize(initialize())),
        (1..=2u64).prop_map(|node_id| Kind::StartIncarnation(StartIncarnation {
            node_id,
            feature_level: 1,
            ..Default::default()
        })),
        (1..=3i32, basis()).prop_map(|(state, based_on)| Kind::SetNodeState(SetNodeState {
            node_id: 1,
            state: NodeState::try_from(state).unwrap().into(),
            based_on,
        })),
        (1..=7u128, 1..=5i32, basis()).prop_map(|(d, state, based_on)| {
            Kind::SetDriveState(SetDriveState {
                drive_id: id(d),
                state: DriveState::try_from(state).unwrap().into(),
                reason: String::new(),
                based_on,
            })
        }),
        (1..=7u128, 5..=8u128).prop_map(|(old, new)| Kind::ReplaceDrive(ReplaceDrive {
            old_drive_id: id(old),
            new_drive: Some(drive(new)),
            based_on: None,
        })),
        (1..=2u32, 1..=4u64, 0..=4u32, 1..=7u128).prop_map(|(group, epoch, position, to)| {
            Kind::MovePosition(MovePosition {
                placement_group: group,
                based_on_epoch: epoch,
                position,
                to_drive_id: id(to),
            })
        }),
        (1..=2u32, 1..=4u64, 0..=4u32).prop_map(|(group, epoch, position)| {
            Kind::ReleasePrevious(ReleasePrevious {
                placement_group: group,
                based_on_epoch: epoch,
                position,
            })
        }),
    ]
    .boxed()
}

/// What makes a cluster grow and shrink.
fn growth_command() -> BoxedStrategy<Kind> {
    prop_oneof![
        1 => Just(Kind::StartIncarnation(StartIncarnation {
            node_id: 1,
            feature_level: 2,
            ..Default::default()
        })),
        1 => Just(Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 2 })),
        2 => (1..=3u16, 10..=15u128).prop_map(|(at, d)| Kind::AddNode(join(at, &[d]))),
        1 => (2..=5u64).prop_map(|node_id| Kind::StartIncarnation(StartIncarnation {
            node_id,
            feature_level: 2,
            ..Default::default()
        })),
        2 => (1..=5u64, any::<bool>(), any::<bool>(), basis()).prop_map(
            |(node_id, leaving, lost, based_on)| Kind::SetNodeLeaving(SetNodeLeaving {
                node_id,
                leaving,
                lost,
                based_on,
            })
        ),
        2 => (1..=5u64, 2..=3i32).prop_map(|(node_id, state)| Kind::SetNodeState(SetNodeState {
            node_id,
            state,
            based_on: None,
        })),
        2 => (0..=1u32, prop::collection::vec(1..=5u64, 0..=3)).prop_map(|(group, voters)| {
            Kind::SetIndexGroupVoters(SetIndexGroupVoters {
                index_group: group,
                voters,
                based_on: None,
            })
        }),
        1 => (0..=1u32).prop_map(|index_group| Kind::ReleaseFormerVoters(ReleaseFormerVoters {
            index_group,
            based_on: None,
        })),
        1 => (2..=4u32, 1..=3u32).prop_map(|(n, generation)| {
            let mut group = initialize().placement_groups[0].clone();
            (group.placement_group, group.layout_generation) = (n, generation);
            Kind::AddPlacementGroups(AddPlacementGroups { groups: vec![group] })
        }),
        1 => (1..=4u32, prop::collection::vec(1..=5u64, 1..=3)).prop_map(|(index_group, voters)| {
            let group = IndexGroupRow { index_group, voters, ..IndexGroupRow::default() };
            Kind::AddIndexGroups(AddIndexGroups { groups: vec![group] })
        }),
        1 => (1..=3u32, any::<bool>()).prop_map(|(layout_generation, close_older)| {
            Kind::OpenLayout(OpenLayout { layout_generation, close_older })
        }),
        2 => map_command(),
    ]
    .boxed()
}

fn key_command() -> BoxedStrategy<Kind> {
    prop_oneof![
        (lower(), name(), any::<bool>()).prop_map(|(key, value, unset)| {
            Kind::SetSetting(SetSetting {
                key,
                value: if unset { String::new() } else { value },
                unset,
                source: "admin".to_owned(),
                ..Default::default()
            })
        }),
        (1..=4u64).prop_map(|number| Kind::AddSigningKey(AddSigningKey {
            number,
            secret: sealed("key"),
        })),
        (1..=4u64, 1..=3i32).prop_map(|(number, state)| {
            Kind::SetSigningKeyState(SetSigningKeyState {
                number,
                state: SigningKeyState::try_from(state).unwrap().into(),
                based_on: None,
            })
        }),
        (1..=4u64)
            .prop_map(|number| Kind::RemoveSigningKey(RemoveSigningKey { number, based_on: None })),
    ]
    .boxed()
}

fn identity_command() -> BoxedStrategy<Kind> {
    prop_oneof![
        3 => (name(), lowers(), lowers(), basis()).prop_map(|(name, policies, groups, based_on)| {
            let user = UserRow { name, policies, groups, ..Default::default() };
            Kind::PutUser(PutUser { user: Some(user), based_on })
        }),
        1 => (name(), basis())
            .prop_map(|(name, based_on)| Kind::DeleteUser(DeleteUser { name, based_on })),
        2 => (lower(), lowers(), basis()).prop_map(|(name, policies, based_on)| {
            let group = GroupRow { name, policies, ..Default::default() };
            Kind::PutGroup(PutGroup { group: Some(group), based_on, expected_members: None })
        }),
        1 => (lower(), basis())
            .prop_map(|(name, based_on)| Kind::DeleteGroup(DeleteGroup { name, based_on })),
        3 => (lower(), basis()).prop_map(|(name, based_on)| Kind::PutPolicy(PutPolicy {
            name,
            document: "{}".to_owned(),
            based_on,
        })),
        1 => (lower(), basis())
            .prop_map(|(name, based_on)| Kind::DeletePolicy(DeletePolicy { name, based_on })),
        3 => (lower(), name(), basis()).prop_map(|(access_key_id, user, based_on)| {
            let secret = sealed("secret");
            let key = AccessKeyRow { access_key_id, user, secret, ..Default::default() };
            Kind::PutAccessKey(PutAccessKey { key: Some(key), based_on })
        }),
        1 => lower().prop_map(|access_key_id| Kind::DeleteAccessKey(DeleteAccessKey {
            access_key_id,
            based_on: None,
        })),
        1 => prop::option::of(lower()).prop_map(|id| Kind::SetRootKey(SetRootKey {
            key: id.map(|access_key_id| RootKey { access_key_id, secret: sealed("root") }),
        })),
    ]
    .boxed()
}

fn bucket_command() -> BoxedStrategy<Kind> {
    prop_oneof![
        (lower(), lower()).prop_map(|(name, owner)| Kind::BeginCreateBucket(BeginCreateBucket {
            name,
            owner,
            settings: Bytes::new(),
        })),
        (lower(), 1..=5u64).prop_map(|(name, bucket_id)| {
            Kind::FinishCreateBucket(FinishCreateBucket { name, bucket_id })
        }),
        (lower(), 1..=5u64).prop_map(|(name, bucket_id)| {
            Kind::BeginDeleteBucket(BeginDeleteBucket { name, bucket_id })
        }),
        (lower(), 1..=5u64, 1..60u64).prop_map(|(name, bucket_id, attempt_revision)| {
            Kind::CancelDeleteBucket(CancelDeleteBucket { name, bucket_id, attempt_revision })
        }),
        (lower(), 1..=5u64).prop_map(|(name, bucket_id)| {
            Kind::FinishDeleteBucket(FinishDeleteBucket { name, bucket_id })
        }),
    ]
    .boxed()
}

fn tables() -> impl Strategy<Value = Vec<lakeport_proto::control::NewTable>> {
    let table = (10..=18u128, name(), name()).prop_map(|(id, s, t)| delta_table(id, &s, &t));
    prop::collection::vec(table, 0..=2)
}

fn update_share() -> impl Strategy<Value = Kind> {
    let named = (name(), name()).prop_map(|(schema, table)| TableName { schema, table });
    let alter = (name(), name(), any::<bool>()).prop_map(|(schema, table, history)| AlterTable {
        schema,
        table,
        history,
        ..Default::default()
    });
    let schema = name().prop_map(|name| NewSchema { name, description: String::new() });
    (
        (small(), basis(), any::<bool>()),
        prop::collection::vec(named, 0..=1),
        prop::collection::vec(name(), 0..=1),
        prop::collection::vec(schema, 0..=1),
        tables(),
        prop::collection::vec(alter, 0..=1),
    )
        .prop_map(
            |(head, remove_tables, remove_schemas, add_schemas, add_tables, alter_tables)| {
                Kind::UpdateShare(UpdateShare {
                    share_id: id(head.0),
                    based_on: head.1,
                    set_description: head.2,
                    description: String::new(),
                    remove_tables,
                    remove_schemas,
                    add_schemas,
                    add_tables,
                    alter_tables,
                    ..UpdateShare::default()
                })
            },
        )
}

fn share_command() -> BoxedStrategy<Kind> {
    prop_oneof![
        4 => (small(), name(), tables()).prop_map(|(id, name, t)| create_share(id, &name, t)),
        4 => update_share(),
        1 => (small(), basis()).prop_map(|(share, based_on)| Kind::RemoveShare(RemoveShare {
            share_id: id(share),
            based_on,
        })),
        2 => (50..=53u128, name()).prop_map(|(r, name)| Kind::CreateRecipient(CreateRecipient {
            recipient_id: id(r),
            name,
            description: String::new(),
        })),
        1 => (50..=53u128, basis()).prop_map(|(r, based_on)| {
            Kind::RemoveRecipient(RemoveRecipient { recipient_id: id(r), based_on })
        }),
        1 => (20..=25u128).prop_map(|t| Kind::RemoveRecipient(RemoveRecipient {
            recipient_id: id(t + 1000),
            based_on: None,
        })),
        2 => (50..=53u128, small()).prop_map(|(r, s)| Kind::GrantShare(GrantShare {
            recipient_id: id(r),
            share_id: id(s),
        })),
        1 => (50..=53u128, small()).prop_map(|(r, s)| Kind::RevokeShare(RevokeShare {
            recipient_id: id(r),
            share_id: id(s),
        })),
        3 => (20..=25u128, small()).prop_map(|(t, s)| Kind::CreateToken(create_token(t, s))),
        2 => (20..=25u128, 50..=53u128).prop_map(|(t, r)| {
            let mut command = create_token(t, 1);
            command.share_id.clear();
            command.recipient_id = id(r);
            Kind::CreateToken(command)
        }),
        1 => (20..=25u128).prop_map(|t| Kind::RemoveToken(RemoveToken { token_id: id(t) })),
    ]
    .boxed()
}

fn command() -> impl Strategy<Value = Kind> {
    prop_oneof![
        2 => map_command(),
        1 => key_command(),
        3 => identity_command(),
        2 => bucket_command(),
        4 => share_command(),
    ]
}

/// Commands with the moments they are stamped with.
type History = Vec<(Kind, u64)>;

fn history(command: impl Strategy<Value = Kind>) -> impl Strategy<Value = History> {
    prop::collection::vec((command, 0..20_000u64), 1..60)
}

fn check(history: History) {
    check_from(World::bootstrapped(), history);
}

fn check_from(mut world: World, history: History) {
    let mut replica = world.clone();
    for (command, stamp_ms) in history {
        let before = world.view();
        let rows_before = world.rows.clone();
        world.stamp_ms = T0 + stamp_ms;
        replica.stamp_ms = world.stamp_ms;
        let encoded = ControlMachine::encode(command.clone());
        let outcome = world.apply(command);
        replica.apply_bytes(&encoded);
        assert_eq!(world.rows, replica.rows, "replicas part");

        let after = world.view();
        assert!(after.committed_time() >= before.committed_time());
        match outcome {
            Outcome::Refused(_) => assert_eq!(world.rows, rows_before),
            _ if world.rows == rows_before => {}
            _ => assert_eq!(after.revision(), before.revision() + 1),
        }
        invariants::check(&world);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    // Each family by itself, so that its histories get deep, and all of them together.
    #[test]
    fn of_the_map(history in history(map_command())) {
        check(history);
    }

    #[test]
    fn of_growth(history in history(growth_command())) {
        check(history);
    }

    #[test]
    fn of_keys_and_settings(history in history(key_command())) {
        check(history);
    }

    #[test]
    fn of_identity(history in history(identity_command())) {
        check(history);
    }

    #[test]
    fn of_buckets(history in history(bucket_command())) {
        check(history);
    }

    #[test]
    fn of_shares_and_tokens(history in history(share_command())) {
        check(history);
    }

    #[test]
    fn of_the_catalog(
        // Beyond the time that answers are kept.
        history in prop::collection::vec((catalog_history::command(), 0..4_000_000u64), 1..60),
    ) {
        check_from(lake(), history);
    }

    #[test]
    fn of_delta_tables_and_grants(history in history(catalog_history::command_with_grants())) {
        check_from(lake_with_data(), history);
    }

    #[test]
    fn of_everything(history in history(command())) {
        check(history);
    }

    /// What a foreign hand put into the log stops the node or is refused; it never panics.
    #[test]
    fn any_bytes_are_survived(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
        use lakeport_metadata::{ApplyContext, Overlay, StateMachine};
        let world = World::bootstrapped();
        let ctx = ApplyContext { index: 2, term: 1, stamp: lakeport_types::TimestampMs(T0) };
        let mut overlay = Overlay::new(&world.rows);
        let _ = ControlMachine.apply(&mut overlay, ctx, &bytes);
        let mut command = vec![0x08, 0x01];
        command.extend(&bytes);
        let _ = ControlMachine.apply(&mut overlay, ctx, &command);
    }
}
