//! A table by its path: `ALIAS/WAREHOUSE/NAMESPACE/TABLE` or `s3://BUCKET/PATH` for either format, or `ALIAS/BUCKET/PATH` for Delta.
//!
//! A path that is both a name in the catalog and a folder means the table of that name.

use crate::alias_file::AliasFile;
use crate::catalog::{Entry, EntryRoute, Namespace, parse_entry};
use crate::s3::S3;
use crate::store::Store;
use crate::target::check_word;
use crate::{ClientError, Context};
use lakeport_admin_api::{self as api, InventoryQuery, TableRef, TableView};
use lakeport_diagnostics::shell_word;
use lakeport_table_read::{ListFrom, TableRef as Folder};

pub(crate) const SCHEME: &str = "s3://";
const FORM: &str = "ALIAS/WAREHOUSE/NAMESPACE/TABLE, ALIAS/BUCKET/PATH or s3://BUCKET/PATH";

/// What a path means.
pub(crate) struct Table {
    pub(crate) alias: String,
    /// Its name in the catalog. A Delta table may have none, and then need not exist.
    pub(crate) entry: Option<Entry>,
    pub(crate) uuid: Option<String>,
    /// A Delta table by its location, and an Iceberg table by its name.
    pub(crate) view: TableView,
    /// Whether the path is its name, as opposed to its folder.
    is_by_name: bool,
}

impl Table {
    fn unregistered(word: &str) -> Result<Self, ClientError> {
        let (alias, view) = delta_at(word)?;
        Ok(Self { alias, entry: None, uuid: None, view, is_by_name: false })
    }

    /// `delta` is the URL of a Delta table.
    fn of(entry: Entry, uuid: Option<String>, delta: Option<&str>, is_by_name: bool) -> Self {
        let (alias, mut view) = view_of(&entry);
        if let Some((bucket, location)) = delta.and_then(split_url) {
            view.source =
                TableRef::Delta { bucket: bucket.to_owned(), location: location.to_owned() };
        }
        Self { alias, entry: Some(entry), uuid, view, is_by_name }
    }

    /// The folder of a Delta table.
    pub(crate) fn folder(&self) -> Option<Folder> {
        match &self.view.source {
            TableRef::Delta { bucket, location } => Some(Folder::new(bucket, location)),
            _ => None,
        }
    }
}

