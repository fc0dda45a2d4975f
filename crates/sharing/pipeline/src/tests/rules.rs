//! Masks, recipient properties, published versions, and commits that change only withheld rows.

use super::lifetime::refuse_writes;
use super::tables::{Cell, Column, Shape, Table};
use super::world::World;
use super::{Dice, Received, Restriction};
use crate::SourceItem;
use lakeport_metadata::control::{Publishing, SharedTable, TableOptions};
use lakeport_proto::control::PublishedVersion;
use lakeport_sharing_files::ChangesView;
use lakeport_sharing_files::Plan;
use lakeport_table_read::{At, ChangesOf, Error};
use serde_json::json;
use std::collections::BTreeSet;
use uuid::Uuid;

/// Masks a column or some of its fields, and removes their values from `visible`.
fn mask(
    dice: &Dice,
    column: &Column,
    name: String,
    cells: Vec<&Cell>,
    options: &mut TableOptions,
    visible: &mut BTreeSet<String>,
) {
    if dice.one_in(3) {
        let masks = ["null", "redact", "first:3", "last:4", "constant:z"];
        let masks = if matches!(column.shape, Shape::Marker) { &masks[..] } else { &masks[..1] };
        options.masks.insert(name, (*dice.pick(masks)).to_owned());
        *visible = &*visible - &cells.iter().flat_map(|cell| cell.markers()).collect();
        return;
    }
    // With the first of their cells, and the distance to the next.
    let fields: Vec<(&Column, &str, usize, usize)> = match &column.shape {
        Shape::Struct(all) => {
            all.iter().zip(0..).map(|(c, at)| (c, c.name.as_str(), at, all.len())).collect()
        }
        Shape::List(element) => vec![(element, "element", 0, 1)],
        Shape::Map(value) => vec![(value, "value", 1, 2)],
        Shape::Typed(_) | Shape::Marker => Vec::new(),
    };
    for (field, own, first, step) in fields {
        let inner = cells.iter().filter_map(|cell| match cell {
            Cell::Nested(all) => Some(all.iter().skip(first).step_by(step)),
            _ => None,
        });
        mask(dice, field, format!("{name}.{own}"), inner.flatten().collect(), options, visible);
    }
}

