//! Column lists without copies.

use super::lifetime::refuse_writes;
use super::world::World;
use super::{Dice, Received, Restriction, Table};
use lakeport_table_read::At;

/// Another node generates each footer again, from an entry in the cache or in the URL.
#[tokio::test(flavor = "multi_thread")]
async fn a_column_list_gives_its_columns_and_no_trace_of_the_others() {
    let world = World::new().await;
    let mut n_spliced = 0;
    let mut n_copied = 0;
    let unwritable = world.other_node();
    let server = world.other_node();
    refuse_writes(&unwritable);
    for seed in 900..960 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        let restriction = Restriction { row_filter: None, ..Restriction::random(&dice, &table) };
        if restriction.columns.is_empty() {
            continue;
        }
        world.create(&table);
        let mut options = restriction.options(&table);
        options.self_contained = dice.one_in(2);
        let shared = world.share(&table, options).await;
        let lister = if dice.one_in(3) { &unwritable } else { &world };
        let listing = lister.query(&shared, At::Latest).await;
        for name in listing.files.iter().filter_map(|file| file.rewritten.as_ref()) {
            n_spliced += usize::from(name.contains("-1.parquet"));
            n_copied += usize::from(!name.contains("-1.parquet"));
        }
        Received::of(&server, &table, &shared, listing).await.check(&table, &restriction, seed);
    }
    assert!(n_spliced > n_copied.max(20), "{n_spliced} spliced, {n_copied} copied");
}
