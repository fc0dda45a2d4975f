//! Keeps the bytes of an Iceberg table's copies, and so their ids, for clients that renew URLs by id.
//!
//! The table's codec and other write properties have no versions. A change applies to a recipient's
//! queries that begin after the next commit.

use crate::continuity::Streams;
use crate::resolved::ResolvedTable;
use lakeport_proto::control::{ReaderRow, WriteProperties};
use lakeport_sharing_policy::{Rules, internal};
use lakeport_table_read::{At, Error, TableSnapshot, rewrites_files};
use lakeport_table_store::CatalogTable;
use lakeport_table_write::WriteSpec;

/// Number of property sets to keep. A running read survives one change fewer.
const KEPT_MAX: usize = 8;

/// The longest properties that are kept. Each entry of the cache repeats them.
const JSON_BYTES_MAX: usize = 8 << 10;

/// Notes the `current` properties, and returns those for a query that begins at version `first`.
fn choose(all: &mut Vec<WriteProperties>, current: &str, first: u64, latest: u64) -> String {
    if all.last().is_none_or(|last| last.json != current) {
        all.retain(|old| old.first_version <= latest);
        let first_version = if all.is_empty() { 0 } else { latest + 1 };
        all.push(WriteProperties { first_version, json: current.to_owned() });
        all.drain(..all.len().saturating_sub(KEPT_MAX));
    }
    all[all.partition_point(|one| one.first_version <= first).saturating_sub(1)].json.clone()
}

impl Streams {
    /// The table's rules, with the write properties that the same query had before.
    pub async fn rules_for_renewal(
        &self,
        table: &ResolvedTable,
        head: &TableSnapshot,
    ) -> Result<Rules, Error> {
        let mut rules = table.rules.clone();
        let renewal = table.renewal.filter(|_| rewrites_files(&rules) || head.is_for_rewrite());
        let Some(((reader, start), facts)) = renewal.zip(head.iceberg_facts()?) else {
            return Ok(rules);
        };
        let spec = WriteSpec::shared_copy(&head.metadata, &[], Some(facts));
        let current = serde_json::json!(spec.properties()).to_string();
        if current.len() > JSON_BYTES_MAX {
            return Ok(rules);
        }
        let versions = |found: CatalogTable<'_>| {
            let first = match start {
                At::Latest => head.version,
                At::Version(version) => version,
                At::Timestamp(time) => found.committed_by(time)?.unwrap_or(0),
            };
            Ok((first, rules.head.as_ref().map_or(found.latest(), |head| head.version)))
        };
        let (first, latest) = self.versions.in_catalog(&table.source, versions).await?;
        let edit = |row: &mut ReaderRow| choose(&mut row.write_properties, &current, first, latest);
        match self.reads.update_reader(table, reader.of_streams(), edit).await {
            Ok((_, json)) => {
                rules.arguments.write_properties = serde_json::from_str(&json).map_err(internal)?;
            }
            // A full store still serves reads.
            Err(error) => tracing::warn!(%error, "failed to record a table's write properties"),
        }
        Ok(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_applies_from_the_next_version() {
        let mut all = Vec::new();
        for (current, (first, latest), expected) in [
            ("a", (3, 3), "a"),
            ("b", (3, 3), "a"),
            ("c", (1, 3), "a"),
            ("c", (4, 4), "c"),
            ("d", (3, 9), "a"),
            ("d", (4, 10), "c"),
            ("d", (10, 10), "d"),
        ] {
            assert_eq!(choose(&mut all, current, first, latest), expected);
        }
    }
}
