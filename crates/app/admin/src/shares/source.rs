//! The source of a schema: a namespace or prefix whose tables are all shared.

use super::terms::{Terms, folder_url, parse_folder, refuse_empty};
use crate::error::AdminError;
use lakeport_admin_api::{NamespaceRef, SourceView, TableOptionsView};
use lakeport_metadata::control::{ControlView, SchemaSource, TableSource, fold_name};
use uuid::Uuid;

/// Exclusions of one source. Each discovered name is compared with all of them.
const PATTERNS_MAX: usize = 500;
/// Bytes of one.
const PATTERN_BYTES_MAX: usize = 255;

pub(crate) fn is_delta(source: &SchemaSource) -> bool {
    source.namespace.is_empty()
}

/// Parses a source, without looking it up.
pub(crate) fn parse(given: &SourceView) -> Result<SchemaSource, AdminError> {
    let mut source = match (&given.delta, &given.iceberg) {
        (Some(url), None) => {
            let (bucket, prefix) = parse_folder(url)?;
            SchemaSource {
                bucket: bucket.to_owned(),
                prefix: prefix.to_owned(),
                ..SchemaSource::default()
            }
        }
        (None, Some(namespace)) => SchemaSource {
            bucket: namespace.warehouse.clone(),
            namespace: namespace.namespace.split('.').map(str::to_owned).collect(),
            ..SchemaSource::default()
        },
        _ => {
            return Err(AdminError::invalid("a source needs exactly one of `delta` and `iceberg`"));
        }
    };
    refuse_empty(&given.options)?;
    change_options(&mut source, &given.options)?;
    exclude(&mut source, &given.exclude)?;
    Ok(source)
}

pub(crate) fn change_options(
    source: &mut SchemaSource,
    change: &TableOptionsView,
) -> Result<(), AdminError> {
    if change
        .start_version
        .is_some_and(|start| start != lakeport_admin_api::StartVersion::Number(0))
    {
        let message =
            "a start version applies to a single table, not to a whole namespace or prefix";
        return Err(AdminError::invalid(message)
            .with_remedy("set it for each table, with --table SCHEMA/TABLE"));
    }
    let terms = Terms::of_source(source).changed(change, is_delta(source))?;
    (source.history, source.options) = (terms.history, Some(terms.options));
    Ok(())
}

pub(crate) fn exclude(source: &mut SchemaSource, patterns: &[String]) -> Result<(), AdminError> {
    let namespace = source.namespace.join(".");
    for pattern in patterns.iter().map(|pattern| pattern.trim()) {
        if pattern.is_empty() || pattern.len() > PATTERN_BYTES_MAX {
            let message = format!("an exclusion must have 1 to {PATTERN_BYTES_MAX} bytes");
            return Err(AdminError::invalid(message));
        }
        let is_qualified = match is_delta(source) {
            true => pattern.contains('/'),
            false => {
                pattern.strip_prefix(&namespace).is_some_and(|rest| rest.starts_with(['.', '/']))
            }
        };
        if is_qualified {
            let message = format!(
                "exclusion '{pattern}' can't match: it is compared with a table's name alone"
            );
            return Err(AdminError::invalid(message)
                .with_remedy("write it without its folder or namespace"));
        }
        source.exclude.push(pattern.to_owned());
    }
    source.exclude.sort();
    source.exclude.dedup();
    if source.exclude.len() > PATTERNS_MAX {
        let message = format!("a source can have at most {PATTERNS_MAX} exclusions");
        return Err(
            AdminError::invalid(message).with_remedy("combine them with the wildcards * and ?")
        );
    }
    Ok(())
}

/// Binds a source to the bucket that has its name now. A namespace must exist; a prefix may be empty.
pub(crate) fn bind(view: &ControlView, source: &mut SchemaSource) -> Result<(), AdminError> {
    let name = &source.bucket;
    if !is_delta(source) {
        let warehouse = view.warehouse(name)?;
        let warehouse =
            warehouse.ok_or_else(|| AdminError::no_such("NoSuchWarehouse", "warehouse", name))?;
        let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
        if view.namespace(id, &source.namespace)?.is_none() {
            return Err(AdminError::no_such(
                "NoSuchNamespace",
                "namespace",
                &source_location(source),
            ));
        }
    }
    let bucket = view.bucket(name)?;
    source.bucket_id =
        bucket.ok_or_else(|| AdminError::no_such("NoSuchBucket", "bucket", name))?.id.0;
    Ok(())
}

/// Without what the share's rule has added.
pub(crate) fn own(source: &SchemaSource) -> SchemaSource {
    SchemaSource { options: Some(Terms::of_source(source).own().options), ..source.clone() }
}

pub(crate) fn view_of(source: &SchemaSource) -> SourceView {
    SourceView {
        delta: is_delta(source).then(|| source_location(source)),
        iceberg: (!is_delta(source)).then(|| NamespaceRef {
            warehouse: source.bucket.clone(),
            namespace: source.namespace.join("."),
        }),
        exclude: source.exclude.clone(),
        options: Terms::of_source(source).view(),
    }
}

/// `s3://BUCKET/PREFIX` or `WAREHOUSE/NAMESPACE`.
pub(crate) fn source_location(source: &SchemaSource) -> String {
    match is_delta(source) {
        true => folder_url(&source.bucket, &source.prefix),
        false => format!("{}/{}", source.bucket, source.namespace.join(".")),
    }
}

/// What the keys under a prefix begin with.
pub(crate) fn key_prefix(source: &SchemaSource) -> String {
    match source.prefix.as_str() {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    }
}

/// The name that a table has in a source, if it is there.
pub(crate) fn name_in(
    view: &ControlView,
    source: &SchemaSource,
    table: &TableSource,
) -> Result<Option<String>, AdminError> {
    Ok(match table {
        TableSource::Delta { bucket, location } if is_delta(source) && *bucket == source.bucket => {
            let name = location.strip_prefix(&key_prefix(source));
            name.filter(|name| !name.is_empty() && !name.contains('/')).map(str::to_owned)
        }
        TableSource::Uniform(table) if table.warehouse == source.bucket => {
            let entry = view.shared_entry(table)?.map(|(_, entry)| entry);
            entry.filter(|entry| entry.levels == source.namespace).map(|entry| entry.name)
        }
        _ => None,
    })
}

pub(crate) fn is_excluded(source: &SchemaSource, name: &str) -> bool {
    let chars = |text: &str| fold_name(text).chars().collect::<Vec<_>>();
    let name = chars(name.trim());
    source.exclude.iter().any(|pattern| is_match(&chars(pattern), &name))
}

/// Matches `*` and `?`, backtracking only to the last `*`.
fn is_match(pattern: &[char], name: &[char]) -> bool {
    let (mut p, mut n, mut retry) = (0, 0, None);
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
