//! Finds the folder of an imported Delta table, and gives a new table its name in the catalog.

use crate::catalog::{Entry, EntryRoute, parse_entry};
use crate::table_path::{delta_entry, is_empty};
use crate::{ClientError, Context};
use lakeport_client::registration::{Mode, Registration, Status, send, url_of};
use lakeport_diagnostics::shell_word;
use lakeport_table_read::TableRef;
use reqwest::Method;

/// Where an import writes.
pub(super) struct Target {
    pub(super) folder: TableRef,
    /// The entry that was created for this import.
    created: Option<Entry>,
    /// Why a new table has no name although its path is in a warehouse.
    unnamed: Option<String>,
}

impl Target {
    pub(super) fn at(folder: TableRef) -> Self {
        Self { folder, created: None, unnamed: None }
    }

    /// Resolves a path, which means `folder` unless it is the name of an entry. A new table gets its entry first, because a
    /// user with only a grant may write files through that alone.
    pub(super) async fn of(
        path: &str,
        folder: TableRef,
        may_create: bool,
        context: &Context,
    ) -> Result<Self, ClientError> {
        let entry = parse_entry(&[path.to_owned()], "").ok().filter(|_| may_create);
        match (delta_entry(path, context).await, entry) {
            (Ok(Some(table)), _) => Ok(Self::at(table.folder().unwrap_or(folder))),
            (Ok(None), None) => Ok(Self::at(folder)),
            // Files that are there already get other readers only by `table register`.
            (Ok(None), Some(entry)) => {
                if is_empty(&entry.namespace.alias, &folder, "", context).await.unwrap_or(true) {
                    Self::named(entry, folder, context).await
                } else {
                    Ok(Self::at(folder))
                }
            }
            // A table that was renamed has kept the folder of this name.
            (Err(error), Some(entry)) if error.exit_code() == 5 => {
                let uuid = context.catalog(&entry.namespace.alias)?.new_uuid();
                let folder = TableRef::new(&folder.bucket, &uuid.to_string());
                let target = Self::named(entry, folder, context).await?;
                if target.created.is_some() { Ok(target) } else { Err(error) }
            }
            (Err(error), _) => Err(error),
        }
    }

    async fn named(entry: Entry, folder: TableRef, context: &Context) -> Result<Self, ClientError> {
        let catalog = context.catalog(&entry.namespace.alias)?;
        let mut tables = [Registration::new(&entry.name, url_of(&folder))];
        let sent = send(&catalog, &entry.namespace, &mut tables, Mode::New).await;
        let [table] = tables;
        let unnamed = match sent {
            Ok(()) if table.status != Status::Skipped => {
                return Ok(Self { folder, created: Some(entry), unnamed: None });
            }
            Ok(()) => table.reason,
            Err(error) if error.code() == "NoSuchNamespaceException" => Some(error.to_string()),
            // The bucket is no warehouse, or its store has no Delta entries.
            Err(ClientError::Foreign { status: 400..=499, .. }) => None,
            Err(error) if error.is_rejection() => None,
            Err(error) => return Err(error),
        };
        Ok(Self { folder, created: None, unnamed })
    }

    /// Follows the import. One that has failed leaves no entry behind, unless the table may exist.
    pub(super) async fn finish(&self, path: &str, error: Option<&ClientError>, context: &Context) {
        match (error, &self.created, &self.unnamed) {
            (None, _, Some(why)) => context.out.note(&format!(
                "The table has no name in the catalog ({why}). `lakeport table register {} --location {}` gives it one.",
                shell_word(path),
                shell_word(&url_of(&self.folder))
            )),
            (Some(error), Some(entry), _) if error.code() != "OutcomeUnknown" => {
                if let Err(error) = self.unregister(entry, context).await {
                    context.out.note(&format!(
                        "Table '{}' stays in the catalog without a version, until an import succeeds: {error}",
                        entry.rendered()
                    ));
                }
            }
            _ => {}
        }
    }

    async fn unregister(&self, entry: &Entry, context: &Context) -> Result<(), ClientError> {
        // Another import may have written the table meanwhile.
        if is_empty(&entry.namespace.alias, &self.folder, "_delta_log/", context).await? {
            let (catalog, route) = EntryRoute::open(entry, "tables", context).await?;
            let path = [&route.path()[..], &["unregister"]].concat();
            catalog.change(Method::POST, &path, &[], &()).await?;
        }
        Ok(())
    }
}
