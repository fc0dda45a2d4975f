//! Shares, their schemas and their tables.

use crate::world::{World, create_share, delta_table, id, uuid};
use lakeport_metadata::control::limits::{COMMAND_BYTES_MAX, DESCRIPTION_BYTES_MAX};
use lakeport_metadata::control::{SharedTable, TableSource, basis_absent, basis_revision};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AlterTable, NewSchema, NewTable, Reason, RemoveShare, TableName, UniformSource, UpdateShare,
    new_table,
};

fn update(share: u128) -> UpdateShare {
    UpdateShare { share_id: id(share), ..UpdateShare::default() }
}

fn table_name(schema: &str, table: &str) -> TableName {
    TableName { schema: schema.to_owned(), table: table.to_owned() }
}

fn schema(name: &str, description: &str) -> NewSchema {
    NewSchema { name: name.to_owned(), description: description.to_owned() }
}

fn remove(share: u128, revision: u64) -> Kind {
    Kind::RemoveShare(RemoveShare { share_id: id(share), based_on: basis_revision(revision) })
}

fn table(world: &World, schema: &str, name: &str) -> Option<SharedTable> {
    world.view().table(uuid(1), schema, name).unwrap()
}

fn names(tables: &[SharedTable]) -> Vec<String> {
    tables.iter().map(|t| format!("{}.{}", t.schema, t.name)).collect()
}

fn schema_names(world: &World) -> Vec<String> {
    let schemas = world.view().schemas(uuid(1), None, 100).unwrap();
    schemas.into_iter().map(|s| s.name).collect()
}

#[test]
fn a_share_is_found_by_its_name_in_any_case() {
    let mut world = World::bootstrapped();
    let tables = vec![delta_table(10, "tpch", "orders"), delta_table(11, "tpch", "customer")];
    let row = world.share(create_share(1, "Test", tables));
    assert_eq!((row.n_schemas, row.n_tables, &row.name[..]), (1, 2, "Test"));
    for name in ["Test", "test", "TEST"] {
        assert_eq!(world.view().share(name).unwrap().unwrap().id, uuid(1), "{name}");
    }
    world.refused(create_share(2, "tEST", vec![]), Reason::AlreadyExists);
    let found = world.view().table(uuid(1), "TPCH", "Orders").unwrap().unwrap();
    assert_eq!((&found.schema[..], &found.name[..]), ("tpch", "orders"), "as it was written");
    assert_eq!(found.id, uuid(10));
    let TableSource::Delta { bucket, location, .. } = found.source else {
        panic!("{found:?}");
    };
    assert_eq!((&bucket[..], &location[..]), ("analytics", "tpch/orders"));
    let table_ref = world.view().table_by_id(uuid(10)).unwrap().unwrap();
    assert_eq!((table_ref.share, table_ref.generation), (uuid(1), found.generation));
    assert_eq!(world.view().share("other").unwrap(), None);
    assert_eq!(world.view().table_by_id(uuid(12)).unwrap(), None);
}

#[test]
fn a_retry_finds_its_share() {
    let mut world = World::bootstrapped();
    let first = world.share(create_share(1, "test", vec![delta_table(10, "a", "b")]));
    let again = world.share(create_share(1, "test", vec![delta_table(10, "a", "b")]));
    assert_eq!(first, again);
    world.refused(create_share(1, "other", vec![]), Reason::AlreadyExists);
}

