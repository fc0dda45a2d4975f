//! What a share remembers of tables, so that a restriction outlives renames and replacements.
//!
//! A *known table* is a table's schema binding, which contains the id in its metadata, or else that id alone.

use crate::access::sources::{is_delta, is_in_reach, name_in, source_location};
use lakeport_metadata::control::{
    ControlView, IcebergSource, Lineage, ReadError, Restrictions, SchemaSource, SharedTable,
    TABLE_KINDS, TableOptions, TableSource, fold_name, limits::SCHEMA_SOURCE_BYTES_MAX,
};
use lakeport_proto::control::EntryRow;
use lakeport_restrictions::bound_table;
use prost::Message;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Earlier names of one table. Each is looked up in every round of discovery.
const NAMES_MAX: usize = 16;
/// Bytes of the relatives of one table, whose row is decoded for every request.
const RELATIVES_BYTES_MAX: usize = 20 * 1024;
/// Bytes of a source that are left for its skipped tables.
const SKIPPED_RESERVE: usize = 40 * 1024;

pub(crate) fn id_of(known: &str) -> String {
    bound_table(known).unwrap_or_else(|| known.to_owned())
}

pub fn id_of_entry(entry: &EntryRow) -> String {
    Uuid::from_slice(&entry.uuid).unwrap_or_default().to_string()
}

/// The schema bindings among known tables, by their ids.
pub fn bindings(known: &[String]) -> BTreeMap<String, String> {
    let bound = |one: &String| Some((bound_table(one)?, one.clone()));
    known.iter().filter_map(bound).collect()
}

/// Adds known tables. A binding replaces what was known of its table, and an id alone never does.
pub fn remember(known: &mut Vec<String>, mut new: Vec<String>) {
    let bound: BTreeSet<String> = new.iter().filter_map(|one| bound_table(one)).collect();
    known.retain(|one| !bound.contains(&id_of(one)));
    let mut ids: BTreeSet<String> = known.iter().map(|one| id_of(one)).collect();
    new.retain(|one| !one.is_empty() && !bound.contains(one) && ids.insert(id_of(one)));
    known.extend(new);
}

