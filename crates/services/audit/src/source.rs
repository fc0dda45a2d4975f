//! Which records are about a table.

use lakeport_admin_api::{AuditEvent, AuditRecord};
use lakeport_gateway::audit::Source;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::control::EntryKind;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The Iceberg tables in a folder whose IDs a filter carries to the other nodes.
const TABLES_IN_FOLDER_MAX: usize = 10_000;

/// Whether `inner` is `outer`, or lies below it.
fn is_within(inner: &str, outer: &str) -> bool {
    let rest = inner.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A source table that is searched for, or all those in a folder or namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SourceFilter {
    /// Matches whichever table had this name at the time.
    name: String,
    /// Matches these tables of the catalog under any name.
    pub ids: BTreeSet<String>,
    /// The folder of its files, which a volume may serve too.
    location: Option<String>,
    /// Whether it is a folder or a Delta table, which is the same under any name. An Iceberg table is not: a dropped one may
    /// have had its location.
    #[serde(default)]
    is_folder: bool,
    /// Whether it is a namespace that exists.
    #[serde(skip)]
    is_namespace: bool,
    /// The share ID, schema, name and RFC 3339 start of its present shared tables: records of earlier releases have no source.
    aliases: Vec<[String; 4]>,
}

impl SourceFilter {
    /// Parses a source, and looks it up in the catalog. `None` if the text names none.
    pub fn new(view: &ControlView, text: &str) -> Result<Option<Self>, ReadError> {
        let mut filter = Self { name: Source::normalised(text), ..Self::default() };
        if let Some(path) = filter.name.strip_prefix("s3://") {
            // Records of earlier releases have no location for an Iceberg table.
            let bucket = path.split('/').next().unwrap_or_default();
            if let Some(warehouse) = view.warehouse(bucket)? {
                let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
                let entries = view.entries_within(id, &filter.name, TABLES_IN_FOLDER_MAX)?;
                filter
                    .ids
                    .extend(entries.iter().filter_map(|row| Source::of_entry(bucket, row).id));
            }
            filter.location = Some(filter.name.clone());
            filter.is_folder = true;
            return Ok(Some(filter));
        }
        let parts = filter.name.split_once('/');
        let Some((warehouse, rest)) = parts.filter(|(first, _)| !first.contains(':')) else {
            return Ok(None);
        };
        if let Some(warehouse) = view.warehouse(warehouse)? {
            let (namespace, table) = rest.split_once('/').unwrap_or((rest, ""));
            let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
            let levels: Vec<String> = namespace.split('.').map(str::to_owned).collect();
            if table.is_empty() {
                filter.is_namespace = view.namespace(id, &levels)?.is_some();
            } else if let Some(entry) = view.entry(id, &levels, table)? {
                let source = Source::of_entry(&warehouse.name, &entry);
                filter.ids.extend(source.id);
                filter.location = source.location;
                filter.is_folder = entry.kind() == EntryKind::EntryDelta;
            }
        }
        Ok(Some(filter))
    }

    /// Whether it is a folder, or a table that is in the catalog now.
    pub fn has_location(&self) -> bool {
        self.location.is_some()
    }

    /// Whether it is a name that no table or namespace has now.
    pub fn is_unknown_table(&self) -> bool {
        self.location.is_none() && !self.is_namespace
    }

    /// Whether a shared table reads it.
    pub fn is(&self, source: &Source) -> bool {
        let located = source.location.as_ref().zip(self.location.as_ref());
        self.names(Some(&source.name), source.id.as_ref())
            || located.is_some_and(|(inner, outer)| is_within(inner, outer))
    }

    /// Whether a folder, `s3://BUCKET/PATH`, holds some of its files.
    pub fn overlaps(&self, folder: &str) -> bool {
        let own = self.location.as_deref();
        own.is_some_and(|own| is_within(own, folder) || is_within(folder, own))
    }

    /// Also matches the records without a source that name this shared table, from when it was added.
    pub fn add_alias(&mut self, share: Uuid, schema: &str, table: &str, added_ms: u64) {
        let share = share.to_string();
        let added = crate::times::print(added_ms);
        self.aliases.push([share, schema.to_owned(), table.to_owned(), added]);
    }

    /// The IDs of the tables that have its name in the changes of a record.
    pub fn ids_in(&self, record: &AuditRecord) -> Vec<String> {
        let changes = record.changes.iter();
        let sides = changes.flat_map(|change| change.before.iter().chain(&change.after));
        let named = sides.filter(|side| self.names(side.source.as_ref(), None));
        named.filter_map(|side| side.source_id.clone()).collect()
    }

    fn names(&self, name: Option<&String>, id: Option<&String>) -> bool {
        name.is_some_and(|name| is_within(name, &self.name) || self.holds(name))
            || id.is_some_and(|id| self.ids.contains(id))
    }

    fn holds(&self, location: &str) -> bool {
        self.location.as_ref().is_some_and(|own| is_within(location, own))
    }

    /// Whether the record is about this table itself, and not about a folder or a table that includes its files.
    pub(crate) fn is_source_of(&self, record: &AuditRecord) -> bool {
        self.names(record.source.as_ref(), record.source_id.as_ref())
            || (self.is_folder && record.location.as_ref().is_some_and(|at| self.holds(at)))
    }

    pub(crate) fn matches(&self, record: &AuditRecord) -> bool {
        let changes = record.changes.iter();
        let mut sides = changes.flat_map(|change| change.before.iter().chain(&change.after));
        self.is_source_of(record)
            || sides.any(|side| self.names(side.source.as_ref(), side.source_id.as_ref()))
            || self.has_file_of(record)
            || (record.source.is_none() && self.has_alias_of(record))
    }

    fn has_file_of(&self, record: &AuditRecord) -> bool {
        let (AuditEvent::Read, Some(path), Some(own)) =
            (&record.event, &record.path, &self.location)
        else {
            return false;
        };
        let path = percent_decode_str(path).decode_utf8_lossy();
        is_within(&format!("s3:/{path}"), own)
    }

    fn has_alias_of(&self, record: &AuditRecord) -> bool {
        let named = [&record.share_id, &record.schema, &record.table].map(Option::as_ref);
        self.aliases.iter().any(|[share, schema, table, added]| {
            named == [Some(share), Some(schema), Some(table)] && record.time >= *added
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders() -> SourceFilter {
        SourceFilter {
            name: "lake/ns/orders".to_owned(),
            ids: ["1".to_owned()].into(),
            location: Some("s3://lake/a b".to_owned()),
            ..SourceFilter::default()
        }
    }

    #[test]
    fn a_table_matches_by_its_name_its_id_or_its_files() {
        for (source, id, path, expected) in [
            ("lake/ns/orders", "2", "/x", true),
            ("lake/ns/renamed", "1", "/x", true),
            ("lake/ns/orders2", "2", "/x", false),
            ("s3://lake", "", "/lake/a%20b/data/1.parquet", true),
            ("s3://lake", "", "/lake/a%20bc/1.parquet", false),
        ] {
            let record = AuditRecord {
                event: AuditEvent::Read,
                source: Some(source.to_owned()),
                source_id: Some(id.to_owned()),
                path: Some(path.to_owned()),
                ..AuditRecord::default()
            };
            assert_eq!(orders().matches(&record), expected, "{source} {path}");
        }
    }

    #[test]
    fn a_record_without_a_source_matches_a_shared_table_that_existed_then() {
        let mut filter = orders();
        filter.add_alias(Uuid::nil(), "s", "t", 1_000);
        for (time_ms, expected) in [(999, false), (1_000, true)] {
            let record = AuditRecord {
                time: crate::times::print(time_ms),
                share_id: Some(Uuid::nil().to_string()),
                schema: Some("s".to_owned()),
                table: Some("t".to_owned()),
                ..AuditRecord::default()
            };
            assert_eq!(filter.matches(&record), expected);
        }
    }
}