#[test]
fn names_and_sources_are_checked() {
    let mut world = World::bootstrapped();
    for bad in ["", "a b", "a/b", "a\tb"] {
        world.refused(create_share(1, bad, vec![]), Reason::InvalidName);
    }
    let mut check = |change: &dyn Fn(&mut NewTable), reason| {
        let mut table = delta_table(10, "s", "t");
        change(&mut table);
        world.refused(create_share(1, "test", vec![table]), reason);
    };
    let delta = |bucket: &str, location: &str| {
        Some(new_table::Source::Delta(lakeport_proto::control::DeltaSource {
            bucket: bucket.to_owned(),
            location: location.to_owned(),
            entry: None,
        }))
    };
    let uniform = |warehouse: &str, levels: usize, table: &str| {
        Some(new_table::Source::Uniform(UniformSource {
            warehouse: warehouse.to_owned(),
            namespace: vec!["n".to_owned(); levels],
            table: table.to_owned(),
            ..UniformSource::default()
        }))
    };
    check(&|t| t.name = "a.b".to_owned(), Reason::InvalidName);
    check(&|t| t.schema = "a.b".to_owned(), Reason::InvalidName);
    check(&|t| t.schema = String::new(), Reason::InvalidName);
    check(&|t| t.table_id = id(0), Reason::InvalidCommand);
    check(&|t| t.source = None, Reason::InvalidCommand);
    check(&|t| t.source = delta("No", "x"), Reason::InvalidName);
    check(&|t| t.source = delta("lake", "/x"), Reason::InvalidCommand);
    check(&|t| t.source = delta("lake", "x/"), Reason::InvalidCommand);
    check(&|t| t.source = delta("lake", &"x".repeat(1025)), Reason::LimitReached);
    check(&|t| t.source = uniform("", 1, "t"), Reason::InvalidCommand);
    check(&|t| t.source = uniform("w", 0, "t"), Reason::InvalidCommand);
    check(&|t| t.source = uniform("w", 33, "t"), Reason::InvalidCommand);
    check(&|t| t.source = uniform("w", 1, ""), Reason::InvalidCommand);
    let long = "x".repeat(DESCRIPTION_BYTES_MAX + 1);
    check(&|t| t.description.clone_from(&long), Reason::LimitReached);
    let twice = vec![delta_table(10, "s", "t"), delta_table(11, "S", "T")];
    world.refused(create_share(1, "test", twice), Reason::TableExists);
    let same_id = vec![delta_table(10, "s", "t"), delta_table(10, "s", "u")];
    world.refused(create_share(1, "test", same_id), Reason::AlreadyExists);
    let huge = Kind::CreateShare(lakeport_proto::control::CreateShare {
        description: "x".repeat(COMMAND_BYTES_MAX),
        ..Default::default()
    });
    world.refused(huge, Reason::LimitReached);
    let mut table = delta_table(10, "s", "t");
    table.source = uniform("w", 2, "t");
    world.share(create_share(1, "test", vec![table]));
}

#[test]
fn an_update_is_all_or_nothing() {
    let mut world = World::bootstrapped();
    let first = world.share(create_share(1, "test", vec![delta_table(10, "hr", "sales")]));
    let mut change = update(1);
    change.add_tables = vec![delta_table(11, "hr", "more")];
    change.remove_tables = vec![table_name("hr", "absent")];
    world.refused(Kind::UpdateShare(change), Reason::NoSuchTable);
    assert_eq!(table(&world, "hr", "more"), None);

    let mut change = update(1);
    change.based_on = basis_revision(first.revision);
    change.add_tables = vec![delta_table(11, "hr", "more")];
    let second = world.share(Kind::UpdateShare(change.clone()));
    world.refused(Kind::UpdateShare(change.clone()), Reason::StaleRevision);
    change.based_on = None;
    world.refused(Kind::UpdateShare(change.clone()), Reason::TableExists);
    change.based_on = basis_absent();
    world.refused(Kind::UpdateShare(change), Reason::AlreadyExists);
    assert_eq!(world.share(Kind::UpdateShare(update(1))), second, "nothing asked, nothing done");
    world.refused(Kind::UpdateShare(update(2)), Reason::NoSuchShare);

    let mut change = update(1);
    change.set_description = true;
    change.description = "d".to_owned();
    assert_eq!(world.share(Kind::UpdateShare(change.clone())).description, "d");
    change.description.clear();
    assert_eq!(world.share(Kind::UpdateShare(change)).description, "");
}

// A URL made before a table was taken out and put back must not open the new one.
#[test]
fn a_table_that_was_put_back_is_another() {
    let mut world = World::bootstrapped();
    world.share(create_share(1, "test", vec![delta_table(10, "hr", "sales")]));
    let before = table(&world, "hr", "sales").unwrap();
    let mut change = update(1);
    change.remove_tables = vec![table_name("HR", "Sales")];
    change.add_tables = vec![delta_table(11, "hr", "sales")];
    world.share(Kind::UpdateShare(change));
    let after = table(&world, "hr", "sales").unwrap();
    assert_ne!(before.id, after.id);
    assert!(after.generation > before.generation);
    assert_eq!(world.view().table_by_id(uuid(10)).unwrap(), None);
    assert_eq!(world.view().table_by_id(uuid(11)).unwrap().unwrap().generation, after.generation);
}

#[test]
fn an_altered_table_gets_a_new_generation_and_others_keep_theirs() {
    let mut world = World::bootstrapped();
    let tables = vec![delta_table(10, "hr", "a"), delta_table(11, "hr", "b")];
    world.share(create_share(1, "test", tables));
    let a = table(&world, "hr", "a").unwrap();
    let b = table(&world, "hr", "b").unwrap();
    let mut change = update(1);
    change.alter_tables = vec![AlterTable {
        schema: "hr".to_owned(),
        table: "a".to_owned(),
        history: true,
        start_version: 7,
        description: "d".to_owned(),
        options: None,
    }];
    world.share(Kind::UpdateShare(change));
    let altered = table(&world, "hr", "a").unwrap();
    assert_eq!((altered.id, altered.history, altered.start_version), (a.id, true, 7));
    assert_eq!(altered.source, a.source);
    assert!(altered.generation > a.generation);
    assert_eq!(table(&world, "hr", "b").unwrap(), b);
    let table_ref = world.view().table_by_id(uuid(10)).unwrap().unwrap();
    assert_eq!(table_ref.generation, altered.generation);
}

