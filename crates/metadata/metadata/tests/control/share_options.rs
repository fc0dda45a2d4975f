//! Feature level 9: options of shared tables, volumes, and schemas with a source.

use crate::invariants;
use crate::lake::raise_level_to;
use crate::levels::{SHARED_VIEWS, SHARING_OPTIONS};
use crate::world::{World, id, uuid};
use lakeport_metadata::control::{SharedTable, SharedView, TableOptions, ViewColumn};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AlterTable, Command, Reason, RemoveShare, SetSchemaSource, TableName, UpdateShare, VolumeRow,
};
use prost::Message;

/// Creates the share 1, with the table `s.t`, a source of `s`, and the volume `files.docs`.
fn golden() -> Kind {
    let text = include_str!("../data/v1/share-level-9.txt").trim_end();
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    let bytes: Vec<u8> = (0..text.len()).step_by(2).map(byte).collect();
    Command::decode(&bytes[..]).unwrap().kind.unwrap()
}

fn world() -> World {
    let mut world = World::bootstrapped();
    for command in raise_level_to(SHARING_OPTIONS) {
        world.done(command);
    }
    world.done(golden());
    world
}

fn update(update: UpdateShare) -> Kind {
    Kind::UpdateShare(UpdateShare { share_id: id(1), ..update })
}

fn table(world: &World) -> SharedTable {
    world.view().table(uuid(1), "s", "t").unwrap().unwrap()
}

#[test]
fn a_view_needs_its_level_and_revokes_urls_only_if_it_gives_something_else() {
    let alter = |view: &SharedView| {
        let options = Some(TableOptions { view: Some(view.clone()), ..TableOptions::default() });
        let table =
            AlterTable { schema: "s".into(), table: "t".into(), options, ..AlterTable::default() };
        update(UpdateShare { alter_tables: vec![table], ..UpdateShare::default() })
    };
    let mut world = world();
    let mut view = SharedView::default();
    for command in raise_level_to(SHARED_VIEWS) {
        world.done(command);
    }
    world.done(alter(&view));
    let mut revokes = |change: fn(&mut SharedView)| {
        let before = table(&world).generation;
        change(&mut view);
        world.done(alter(&view));
        table(&world).generation != before
    };
    assert!(!revokes(|view| view.metadata_location = "s3://lake/next".into()));
    assert!(!revokes(|view| view.pending = "it also selects b".into()));
    assert!(revokes(|view| view.columns.push(ViewColumn::default())));
    assert!(revokes(|view| view.closed = true));
}

#[test]
fn the_golden_command_keeps_its_meaning() {
    let world = world();
    let options = TableOptions {
        rewrite: true,
        columns: vec!["a".into()],
        row_filter: "a > 1".into(),
        partition_filter: "p = 2".into(),
        schema_binding: "bound".into(),
        allowed_locations: vec!["s3://lake/source".into()],
        directory_access: true,
        delete_protection: true,
        maintenance_interval_secs: 3600,
        start_was_current: true,
        ..TableOptions::default()
    };
    let view = world.view();
    let table = table(&world);
    assert_eq!((&table.options, table.discovered), (&options, true));
    let source = view.schema(uuid(1), "s").unwrap().unwrap().source.unwrap();
    assert_eq!((&*source.prefix, &*source.exclude[0], source.bucket_id), ("p", "tmp_*", 3));
    assert_eq!((source.history, source.options), (true, Some(options)));
    let volume = view.volume(uuid(1), "FILES", "Docs").unwrap().unwrap();
    assert_eq!((volume.id, &*volume.location), (uuid(20), "docs"));
    assert_eq!(view.volume_by_id(uuid(20)).unwrap().unwrap().generation, volume.generation);
}

#[test]
fn the_generation_changes_with_what_recipients_can_read() {
    let mut world = world();
    let mut changes_generation = |history, change: Option<fn(&mut TableOptions)>| {
        let before = table(&world);
        let options = change.map(|change| {
            let mut options = before.options.clone();
            change(&mut options);
            options
        });
        let alter = AlterTable {
            schema: "s".into(),
            table: "t".into(),
            history,
            options: options.clone(),
            ..AlterTable::default()
        };
        world.done(update(UpdateShare { alter_tables: vec![alter], ..UpdateShare::default() }));
        let after = table(&world);
        assert_eq!(after.options, options.unwrap_or(before.options));
        after.generation != before.generation
    };
    assert!(!changes_generation(false, Some(|o| o.delete_protection = false)));
    assert!(!changes_generation(false, Some(|o| o.maintenance_interval_secs = 0)));
    assert!(changes_generation(false, Some(|o| o.row_filter.clear())));
    assert!(changes_generation(false, Some(|o| o.directory_access = false)));
    assert!(changes_generation(true, Some(|_| ())));
    assert!(changes_generation(true, None));
}

#[test]
fn volumes_and_sources_leave_nothing_behind() {
    let name = |schema: &str, table: &str| TableName { schema: schema.into(), table: table.into() };
    let clear = SetSchemaSource { schema: "s".into(), source: None };
    for removal in [
        update(UpdateShare {
            remove_tables: vec![name("s", "t")],
            remove_volumes: vec![name("files", "docs")],
            set_sources: vec![clear],
            ..UpdateShare::default()
        }),
        update(UpdateShare {
            remove_schemas: vec!["s".into(), "files".into()],
            ..UpdateShare::default()
        }),
        Kind::RemoveShare(RemoveShare { share_id: id(1), based_on: None }),
    ] {
        let mut world = world();
        let clash = VolumeRow {
            volume_id: id(21),
            schema: "s".into(),
            name: "T".into(),
            bucket: "lake".into(),
            ..VolumeRow::default()
        };
        let add = UpdateShare { add_volumes: vec![clash], ..UpdateShare::default() };
        world.refused(update(add), Reason::TableExists);
        world.done(removal);
        invariants::check(&world);
        for tag in 0x52..=0x56 {
            assert!(invariants::raw(&world, tag).is_empty(), "{tag:x}");
        }
    }
}
