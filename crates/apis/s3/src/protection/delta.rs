//! The files that the latest version of a shared Delta table with delete protection needs.
//!
//! A key outside protected tables costs a lookup in memory. For a key inside, the table's log decides, and if that can't be
//! read the object stays.

use super::Protected;
use futures::TryStreamExt;
use lakeport_diagnostics::Code;
use lakeport_metadata::control::{ControlView, ReadError, TableSource};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_table_read::low_level::NeededFiles;
use lakeport_table_read::{Error as TableError, TableReader, TableRef};
use lakeport_types::{ErrorClass, HasClass};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::collections::HashMap;
use std::sync::Arc;

/// Tables whose needed files are cached, with eight bytes for each file.
const CACHED_TABLES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{share}.{schema}.{table}")]
pub struct SharedAs {
    share: String,
    schema: String,
    table: String,
}

impl SharedAs {
    pub(crate) fn code(&self) -> Code<'_> {
        let Self { share, schema, table } = self;
        Code::DeleteProtected { share, schema, table }
    }
}

/// The protected tables at one revision of the shares, by bucket and folder.
#[derive(Default)]
struct Tables {
    revision: u64,
    /// The first shared table with delete protection in each folder.
    buckets: HashMap<String, HashMap<String, SharedAs>>,
}

impl Tables {
    fn read(view: &ControlView) -> Result<Self, ReadError> {
        let mut buckets: HashMap<String, HashMap<String, SharedAs>> = HashMap::new();
        view.for_each_shared_table(|share, table| {
            let TableSource::Delta { bucket, location, .. } = &table.source else {
                return;
            };
            if table.options.delete_protection {
                let folders = buckets.entry(bucket.clone()).or_default();
                folders.entry(location.clone()).or_insert_with(|| SharedAs {
                    share: share.name.clone(),
                    schema: table.schema.clone(),
                    table: table.name.clone(),
                });
            }
        })?;
        let revision = view.shares_revision();
        Ok(Self { revision, buckets })
    }

    /// The folders of the protected tables that may need an object. Tables can be nested.
    fn around<'a>(&'a self, bucket: &str, key: &str) -> Vec<(&'a str, &'a SharedAs)> {
        let Some(folders) = self.buckets.get(bucket) else {
            return Vec::new();
        };
        let parents = key.match_indices('/').map(|(at, _)| &key[..at]);
        let tables =
            [""].into_iter().chain(parents).filter_map(|folder| folders.get_key_value(folder));
        tables
            .filter(|(folder, _)| NeededFiles::may_include(&TableRef::new(bucket, folder), key))
            .map(|(folder, name)| (folder.as_str(), name))
            .collect()
    }
}

/// The folders in which a key would be a data file of a Delta table: its own, and those above its partition folders.
fn possible_tables(key: &str) -> impl Iterator<Item = &str> {
    fn parent(path: &str) -> &str {
        path.rsplit_once('/').map_or("", |(parent, _)| parent)
    }
    let is_partition =
        |folder: &str| folder.rsplit('/').next().is_some_and(|name| name.contains('='));
    let own = key.ends_with(".parquet").then(|| parent(key));
    std::iter::successors(own, move |folder| is_partition(folder).then(|| parent(folder)))
}

type Cached = Arc<tokio::sync::Mutex<Option<Arc<NeededFiles>>>>;

pub(super) struct DeltaTables {
    metadata: Arc<dyn MetadataClient>,
    reader: Arc<TableReader>,
    tables: Mutex<Option<Arc<Tables>>>,
    needed: Cache<TableRef, Cached>,
}

impl DeltaTables {
    pub(super) fn new(metadata: Arc<dyn MetadataClient>, reader: Arc<TableReader>) -> Self {
        Self { metadata, reader, tables: Mutex::default(), needed: Cache::new(CACHED_TABLES) }
    }

    /// Whether a key is in the folder of a protected table, which may or may not need it.
    pub(super) async fn covers(&self, bucket: &str, key: &str) -> Result<bool, Protected> {
        let tables = self.tables(Freshness::Confirmed).await?;
        Ok(!tables.around(bucket, key).is_empty())
    }