#[test]
fn schemas_go_with_their_last_table_unless_they_were_added() {
    let mut world = World::bootstrapped();
    world.share(create_share(1, "test", vec![delta_table(10, "hr", "a")]));
    let mut change = update(1);
    change.add_schemas = vec![schema("Empty", "kept")];
    change.add_tables = vec![delta_table(11, "empty", "x")];
    world.share(Kind::UpdateShare(change));
    assert_eq!(schema_names(&world), ["Empty", "hr"]);
    assert_eq!(table(&world, "empty", "x").unwrap().schema, "Empty");

    let mut change = update(1);
    change.remove_tables = vec![table_name("hr", "a"), table_name("empty", "x")];
    let share = world.share(Kind::UpdateShare(change));
    assert_eq!(schema_names(&world), ["Empty"]);
    assert_eq!((share.n_schemas, share.n_tables), (1, 0));
    let empty = world.view().schema(uuid(1), "EMPTY").unwrap().unwrap();
    assert_eq!((&empty.description[..], empty.n_tables), ("kept", 0));

    let mut change = update(1);
    change.add_tables = vec![delta_table(12, "empty", "a"), delta_table(13, "empty", "b")];
    world.share(Kind::UpdateShare(change));
    let mut change = update(1);
    change.remove_schemas = vec!["empty".to_owned()];
    let share = world.share(Kind::UpdateShare(change.clone()));
    assert_eq!((share.n_schemas, share.n_tables), (0, 0));
    assert_eq!(world.view().table_by_id(uuid(12)).unwrap(), None);
    world.refused(Kind::UpdateShare(change), Reason::NoSuchSchema);
}

// A table replaced within one update took the schema's description with it.
#[test]
fn a_schema_that_is_filled_again_in_the_same_update_stays() {
    let mut world = World::bootstrapped();
    let mut change = update(1);
    world.share(create_share(1, "test", vec![delta_table(10, "hr", "a")]));
    change.remove_tables = vec![table_name("hr", "a")];
    change.add_tables = vec![delta_table(11, "hr", "a")];
    let share = world.share(Kind::UpdateShare(change));
    assert_eq!((share.n_schemas, share.n_tables), (1, 1));
    assert_eq!(schema_names(&world), ["hr"]);
}

#[test]
fn a_removed_share_leaves_nothing() {
    let mut world = World::bootstrapped();
    let before = world.rows.0.keys().cloned().collect::<Vec<_>>();
    let tables = vec![delta_table(10, "a", "b"), delta_table(11, "c", "d")];
    let share = world.share(create_share(1, "test", tables));
    world.refused(remove(1, share.revision + 1), Reason::StaleRevision);
    world.done(remove(1, share.revision));
    assert_eq!(world.rows.0.keys().cloned().collect::<Vec<_>>(), before);
    world.refused(remove(1, 0), Reason::NoSuchShare);
    world.share(create_share(2, "test", vec![]));
}

#[test]
fn lists_page_in_order_of_folded_names() {
    let mut world = World::bootstrapped();
    let tables = [("b", "Y"), ("B2", "a"), ("b", "x"), ("a", "z")];
    let tables = tables.iter().zip(10..).map(|((s, t), n)| delta_table(n, s, t));
    world.share(create_share(1, "Zoo", tables.collect()));
    world.share(create_share(2, "ant", vec![]));
    let view = world.view();
    let shares = |after| {
        let shares = view.shares(after, 10).unwrap();
        shares.into_iter().map(|s| s.name).collect::<Vec<_>>()
    };
    assert_eq!(shares(None), ["ant", "Zoo"]);
    assert_eq!(shares(Some("ANT")), ["Zoo"]);
    assert_eq!(schema_names(&world), ["a", "b", "B2"]);
    let all = view.tables(uuid(1), None, 10).unwrap();
    assert_eq!(names(&all), ["a.z", "b.x", "b.Y", "B2.a"]);
    let page = view.tables(uuid(1), Some(("B", "X")), 1).unwrap();
    assert_eq!(names(&page), ["b.Y"]);
    let of_b = view.tables_of_schema(uuid(1), "B", None, 10).unwrap();
    assert_eq!(names(&of_b), ["b.x", "b.Y"]);
    let of_b = view.tables_of_schema(uuid(1), "B", Some("x"), 10).unwrap();
    assert_eq!(names(&of_b), ["b.Y"]);
}
