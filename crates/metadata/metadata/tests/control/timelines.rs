//! What the recipients of a shared table were told.

use crate::bound_tables::{row, shared};
use crate::golden::assert_history;
use crate::lake::{change, commit, lake, new, raise_level_to, table};
use crate::levels::{SHARE_HISTORY, SHARING_RULES};
use crate::publishing::{publish, set};
use crate::world::{T0, World, create_share, create_token, delta_table, id, uuid};
use lakeport_metadata::control::ControlMachine;
use lakeport_metadata::control::limits::{DELTA_VERSIONS_PER_TABLE_MAX, PROMISES_MAX};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::history_command::Kind as History;
use lakeport_proto::control::{
    ChainLink, ForgetHistory, HistoryCommand, IcebergChain, ListingScope, PutReader, ReaderRow,
    Reason, RecordRead,
};

const HOUR: u64 = 3_600_000;
const WINDOW: u64 = 720 * HOUR;

/// With the Iceberg table `t` and the Delta table `d` in a share that nobody can read.
fn unread() -> World {
    unread_at(SHARE_HISTORY)
}

fn unread_at(level: u32) -> World {
    let mut world = lake();
    for command in raise_level_to(level) {
        world.done(command);
    }
    world.entries(vec![table("a.t", new(1, "t"))]);
    world.share(create_share(1, "test", vec![shared(10, "t", id(1)), delta_table(11, "s", "d")]));
    world
}

fn world() -> World {
    let mut world = unread();
    world.done(Kind::CreateToken(create_token(2, 1)));
    world
}

fn history(kind: History) -> Kind {
    Kind::History(HistoryCommand { kind: Some(kind) })
}

fn read(world: &World, first: u64) -> Kind {
    history(History::Read(RecordRead {
        table_id: id(11),
        epoch: row(world, "d").timeline.epoch,
        now_ms: world.stamp_ms,
        window_ms: WINDOW,
        first_version: Some(first),
        ..RecordRead::default()
    }))
}

fn put_reader(name: &str) -> Kind {
    let scopes = vec![ListingScope { row_filter: "a = 1".to_owned(), ..ListingScope::default() }];
    let links =
        vec![ChainLink { version: 3, timestamp_ms: 5, adds_rows: true, ..ChainLink::default() }];
    let chain = Some(IcebergChain { identity: 7, links });
    history(History::Reader(PutReader {
        recipient_id: id(0),
        share_id: id(1),
        schema: "s".to_owned(),
        table: name.to_owned(),
        row: Some(ReaderRow { scopes, chain, ..ReaderRow::default() }),
    }))
}

/// Publishes the versions 2, 4 and 6 of `d` after one, two and three hours.
fn published_hourly() -> World {
    let mut world = world();
    world.share(set("manual"));
    for hour in 1..=3 {
        world.stamp_ms = T0 + hour * HOUR;
        world.share(publish(2 * hour));
    }
    world
}

#[test]
fn versions_have_the_times_of_their_publications() {
    let mut world = published_hourly();
    world.stamp_ms = T0 + 5 * HOUR;
    world.share(set("delay:2h"));
    let times = world.view().publications(&row(&world, "d"), 0..=9).unwrap();
    let hour_of = |(version, committed): (u64, u64)| {
        (times.time_of(version, (T0 + committed * HOUR).cast_signed()).unsigned_abs() - T0) / HOUR
    };
    assert_eq!([(2, 0), (3, 1), (4, 1), (5, 2), (7, 2), (8, 4)].map(hour_of), [0, 2, 2, 3, 5, 6]);
}

#[test]
fn versions_have_their_commit_times_while_older_nodes_may_serve_them() {
    let time_of = |world: &World| {
        let times = world.view().publications(&row(world, "d"), 0..=9).unwrap();
        times.time_of(2, T0.cast_signed()).unsigned_abs()
    };
    for changes in [vec![set("delay:1h")], vec![set("manual"), publish(1), publish(2)]] {
        let mut world = unread_at(SHARING_RULES);
        world.stamp_ms = T0 + HOUR;
        for change in changes {
            world.share(change);
        }
        assert_eq!(time_of(&world), T0);
        for command in raise_level_to(SHARE_HISTORY) {
            world.done(command);
        }
        assert_eq!(time_of(&world), T0 + HOUR);
    }
}

#[test]
fn a_delay_hides_only_what_nobody_can_have_seen() {
    for (mut world, until_ms) in [(unread(), 0), (world(), T0)] {
        for mode in ["delay:1h", "ref:audited", "delay:9h"] {
            world.share(set(mode));
            assert_eq!(row(&world, "t").timeline.visible_until_ms, until_ms, "{mode}");
            world.stamp_ms += HOUR;
        }
    }
}

#[test]
fn promises_cover_the_window_in_bounded_space() {
    let mut world = world();
    for hour in 0..2_000 {
        world.stamp_ms = T0 + hour * HOUR;
        world.done(read(&world, hour));
        let promises = row(&world, "d").timeline.promises;
        assert!(promises.len() <= PROMISES_MAX);
        let covered = hour.saturating_sub(900)..=hour.saturating_sub(720);
        assert!(covered.contains(&promises[0].first_version), "{hour}: {promises:?}");
    }
}

#[test]
fn the_catalog_keeps_delayed_versions_beyond_its_limit() {
    let mut world = world();
    world.share(set("delay:7d"));
    let n = u32::try_from(DELTA_VERSIONS_PER_TABLE_MAX).unwrap() + 10;
    for n in 1..n {
        world.apply_bytes(&ControlMachine::encode(change(vec![table("a.t", commit(1, "t", n))])));
    }
    assert_eq!(world.entries(vec![table("a.t", commit(1, "t", n))])[0].first_delta_version, 0);
    world.stamp_ms += WINDOW;
    assert_ne!(world.entries(vec![table("a.t", commit(1, "t", n + 1))])[0].first_delta_version, 0);
}

#[test]
fn expiry_keeps_the_last_old_publication_and_the_readers_of_shared_tables() {
    let mut world = published_hourly();
    world.done(put_reader("d"));
    world.refused(put_reader("d"), Reason::StaleRevision);
    world.done(put_reader("removed"));
    assert!(world.view().expired_history(T0 + 2 * HOUR, 9).unwrap().is_empty());
    let before_ms = T0 + 4 * HOUR;
    let keys = world.view().expired_history(before_ms, 9).unwrap();
    assert_eq!(keys.len(), 3);
    world.done(history(History::Forget(ForgetHistory { keys, before_ms })));
    let view = world.view();
    let table = row(&world, "d");
    assert_eq!(view.publications(&table, 0..=9).unwrap().0[0].first_version, 5);
    assert_eq!(view.reader(uuid(1), &table, uuid(0)).unwrap().scopes.len(), 1);
}

#[test]
fn level_14_commands_leave_the_recorded_rows() {
    let world = published_hourly();
    let commit = change(vec![table("a.t", commit(1, "t", 1))]);
    let commands = vec![read(&world, 3), put_reader("d"), commit, publish(8), set("delay:1h")];
    assert_history(world, commands, 0x02..0xa3, "tests/data/v1/control-level-14.txt");
}