/// Splits `s3://BUCKET/PATH` into its bucket and its path, which may be empty.
pub(crate) fn split_url(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix(SCHEME)?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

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

/// The table of the catalog whose location is `ALIAS/BUCKET/PATH` or `s3://BUCKET/PATH`.
pub(crate) async fn entry_at(word: &str, context: &Context) -> Result<Option<Table>, ClientError> {
    let (alias, TableView { source: TableRef::Delta { bucket, location }, .. }) = delta_at(word)?
    else {
        return Ok(None);
    };
    let query = InventoryQuery {
        bucket: Some(bucket),
        location: Some(location),
        ..InventoryQuery::default()
    };
    let found = match context.api(&alias)?.call(&api::LIST_INVENTORY, [], &query).await {
        // The bucket may not exist, or its name may be invalid.
        Err(error) if is_not_in_catalog(&error) => None,
        page => page?.items.pop(),
    };
    Ok(found.and_then(|mut item| {
        let entry = Entry {
            name: item.path.pop()?,
            namespace: Namespace { alias, warehouse: item.bucket, levels: item.path },
        };
        let delta = item.location.filter(|_| item.kind == "delta");
        Some(Table::of(entry, item.id, delta.as_deref(), false))
    }))
}

/// The table of either format that has a name.
pub(crate) async fn by_name(entry: Entry, context: &Context) -> Result<Table, ClientError> {
    let (catalog, route) = EntryRoute::open(&entry, "tables", context).await?;
    let found = match catalog.get(&[&route.path()[..], &["entry"]].concat(), &[]).await {
        // A node that is not upgraded yet has only Iceberg tables.
        Err(error) if error.code() == "NoSuchEndpointException" => {
            catalog.get(&route.path(), &[("snapshots", "refs")]).await?
        }
        found => found?,
    };
    let delta = found["location"].as_str().filter(|_| found["format"] == "delta");
    Ok(Table::of(entry, found["uuid"].as_str().map(str::to_owned), delta, true))
}

pub(crate) fn is_location(words: &[String]) -> bool {
    matches!(words, [word] if word.starts_with(SCHEME))
}

/// The name of a table of the catalog, from its name or its location. `form` is what the command wants, for the error.
pub(crate) async fn catalog_table(
    words: &[String],
    form: &str,
    context: &Context,
) -> Result<Entry, ClientError> {
    if !is_location(words) {
        return parse_entry(words, form);
    }
    let found = Box::pin(entry_at(&words[0], context)).await?;
    found.and_then(|table| table.entry).ok_or_else(|| {
        let message = format!("no table of the catalog that you may use has the location '{}'", words[0]);
        ClientError::refused(404, "NoSuchTableException", &message).with_remedy(
            "see `lakeport table list ALIAS`. A Delta table gets a name from `lakeport table register`",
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

/// Resolves a path. Only the catalog is asked, so a Delta table may not exist.
pub(crate) async fn find(word: &str, context: &Context) -> Result<Table, ClientError> {
    if word.starts_with(SCHEME) {
        let found = Box::pin(entry_at(word, context)).await?;
        return found.map_or_else(|| Table::unregistered(word), Ok);
    }
    let named = async { by_name(parse_entry(&[word.to_owned()], FORM)?, context).await };
    let error = match Box::pin(named).await {
        Err(error) if is_not_in_catalog(&error) || error.exit_code() == 4 => error,
        found => return found,
    };
    let in_folder = unless_refused(Box::pin(entry_at(word, context)).await)?.flatten();
    match in_folder.filter(|table| table.folder().is_some()) {
        Some(table) => {
            Box::pin(refuse_former_name(word, &table, context)).await?;
            Ok(table)
        }
        None if is_not_in_catalog(&error) => Table::unregistered(word),
        None if matches!(error, ClientError::Refused { status: 403, .. }) => Err(error.with_remedy(
            "`lakeport table list ALIAS` lists the tables that you may use, and an administrator gives access with \
             `lakeport table grant`. For a Delta table without a name, write s3://BUCKET/PATH",
        )),
        None => Err(error),
    }
}

/// Refuses the folder of a table if it reads as another name in an existing namespace. A renamed table keeps its folder, and a
/// command for its former name must not change it.
async fn refuse_former_name(
    word: &str,
    table: &Table,
    context: &Context,
) -> Result<(), ClientError> {
    let (Ok(asked), Some(own)) = (parse_entry(&[word.to_owned()], FORM), &table.entry) else {
        return Ok(());
    };
    let namespace = async {
        let (catalog, route) = EntryRoute::open(&asked, "tables", context).await?;
        let [namespace @ .., _] = route.list();
        catalog.get(&namespace, &[]).await
    };
    if asked == *own || unless_refused(namespace.await)?.is_none() {
        return Ok(());
    }
    let message = format!(
        "table '{}' does not exist: the folder of that name holds table '{}'",
        asked.rendered(),
        own.rendered()
    );
    let remedy = format!("write {}", shell_word(&own.path()));
    Err(ClientError::refused(404, "NoSuchTableException", &message).with_remedy(&remedy))
}

/// The alias and the table that [`find`] returns.
pub(crate) async fn resolve(
    word: &str,
    context: &Context,
) -> Result<(String, TableView), ClientError> {
    find(word, context).await.map(|table| (table.alias, table.view))
}

/// The Delta table of the catalog at a path, for commands that also work on folders, with only S3 permissions. Fails with
/// 404 only for a former name.
pub(crate) async fn delta_entry(
    word: &str,
    context: &Context,
) -> Result<Option<Table>, ClientError> {
    let found = match Box::pin(find(word, context)).await {
        Err(error @ ClientError::Refused { status: 404, .. })
            if error.code() == "NoSuchTableException" =>
        {
            return Err(error);
        }
        found => unless_refused(found)?,
    };
    Ok(found.filter(|table| table.entry.is_some() && table.folder().is_some()))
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
    find_in(alias, word, context).await.map(|table| table.view)
}

async fn find_in(alias: &str, word: &str, context: &Context) -> Result<Table, ClientError> {
    if let Some(path) = word.strip_prefix(SCHEME).map(|path| format!("{alias}/{path}")) {
        return entry_at(&path, context).await?.map_or_else(|| Table::unregistered(&path), Ok);
    }
    match find(word, context).await {
        Ok(found) if found.is_by_name => Ok(found),
        other => Box::pin(iceberg_view(word, context)).await?.map_or(other, Ok),
    }
}

/// The Iceberg view at a path, if the user may load one there.
async fn iceberg_view(word: &str, context: &Context) -> Result<Option<Table>, ClientError> {
    let found = async {
        let entry = parse_entry(&[word.to_owned()], FORM)?;
        let catalog = context.catalog(&entry.namespace.alias)?;
        let route = EntryRoute::of(&catalog, &entry, "views").await?;
        catalog.get(&route.path(), &[]).await?;
        Ok(Table::of(entry, None, None, true))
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

/// The Delta table at a path that has no name in the catalog, even a damaged one, unless the path may be another table's.
pub(crate) async fn unregistered_delta(word: &str, context: &Context) -> Option<Table> {
    let table = find(word, context).await.ok().filter(|table| table.entry.is_none())?;
    let lacks_log = is_empty(&table.alias, &table.folder()?, "_delta_log/", context).await.ok()?;
    (!lacks_log).then_some(table)
}

/// Rewords the error of a command that needs a name, if the path is that of a Delta table without one. Its code stays.
pub(crate) async fn explain_unregistered(
    mut error: ClientError,
    word: &str,
    context: &Context,
) -> ClientError {
    let is_in_warehouse = error.code() == "NoSuchTableException";
    if is_not_in_catalog(&error)
        && let ClientError::Usage { message, remedy } | ClientError::Refused { message, remedy, .. } =
            &mut error
        && let Some(table) = Box::pin(unregistered_delta(word, context)).await
        && let Some(folder) = table.folder()
    {
        let name = match parse_entry(&[word.to_owned()], FORM) {
            Ok(entry) if is_in_warehouse => entry.path(),
            _ => format!("{}/WAREHOUSE/NAMESPACE/{}", table.alias, table.view.name),
        };
        *message = format!("'{word}' is a Delta table that has no name in the catalog yet");
        *remedy = format!(
            "give it one with `lakeport table register {} --location {}`. `lakeport table optimize {path}` and \
             `lakeport table vacuum {path}` need none",
            shell_word(&name),
            shell_word(&crate::catalog::register::url_of(&folder)),
            path = shell_word(word)
        );
    }
    error
}

/// Whether a folder has no object at or below the path `below`.
pub(crate) async fn is_empty(
    alias: &str,
    folder: &Folder,
    below: &str,
    context: &Context,
) -> Result<bool, ClientError> {
    let s3 = S3::new(Store::new(crate::alias_of(alias)?, &context.trust)?);
    let prefix = &folder.key(below);
    let from = ListFrom { bucket: &folder.bucket, prefix, is_recursive: true, after: "", max: 1 };
    Ok(s3.list(&from).await?.objects.is_empty())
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
            match find_in(alias, word, context).await? {
                Table { entry: Some(entry), is_by_name: true, .. } => view_of(&entry).1,
                table => table.view,
            }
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
