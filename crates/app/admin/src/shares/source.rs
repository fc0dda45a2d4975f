//! The source of a schema: a namespace or prefix whose tables are all shared.

use super::terms::{Terms, parse_folder, refuse_empty};
use crate::error::AdminError;
use lakeport_admin_api::{NamespaceRef, SourceView, TableOptionsView};
use lakeport_metadata::control::{ControlView, OwnOptions, SchemaSource};
pub(crate) use lakeport_sharing_policy::access::sources::{
    is_delta, is_excluded, key_prefix, name_in, source_location,
};
use uuid::Uuid;

/// Exclusions of one source. Each discovered name is compared with all of them.
const PATTERNS_MAX: usize = 500;
/// Bytes of one.
const PATTERN_BYTES_MAX: usize = 255;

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
    let mut terms =
        Terms::of_source(source).changed(change, &OwnOptions::default(), is_delta(source))?;
    terms.allow_absent(change.absent_columns.as_deref());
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
        let is_qualified = if is_delta(source) {
            pattern.contains('/')
        } else {
            pattern.strip_prefix(&namespace).is_some_and(|rest| rest.starts_with(['.', '/']))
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
pub(crate) fn own(source: &SchemaSource) -> Result<SchemaSource, AdminError> {
    let options = Some(Terms::of_source(source).declared(&OwnOptions::default())?.options);
    Ok(SchemaSource { options, ..source.clone() })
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
