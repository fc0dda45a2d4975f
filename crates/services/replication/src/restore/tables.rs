//! Makes the tables among restored objects appear (`docs/reference/backup-and-restore.md`).
//!
//! **Invariants:** a log or a pointer is written only after every file of its version was found in the store. A folder never
//! has commits of two logs. No share gets a table, a rule or a recipient that it does not have now.

mod access;
mod delta;
mod files;
mod folders;
mod iceberg;
mod shares;

pub(super) use folders::SharedFolders;

use super::source::time;
use super::{Area, Place, Run};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::wire::BucketRef;
use lakeport_table_write::restore::{Catalog, Failure, Step};
use shares::Shares;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Records of purges, sweeps and maintenance name commit orders, which restored objects don't keep. The others are
/// generated again.
const SKIPPED: [&str; 8] = [
    ".lakeport-purges",
    ".lakeport-purge",
    ".lakeport-unreferenced",
    ".lakeport-maintenance",
    ".lakeport-maintenance.json",
    ".lakeport-current",
    ".lakeport-shared",
    ".lakeport-generated",
];

impl Replication {
    /// Lets restores read tables and change the catalog.
    pub fn restore_tables_with(&self, catalog: Arc<dyn Catalog>) {
        self.catalog.get_or_init(|| catalog);
    }
}

pub(super) fn is_skipped(key: &str) -> bool {
    key.split('/').any(|name| SKIPPED.contains(&name))
}

fn folder(path: &str) -> String {
    match path.trim_matches('/') {
        "" => String::new(),
        path => format!("{path}/"),
    }
}

/// Where the table that a restore names was, and where it goes.
pub(super) async fn locate(run: &Run) -> Result<(Place, Place)> {
    let path = Place::parse(&run.spec.path)?;
    let bucket = path.bucket.as_str();
    let name = run.spec.table.as_deref().unwrap_or_default();
    if !path.prefix.is_empty() {
        let remedy = "pass WAREHOUSE --table NAMESPACE/TABLE, or BUCKET --table FOLDER";
        return Err(Error::new("InvalidArgument", "a table needs its bucket alone", remedy));
    }
    let source = BucketRef::from(&run.source.bucket(bucket, run.at_ms).await?);
    if let Some(warehouse) = iceberg::warehouse(run, bucket).await?
        && let Some(entry) = iceberg::named(&warehouse, name)
    {
        let prefix = iceberg::folder_of(&entry.row);
        let own = || Place { bucket: bucket.to_owned(), prefix: prefix.clone() };
        return match run.spec.to {
            Some(_) => Err(Error::new("InvalidArgument", iceberg::IMMOVABLE, "leave out --to")),
            None => Ok((own(), own())),
        };
    }
    if !delta::has_log(run, &source, &folder(name)).await? {
        return Err(Error::new(
            "NoSuchTable",
            format!("'{bucket}' had no table '{name}' as of {}", time(run.at_ms)),
            "give the NAMESPACE/TABLE that an Iceberg table had then, or a Delta table's folder, or another time",
        ));
    }
    let from = Place { bucket: bucket.to_owned(), prefix: folder(name) };
    let to = from.destination(run.spec.to.as_deref())?;
    Ok((from, to))
}

/// Restores the logs and the catalog entries of an area whose other objects are there. A table that fails costs only itself.
pub(super) async fn finish(run: &Run, area: &Area, delta_roots: BTreeSet<String>) -> Result<()> {
    let tables = Tables::new(run, area).await?;
    for root in delta_roots {
        if !tables.is_meant(&root) {
            continue;
        }
        let name = format!("{}/{}", area.to.bucket, area.key_of(&root).trim_end_matches('/'));
        tables.report(&name, Box::pin(tables.restore_delta(&name, &root)).await);
    }
    Box::pin(tables.restore_warehouse()).await?;
    tables.resume_folders().await
}

struct Tables<'a> {
    run: &'a Run,
    area: &'a Area,
    shares: Shares,
    /// The whole bucket, for the files of tables that lie outside `area`.
    bucket: OnceCell<Area>,
}

impl<'a> Tables<'a> {
    async fn new(run: &'a Run, area: &'a Area) -> Result<Self> {
        Ok(Self { run, area, shares: Shares::of(run, area).await?, bucket: OnceCell::new() })
    }

    /// A restore that names a table leaves the tables below its folder as they are.
    fn is_meant(&self, folder: &str) -> bool {
        self.run.spec.table.is_none() || folder == self.area.from.prefix
    }

    fn is_in_place(&self) -> bool {
        let from = &self.area.from;
        let to = &self.area.to;
        (&from.bucket, &from.prefix) == (&to.bucket, &to.prefix)
    }

    /// Whether the restore was asked to undo this much.
    fn may(&self, name: &str, step: Step) -> Result<bool, Failure> {
        let spec = &self.run.spec;
        match step {
            Step::RollBack | Step::Replace if !spec.overwrite && spec.table.is_none() => {
                self.run.note(format!(
                    "Table '{name}' has changed since, and stays as it is; pass --overwrite to restore it too."
                ));
                Ok(false)
            }
            Step::Replace if !spec.overwrite => {
                Err("another table has taken its place; pass --overwrite to set that aside".into())
            }
            _ => Ok(true),
        }
    }

    /// A step comes with the version that it leads to.
    fn report(&self, name: &str, result: Result<Option<(Step, String)>, Failure>) {
        let done = match result {
            Ok(Some((Step::Nothing, to))) if self.run.spec.table.is_some() => {
                format!("needs no commit to have the rows of {to}")
            }
            Ok(None | Some((Step::Nothing, _))) => return,
            Ok(Some((Step::Recreate, to))) => format!("is restored at {to}"),
            Ok(Some((Step::RollBack, to))) => format!("is rolled back to {to}"),
            Ok(Some((Step::Replace, to))) => {
                format!("is restored at {to}, and the table in its place is set aside")
            }
            Err(error) => return self.run.fail(name, &Error::new("TableNotRestored", error, "")),
        };
        self.run.note(format!("Table '{name}' {done}."));
    }
}
