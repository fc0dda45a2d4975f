//! `lakeport table import`: the arguments, clients and output of [`lakeport_table_import`].

mod args;
mod clients;
pub(crate) mod correct;
mod diagnostics;
mod naming;
mod objects;
mod report;
mod words;

pub(crate) use args::ImportArgs;
pub(crate) use clients::explain;
pub(super) use lakeport_client::progress::Progress;

use super::catalog::table::Uses;
use super::catalog::{Entry, EntryRoute, parse_entry};
use super::s3::RemoteTables;
use super::store::Store;
use super::target::check_word;
use super::{ClientError, Context, alias_of, table_path};
use args::Format;
use clients::CatalogTable;
use lakeport_env::SystemClock;
use lakeport_table_import::{self as import, Descriptions, Import, ImportOptions, Mode, Summary};
use lakeport_table_read::TableRef;
use naming::Target;
use objects::Objects;
use report::Terminal;
use std::sync::Arc;

pub(crate) async fn run(args: ImportArgs, context: &Context) -> Result<(), ClientError> {
    let terminal = Arc::new(Terminal::new(context.out));
    let done = Box::pin(import_files(args, &terminal, context)).await;
    done.map_err(|error| terminal.failure(error))
}

async fn import_files(
    args: ImportArgs,
    terminal: &Arc<Terminal>,
    context: &Context,
) -> Result<(), ClientError> {
    let mut words = args.words();
    let is_location = words.last().is_some_and(|word| word.starts_with(table_path::SCHEME));
    let chosen = Box::pin(choose_format(&args, &mut words, context)).await?;
    // With the least number of parts in a table's name.
    let (format, n_parts) = match chosen {
        Format::Iceberg => (import::Format::Iceberg, 4),
        Format::Delta => (import::Format::Delta, 3),
    };
    let is_alias = |name: &str| alias_of(name).is_ok();
    let (inputs, table) = if args.dry_run {
        words::split_optional(&words, n_parts, is_alias)
    } else {
        words::split(&words, n_parts, is_alias)
    };
    // Removed with its contents, also when the command is interrupted.
    let scratch = tempfile::tempdir().map_err(|e| ClientError::local("temporary folder", e))?;
    let name = table.join("/");
    let objects = Objects::among(inputs, &name, context)?;
    let mode = match (args.append, args.overwrite) {
        (true, _) => Mode::Append,
        (_, true) => Mode::Overwrite,
        _ => Mode::Create,
    };
    let options = ImportOptions {
        objects: objects.inputs.clone(),
        inputs: inputs.to_vec(),
        text: args.text_options(),
        types: args.types.clone(),
        uses_partitions: !args.no_partition_columns,
        partition_by: args.partition_by.clone(),
        mode,
        descriptions: Descriptions::default(),
        if_version: args.if_version.clone(),
        adds_columns: args.add_columns,
        may_empty: args.force || context.change.yes,
        is_dry_run: args.dry_run,
        scratch: scratch.path().to_owned(),
    };
    let import = Import::new(options, Arc::new(SystemClock::new()), terminal.clone())?;
    let done = match (chosen, mode) {
        (_, Mode::Create) if args.dry_run => {
            import.preview(format).await.map_err(ClientError::from)
        }
        (_, Mode::Append | Mode::Overwrite) if table.is_empty() => {
            let option = if args.append { "--append" } else { "--overwrite" };
            return Err(ClientError::usage(
                format!("{option} needs a table"),
                "name the table after the files",
            ));
        }
        _ => into_table(import, chosen, table, is_location, &args, context).await,
    };
    let summary = done.map_err(|error| objects.explain(error))?;
    report::result(&summary, &name, args.append, terminal)
}

/// Imports into the table, and warns of shares that a new type closes.
async fn into_table(
    import: Import,
    format: Format,
    words: &[String],
    is_location: bool,
    args: &ImportArgs,
    context: &Context,
) -> Result<Summary, ClientError> {
    let name = words.join("/");
    let kms_key = args.kms_key.clone();
    let (alias, source, mut summary) = match format {
        Format::Iceberg => {
            let entry = parse_entry(words, "table import FILE... ALIAS/WAREHOUSE/NAMESPACE/TABLE")?;
            let (alias, view) = table_path::view_of(&entry);
            (alias, view.source, into_iceberg(import, &entry, kms_key, context).await?)
        }
        Format::Delta => {
            let (alias, folder) = parse_folder(&name)?;
            let target = if is_location {
                Target::at(folder)
            } else {
                Box::pin(Target::of(&name, folder, !args.append && !args.dry_run, context)).await?
            };
            let folder = target.folder.clone();
            let done = into_delta(import, &name, alias, folder, kms_key, context).await;
            Box::pin(target.finish(&name, done.as_ref().err(), context)).await;
            let TableRef { bucket, prefix: location, .. } = target.folder;
            (alias.to_owned(), lakeport_admin_api::TableRef::Delta { bucket, location }, done?)
        }
    };
    if !summary.effects.columns.is_empty() {
        let uses = Uses::of(&alias, &source, context).await;
        for warning in uses.closures(&summary.effects.columns, args.dry_run, context).await {
            context.out.warning(&warning);
            summary.warnings.push(warning);
        }
    }
    Ok(summary)
}

