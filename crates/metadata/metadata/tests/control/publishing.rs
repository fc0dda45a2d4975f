//! Published versions, masks and recipient properties.

use crate::bound_tables::{add, row, shared};
use crate::golden::assert_history;
use crate::lake::{change, commit, lake, new, raise_level_to, table};
use crate::levels::{SHARE_RULE, SHARING_RULES};
use crate::world::{World, create_share, delta_table, id, uuid};
use lakeport_metadata::control::{Publishing, ShareRule, basis_revision, properties_row};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    NewTable, Publish, PublishedVersion, PutRecipient, Reason, RecipientSettings, TableOptions,
    UpdateShare,
};

/// With the Iceberg table `t` and the Delta table `d` in a share.
fn world() -> World {
    world_at(SHARING_RULES)
}

pub(crate) fn world_at(level: u32) -> World {
    let mut world = lake();
    for command in raise_level_to(level) {
        world.done(command);
    }
    world.entries(vec![table("a.t", new(1, "t"))]);
    world.share(create_share(1, "test", vec![shared(10, "t", id(1)), delta_table(11, "s", "d")]));
    world
}

pub(crate) fn set(mode: &str) -> Kind {
    let publishing = Some(mode.parse::<Publishing>().unwrap().into());
    Kind::UpdateShare(UpdateShare { share_id: id(1), publishing, ..UpdateShare::default() })
}

pub(crate) fn publish(version: u64) -> Kind {
    let delta = [(
        uuid(11).simple().to_string(),
        PublishedVersion { version, ..PublishedVersion::default() },
    )]
    .into();
    Kind::UpdateShare(UpdateShare {
        share_id: id(1),
        publish: Some(Publish { delta, ..Publish::default() }),
        ..UpdateShare::default()
    })
}

fn add_masked() -> Kind {
    let masks = [("card".to_owned(), "last:4".to_owned())].into();
    let options = Some(TableOptions { masks, ..TableOptions::default() });
    add(vec![NewTable { options, ..shared(12, "masked", id(1)) }])
}

fn put_recipient(tenant: &str, based_on_revision: u64) -> Kind {
    let properties = properties_row([("tenant".to_owned(), vec![tenant.to_owned()])].into());
    Kind::PutRecipient(PutRecipient {
        recipient_id: id(50),
        name: if based_on_revision == 0 { "acme" } else { "" }.to_owned(),
        settings: Some(RecipientSettings { properties, ..RecipientSettings::default() }),
        based_on_revision,
        ..PutRecipient::default()
    })
}

#[test]
fn only_publishing_moves_a_pinned_share() {
    let mut world = world();
    let versions = |world: &World| {
        ["t", "d", "masked"].map(|name| row(world, name).published.map(|p| p.version))
    };
    world.refused(publish(4), Reason::WrongState);
    let unpinned = row(&world, "t").generation;
    world.share(set("manual"));
    let pinned = row(&world, "t").generation;
    assert_ne!(pinned, unpinned, "earlier credentials would open new commits");
    world.share(publish(4));
    world.entries(vec![table("a.t", commit(1, "t", 1))]);
    world.share(add_masked());
    world.share(set("manual"));
    assert_eq!(versions(&world), [Some(0), Some(4), None]);
    world.share(publish(6));
    assert_eq!(versions(&world), [Some(1), Some(6), Some(1)]);
    assert_eq!(row(&world, "t").generation, pinned, "reads go on");
    world.share(set("delay:1h"));
    assert_eq!(versions(&world), [None; 3]);
}

#[test]
fn a_property_that_returns_to_its_value_does_not_revive_urls() {
    let mut world = world();
    let mut revision = 0;
    for (tenant, epoch) in [("a", 1), ("a", 1), ("b", 2), ("a", 3)] {
        world.apply(put_recipient(tenant, revision));
        let recipient = world.view().recipient(uuid(50)).unwrap().unwrap();
        assert_eq!(recipient.properties["tenant"], [tenant]);
        assert_eq!(recipient.properties_epoch, epoch);
        revision = recipient.revision;
    }
}

#[test]
fn level_13_commands_leave_the_recorded_rows() {
    let mut commands = vec![
        set("ref:audited"),
        set("delay:1h"),
        set("manual"),
        add_masked(),
        put_recipient("a", 0),
        publish(4),
    ];
    commands.extend([change(vec![table("a.t", commit(1, "t", 1))]), publish(6)]);
    assert_history(world(), commands, 0x02..0xa3, "tests/data/v1/control-level-13.txt");
}

fn set_rule(row_filter: &str) -> Kind {
    let rule = Some(ShareRule { row_filter: row_filter.to_owned(), ..ShareRule::default() });
    Kind::UpdateShare(UpdateShare { share_id: id(1), rule, ..UpdateShare::default() })
}

/// Pins only `t`, at version 7 of a branch.
fn freeze() -> Kind {
    let pin = PublishedVersion { version: 7, is_reference: true, ..PublishedVersion::default() };
    Kind::UpdateShare(UpdateShare {
        share_id: id(1),
        publishing: Some(Publishing::Manual.into()),
        frozen: [(uuid(10).simple().to_string(), pin)].into(),
        ..UpdateShare::default()
    })
}

#[test]
fn a_table_is_not_added_by_a_proposer_that_may_have_missed_the_rule() {
    let mut world = world_at(SHARE_RULE);
    let revision = world.share(set_rule("a = 1")).revision;
    world.refused(add_masked(), Reason::StaleRevision);
    let Kind::UpdateShare(update) = add_masked() else { unreachable!() };
    world.share(Kind::UpdateShare(UpdateShare { based_on: basis_revision(revision), ..update }));
    assert_eq!(world.share(set_rule("")).rule, None);
}

#[test]
fn the_numbers_of_a_frozen_branch_end_with_the_next_publication() {
    let mut world = world_at(SHARE_RULE);
    world.share(freeze());
    let frozen = row(&world, "t");
    assert!(frozen.serves_reference() && row(&world, "d").awaits_publishing());
    assert_eq!(frozen.timeline.next_version, 0);
    world.share(publish(4));
    let published = row(&world, "t");
    assert_ne!(published.generation, frozen.generation);
    assert_eq!(published.published.map(|p| (p.previous_version, p.frozen)), Some((0, false)));
}

#[test]
fn level_15_commands_leave_the_recorded_rows() {
    let options = Some(TableOptions { exempt: true, ..TableOptions::default() });
    let exempt = add(vec![NewTable { options, ..shared(12, "exempt", id(1)) }]);
    let commands = vec![exempt, set_rule("a = 1"), freeze()];
    assert_history(
        world_at(SHARE_RULE),
        commands,
        0x02..0xa3,
        "tests/data/v1/control-level-15.txt",
    );
}
