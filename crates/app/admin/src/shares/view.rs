//! Shares as the API shows them.

use super::iceberg_views::report;
use super::terms::{Terms, base_of};
use super::{rule, source, state, withheld};
use crate::error::AdminError;
use crate::json::print_time;
use lakeport_admin_api::{
    CopyProgressView, DeltaLocation, SchemaView, ShareView, SkippedTableView, TableRef, TableView,
    ViewDefinition, VolumeView,
};
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_metadata::control::{ControlView, Schema, Share, SharedTable, TableSource};
use lakeport_sharing_files::CopyProgress;
use lakeport_types::TimestampMs;

/// Tables that a note or warning names before it only counts the others.
const NAMES_LISTED: usize = 5;

pub(crate) fn share_view(view: &ControlView, share: &Share) -> Result<ShareView, AdminError> {
    let schemas = view.schemas(share.id, None, usize::MAX)?.into_iter();
    let properties = rule::property_needs(view, share.id)?;
    Ok(ShareView {
        id: share.id.to_string(),
        name: share.name.clone(),
        description: share.description.clone(),
        notice: share.notice.as_ref().map(|notice| notice.text.clone()),
        notice_set_at: share.notice.as_ref().map(|notice| print_time(TimestampMs(notice.set_ms))),
        schemas: schemas
            .map(|schema| schema_view(view, share, schema))
            .collect::<Result<_, _>>()?,
        created_at: print_time(share.created),
        updated_at: print_time(share.updated),
        revision: share.revision,
        publish: share.publishing.text(),
        rule: share.rule.as_ref().map(rule::view_of),
        required_properties: properties.required,
        single_valued_properties: properties.single_valued,
        owner: share.owner.clone(),
        prune_before_copy: Some(share.prunes_before_copy),
        copying: Vec::new(),
        ..ShareView::default()
    })
}

/// Those among the running listings that are of a share's tables.
pub(super) fn copying(
    view: &ControlView,
    share: &Share,
    all: Vec<CopyProgress>,
) -> Result<Vec<CopyProgressView>, AdminError> {
    let mut own = Vec::new();
    for CopyProgress { table, is_for_iceberg, n_done, n_files, seconds } in all {
        if let Some(table) = view.table_by_id(table)?.filter(|table| table.share == share.id) {
            let table = format!("{}.{}", table.schema, table.name);
            own.push(CopyProgressView {
                table,
                iceberg: is_for_iceberg,
                files_done: n_done,
                files: n_files,
                seconds,
            });
        }
    }
    Ok(own)
}

fn schema_view(
    view: &ControlView,
    share: &Share,
    schema: Schema,
) -> Result<SchemaView, AdminError> {
    let tables = view.tables_of_schema(share.id, &schema.name, None, usize::MAX)?;
    let volumes = view.volumes_of_schema(share.id, &schema.name, None, usize::MAX)?;
    let volumes = volumes.into_iter().map(|volume| VolumeView {
        id: volume.id.to_string(),
        name: volume.name,
        bucket: volume.bucket,
        location: volume.location,
    });
    let skipped = schema.source.iter().flat_map(|source| &source.skipped);
    let skipped = skipped.map(|table| SkippedTableView {
        name: table.name.clone(),
        reason: withheld::named_reason(&schema.name, &table.reason),
    });
    let with_own = |table: &SharedTable| -> Result<TableView, AdminError> {
        let terms = Terms::of_table(table);
        let mut shown = table_view(view, table)?;
        if share.rule.is_some() {
            // A replica or a restore can leave a table under a source that its own options don't fit.
            let declared = terms.clone().declared(&base_of(table, schema.source.as_ref())).ok();
            shown.declared_options = declared.map(|terms| Box::new(terms.view()));
        }
        let own = if table.discovered { terms.overrides() } else { shown.without_rule().clone() };
        Ok(TableView { own_options: Some(Box::new(own)), ..shown })
    };
    let own_source =
        schema.source.as_ref().filter(|_| share.rule.is_some()).map(source::own).transpose()?;
    Ok(SchemaView {
        source_own_options: own_source.map(|own| source::view_of(&own).options),
        tables: tables.iter().map(with_own).collect::<Result<_, _>>()?,
        volumes: volumes.collect(),
        source: schema.source.as_ref().map(source::view_of),
        skipped: skipped.collect(),
        name: schema.name,
        description: schema.description,
    })
}

pub(crate) fn table_view(view: &ControlView, table: &SharedTable) -> Result<TableView, AdminError> {
    let mut removed = false;
    let mut delta = None;
    let source = match table.source.clone() {
        TableSource::Delta { bucket, location, entry: None } => {
            TableRef::Delta { bucket, location }
        }
        TableSource::Delta { bucket, location, entry: Some(mut entry) } => {
            match view.entry_behind(&table.source)? {
                Some(_) if table.options.by_name => {}
                Some((_, row)) => (entry.namespace, entry.table) = (row.levels, row.name),
                None => removed = true,
            }
            delta = Some(Box::new(DeltaLocation { bucket, location }));
            TableRef::Uniform {
                warehouse: entry.warehouse,
                namespace: entry.namespace.join("."),
                table: entry.table,
                leave_out_columns: false,
            }
        }
        TableSource::Uniform(mut source) => {
            match view.entry_for_recipients(table)? {
                Some(_) if table.options.by_name => {}
                Some((_, entry)) => (source.namespace, source.table) = (entry.levels, entry.name),
                None => removed = true,
            }
            if let Some(shared) = &table.options.view {
                (source.namespace, source.table) = (shared.namespace.clone(), shared.name.clone());
                // It is reported as closed, with the remedy for views.
                removed = false;
            }
            TableRef::Uniform {
                warehouse: source.warehouse,
                namespace: source.namespace.join("."),
                table: source.table,
                leave_out_columns: source.leave_out_columns,
            }
        }
    };
    let version = report::version(view, table)?;
    Ok(TableView {
        closed: state::refusal(view, None, table)?,
        view: table
            .options
            .view
            .as_ref()
            .map(|shared| Box::new(ViewDefinition { version, ..report::definition(shared) })),
        id: table.id.to_string(),
        delta,
        removed,
        options: Terms::of_table(table).view(),
        discovered: table.discovered,
        version_offset: view.version_offset(table).get(),
        ..TableView::new(&table.name, source)
    })
}

/// Why a table or volume whose bucket was deleted is not served, and the remedy.
pub(super) fn lost_bucket_message(bucket: &str, schema: &str, table: &str) -> String {
    format!("{}. {}", state::bucket_deleted(bucket), Code::BucketDeleted { schema, table }.advice())
}

/// Adds the causes of the messages that came as plain text.
pub(super) fn add_diagnostics(share: &mut ShareView) {
    let mut texts = Vec::from_iter(share.warnings.iter().map(|warning| warning.message()));
    for schema in &share.schemas {
        texts.extend(schema.tables.iter().filter_map(|table| table.closed.as_deref()));
        texts.extend(schema.skipped.iter().map(|table| table.reason.as_str()));
    }
    share.diagnostics.extend(Diagnostic::find_in(&texts));
    for property in &share.required_properties {
        let missing = Diagnostic::inline(Code::MissingProperty { property });
        if texts.iter().any(|text| text.contains(&missing.advice))
            && !share.diagnostics.contains(&missing)
        {
            share.diagnostics.push(missing);
        }
    }
}

/// The first names of a list, and how many more it has.
pub(super) fn some_of(names: &[String]) -> String {
    let first = names[..names.len().min(NAMES_LISTED)].join(", ");
    match names.len().saturating_sub(NAMES_LISTED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
