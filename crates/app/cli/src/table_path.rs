//! A table by its path: `ALIAS/WAREHOUSE/NAMESPACE/TABLE`, `ALIAS/BUCKET/PATH` for Delta, or `s3://BUCKET/PATH` for either.
//!
//! A path that fits both formats means the table of the catalog.

use crate::alias_file::AliasFile;
use crate::catalog::{Entry, EntryRoute, Namespace, parse_entry};
use crate::s3::RemoteTables;
use crate::store::Store;
use crate::target::check_word;
use crate::{ClientError, Context};
use lakeport_admin_api::{self as api, InventoryQuery, TableRef, TableView};
use lakeport_diagnostics::shell_word;
use lakeport_table_read::{ListFrom, TableStore};

pub(crate) const SCHEME: &str = "s3://";
const FORM: &str = "ALIAS/WAREHOUSE/NAMESPACE/TABLE, ALIAS/BUCKET/PATH or s3://BUCKET/PATH";

/// Puts an alias in place of `s3://`: the one in `LAKEPORT_ALIAS`, or the only one.
pub(crate) fn with_alias(word: &str) -> Result<String, ClientError> {
    let Some(path) = word.strip_prefix(SCHEME) else {
        return Ok(word.to_owned());
    };
    let mut known = AliasFile::of_this_user()?.read()?.into_keys();
    let only = known.next().filter(|_| known.len() == 0);
    let alias = std::env::var("LAKEPORT_ALIAS").ok().filter(|name| !name.is_empty()).or(only);
    alias.map(|alias| format!("{alias}/{path}")).ok_or_else(|| {
        ClientError::usage(
            format!("'{word}' does not say which store it is in"),
            format!("write ALIAS/{path}, or set LAKEPORT_ALIAS"),
        )
    })
}

/// The alias, and the Delta table that would be at a path.
pub(crate) fn delta_at(word: &str) -> Result<(String, TableView), ClientError> {
    let path = with_alias(word)?;
    let parts: Vec<&str> = path.trim_end_matches('/').split('/').collect();
    let [alias, bucket, folders @ ..] = &parts[..] else {
        return Err(ClientError::wrong_form(format!("'{word}' is not the path of a table"), FORM));
    };
    parts.iter().try_for_each(|part| check_word("bucket or folder", part))?;
    let source = TableRef::Delta { bucket: (*bucket).to_owned(), location: folders.join("/") };
    Ok(((*alias).to_owned(), TableView::new(folders.last().unwrap_or(bucket), source)))
}

/// Whether an error of the catalog, or of reading a name for it, leaves it open that the path is a Delta table's.
pub(crate) fn is_not_in_catalog(error: &ClientError) -> bool {
    matches!(error, ClientError::Usage { .. } | ClientError::Refused { status: 400 | 404, .. })
}

/// The Iceberg table whose location is at `ALIAS/BUCKET/PATH` or `s3://BUCKET/PATH`.
pub(crate) async fn iceberg_at(
    word: &str,
    context: &Context,
) -> Result<Option<Entry>, ClientError> {
    let (alias, TableView { source: TableRef::Delta { bucket, location }, .. }) = delta_at(word)?
    else {
        return Ok(None);
    };
    let query = InventoryQuery { bucket: Some(bucket), location: Some(location), page_token: None };
    let found = match context.api(&alias)?.call(&api::LIST_INVENTORY, [], &query).await {
        // The bucket may not exist, or its name may be invalid.
        Err(error) if is_not_in_catalog(&error) => None,
        page => page?.items.pop(),
    };
    Ok(found.and_then(|mut item| {
        Some(Entry {
            name: item.path.pop()?,
            namespace: Namespace { alias, warehouse: item.bucket, levels: item.path },
        })
    }))
}

pub(crate) fn is_location(words: &[String]) -> bool {
    matches!(words, [word] if word.starts_with(SCHEME))
}

/// An Iceberg table by its name or location. `form` is what the command wants, for the error.
pub(crate) async fn iceberg_table(
    words: &[String],
    form: &str,
    context: &Context,
) -> Result<Entry, ClientError> {
    if !is_location(words) {
        return parse_entry(words, form);
    }
    Box::pin(iceberg_at(&words[0], context)).await?.ok_or_else(|| {
        let message = format!("no Iceberg table that you may list has the location '{}'", words[0]);
        ClientError::refused(404, "NoSuchTableException", &message).with_remedy(
            "see `lakeport table list ALIAS`. A Delta table is a folder: use `lakeport cp`, `table optimize` or `table vacuum`",
        )
    })
}

