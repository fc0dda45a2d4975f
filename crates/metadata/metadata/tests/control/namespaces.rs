//! Namespaces of a warehouse.

use crate::invariants;
use crate::lake::{LAKE, create_namespace, lake, lake_id, levels, new, property, table};
use crate::world::{World, id};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    CreateNamespace, NamespaceRow, Reason, RemoveNamespace, UpdateNamespace,
};

fn remove(namespace: &str) -> Kind {
    Kind::RemoveNamespace(RemoveNamespace {
        warehouse_id: id(LAKE),
        levels: levels(namespace),
        once: None,
    })
}

fn create(levels: &[&str]) -> Kind {
    Kind::CreateNamespace(CreateNamespace {
        warehouse_id: id(LAKE),
        levels: levels.iter().map(|&l| l.to_owned()).collect(),
        ..CreateNamespace::default()
    })
}

fn listed(world: &World, parent: &str, after: Option<&str>, n_max: usize) -> Vec<String> {
    let found = world.view().namespaces(lake_id(), &levels(parent), after, n_max);
    let names = found.unwrap().into_iter().map(|n| n.levels.join("."));
    names.collect()
}

#[test]
fn one_level_is_listed_at_a_time() {
    let mut world = lake();
    // Neighbours in order that are no children: a name that goes on where another ends.
    for namespace in ["a.b.c", "a!", "a0", "a.a", "a.c"] {
        world.done(create_namespace(namespace));
    }
    assert_eq!(listed(&world, "", None, 10), ["a", "a!", "a0", "b"]);
    assert_eq!(listed(&world, "a", None, 10), ["a.a", "a.b", "a.c"]);
    assert_eq!(listed(&world, "a", Some("a"), 1), ["a.b"]);
    assert_eq!(listed(&world, "a.b", None, 10), ["a.b.c"]);
    assert!(listed(&world, "b", None, 10).is_empty());
    assert!(listed(&world, "none", None, 10).is_empty());
    let row = world.view().namespace(lake_id(), &levels("a")).unwrap();
    assert_eq!(row.unwrap().n_namespaces, 3);
    assert_eq!(world.view().namespace(lake_id(), &[]).unwrap(), None);
    invariants::check(&world);
}

#[test]
fn a_namespace_has_a_parent_and_a_name_of_its_own() {
    let mut world = lake();
    world.refused(create_namespace("a"), Reason::NamespaceExists);
    world.refused(create_namespace("none.b"), Reason::NoSuchNamespace);
    world.refused(create(&[]), Reason::InvalidCommand);
    world.done(create(&["with. all/sorts of Ünicode"]));
    world.done(create(&["A"]));
    for bad in ["", "a\0b", "a\u{1f}b", &"x".repeat(256)] {
        world.refused(create(&[bad]), Reason::InvalidName);
        world.refused(create(&["a", bad]), Reason::InvalidName);
    }
    world.refused(create(&["x"; 33]), Reason::LimitReached);
    let long = "é".repeat(255);
    world.refused(create(&[&long, &long, &long]), Reason::LimitReached);
}

#[test]
fn only_an_empty_namespace_is_removed() {
    let mut world = lake();
    world.refused(remove("a"), Reason::NotEmpty);
    world.entries(vec![table("a.b.t", new(1, "t"))]);
    world.refused(remove("a.b"), Reason::NotEmpty);
    world.entries(vec![table("a.b.t", crate::lake::remove())]);
    world.done(remove("a.b"));
    world.refused(remove("a.b"), Reason::NoSuchNamespace);
    world.done(remove("a"));
    world.done(remove("b"));
    world.refused(remove(""), Reason::NoSuchNamespace);
    invariants::check(&world);
    assert_eq!(world.view().counters().n_namespaces, 0);
}

#[test]
fn properties_change_and_the_rest_stays() {
    let mut world = lake();
    let mut update = |namespace: &str, value: &str| -> NamespaceRow {
        let outcome = world.apply(Kind::UpdateNamespace(UpdateNamespace {
            warehouse_id: id(LAKE),
            levels: levels(namespace),
            set: vec![property("owner", value)],
            unset: vec!["comment".to_owned()],
            once: None,
        }));
        match outcome {
            Outcome::Namespace(row) => row,
            other => panic!("{other:?}"),
        }
    };
    let first = update("a", "anna");
    assert_eq!(first.properties, [property("owner", "anna")]);
    assert_eq!(first.n_namespaces, 1);
    assert_eq!(update("a", "anna"), first);
    let second = update("a", "bob");
    assert!(second.revision > first.revision);
    assert_eq!(world.view().namespace(lake_id(), &levels("a")).unwrap(), Some(second));
    let missing = UpdateNamespace {
        warehouse_id: id(LAKE),
        levels: levels("none"),
        ..UpdateNamespace::default()
    };
    world.refused(Kind::UpdateNamespace(missing), Reason::NoSuchNamespace);
}