/// What is kept of a known table, if anything.
type Shorten<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Forgets until the rest fits, the oldest first: tables that no longer exist, then bindings, and only then other tables.
fn trim(known: &mut Vec<String>, bytes_max: usize, exists: impl Fn(&str) -> bool) {
    let size = |one: &String| one.len() + 5;
    let mut bytes: usize = known.iter().map(size).sum();
    let steps: [Shorten<'_>; 3] =
        [&|one| exists(&id_of(one)).then(|| one.to_owned()), &|one| Some(id_of(one)), &|_| None];
    for shorten in steps {
        known.retain_mut(|one| {
            if bytes <= bytes_max {
                return true;
            }
            let shorter = shorten(one);
            bytes = bytes - size(one) + shorter.as_ref().map_or(0, size);
            *one = shorter.unwrap_or_default();
            !one.is_empty()
        });
    }
}

/// The table of a warehouse whose entry has this UUID. That is the id in the metadata only of an Iceberg table.
pub fn entry_of(
    view: &ControlView,
    warehouse: &str,
    id: &str,
) -> Result<Option<EntryRow>, ReadError> {
    let (Ok(uuid), Some(warehouse)) = (Uuid::parse_str(id), view.warehouse(warehouse)?) else {
        return Ok(None);
    };
    let warehouse = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
    Ok(view.entry_by_uuid(warehouse, uuid)?.filter(|entry| TABLE_KINDS.contains(&entry.kind())))
}

/// The warehouse in which the ids of a table and its relatives are looked up.
pub(crate) fn warehouse_of(table: &TableSource) -> &str {
    table.catalog_name().map_or(table.bucket(), |name| name.warehouse)
}

/// Whichever Iceberg table has this name.
pub fn named(warehouse: &str, namespace: &[String], table: &str) -> IcebergSource {
    IcebergSource {
        warehouse: warehouse.to_owned(),
        namespace: namespace.to_vec(),
        table: table.to_owned(),
        uuid: None,
        leave_out_columns: false,
        shared_revision: u64::MAX,
    }
}

/// Gives a source these bindings of its former tables, as far as its row has room.
pub fn set_former(view: &ControlView, source: &mut SchemaSource, mut former: Vec<String>) {
    source.former.clear();
    let room = SCHEMA_SOURCE_BYTES_MAX.saturating_sub(source.encoded_len() + SKIPPED_RESERVE);
    let exists = |id: &str| !matches!(entry_of(view, &source.bucket, id), Ok(None));
    trim(&mut former, room, exists);
    source.former = former;
}

/// The id in the metadata of the table behind a shared one, as far as its row has it.
pub fn own_id(table: &SharedTable) -> Option<String> {
    known_id(&table.source, &table.options)
}

/// Returns [`own_id`] for a table that has no row yet.
pub fn known_id(source: &TableSource, options: &TableOptions) -> Option<String> {
    if let TableSource::Uniform(source) = source {
        return source.uuid.map(|uuid| uuid.to_string());
    }
    let followed = options.lineage.as_ref().map(|l| l.table_id.clone());
    let followed = followed.filter(|id| !id.is_empty());
    followed.or_else(|| bound_table(&options.schema_binding))
}

/// The ids of a table, and of the other tables that have had one of its names. A Delta table of the catalog has that of its entry too.
pub fn ids(table: &SharedTable) -> Vec<String> {
    let relatives = table.options.lineage.iter().flat_map(|lineage| &lineage.relatives);
    let entry = table.source.delta_entry().map(|entry| entry.uuid.to_string());
    relatives.map(|one| id_of(one)).chain(own_id(table)).chain(entry).collect()
}

/// Whether two rows are about the same Iceberg table or Delta folder, however that is shared.
pub fn is_same_table(a: &TableSource, b: &TableSource) -> bool {
    match (a, b) {
        (TableSource::Uniform(a), TableSource::Uniform(b)) if a.uuid.is_some() => {
            (&a.warehouse, a.uuid) == (&b.warehouse, b.uuid)
        }
        (TableSource::Delta { .. }, TableSource::Delta { .. }) => a.folder() == b.folder(),
        _ => a == b,
    }
}

/// A table that leaves a source as a known table, if anything of it was withheld.
pub fn to_remember(table: &SharedTable) -> Option<String> {
    if table.options.view.is_some() {
        return None;
    }
    if !table.options.schema_binding.is_empty() {
        return Some(table.options.schema_binding.clone());
    }
    let is_restricted = table.discovered
        && Restrictions::of(&table.options)
            .with_history(table.history, table.start_version)
            .is_restricted();
    own_id(table).filter(|_| is_restricted)
}

/// Returns the name and id that a source remembers of a table that leaves it, if recipients may hold its version numbers.
/// Otherwise the result is empty.
pub fn name_holder(table: &SharedTable) -> String {
    let id = own_id(table).filter(|_| table.history);
    id.map_or_else(String::new, |id| serde_json::json!([fold_name(&table.name), id]).to_string())
}

/// Whether another table of a source has been shared under a name.
pub fn had_other_holder(former: &[String], name: &str, id: &str) -> bool {
    let name = fold_name(name);
    // Releases up to 0.3.0 wrote a Delta table's name as it was spelled, and a version after the id.
    let mut holders = former.iter().filter_map(|one| serde_json::from_str(one).ok());
    holders.any(|holder: Vec<Value>| {
       matches!(&holder[..], [Value::String(own), Value::String(other), ..] if fold_name(own) == name && other != id)
    })
}

/// The lineage of a table with the names that it was shared under and has now, and with further relatives.
pub fn extended(
    view: &ControlView,
    table: &SharedTable,
    relatives: Vec<String>,
) -> Result<Lineage, ReadError> {
    let mut lineage = table.options.lineage.clone().unwrap_or_default();
    let now = view.entry_behind(&table.source)?;
    let now = now.map(|(warehouse, entry)| named(&warehouse.name, &entry.levels, &entry.name));
    let shared_as = table.source.catalog_name().map(|name| name.to_string());
    for name in shared_as.into_iter().chain(now.map(|name| name.to_string())) {
        if !lineage.names.contains(&name) {
            // The first one stays: it is the name that the owner restricted.
            if lineage.names.len() >= NAMES_MAX {
                lineage.names.remove(1);
            }
            lineage.names.push(name);
        }
    }
    remember(&mut lineage.relatives, relatives);
    let exists = |id: &str| !matches!(entry_of(view, warehouse_of(&table.source), id), Ok(None));
    trim(&mut lineage.relatives, RELATIVES_BYTES_MAX, exists);
    Ok(lineage)
}

/// The lineage for a table that takes the place of this one in its share.
pub fn inherited(view: &ControlView, table: &SharedTable) -> Result<Lineage, ReadError> {
    let own = [Some(table.options.schema_binding.clone()), own_id(table)];
    let lineage = extended(view, table, own.into_iter().flatten().collect())?;
    Ok(Lineage { names: lineage.names, relatives: lineage.relatives, ..Lineage::default() })
}

/// Whether the restriction of a table keeps its source from being discovered. A view is an object of its own, so it does
/// that only if it has replaced such a table in the share.
pub fn restricts_discovery(table: &SharedTable) -> bool {
    let TableOptions { view, lineage, .. } = &table.options;
    table.is_declared() && (view.is_none() || lineage.iter().any(|own| !own.names.is_empty()))
}

/// Whether a table has a restriction of its own that the tables of a source within its reach don't get.
pub fn withholds_more(table: &SharedTable, source: &SchemaSource) -> bool {
    restricts_discovery(table)
        && is_in_reach(source, &table.source)
        && Restrictions::of_source(source).bypasses(&table.restrictions())
}

/// The names in a source that a table has or had.
pub fn own_names(
    view: &ControlView,
    source: &SchemaSource,
    table: &SharedTable,
) -> Result<Vec<String>, ReadError> {
    if is_delta(source) {
        return Ok(Vec::from_iter(name_in(view, source, &table.source)?));
    }
    let all = extended(view, table, Vec::new())?.names;
    let namespace = source_location(source);
    let in_source =
        |name: &String| Some(name.strip_prefix(&namespace)?.strip_prefix('/')?.to_owned());
    Ok(all.iter().filter_map(in_source).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(id: &str, version: u64) -> String {
        format!(r#"{{"format":1,"table":"{id}","version":{version},"columns":{{}}}}"#)
    }

    #[test]
    fn an_id_never_replaces_a_binding() {
        let mut known = vec![binding("a", 1), "b".to_owned()];
        let new = ["a", "c", &binding("c", 1), "", &binding("b", 2), "d"];
        remember(&mut known, new.map(str::to_owned).into());
        let expected = [binding("a", 1), binding("c", 1), binding("b", 2), "d".into()];
        assert_eq!(known, expected);
    }

    #[test]
    fn tables_that_are_gone_are_forgotten_first() {
        let kept = |bytes_max| {
            let mut known = ["a", "b", "c", "d"].map(str::to_owned).to_vec();
            trim(&mut known, bytes_max, |id| id != "c");
            known.concat()
        };
        assert_eq!([24, 18, 12, 0].map(kept), ["abcd", "abd", "bd", ""]);
    }

    #[test]
    fn a_large_binding_displaces_no_table() {
        let mut known = vec!["a".to_owned(), binding("b", 1)];
        trim(&mut known, 12, |_| true);
        assert_eq!(known, ["a", "b"]);
    }
}
