//! Seeded property tests of what recipients get, against an oracle that looks at one row at a time. A failure names its
//! seed. Each test also counts its cases, so that it fails when they no longer reach what it is about.
#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

mod fairness;
mod lifetime;
mod oracle;
mod packs;
mod retention;
mod rules;
mod self_contained;
mod spliced;
mod tables;
mod types;
mod world;

use arrow::array::RecordBatch;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use bytes::Bytes;
use lakeport_env::{Randomness, SeededRandom};
use lakeport_metadata::control::{SharedTable, TableOptions};
use lakeport_sharing_files::Context;
use lakeport_sharing_files::Plan;
use lakeport_table_read::At;
use oracle::{Filter, Truth};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tables::{DataFile, Row, Side, Table};
use world::{Listing, World};

/// Bytes of [`Dice::marker`].
const MARKER_LEN: usize = 17;

struct Dice(SeededRandom);

impl Dice {
    fn new(seed: u64) -> Self {
        Self(SeededRandom::new(seed))
    }

    fn below(&self, end: usize) -> usize {
        usize::try_from(self.0.next_u64() % end as u64).unwrap()
    }

    fn one_in(&self, n: usize) -> bool {
        self.below(n) == 0
    }

    fn pick<'a, T>(&self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len())]
    }

    /// A unique word, too random to be compressed.
    fn marker(&self) -> String {
        format!("m{:016x}", self.0.next_u64())
    }
}

/// What an owner shares of a table.
struct Restriction {
    /// Empty for all.
    columns: Vec<usize>,
    row_filter: Option<Filter>,
    partition_filter: Option<Filter>,
}

/// The values of a row as text, by column.
type TextRow = BTreeMap<String, String>;

impl Restriction {
    fn random(dice: &Dice, table: &Table) -> Self {
        let mut left: Vec<usize> = (0..table.columns.len()).collect();
        let n_columns = if dice.one_in(3) { 0 } else { 1 + dice.below(left.len()) };
        let partitions = &table.columns[..table.n_partitions];
        Self {
            columns: (0..n_columns).map(|_| left.swap_remove(dice.below(left.len()))).collect(),
            row_filter: (!dice.one_in(4)).then(|| Filter::random(dice, &table.columns)),
            partition_filter: (!partitions.is_empty() && dice.one_in(3))
                .then(|| Filter::random(dice, partitions)),
        }
    }

    fn options(&self, table: &Table) -> TableOptions {
        let sql =
            |filter: &Option<Filter>| filter.as_ref().map(|f| f.sql.clone()).unwrap_or_default();
        TableOptions {
            columns: self.columns.iter().map(|at| table.columns[*at].name.clone()).collect(),
            row_filter: sql(&self.row_filter),
            partition_filter: sql(&self.partition_filter),
            rewrite: true,
            ..TableOptions::default()
        }
    }

    fn shared_columns(&self, table: &Table) -> Vec<usize> {
        if self.columns.is_empty() {
            (0..table.columns.len()).collect()
        } else {
            self.columns.clone()
        }
    }

    fn shared_rows<'a>(&self, files: &'a [DataFile]) -> Vec<&'a Row> {
        let live = |file: &'a DataFile| {
            let rows = (0..).zip(&file.rows);
            rows.filter(|(at, _)| !file.deleted.contains(*at)).map(|(_, row)| row)
        };
        let filters = || self.row_filter.iter().chain(&self.partition_filter);
        let passes = |row: &&Row| filters().all(|filter| (filter.truth)(row) == Truth::True);
        files.iter().flat_map(live).filter(passes).collect()
    }

    /// The rows that recipients must get, sorted. Those of `partitions` are listed as text.
    fn expected(&self, table: &Table, partitions: &[String]) -> Vec<TextRow> {
        let columns = self.shared_columns(table);
        let rows = self.shared_rows(&table.files);
        if rows.is_empty() {
            return Vec::new();
        }
        let mut texts = text_rows(&table.batch(&columns, &rows, Side::Received));
        for at in columns.iter().filter(|at| partitions.contains(&table.columns[**at].name)) {
            for (text, row) in texts.iter_mut().zip(&rows) {
                text.insert(table.columns[*at].name.clone(), format!("{:?}", row[*at].text()));
            }
        }
        texts.sort();
        texts
    }

    /// The marker values that recipients get, and the values and column names that they must not find anywhere.
    fn markers(&self, table: &Table) -> (BTreeSet<String>, BTreeSet<String>) {
        let columns = self.shared_columns(table);
        let rows = self.shared_rows(&table.files);
        let cells = rows.iter().flat_map(|row| columns.iter().map(|at| &row[*at]));
        let shared: BTreeSet<String> = cells.flat_map(|cell| cell.markers()).collect();
        let all = table.files.iter().flat_map(|file| file.rows.iter().flatten());
        let mut withheld = &all.flat_map(|cell| cell.markers()).collect::<BTreeSet<_>>() - &shared;
        let others = (0..table.columns.len()).filter(|at| !columns.contains(at));
        withheld.extend(others.flat_map(|at| table.columns[at].names()));
        (shared, withheld)
    }
}