pub(crate) fn view_of(entry: &Entry) -> (String, TableView) {
    let source = TableRef::Uniform {
        namespace: entry.namespace.rendered(),
        warehouse: entry.namespace.warehouse.clone(),
        table: entry.name.clone(),
        leave_out_columns: false,
    };
    (entry.namespace.alias.clone(), TableView::new(&entry.name, source))
}

/// The alias and the table. Only the catalog is asked, so a Delta table may not exist.
pub(crate) async fn resolve(
    word: &str,
    context: &Context,
) -> Result<(String, TableView), ClientError> {
    let in_catalog = async {
        let entry = iceberg_table(&[word.to_owned()], FORM, context).await?;
        let catalog = context.catalog(&entry.namespace.alias)?;
        let route = EntryRoute::of(&catalog, &entry, "tables").await?;
        catalog.get(&route.path(), &[("snapshots", "refs")]).await?;
        Ok(view_of(&entry))
    };
    match Box::pin(in_catalog).await {
        Err(error) if is_not_in_catalog(&error) => delta_at(word),
        Err(error @ ClientError::Refused { status: 403, .. }) => Err(error
            .with_remedy("ask for s3tables:GetTable; for a Delta table, write s3://BUCKET/PATH")),
        found => found,
    }
}

/// As [`resolve`], but a path without a table is an error.
pub(crate) async fn resolve_existing(
    word: &str,
    context: &Context,
) -> Result<(String, TableView), ClientError> {
    let (alias, table) = resolve(word, context).await?;
    Box::pin(check_exists(&alias, &table, context)).await?;
    Ok((alias, table))
}

/// Explains a path that neither the catalog nor a Delta log knows. Other failures are left to the command.
async fn check_exists(
    alias: &str,
    table: &TableView,
    context: &Context,
) -> Result<(), ClientError> {
    let TableRef::Delta { bucket, location } = &table.source else {
        return Ok(());
    };
    let missing = match context.api(alias)?.call(&api::DESCRIBE_TABLE, [], table).await {
        Err(error) if error.exit_code() == 5 => error,
        _ => return Ok(()),
    };
    let list = |path: &str| format!("`lakeport table list {}` lists the tables", shell_word(path));
    let catalog = context.catalog(alias)?;
    let path = format!("{alias}/{bucket}/{location}");
    let levels: Vec<String> = location.split(['/', '.']).map(str::to_owned).collect();
    let namespace = async {
        let joined = catalog.joined(bucket, &levels).await?;
        catalog.get(&[bucket.as_str(), "namespaces", joined.as_str()], &[]).await
    };
    let (message, remedy) = match namespace.await {
        Ok(_) if !location.is_empty() => {
            let all = shell_word(&format!("*:iceberg:{bucket}:{}", levels.join(".")));
            let remedy = format!("{}; to share all of them, write {all}", list(&path));
            (format!("'{path}' is a namespace, not a table"), remedy)
        }
        Err(error) if error.code() == "NoSuchNamespaceException" => {
            (format!("table '{path}' does not exist"), list(&format!("{alias}/{bucket}")))
        }
        _ => (missing.to_string(), list(alias)),
    };
    Err(ClientError::refused(404, missing.code(), &message).with_remedy(&remedy))
}

/// As [`resolve`], where `s3://` means the store of this alias. It also finds a view.
pub(crate) async fn resolve_in(
    alias: &str,
    word: &str,
    context: &Context,
) -> Result<TableView, ClientError> {
    let (_, table) = match word.strip_prefix(SCHEME).map(|path| format!("{alias}/{path}")) {
        Some(path) => iceberg_at(&path, context)
            .await?
            .as_ref()
            .map(view_of)
            .map_or_else(|| delta_at(&path), Ok)?,
        None => match resolve(word, context).await {
            Ok(found) if matches!(found.1.source, TableRef::Uniform { .. }) => found,
            other => Box::pin(iceberg_view(word, context)).await?.map_or(other, Ok)?,
        },
    };
    Ok(table)
}