/// Without `--format`, a table that exists keeps its own. An `s3://` among the words is replaced.
async fn choose_format(
    args: &ImportArgs,
    words: &mut [String],
    context: &Context,
) -> Result<Format, ClientError> {
    let default = args.format.unwrap_or(Format::Iceberg);
    let [_, .., table] = words else {
        return Ok(default);
    };
    if !table.starts_with(table_path::SCHEME) {
        let is_delta = args.format.is_none()
            && (args.append || args.overwrite)
            && (matches!(table_path::delta_entry(table, context).await, Ok(Some(_)))
                || matches!(
                    table_path::existing(table, context).await?,
                    Some(lakeport_admin_api::TableRef::Delta { .. })
                ));
        return Ok(if is_delta { Format::Delta } else { default });
    }
    if default == Format::Iceberg
        && let Some(found) = table_path::entry_at(table, context).await?
        && let (Some(entry), None) = (&found.entry, found.folder())
    {
        *table = entry.path();
        return Ok(Format::Iceberg);
    }
    if args.format == Some(Format::Iceberg) {
        return Err(ClientError::usage(
            format!("no Iceberg table has the location '{table}'"),
            "name it as ALIAS/WAREHOUSE/NAMESPACE/TABLE",
        ));
    }
    *table = table_path::with_alias(table)?;
    Ok(Format::Delta)
}

async fn into_iceberg(
    import: Import,
    entry: &Entry,
    kms_key: Option<String>,
    context: &Context,
) -> Result<Summary, ClientError> {
    let catalog = context.catalog(&entry.namespace.alias)?;
    let alias = catalog.store().alias();
    let store = Store::new(alias.clone(), &context.trust)?;
    let store = Arc::new(RemoteTables::new(store, kms_key));
    let table = CatalogTable {
        catalog: &catalog,
        route: EntryRoute::of(&catalog, entry, "tables").await?,
        name: &entry.name,
    };
    let done = import.into_iceberg(&entry.rendered(), &table, store.clone()).await;
    done.map_err(|error| explain(error, &store, &alias.url))
}

async fn into_delta(
    import: Import,
    name: &str,
    alias: &str,
    table: TableRef,
    kms_key: Option<String>,
    context: &Context,
) -> Result<Summary, ClientError> {
    let alias = alias_of(alias)?;
    let store = Store::new(alias.clone(), &context.trust)?;
    let store = Arc::new(RemoteTables::new(store, kms_key));
    let done = import.into_delta(name, &table, store.clone()).await;
    done.map_err(|error| explain(error, &store, &alias.url))
}

/// Parses `ALIAS/BUCKET/PATH`.
fn parse_folder(target: &str) -> Result<(&str, TableRef), ClientError> {
    let mut parts = target.trim_end_matches('/').splitn(3, '/');
    let (Some(alias), Some(bucket), Some(path)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(ClientError::usage(
            format!("'{target}' is not a folder in a bucket"),
            "write table import FILE... ALIAS/BUCKET/PATH --format delta",
        ));
    };
    check_word("alias", alias)?;
    check_word("bucket", bucket)?;
    path.split('/').try_for_each(|part| check_word("folder", part))?;
    Ok((alias, TableRef::new(bucket, path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_buckets() {
        let (alias, folder) = parse_folder("here/analytics/hr/employees/").unwrap();
        assert_eq!(alias, "here");
        assert_eq!(folder.bucket, "analytics");
        assert_eq!(folder.prefix, "hr/employees");
        for bad in ["", "here", "here/analytics", "here//x", "here/b/../x", "here/b/a//x"] {
            assert_eq!(parse_folder(bad).unwrap_err().exit_code(), 2, "{bad}");
        }
    }
}
