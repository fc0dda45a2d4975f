//! `lakeport table register` for Delta tables: one folder, or all tables below a prefix.

use super::names::{Namespace, parse_entry, parse_namespace};
use crate::s3::S3;
use crate::store::Store;
use crate::table_path::{SCHEME, entry_at};
use crate::{ClientError, Context, alias_of};
pub(crate) use lakeport_client::registration::url_of;
use lakeport_client::registration::{self, Registration, Status, name_of};
use lakeport_diagnostics::counted;
use lakeport_table_read::{ListFrom, TableKind, TableRef, table_of_marker};
use std::collections::{BTreeMap, HashMap};

const LIST_PAGE: u32 = 1_000;

/// Registers the tables unless it is a dry run, and says if the warehouse will compact them.
async fn register(
    namespace: &Namespace,
    tables: &mut [Registration],
    is_dry: bool,
    context: &Context,
) -> Result<(), ClientError> {
    if !Box::pin(registration::register(namespace, tables, is_dry, context)).await? {
        return Ok(());
    }
    let catalog = context.catalog(&namespace.alias)?;
    let settings = catalog.get(&["warehouses", &namespace.warehouse, "maintenance"], &[]).await;
    if settings.is_ok_and(|all| all["configuration"]["icebergCompaction"]["status"] == "enabled") {
        context.out.note(
            "The warehouse has compaction enabled, which also applies to its Delta tables. To exempt one, run \
             `lakeport table maintenance update TABLE --type compaction --status disabled`.",
        );
    }
    Ok(())
}

/// Reads `s3://BUCKET/PATH`, or `ALIAS/BUCKET/PATH` in the store of the warehouse.
fn parse_folder(word: &str, alias: &str) -> Result<TableRef, ClientError> {
    let in_store = || word.strip_prefix(alias)?.strip_prefix('/');
    let of_scheme = [SCHEME, "s3a://", "s3n://"].into_iter().find_map(|own| word.strip_prefix(own));
    let path = of_scheme.or_else(in_store).map(|path| path.trim_end_matches('/'));
    let Some(path) = path.filter(|path| !path.is_empty()) else {
        return Err(ClientError::usage(
            format!("'{word}' is not a folder in the store of the warehouse"),
            format!("write {SCHEME}BUCKET/PATH or {alias}/BUCKET/PATH"),
        ));
    };
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    Ok(TableRef::new(bucket, prefix))
}

/// Registers the table in one folder.
pub(super) async fn one(
    words: &[String],
    location: &str,
    is_dry: bool,
    ignore_existing: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let form = "table register ALIAS/WAREHOUSE/NAMESPACE/TABLE --location s3://BUCKET/PATH";
    let entry = parse_entry(words, form)?;
    let folder = parse_folder(location, &entry.namespace.alias)?;
    let mut tables = [Registration::new(&entry.name, url_of(&folder))];
    register(&entry.namespace, &mut tables, is_dry, context).await?;
    let [table] = tables;
    let name = entry.rendered();
    let location = &table.location;
    let text = match table.status {
        Status::Registered if is_dry => {
            format!("Dry run: {location} would be registered as table '{name}'.")
        }
        Status::Registered => format!("Table '{name}' registered at {location}."),
        Status::Unchanged => format!("Table '{name}' is already registered at {location}."),
        Status::Skipped if ignore_existing && table.code == Some(409) => {
            format!("Table '{name}' already exists.")
        }
        Status::Skipped => return Err(table.refusal()),
    };
    if is_dry {
        context.out.result("TableRegistrationPlan", &table, || crate::output::printable(&text))
    } else {
        context.out.done("TableRegistration", &table, &text)
    }
}

/// Registers the tables at and below a prefix. Fails after the others if one is skipped.
pub(super) async fn all(
    words: &[String],
    prefix: &str,
    is_dry: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let form = "table register ALIAS/WAREHOUSE/NAMESPACE --prefix s3://BUCKET/PREFIX";
    let namespace = parse_namespace(words, form)?;
    let root = parse_folder(prefix, &namespace.alias)?;
    let mut tables = Box::pin(candidates(&namespace.alias, &root, context)).await?;
    if tables.is_empty() {
        let message = format!("there is no Delta table at or below {}", url_of(&root));
        let remedy = format!("see `lakeport table list {}/{}`", namespace.alias, root.bucket);
        return Err(ClientError::refused(404, "NoSuchTable", &message).with_remedy(&remedy));
    }
    register(&namespace, &mut tables, is_dry, context).await?;
    // A table that was renamed since an earlier run is where it was asked to be.
    let here = format!("{}/{}/", namespace.warehouse, namespace.rendered());
    for table in &mut tables {
        if let Some(name) = table.registered_as.as_ref().and_then(|path| path.strip_prefix(&here)) {
            table.name = name.to_owned();
            table.status = Status::Unchanged;
            table.reason = None;
        }
    }
    report(&tables, is_dry, context)
}