/// The alias and the Iceberg view at a path, if the user may load one there.
async fn iceberg_view(
    word: &str,
    context: &Context,
) -> Result<Option<(String, TableView)>, ClientError> {
    let found = async {
        let entry = parse_entry(&[word.to_owned()], FORM)?;
        let catalog = context.catalog(&entry.namespace.alias)?;
        let route = EntryRoute::of(&catalog, &entry, "views").await?;
        catalog.get(&route.path(), &[]).await?;
        Ok(view_of(&entry))
    };
    unless_refused(found.await)
}

/// `None` for a refusal. A failure that may pass says nothing about what exists, and stays an error.
fn unless_refused<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error @ ClientError::Refused { status: 500.., .. }) => Err(error),
        Err(error) if error.exit_code() == 3 => Err(error),
        other => Ok(other.ok()),
    }
}

/// The table at a path, if there is one that the user can read.
pub(crate) async fn existing(
    word: &str,
    context: &Context,
) -> Result<Option<TableRef>, ClientError> {
    let found = async {
        let (alias, table) = resolve(word, context).await?;
        if matches!(table.source, TableRef::Delta { .. }) {
            context.api(&alias)?.call(&api::DESCRIBE_TABLE, [], &table).await?;
        }
        Ok(table.source)
    };
    unless_refused(found.await)
}

/// The alias and the Delta table at a path, even a damaged one, unless the path may be an Iceberg table's.
pub(crate) async fn existing_delta(word: &str, context: &Context) -> Option<(String, TableRef)> {
    let (alias, table) = resolve(word, context).await.ok()?;
    let TableRef::Delta { bucket, location } = &table.source else {
        return None;
    };
    let store = Store::new(crate::alias_of(&alias).ok()?, &context.trust).ok()?;
    let prefix = &lakeport_table_read::TableRef::new(bucket, location).key("_delta_log/");
    let log = ListFrom { bucket, prefix, is_recursive: true, after: "", max: 1 };
    let page = RemoteTables::new(store, None).list(&log).await.ok()?;
    (!page.objects.is_empty()).then_some((alias, table.source))
}

/// Takes the alias off a `--source`, unless a warehouse has the alias's name.
pub(crate) async fn to_source(
    word: Option<String>,
    alias: &str,
    context: &Context,
) -> Result<Option<String>, ClientError> {
    let Some((path, rest)) =
        word.as_deref().and_then(|path| Some((path, path.strip_prefix(alias)?.strip_prefix('/')?)))
    else {
        return Ok(word);
    };
    let warehouse = context.catalog(alias)?.get(&["warehouses", alias], &[]).await;
    if !warehouse.as_ref().is_err_and(is_not_in_catalog) {
        return unless_refused(warehouse).map(|_| word);
    }
    Ok(Some(
        existing(path, context)
            .await?
            .map_or_else(|| rest.to_owned(), |source| crate::share::names::location_of(&source)),
    ))
}

/// Turns a path into a TABLE-SPEC for a share of this alias. A spec has a colon before any slash, and stays as it is.
pub(crate) async fn to_spec(
    word: &str,
    alias: &str,
    context: &Context,
) -> Result<String, ClientError> {
    let table = match word.split_once('/') {
        Some((own, _)) if own == alias || word.starts_with(SCHEME) => {
            resolve_in(alias, word, context).await?
        }
        Some(_) if !word.contains(':') => {
            return Err(ClientError::usage(
                format!("'{word}' is not in the store of the share"),
                format!("begin its path with {alias}/ or {SCHEME}"),
            ));
        }
        _ => return Ok(word.to_owned()),
    };
    if table.name != "*" {
        Box::pin(check_exists(alias, &table, context)).await?;
    }
    let name = table.name;
    match table.source {
        TableRef::Delta { bucket, location }
            if name != "*" && !(name.contains(':') || bucket.contains(':')) =>
        {
            Ok(format!("{name}:delta:{bucket}:{location}"))
        }
        TableRef::Uniform { warehouse, namespace, .. }
            if name != "*" && !(name.contains(':') || namespace.contains(':')) =>
        {
            Ok(format!("{name}:iceberg:{warehouse}:{namespace}:{name}"))
        }
        _ => Err(ClientError::usage(
            format!("'{word}' can't be shared under its own name"),
            "write a TABLE-SPEC; --help shows its forms",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unavailable_store_is_not_a_missing_table() {
        for (status, is_error) in [(403, false), (404, false), (500, true), (503, true)] {
            let result = unless_refused::<()>(Err(ClientError::refused(status, "Code", "message")));
            assert_eq!(result.is_err(), is_error, "{status}");
        }
    }
}