fn text_rows(batch: &RecordBatch) -> Vec<TextRow> {
    let mut rows = vec![TextRow::new(); batch.num_rows()];
    let options = FormatOptions::new().with_null("NULL");
    for (field, column) in batch.schema().fields().iter().zip(batch.columns()) {
        let format = ArrayFormatter::try_new(column, &options).unwrap();
        for (at, row) in rows.iter_mut().enumerate() {
            row.insert(field.name().clone(), format.value(at).to_string());
        }
    }
    rows
}

/// A listing and the bytes of its files.
struct Received {
    listing: Listing,
    files: Vec<Bytes>,
}

impl Received {
    async fn of(world: &World, table: &Table, shared: &SharedTable, listing: Listing) -> Self {
        let mut files = Vec::new();
        for file in &listing.files {
            files.push(world.download(table, shared, file).await);
        }
        Self { listing, files }
    }

    async fn at(world: &World, table: &Table, shared: &SharedTable, at: At) -> Self {
        Self::of(world, table, shared, world.query(shared, at).await).await
    }

    /// As a client that knows only plain Parquet reads them, sorted.
    fn rows(&self) -> Vec<TextRow> {
        let mut all = Vec::new();
        for (file, bytes) in self.listing.files.iter().zip(&self.files) {
            assert!(!file.has_vector, "{file:?}");
            let batches = ParquetRecordBatchReader::try_new(bytes.clone(), 1_024).unwrap();
            let mut rows: Vec<TextRow> =
                batches.flat_map(|batch| text_rows(&batch.unwrap())).collect();
            let stats: serde_json::Value = serde_json::from_str(&file.stats).unwrap();
            assert_eq!(stats["numRecords"], rows.len(), "{file:?}");
            for row in &mut rows {
                let values = file.partition_values.iter();
                row.extend(values.map(|(name, value)| (name.clone(), format!("{value:?}"))));
            }
            all.extend(rows);
        }
        all.sort();
        all
    }

    /// The markers in the listing and in the raw bytes of the files, footers included.
    fn markers(&self) -> BTreeSet<String> {
        let listing = format!("{:?} {:?}", self.listing.metadata, self.listing.files);
        let all = self.files.iter().map(|file| &file[..]).chain([listing.as_bytes()]);
        let words = all.flat_map(|bytes| bytes.windows(MARKER_LEN)).filter(|word| word[0] == b'm');
        words.filter_map(|word| String::from_utf8(word.to_vec()).ok()).collect()
    }

    /// Checks that these are exactly the oracle's rows, and that nothing withheld is anywhere.
    fn check(&self, table: &Table, restriction: &Restriction, seed: u64) {
        let case = format!("seed {seed}: {:?}", restriction.options(table));
        let expected = restriction.expected(table, &self.listing.metadata.partition_columns);
        assert_eq!(self.rows(), expected, "{case}");
        let leaked = &self.markers() & &restriction.markers(table).1;
        assert!(leaked.is_empty(), "{case}: {leaked:?}");
    }
}