/// Checks that the rows have these markers, and that no other value of the table is anywhere.
fn assert_markers(received: &Received, table: &Table, visible: &BTreeSet<String>, seed: u64) {
    let rows = format!("{:?}", received.rows());
    let anywhere = received.markers();
    for marker in
        table.files.iter().flat_map(|file| file.rows.iter().flatten()).flat_map(Cell::markers)
    {
        assert_eq!(rows.contains(&marker), visible.contains(&marker), "seed {seed}");
        assert!(visible.contains(&marker) || !anywhere.contains(&marker), "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn masks_hide_exactly_their_fields() {
    let world = World::new().await;
    let mut n_hidden = 0;
    let mut n_nested = 0;
    for seed in 700..780 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        world.create(&table);
        let restriction = Restriction::random(&dice, &table);
        let mut options = restriction.options(&table);
        let (mut visible, _) = restriction.markers(&table);
        let rows = restriction.shared_rows(&table.files);
        let n_shared = visible.len();
        for (at, column) in table.columns.iter().enumerate() {
            mask(
                &dice,
                column,
                column.name.clone(),
                rows.iter().map(|row| &row[at]).collect(),
                &mut options,
                &mut visible,
            );
        }
        n_hidden += n_shared - visible.len();
        n_nested += options.masks.keys().filter(|name| name.contains('.')).count();
        let received =
            Received::at(&world, &table, &world.share(&table, options).await, At::Latest).await;
        assert_eq!(received.rows().len(), rows.len(), "seed {seed}");
        assert_markers(&received, &table, &visible, seed);
    }
    assert!(n_hidden > 50 && n_nested > 10, "{n_hidden} {n_nested}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_column_may_be_absent_but_not_renamed() {
    let world = World::new().await;
    let mut n_mapped = [0, 0];
    for seed in 600..640 {
        let table = Table::random(&Dice::new(seed));
        if table.columns.len() < table.n_partitions + 2 {
            continue;
        }
        world.create(&table);
        let at = table.columns.len() - 1;
        let mut options = TableOptions::default();
        let name = table.columns[at].name.clone();
        match seed % 2 {
            0 => options.excluded_columns.push(name),
            _ => options.masks = [(name, "null".to_owned())].into(),
        }
        let shared = world.share(&table, options).await;
        let received = Received::at(&world, &table, &shared, At::Latest).await.markers();
        let rows = table.files.iter().flat_map(|file| &file.rows);
        assert!(
            rows.flat_map(|row| row[at].markers()).all(|one| !received.contains(&one)),
            "seed {seed}"
        );

        let rules = world.rules(&shared.options);
        let mut metadata = world.source(&table).await.0.metadata.clone();
        let mut schema: serde_json::Value = serde_json::from_str(&metadata.schema_string).unwrap();
        schema["fields"][at]["name"] = json!("renamed");
        metadata.schema_string = schema.to_string();
        assert!(
            matches!(Plan::of_delta(1, &metadata, &rules), Err(Error::InvalidView { .. })),
            "seed {seed}"
        );

        schema["fields"].as_array_mut().unwrap().pop();
        metadata.schema_string = schema.to_string();
        let dropped = Plan::of_delta(1, &metadata, &rules).unwrap();
        assert!(dropped.rewrites_all, "seed {seed}");
        n_mapped[usize::from(dropped.is_mapped)] += 1;
    }
    assert!(n_mapped.iter().all(|n| *n > 2), "{n_mapped:?}");
}

/// Another node serves the URLs, with a cache that is full, emptied or unwritable.
#[tokio::test(flavor = "multi_thread")]
async fn recipients_of_one_filter_never_get_each_others_copies() {
    let world = World::new().await;
    let mut n_recipients = 0;
    for seed in 800..824 {
        let table = Table::random(&Dice::new(seed));
        let mut lister = world.other_node();
        let Some(at) = table.columns.iter().position(|c| matches!(c.shape, Shape::Marker)) else {
            continue;
        };
        world.create(&table);
        let row_filter = format!("`{}` = current_recipient('own')", table.columns[at].name);
        let shared =
            world.share(&table, TableOptions { row_filter, ..TableOptions::default() }).await;
        if seed % 3 == 0 {
            refuse_writes(&lister);
        }
        let rows = || table.files.iter().flat_map(|file| &file.rows);
        for own in rows().filter_map(|row| row[at].text()).take(4) {
            lister.recipient.properties = [("own".to_owned(), vec![own.to_owned()])].into();
            let listing = lister.query(&shared, At::Latest).await;
            if seed % 3 == 1 {
                world.pipeline.resources.cache.sweep(0).await.unwrap();
            }
            let visible = rows()
                .filter(|row| row[at].text() == Some(own))
                .flatten()
                .flat_map(Cell::markers)
                .collect();
            assert_markers(
                &Received::of(&world, &table, &shared, listing).await,
                &table,
                &visible,
                seed,
            );
            n_recipients += 1;
        }
    }
    assert!(n_recipients > 20, "{n_recipients}");
}

async fn n_changed_files(world: &World, shared: &SharedTable, version: u64) -> usize {
    let wanted = ChangesOf::Files;
    let client = Uuid::nil();
    let latest =
        world.pipeline.tables.open(&world.resolve(shared).await, At::Latest).await.unwrap();
    let commit = latest.commits(version, version, wanted, client).await.unwrap();
    let view =
        commit.view(Some(ChangesView { wanted, with_metadata: true, client })).await.unwrap();
    let mut files = commit.files(client, false).await.unwrap();
    let mut n_files = 0;
    while let Some(item) = files.next(&view).await.unwrap() {
        if let SourceItem::Files(batch, _) = item {
            let all = (0..batch.n_files()).collect();
            n_files += view.list(*batch, all).await.unwrap().rows.len();
        }
    }
    n_files
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_sees_a_deletion_vector_only_if_it_deletes_a_shared_row() {
    let world = World::new().await;
    let mut n_commits = [0, 0];
    for seed in 900..940 {
        let dice = Dice::new(seed);
        let mut table = Table::random(&dice);
        world.create(&table);
        let restriction = Restriction::random(&dice, &table);
        let shared = world.share(&table, restriction.options(&table)).await;
        for version in 1..table.files[0].rows.len() as u64 {
            let before = restriction.shared_rows(&table.files).len();
            let remove = world.action(&table, &table.files[0]);
            table.files[0].deleted.insert(version);
            world.commit(
                &table,
                version,
                &[json!({"remove": remove}), json!({"add": world.action(&table, &table.files[0])})],
            );
            let is_shared = restriction.shared_rows(&table.files).len() < before;
            assert_eq!(
                n_changed_files(&world, &shared, version).await > 0,
                is_shared,
                "seed {seed}"
            );
            n_commits[usize::from(is_shared)] += 1;
        }
    }
    assert!(n_commits.iter().all(|n| *n > 10), "{n_commits:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_published_version_is_the_latest() {
    let world = World::new().await;
    let mut tables = (0..).map(|seed| Table::random(&Dice::new(seed)));
    let table = tables.find(|table| table.files.len() > 2).unwrap();
    world.create(&table);
    let action = |kind: &str, at: usize| json!({kind: world.action(&table, &table.files[at])});
    world.commit(&table, 1, &[action("remove", 0), action("remove", 1)]);
    world.commit(&table, 2, &[action("add", 1), action("remove", 2)]);
    world.commit(&table, 3, &[action("remove", 1)]);
    let mut shared = world.share(&table, TableOptions::default()).await;
    (shared.publishing, shared.published) =
        (Publishing::Manual, Some(PublishedVersion { version: 1, ..PublishedVersion::default() }));
    let resolved = world.resolve(&shared).await;
    let pipeline = &world.pipeline;
    for (at, version) in [(At::Latest, 1), (At::Timestamp(i64::MAX), 1), (At::Version(0), 0)] {
        assert_eq!(pipeline.tables.open(&resolved, at).await.unwrap().version(), version);
    }
    assert!(matches!(
        pipeline.tables.open(&resolved, At::Version(2)).await,
        Err(Error::NoSuchVersion { latest: 1, .. })
    ));
}