fn report(tables: &[Registration], is_dry: bool, context: &Context) -> Result<(), ClientError> {
    let registered = if is_dry { "to register" } else { "registered" };
    let kind = if is_dry { "TableRegistrationPlan" } else { "TableRegistration" };
    context.out.list(kind, tables, &["NAME", "LOCATION", "RESULT"], |table| {
        let result = match table.status {
            Status::Registered => registered.to_owned(),
            Status::Unchanged => "unchanged".to_owned(),
            Status::Skipped => format!("skipped: {}", table.reason.as_deref().unwrap_or_default()),
        };
        vec![table.name.clone(), table.location.clone(), result]
    })?;
    let count = |status| tables.iter().filter(|table| table.status == status).count();
    let n_skipped = count(Status::Skipped);
    let summary = format!(
        "{} {registered}, {} unchanged, {n_skipped} skipped",
        count(Status::Registered),
        count(Status::Unchanged)
    );
    if n_skipped > 0 {
        let skipped = counted(n_skipped as u64, "table");
        return Err(ClientError::ChecksFailed(format!(
            "{skipped} can't be registered ({summary})"
        )));
    }
    context.out.note(&format!("{}{summary}.", if is_dry { "Dry run: " } else { "" }));
    Ok(())
}

/// Finds the tables below a folder, and skips those of other formats and those whose name an earlier one has.
async fn candidates(
    alias: &str,
    root: &TableRef,
    context: &Context,
) -> Result<Vec<Registration>, ClientError> {
    let s3 = S3::new(Store::new(alias_of(alias)?, &context.trust)?);
    let mut tables = Vec::new();
    let mut locations: HashMap<String, String> = HashMap::new();
    for (path, kind) in find_tables(&s3, root).await? {
        let folder = TableRef::new(&root.bucket, &root.key(&path));
        let table = Registration::new(&name_of(root, &path), url_of(&folder));
        let in_store = format!("{alias}/{}/{}", folder.bucket, folder.prefix);
        tables.push(match (kind, locations.get(&table.name)) {
            (TableKind::Delta, None) => {
                locations.insert(table.name.clone(), table.location.clone());
                table
            }
            (TableKind::Delta, Some(other)) => {
                table.skipped(format!("{other} gets the same name: register it with --location"))
            }
            (TableKind::Iceberg, _) if entry_at(&in_store, context).await?.is_some() => continue,
            (TableKind::Iceberg, _) => table
                .skipped("it is an Iceberg table: register it with --metadata-location".to_owned()),
            (other, _) => table.skipped(format!("it is a {} table", other.name())),
        });
    }
    Ok(tables)
}

/// Lists a folder, and returns the paths of the tables in it. The files of a Delta table are skipped once its log is seen.
async fn find_tables(s3: &S3, root: &TableRef) -> Result<BTreeMap<String, TableKind>, ClientError> {
    let prefix = &root.key("");
    let mut found = BTreeMap::new();
    let mut last_delta: Option<String> = None;
    let mut next = Some(String::new());
    while let Some(after) = &next {
        let from =
            ListFrom { bucket: &root.bucket, prefix, is_recursive: true, after, max: LIST_PAGE };
        let page = s3.list(&from).await?;
        for path in page.objects.iter().filter_map(|object| object.key.strip_prefix(prefix)) {
            if last_delta.as_ref().is_some_and(|folder| path.starts_with(folder)) {
                continue;
            }
            match table_of_marker(path) {
                Some((folder, TableKind::Delta)) => {
                    // Whatever was found in its folder counts as its files.
                    drop(found.split_off(folder));
                    found.insert(folder.to_owned(), TableKind::Delta);
                    last_delta = Some(folder.to_owned());
                }
                Some((folder, kind)) => drop(found.insert(folder.to_owned(), kind)),
                None => {}
            }
        }
        let table = last_delta.as_ref().map(|folder| format!("{prefix}{folder}"));
        next = page.next_after.map(|last| match table {
            Some(table) if last.starts_with(&table) => last.max(format!("{table}{}", char::MAX)),
            _ => last,
        });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_in_the_store_of_the_warehouse() {
        let parse = |word| parse_folder(word, "here").ok().map(|folder| url_of(&folder));
        for same in ["s3://b/x/y", "s3a://b/x/y/", "here/b/x/y"] {
            assert_eq!(parse(same).as_deref(), Some("s3://b/x/y"), "{same}");
        }
        for bad in ["", "s3://", "there/b/x", "hereafter/b", "gs://b/x"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