fn with_row_filter(filter: &Filter) -> TableOptions {
    TableOptions { row_filter: filter.sql.clone(), ..TableOptions::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_keeps_exactly_the_rows_of_the_oracle() {
    let world = World::new().await;
    let mut seen = BTreeMap::new();
    for seed in 0..60 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        world.create(&table);
        let (snapshot, _) = world.source(&table).await;
        let rows: Vec<&Row> = table.files.iter().flat_map(|file| &file.rows).collect();
        let all: Vec<usize> = (0..table.columns.len()).collect();
        let batch = table.batch(&all, &rows, Side::Received);
        let columns: Vec<_> = batch.columns().iter().cloned().map(Some).collect();
        for _ in 0..40 {
            let filter = Filter::random(&dice, &table.columns);
            let case = format!("seed {seed}: {}", filter.sql);
            let mut passes = vec![true; rows.len()];
            for condition in &Plan::unbound(&snapshot, &world.rules(&with_row_filter(&filter)))
                .expect(&case)
                .conditions
            {
                condition.apply(&columns, &mut passes).unwrap();
            }
            for (row, passes) in rows.iter().zip(passes) {
                let truth = (filter.truth)(row);
                assert_eq!(passes, truth == Truth::True, "{case}: {row:?}");
                *seen.entry(truth).or_insert(0) += 1;
            }
        }
    }
    assert!(seen.len() == 3 && seen.values().all(|n| *n > 1_000), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_keeps_every_file_with_a_matching_row() {
    let world = World::new().await;
    let mut n_pruned = [0, 0];
    for seed in 100..160 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        world.create(&table);
        let (snapshot, batches) = world.source(&table).await;
        for _ in 0..40 {
            let filter = Filter::random(&dice, &table.columns);
            let as_filter = Plan::unbound(&snapshot, &world.rules(&with_row_filter(&filter)))
                .unwrap()
                .pruning
                .clone();
            let hints = std::slice::from_ref(&filter.sql);
            let as_hint = lakeport_table_read::Pruning::new(&snapshot.schema, hints, None);
            for listed in batches.iter().flat_map(|batch| batch.rows()) {
                let file = table.files.iter().find(|file| file.path == listed.path());
                let matches =
                    file.unwrap().rows.iter().any(|row| (filter.truth)(row) == Truth::True);
                for (pruning, n_pruned) in [&as_filter, &as_hint].into_iter().zip(&mut n_pruned) {
                    let is_kept = pruning.keeps(&listed);
                    assert!(
                        is_kept || !matches,
                        "seed {seed}: {}: {:?}",
                        filter.sql,
                        listed.stats()
                    );
                    *n_pruned += usize::from(!is_kept);
                }
            }
        }
    }
    assert!(n_pruned.iter().all(|n| *n > 500), "{n_pruned:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn recipients_get_what_is_shared_and_no_trace_of_the_rest() {
    let world = World::new().await;
    let mut n_found = 0;
    let mut n_withheld = 0;
    let mut n_rewritten = 0;
    let mut n_unchanged = 0;
    for seed in 200..240 {
        let dice = Dice::new(seed);
        let mut table = Table::random(&dice);
        let file = &mut table.files[0];
        file.deleted = (0..file.rows.len() as u64).filter(|_| dice.one_in(3)).collect();
        world.create(&table);
        for _ in 0..4 {
            let restriction = Restriction::random(&dice, &table);
            let shared = world.share(&table, restriction.options(&table)).await;
            let received = Received::at(&world, &table, &shared, At::Latest).await;
            received.check(&table, &restriction, seed);
            let (visible, withheld) = restriction.markers(&table);
            n_found += (&received.markers() & &visible).len();
            n_withheld += withheld.len();
            for file in &received.listing.files {
                n_rewritten += usize::from(file.rewritten.is_some());
                n_unchanged += usize::from(file.rewritten.is_none());
            }
        }
    }
    let counts = [n_found, n_withheld, n_rewritten, n_unchanged];
    assert!(
        n_found > 200 && n_withheld > 1_000 && n_rewritten > 100 && n_unchanged > 0,
        "{counts:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_filter_alone_lists_exactly_the_files_of_its_partitions() {
    let world = World::new().await;
    let mut n_listed = 0;
    let mut n_withheld = 0;
    for seed in 300..330 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        world.create(&table);
        for _ in 0..4 * table.n_partitions {
            let filter = Filter::random(&dice, &table.columns[..table.n_partitions]);
            let options =
                TableOptions { partition_filter: filter.sql.clone(), ..TableOptions::default() };
            let listing = world.query(&world.share(&table, options).await, At::Latest).await;
            let passing =
                table.files.iter().filter(|file| (filter.truth)(&file.rows[0]) == Truth::True);
            let expected: BTreeSet<&String> = passing.map(|file| &file.path).collect();
            let listed: BTreeSet<&String> = listing.files.iter().map(|file| &file.path).collect();
            assert_eq!(listed, expected, "seed {seed}: {}", filter.sql);
            n_listed += listed.len();
            n_withheld += table.files.len() - listed.len();
        }
    }
    assert!(n_listed > 50 && n_withheld > 50, "{n_listed} {n_withheld}");
}

/// Restrictions are combined from a few parts, so that many differ in one part only.
#[tokio::test(flavor = "multi_thread")]
async fn different_restrictions_have_different_cache_keys() {
    let world = World::new().await;
    let mut keys = HashMap::new();
    for seed in 400..430 {
        let dice = Dice::new(seed);
        let table = Table::random(&dice);
        world.create(&table);
        let (snapshot, batches) = world.source(&table).await;
        let file = lakeport_sharing_files::SourceFile::of(&batches[0].row(0), None);
        let parts = [(); 3].map(|()| Restriction::random(&dice, &table).options(&table));
        for n in 0..27 {
            let options = TableOptions {
                columns: parts[n % 3].columns.clone(),
                row_filter: parts[n / 3 % 3].row_filter.clone(),
                ..parts[n / 9].clone()
            };
            let shared = world.share(&table, options).await;
            let source = &shared.source;
            let options = &world.rules(&shared.options);
            let plan = std::sync::Arc::new(Plan::of(&snapshot, options).unwrap());
            let context = Context::new(&world.pipeline.resources, source, options, &snapshot);
            let job =
                lakeport_sharing_files::Job::new(&context, &plan, file.clone()).await.unwrap();
            // Partition columns that are only listed do not change a file.
            let metadata = plan.metadata(options).unwrap();
            let schema: serde_json::Value = serde_json::from_str(&metadata.schema_string).unwrap();
            let names =
                schema["fields"].as_array().unwrap().iter().map(|f| f["name"].as_str().unwrap());
            let stored: Vec<&str> =
                names.filter(|n| !metadata.partition_columns.iter().any(|p| p == n)).collect();
            let meaning = json!([seed, stored, options.row_filter, options.partition_filter]);
            assert_eq!(*keys.entry(job.id.clone()).or_insert(meaning.clone()), meaning);
        }
    }
    assert!(keys.len() > 200, "{}", keys.len());
}

/// Rows and files are deleted commit by commit. The cache has the copies of earlier versions, and is sometimes emptied
/// between a query and its downloads.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_row_never_comes_back() {
    let world = World::new().await;
    let mut n_deleted = 0;
    for seed in 500..520 {
        let dice = Dice::new(seed);
        let mut table = Table::random(&dice);
        world.create(&table);
        let restriction = Restriction::random(&dice, &table);
        let shared = world.share(&table, restriction.options(&table)).await;
        let first = Received::at(&world, &table, &shared, At::Latest).await;
        first.check(&table, &restriction, seed);
        for version in 1..=4 {
            let at = dice.below(table.files.len());
            let mut actions = vec![json!({"remove": world.action(&table, &table.files[at])})];
            let file = &mut table.files[at];
            let rows = 0..file.rows.len() as u64;
            let live: Vec<u64> = rows.clone().filter(|row| !file.deleted.contains(*row)).collect();
            if live.len() > 1 {
                file.deleted.insert(*dice.pick(&live));
                actions.push(json!({"add": world.action(&table, &table.files[at])}));
            } else {
                file.deleted.extend(rows);
            }
            world.commit(&table, version, &actions);
            let listing = world.query(&shared, At::Latest).await;
            if dice.one_in(2) {
                world.pipeline.resources.cache.sweep(0).await.unwrap();
            }
            let received = Received::of(&world, &table, &shared, listing).await;
            received.check(&table, &restriction, seed);
        }
        let again = Received::at(&world, &table, &shared, At::Version(0)).await;
        assert_eq!(again.rows(), first.rows(), "seed {seed}");
        n_deleted += first.rows().len() - restriction.shared_rows(&table.files).len();
    }
    assert!(n_deleted > 20, "{n_deleted}");
}
