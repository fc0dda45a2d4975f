//! Feature level 19: withheld tables, own options, and preconditions inside commands.

use crate::bound_tables::{add, row, shared};
use crate::buckets::{begin_delete, create, finish_delete};
use crate::golden::assert_history;
use crate::identity::put_user;
use crate::levels::ACCESS_INTENT;
use crate::publishing::{set, world_at};
use crate::world::{World, id, uuid};
use lakeport_metadata::control::Publishing;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    BucketAccessRow, GroupRow, HistoryCommand, Names, NewTable, OwnOptions, PublishedVersion,
    PutBucketAccess, PutGroup, Reason, RecordRead, TableOptions, UpdateShare, WithheldRow,
    history_command,
};

fn put_group(members: &[&str]) -> Kind {
    Kind::PutGroup(PutGroup {
        group: Some(GroupRow { name: "staff".to_owned(), ..GroupRow::default() }),
        based_on: None,
        expected_members: Some(Names { names: members.iter().map(ToString::to_string).collect() }),
    })
}

/// Pins `d` as a proposer does that looks now.
fn freeze(world: &World, version: u64) -> Kind {
    let key = uuid(11).simple().to_string();
    Kind::UpdateShare(UpdateShare {
        share_id: id(1),
        publishing: Some(Publishing::Manual.into()),
        frozen: [(
            key.clone(),
            PublishedVersion { version, files_order: Some(9), ..PublishedVersion::default() },
        )]
        .into(),
        seen_until_ms: [(key, row(world, "d").timeline.visible_until_ms)].into(),
        ..UpdateShare::default()
    })
}

#[test]
fn a_group_is_not_changed_for_a_member_whom_the_editor_has_not_seen() {
    let mut world = world_at(ACCESS_INTENT);
    world.done(put_group(&[]));
    world.done(Kind::PutUser(put_user("anna", &[], &["staff"])));
    world.refused(put_group(&[]), Reason::StaleRevision);
    world.done(put_group(&["anna"]));
}

#[test]
fn a_pin_does_not_take_back_a_version_that_was_read_meanwhile() {
    let mut world = world_at(ACCESS_INTENT);
    world.share(set("delay:1h"));
    let earlier = freeze(&world, 3);
    let same = freeze(&world, 4);
    world.stamp_ms += 7_200_000;
    let epoch = row(&world, "d").timeline.epoch;
    let read = RecordRead {
        table_id: id(11),
        epoch,
        now_ms: world.stamp_ms,
        visible_version: Some(4),
        ..RecordRead::default()
    };
    world.done(Kind::History(HistoryCommand { kind: Some(history_command::Kind::Read(read)) }));
    world.refused(earlier, Reason::StaleRevision);
    world.share(same);
}

#[test]
fn the_last_policy_of_a_deleted_bucket_is_kept_but_not_for_a_later_namesake() {
    let mut world = world_at(ACCESS_INTENT);
    let created_ms = world.stamp_ms;
    let bucket_id = create(&mut world, "gone");
    let access = Some(BucketAccessRow { policy: "{}".to_owned(), ..BucketAccessRow::default() });
    world.done(Kind::PutBucketAccess(PutBucketAccess {
        name: "gone".to_owned(),
        bucket_id,
        access,
        based_on: None,
    }));
    world.done(begin_delete("gone", bucket_id));
    world.done(finish_delete("gone", bucket_id));
    let policy = |after_ms| {
        world.view().former_bucket_access("gone", after_ms).unwrap().map(|row| row.policy)
    };
    assert_eq!([policy(created_ms), policy(world.stamp_ms + 1_000)], [Some("{}".to_owned()), None]);
}

#[test]
fn level_19_commands_leave_the_recorded_rows() {
    let world = world_at(ACCESS_INTENT);
    let own = OwnOptions { history: Some(false), ..OwnOptions::default() };
    let options = Some(TableOptions { own: Some(own), ..TableOptions::default() });
    let withhold =
        vec![WithheldRow { table: Some(shared(13, "removed", id(1))), is_removed: true }];
    let commands = vec![
        add(vec![NewTable { options, ..shared(12, "own", id(1)) }]),
        Kind::UpdateShare(UpdateShare { share_id: id(1), withhold, ..UpdateShare::default() }),
        freeze(&world, 3),
        put_group(&[]),
    ];
    assert_history(world, commands, 0x02..0xa3, "tests/data/v1/control-level-19.txt");
}
