//! Requests that are repeated are executed once.

use crate::invariants;
use crate::lake::{LAKE, change_command, commit, create_namespace, lake, lake_id, levels, new};
use crate::lake::{raise_level_to, remove, request, table, with_buckets};
use crate::world::{T0, World, id, uuid};
use lakeport_metadata::control::limits::{ONCE_BYTES_MAX, ONCE_KEPT_MS};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    ChangeEntries, CreateNamespace, CreateWarehouse, EntriesChanged, EntryChange, Once, Reason,
    RemoveNamespace, RemoveWarehouse, UpdateNamespace,
};
use prost::Message;

fn keyed(changes: Vec<EntryChange>, once: Option<Once>) -> Kind {
    let command = change_command(changes);
    Kind::ChangeEntries(ChangeEntries { once, ..command })
}

fn changed(world: &mut World, command: Kind) -> EntriesChanged {
    match world.apply(command) {
        Outcome::Entries(changed) => changed,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_repeated_request_gets_the_first_answer() {
    let mut world = lake();
    world.entries(vec![table("a.t", new(1, "t"))]);
    let first = keyed(vec![table("a.t", commit(1, "t", 1))], request(1, 1));
    let answer = changed(&mut world, first.clone());
    assert!(!answer.repeated_request);
    world.entries(vec![table("a.t", commit(1, "t", 2))]);
    let rows = world.rows.clone();
    let again = changed(&mut world, first.clone());
    assert!(again.repeated_request);
    assert_eq!(again.entries, answer.entries);
    assert_eq!(world.rows, rows, "nothing happens twice");

    // Even when there is no such table any more.
    world.entries(vec![table("a.t", remove())]);
    assert_eq!(changed(&mut world, first).entries, answer.entries);
    invariants::check(&world);
}

#[test]
fn a_key_belongs_to_one_request_of_one_principal() {
    let mut world = lake();
    let create = |name: &str, n, once| keyed(vec![table(name, new(n, name))], once);
    world.done(create("a.t", 1, request(1, 1)));
    let other = create("a.u", 2, request(1, 2));
    world.refused(other, Reason::KeyReused);
    let mut of_bob = request(1, 2).unwrap();
    of_bob.principal = "bob".to_owned();
    world.done(create("a.u", 2, Some(of_bob)));

    let view = world.view();
    let answer = view.once(lake_id(), "anna", uuid(1)).unwrap().unwrap();
    assert_eq!(answer.digest, request(1, 1).unwrap().digest);
    assert!(matches!(answer.answer.unwrap().kind, Some(Outcome::Entries(_))));
    assert_eq!(view.once(lake_id(), "anna", uuid(2)).unwrap(), None);
    assert_eq!(view.once(lake_id(), "carl", uuid(1)).unwrap(), None);

    let mut bad = vec![request(9, 1).unwrap(); 3];
    bad[0].principal.clear();
    bad[1].key = id(9).slice(1..);
    bad[2].digest = id(9);
    for bad in bad {
        world.refused(create("a.v", 3, Some(bad)), Reason::InvalidCommand);
    }
}

/// A refusal changed nothing and is not kept: the same request may succeed later.
#[test]
fn a_refused_request_is_validated_again() {
    let mut world = lake();
    let create = keyed(vec![table("c.t", new(1, "t"))], request(1, 1));
    world.refused(create.clone(), Reason::NoSuchNamespace);
    world.done(create_namespace("c"));
    assert!(!changed(&mut world, create.clone()).repeated_request);
    assert!(changed(&mut world, create).repeated_request);
}

#[test]
fn namespaces_change_once_too() {
    let mut world = lake();
    let create = Kind::CreateNamespace(CreateNamespace {
        created_revision: None,
        warehouse_id: id(LAKE),
        levels: levels("c"),
        properties: vec![],
        once: request(1, 1),
    });
    // Finds nothing to do, and is remembered all the same.
    let update = Kind::UpdateNamespace(UpdateNamespace {
        warehouse_id: id(LAKE),
        levels: levels("c"),
        unset: vec!["comment".to_owned()],
        once: request(2, 1),
        ..UpdateNamespace::default()
    });
    let remove = Kind::RemoveNamespace(RemoveNamespace {
        warehouse_id: id(LAKE),
        levels: levels("c"),
        once: request(3, 1),
    });
    let commands = [create, update, remove];
    let answers = commands.clone().map(|command| world.apply(command));
    for answer in &answers {
        assert!(!matches!(answer, Outcome::Refused(_)), "{answer:?}");
    }
    let rows = world.rows.clone();
    assert_eq!(commands.map(|command| world.apply(command)), answers);
    assert_eq!(world.rows, rows);
    invariants::check(&world);
}

/// The answers are there when the warehouse is not.
#[test]
fn warehouses_are_made_and_removed_once() {
    let mut world = with_buckets(&["lake"]);
    let create = |warehouse: u128| {
        Kind::CreateWarehouse(CreateWarehouse {
            warehouse_id: id(warehouse),
            name: "lake".to_owned(),
            owner: "anna".to_owned(),
            properties: vec![],
            once: request(1, 1),
        })
    };
    for command in raise_level_to(4) {
        world.done(command);
    }
    let remove = Kind::RemoveWarehouse(RemoveWarehouse {
        warehouse_id: id(LAKE),
        based_on: None,
        once: request(2, 1),
    });
    let made = world.apply(create(LAKE));
    assert!(matches!(made, Outcome::Warehouse(_)), "{made:?}");
    let removed = world.apply(remove.clone());
    assert!(matches!(removed, Outcome::Done(_)), "{removed:?}");
    // Each try has an id of its own.
    assert_eq!(world.apply(create(2)), made);
    assert_eq!(world.apply(remove), removed);
    assert_eq!(world.view().warehouse("lake").unwrap(), None);
    invariants::check(&world);
}

#[test]
fn answers_are_kept_for_their_time_and_then_forgotten() {
    let mut world = lake();
    let create = |n: u128| {
        let name = format!("a.t{n}");
        keyed(vec![table(&name, new(n, &name))], request(n, 1))
    };
    for n in 1..=20 {
        world.done(create(n));
    }
    world.stamp_ms = T0 + ONCE_KEPT_MS - 1;
    assert!(changed(&mut world, create(1)).repeated_request);
    let is_known = |world: &World, n| {
        let answer = world.view().once(lake_id(), "anna", uuid(n)).unwrap();
        answer.is_some()
    };
    assert!(is_known(&world, 2));

    world.stamp_ms = T0 + ONCE_KEPT_MS;
    let kept = |world: &World| {
        let rows = world.rows.0.range(vec![0x77]..vec![0x78]);
        rows.count()
    };
    // A few go with each request that wants to be remembered itself.
    world.done(create(21));
    assert_eq!(kept(&world), 20 + 1 - 8);
    assert!(!is_known(&world, 20), "it is there, but its time is over");
    // The key may be used again, for anything.
    world.done(keyed(vec![table("a.t20", remove())], request(20, 2)));
    invariants::check(&world);
    world.done(create(22));
    assert_eq!(kept(&world), 3);
    invariants::check(&world);
    assert!(changed(&mut world, create(21)).repeated_request);
}

/// To forget an answer early could tell a client that its commit failed when it did not.
#[test]
fn past_the_limit_requests_are_refused_until_old_answers_go() {
    let mut world = lake();
    let create = |n: u128| {
        let name = format!("a.t{n}");
        keyed(vec![table(&name, new(n, &name))], request(n, 1))
    };
    for n in 1..=30 {
        world.done(create(n));
    }
    let mut counters = *world.view().counters();
    let filler = ONCE_BYTES_MAX - counters.once_bytes / 4;
    counters.once_bytes += filler;
    world.rows.0.insert(vec![0x02], counters.encode_to_vec().into());
    world.refused(create(31), Reason::LimitReached);
    assert!(changed(&mut world, create(1)).repeated_request);
    let unkeyed = keyed(vec![table("a.u", new(99, "u"))], None);
    world.done(unkeyed);
    // Most of the thirty have to go at once to make room.
    world.stamp_ms = T0 + ONCE_KEPT_MS;
    world.done(create(31));
    let counted = world.view().counters().once_bytes;
    assert!(counted < ONCE_BYTES_MAX + 1_000, "{counted}");
}
