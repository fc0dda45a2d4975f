//! Files that are read without the table's schema and partition values.
#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::tables::Table;
use super::world::World;
use super::{Dice, Received, Restriction};
use arrow::array::RecordBatchReader;
use lakeport_metadata::control::TableOptions;
use lakeport_table_read::At;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

/// The same table is first read without the option, so that the cache has copies which lack the partition columns.
#[tokio::test(flavor = "multi_thread")]
async fn every_file_has_exactly_the_shared_columns() {
    let world = World::new().await;
    let mut n_shared = 0;
    let mut n_withheld = 0;
    for seed in 700..730 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        world.create(&table);
        for is_by_option in [true, false, true, false] {
            let restriction = Restriction::random(&dice, &table);
            let plain = world.share(&table, restriction.options(&table)).await;
            let received = Received::at(&world, &table, &plain, At::Latest).await;
            received.check(&table, &restriction, seed);

            let options =
                TableOptions { self_contained: is_by_option, ..restriction.options(&table) };
            let shared = world.share(&table, options).await;
            let mut resolved = world.resolve(&shared).await;
            resolved.rules.needs.ignores_schema = !is_by_option;
            let listing = world.query_resolved(&resolved, At::Latest).await;
            assert!(listing.metadata.partition_columns.is_empty(), "seed {seed}");
            // A download knows only the stored options, also when it must write an evicted file again.
            world.pipeline.resources.cache.sweep(0).await.unwrap();
            let received = Received::of(&world, &table, &shared, listing).await;
            received.check(&table, &restriction, seed);

            let columns = restriction.shared_columns(&table);
            let names: Vec<&String> = columns.iter().map(|at| &table.columns[*at].name).collect();
            for (file, bytes) in received.listing.files.iter().zip(&received.files) {
                assert!(file.partition_values.is_empty(), "seed {seed}");
                let schema = ParquetRecordBatchReader::try_new(bytes.clone(), 1).unwrap().schema();
                let found: Vec<&String> = schema.fields().iter().map(|f| f.name()).collect();
                assert_eq!(found, names, "seed {seed}");
                let n_partitions = columns.iter().filter(|at| **at < table.n_partitions).count();
                n_shared += n_partitions;
                n_withheld += table.n_partitions - n_partitions;
            }
        }
    }
    assert!(n_shared > 5 && n_withheld > 5, "{n_shared} {n_withheld}");
}