    /// Checks the current objects of some keys. The results are in the same order.
    pub(super) async fn check_keys(
        &self,
        bucket: &str,
        keys: &[&str],
    ) -> Vec<Result<(), Protected>> {
        let mut tables = self.tables(Freshness::Confirmed).await;
        // A refusal rests on current state, so that turning the protection off takes effect at once.
        let is_covered =
            |tables: &Arc<Tables>| keys.iter().any(|key| !tables.around(bucket, key).is_empty());
        if tables.as_ref().is_ok_and(is_covered) {
            tables = self.tables(Freshness::Linearizable).await;
        }
        let tables = match tables {
            Ok(tables) => tables,
            Err(error) => return vec![Err(error); keys.len()],
        };
        let mut by_table: HashMap<&str, (&SharedAs, Vec<usize>)> = HashMap::new();
        for (at, key) in keys.iter().enumerate() {
            for (folder, name) in tables.around(bucket, key) {
                by_table.entry(folder).or_insert((name, Vec::new())).1.push(at);
            }
        }
        let mut results = vec![Ok(()); keys.len()];
        for (folder, (name, positions)) in by_table {
            let inside: Vec<&str> = positions.iter().map(|at| keys[*at]).collect();
            let needed = self.needed(TableRef::new(bucket, folder), &inside).await;
            for at in positions {
                results[at] = Err(match &needed {
                    Ok(needed) if needed.contains(keys[at]) => Protected::Needed(name.clone()),
                    Ok(_) | Err(TableError::NotATable { .. }) => continue,
                    Err(error) => match error.class() {
                        ErrorClass::Unavailable | ErrorClass::Throttled => Protected::Unavailable,
                        _ => Protected::Unreadable(name.clone(), error.to_string()),
                    },
                });
            }
        }
        results
    }

    /// Returns for each key the Delta table, shared or not, whose data file it is by its name and place.
    ///
    /// The log's content is not consulted, since a commit that names the file may still be on its way to any node.
    pub(super) async fn tables_of_data(
        &self,
        bucket: &str,
        keys: &[&str],
    ) -> Result<Vec<Option<TableRef>>, Protected> {
        let mut has_log: HashMap<&str, bool> = HashMap::new();
        let mut tables = vec![None; keys.len()];
        for (key, found) in keys.iter().zip(&mut tables) {
            for folder in possible_tables(key) {
                let table = TableRef::new(bucket, folder);
                if !has_log.contains_key(folder) {
                    let first = self.reader.log_entries(&table, 0).try_next().await;
                    has_log.insert(folder, first.map_err(|_| Protected::Unavailable)?.is_some());
                }
                if has_log[folder] {
                    *found = Some(table);
                    break;
                }
            }
        }
        Ok(tables)
    }

    async fn tables(&self, freshness: Freshness) -> Result<Arc<Tables>, Protected> {
        let view = self.metadata.control(freshness).await;
        let view = view.map_err(|_| Protected::Unavailable)?;
        let mut known = self.tables.lock();
        if let Some(known) = known.as_ref().filter(|known| known.revision >= view.shares_revision())
        {
            return Ok(Arc::clone(known));
        }
        let tables = Tables::read(&view).map_err(|error| {
            tracing::error!(%error, "failed to read which tables have delete protection");
            Protected::Unavailable
        })?;
        Ok(Arc::clone(known.insert(Arc::new(tables))))
    }

    /// Requests for one table wait for each other, so that a VACUUM with many threads reads the log once.
    async fn needed(&self, table: TableRef, keys: &[&str]) -> Result<Arc<NeededFiles>, TableError> {
        let cached = self.needed.get(&table).unwrap_or_else(|| {
            let cached = Cached::default();
            self.needed.insert(table.clone(), Arc::clone(&cached));
            cached
        });
        let mut known = cached.lock().await;
        let needed = self.reader.needed_files(&table, known.clone(), keys).await?;
        *known = Some(Arc::clone(&needed));
        Ok(needed)
    }
}
