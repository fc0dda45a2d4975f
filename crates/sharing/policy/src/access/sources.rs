//! The names that tables have in a shared namespace or prefix, and its exclusions.

use lakeport_metadata::control::{
    ControlView, ReadError, SchemaSource, TABLE_KINDS, TableSource, fold_name,
    limits::TABLES_PER_SHARE_MAX,
};
use lakeport_proto::control::EntryRow;
use uuid::Uuid;

/// Tables or folders of one source: twice what a share can hold, to leave room for exclusions.
pub const CANDIDATES_MAX: usize = 2 * TABLES_PER_SHARE_MAX as usize;

/// Whether a source is a prefix, which has only Delta tables. A namespace has both formats.
pub fn is_delta(source: &SchemaSource) -> bool {
    source.namespace.is_empty()
}

pub fn folder_url(bucket: &str, prefix: &str) -> String {
    match prefix {
        "" => format!("s3://{bucket}"),
        prefix => format!("s3://{bucket}/{prefix}"),
    }
}

/// `s3://BUCKET/PREFIX` or `WAREHOUSE/NAMESPACE`.
pub fn source_location(source: &SchemaSource) -> String {
    if is_delta(source) {
        folder_url(&source.bucket, &source.prefix)
    } else {
        format!("{}/{}", source.bucket, source.namespace.join("."))
    }
}

/// What the keys under a prefix begin with.
pub fn key_prefix(source: &SchemaSource) -> String {
    match source.prefix.as_str() {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    }
}

/// Whether a table is in a source, or could be renamed, copied or registered into it.
pub fn is_in_reach(source: &SchemaSource, table: &TableSource) -> bool {
    if is_delta(source) {
        table.is_delta() && table.bucket() == source.bucket
    } else {
        table.is_delta() || table.bucket() == source.bucket
    }
}

/// Whether the sharer of a namespace was allowed to read the bucket of one of its tables.
pub fn covers_bucket(source: &SchemaSource, table: &TableSource) -> bool {
    source.other_buckets || table.bucket() == source.bucket
}

/// The name in a source that a table's row records. A table of the catalog may have been renamed since.
pub fn recorded_name<'a>(source: &SchemaSource, table: &'a TableSource) -> Option<&'a str> {
    if !is_delta(source) {
        let name = table.catalog_name()?;
        let is_inside = name.warehouse == source.bucket && name.namespace == source.namespace;
        return is_inside.then_some(name.table);
    }
    match table {
        TableSource::Delta { bucket, location, .. } if *bucket == source.bucket => location
            .strip_prefix(&key_prefix(source))
            .filter(|name| !name.is_empty() && !name.contains('/')),
        _ => None,
    }
}

/// A table with the name that it has now; `None` if it was dropped from the catalog.
pub fn current(view: &ControlView, table: &TableSource) -> Result<Option<TableSource>, ReadError> {
    let mut renamed = table.clone();
    let (namespace, name) = match &mut renamed {
        TableSource::Delta { entry: None, .. } => return Ok(Some(renamed)),
        TableSource::Delta { entry: Some(entry), .. } => (&mut entry.namespace, &mut entry.table),
        TableSource::Uniform(source) => (&mut source.namespace, &mut source.table),
    };
    let Some((_, entry)) = view.entry_behind(table)? else {
        return Ok(None);
    };
    (*namespace, *name) = (entry.levels, entry.name);
    Ok(Some(renamed))
}

/// The name that a table has in a source, if it is there. A Delta table can be in a prefix and in a namespace, however it is shared.
pub fn name_in(
    view: &ControlView,
    source: &SchemaSource,
    table: &TableSource,
) -> Result<Option<String>, ReadError> {
    if is_delta(source) {
        return Ok(recorded_name(source, table).map(str::to_owned));
    }
    let found = view.entry_behind(table)?.filter(|(warehouse, entry)| {
        warehouse.name == source.bucket && entry.levels == source.namespace
    });
    Ok(found.map(|(_, entry)| entry.name))
}

/// The tables of either format in a namespace, up to one more than [`CANDIDATES_MAX`]. A prefix has none.
pub fn entries(view: &ControlView, source: &SchemaSource) -> Result<Vec<EntryRow>, ReadError> {
    let Some(warehouse) = view.warehouse(&source.bucket)?.filter(|_| !is_delta(source)) else {
        return Ok(Vec::new());
    };
    let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
    view.entries_of_kinds(id, &source.namespace, &TABLE_KINDS, None, CANDIDATES_MAX + 1)
}

/// The sources of a share, with the names of their schemas.
pub fn of_share(view: &ControlView, share: Uuid) -> Result<Vec<(String, SchemaSource)>, ReadError> {
    let schemas = view.schemas(share, None, usize::MAX)?.into_iter();
    Ok(schemas.filter_map(|schema| Some((schema.name, schema.source?))).collect())
}

/// The exclusions without wildcards, folded.
pub fn excluded_names(source: &SchemaSource) -> impl Iterator<Item = String> {
    source
        .exclude
        .iter()
        .filter(|pattern| !pattern.contains(['*', '?']))
        .map(|name| fold_name(name))
}

pub fn is_excluded(source: &SchemaSource, name: &str) -> bool {
    let name = folded_chars(name.trim());
    source.exclude.iter().any(|pattern| is_match(&folded_chars(pattern), &name))
}

/// Whether a whole name matches a pattern with `*` and `?`, in any case.
pub fn matches_wildcards(pattern: &str, name: &str) -> bool {
    is_match(&folded_chars(pattern), &folded_chars(name))
}

fn folded_chars(text: &str) -> Vec<char> {
    fold_name(text).chars().collect()
}

/// Matches `*` and `?`, backtracking only to the last `*`.
fn is_match(pattern: &[char], name: &[char]) -> bool {
    let mut p = 0;
    let mut n = 0;
    let mut retry = None;
    while n < name.len() {
        match (pattern.get(p), retry) {
            (Some('*'), _) => {
                p += 1;
                retry = Some((p, n));
            }
            (Some(&c), _) if c == '?' || c == name[n] => (p, n) = (p + 1, n + 1),
            (_, Some((after_star, from))) => {
                (p, n) = (after_star, from + 1);
                retry = Some((p, n));
            }
            (_, None) => return false,
        }
    }
    pattern[p..].iter().all(|&c| c == '*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusions() {
        for (pattern, name, expected) in [
            ("tmp_*", "TMP_orders", true),
            ("tmp_*", "tmp_", true),
            ("tmp_*", "my_tmp_orders", false),
            ("*_v?", "a_v_b_v2", true),
            ("*_v?", "a_v", false),
            ("a*b*c", "abxbxc", true),
            ("orders", "orders2", false),
            ("[a]", "[a]", true),
            ("grö?e", "GRÖßE", true),
        ] {
            let source =
                SchemaSource { exclude: vec![pattern.to_owned()], ..SchemaSource::default() };
            assert_eq!(is_excluded(&source, name), expected, "{pattern} {name}");
        }
    }
}
