//! Plans the versions of a Delta table whose schema has changed, and verifies them against the schema binding.

use crate::plan::Plan;
use lakeport_sharing_policy::{Rules, binding, internal};
use lakeport_table_read::{At, Changed, ChangesOf, Commits, Error, TableReader, TableSnapshot};
use quick_cache::sync::Cache;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// Commits that are checked in one step of [`VerifiedSchemas::verify`].
const COMMITS_AT_ONCE: u64 = 100;

/// Tables whose checked versions are remembered.
const TABLES_REMEMBERED: usize = 16_384;

/// Bytes of all schemas of a range of commits, whose plans take about three times as much.
const SCHEMA_BYTES_MAX: usize = 32 << 20;

/// Without column mapping, a Delta column that was dropped and added again looks like the old one. Only the versions in
/// between tell, so they are checked once on each node.
pub(crate) struct VerifiedSchemas {
    /// The first and last version of an unbroken range around the bound one.
    verified: Cache<blake3::Hash, (u64, u64)>,
}

impl VerifiedSchemas {
    pub(crate) fn new() -> Self {
        Self { verified: Cache::new(TABLES_REMEMBERED) }
    }

    /// Checks the versions between the bound one and a plan's, as far as the log still has them.
    pub(crate) async fn verify(
        &self,
        reader: &Arc<TableReader>,
        source: &TableSnapshot,
        plan: &Plan,
        options: &Rules,
    ) -> Result<(), Error> {
        if !plan.is_plain && plan.iceberg.is_none() && plan.check_partition_filter().is_err() {
            return Err(Error::InvalidView {
                what: format!(
                    "the table is closed to recipients at version {}: it is not partitioned by the columns of its \
                     partition filter there. Its provider can replace that with `--row-filter` in `lakeport table share \
                     update ALIAS/SHARE --table SCHEMA/TABLE`",
                    plan.version
                ),
            });
        }
        let Some(bound) = binding::version_to_verify_from(plan, options)? else {
            return Ok(());
        };
        let overwrites = source.log()?.overwrites();
        let key = format!("{}\0{}\0{overwrites}", source.table, options.schema_binding);
        let key = blake3::hash(key.as_bytes());
        let client = Uuid::from_slice(&key.as_bytes()[..16]).map_err(internal)?;
        let (mut first, mut last) = self.verified.get(&key).unwrap_or((bound, bound));
        if plan.version < first {
            // A log that was restored may end before the bound version.
            let latest = reader.open(&source.table, At::Latest).await?.version.max(plan.version);
            if latest < first {
                (first, last) = (latest, latest);
                self.verified.insert(key, (first, last));
            }
        }
        while plan.version < first || last < plan.version {
            let is_later = last < plan.version;
            let (start, end) = if is_later {
                (last, plan.version.min(last + COMMITS_AT_ONCE))
            } else {
                (plan.version.max(first.saturating_sub(COMMITS_AT_ONCE)), first)
            };
            let commits = reader.commits_for(&source.table, start..=end, ChangesOf::Files, client);
            match commits.await {
                Ok(commits) => {
                    Plan::of_delta(start, &commits.first.metadata, options)?;
                    plans_of(reader, &commits, client, options).await?;
                    (first, last) = (first.min(start), last.max(end));
                }
                Err(Error::CleanedUp { earliest, .. }) if is_later => last = earliest.max(last + 1),
                Err(Error::CleanedUp { .. }) => first = start,
                Err(error) => return Err(error),
            }
            self.verified.insert(key, (first, last));
        }
        Ok(())
    }
}

/// The plans of the commits of a Delta table, after the first, that replaced its metadata.
pub(crate) async fn plans_of(
    reader: &Arc<TableReader>,
    commits: &Arc<Commits>,
    client: Uuid,
    options: &Rules,
) -> Result<BTreeMap<u64, Arc<Plan>>, Error> {
    let Some(mut states) = reader.states_for(commits, client).await? else {
        return Ok(BTreeMap::new());
    };
    let mut plans = Vec::new();
    let mut schema_bytes = 0;
    // Read to the end also past a closed version: the kernel logs a cancelled read as an error.
    while let Some(change) = states.next().await.transpose()? {
        if let Changed::Metadata(metadata) = change.what {
            let start = commits.first.version;
            let end = change.version;
            schema_bytes += metadata.schema_string.len();
            if schema_bytes > SCHEMA_BYTES_MAX {
                return Err(Error::TooManyVersions { start, end });
            }
            plans.push(Plan::of_delta(end, &metadata, options).map(|plan| (end, Arc::new(plan))));
        }
    }
    plans.into_iter().collect()
}
