//! Makes the tables among restored objects appear (`docs/reference/backup-and-restore.md`).
//!
//! **Invariants:** a log or a pointer is written only after every file of its version was found in the store. A folder never
//! has commits of two logs. No share gets a table, a rule or a recipient that it does not have now. No grant is written: those
//! that a user or group has now apply again when their table or namespace returns.

mod access;
mod delta;
mod delta_entries;
mod entries;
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
use lakeport_object::DeltaDrop;
use lakeport_proto::control::EntryKind;
use lakeport_table_write::restore::{Catalog, Failure, Step};
use shares::Shares;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Records of purges, sweeps and maintenance name commit orders, which restored objects don't keep. The others are
/// generated again.
const SKIPPED: [&str; 10] = [
    DeltaDrop::RECORDS,
    ".lakeport-purges",
    ".lakeport-purge",
    ".lakeport-unreferenced",
    ".lakeport-maintenance",
    ".lakeport-maintenance.json",
    ".lakeport-current",
    ".lakeport-shared",
    ".lakeport-catalog",
    ".lakeport-generated",
];

impl Replication {
    /// Lets restores read tables and change the catalog, and the catalog undrop tables.
    pub fn restore_tables_with(self: &Arc<Self>, catalog: Arc<dyn Catalog>) {
        catalog.undrop_with(Arc::<Self>::downgrade(self));
        self.catalog.get_or_init(|| catalog);
    }
}

pub(super) fn is_skipped(key: &str) -> bool {
    key.split('/').any(|name| SKIPPED.contains(&name))
}

/// Whether a key is one of the catalog's markers, whose commit orders say which files in a location are whose.
pub(super) fn is_marker(key: &str) -> bool {
    key.split('/').any(|name| matches!(name, ".lakeport-arrivals" | ".lakeport-registered"))
}

/// Fails if the folder of a dropped Delta table has commits that the table lacked.
pub(super) async fn check_vacant(run: &Run, area: &Area) -> Result<()> {
    Tables::new(run, area).await?.check_vacant().await
}

/// Creates a namespace and its parents as they were just before a drop.
pub(super) async fn restore_namespace(run: &Run, area: &Area, levels: &[String]) -> Result<()> {
    // The namespace may have followed its table in the same millisecond.
    let at_ms = run.at_ms.saturating_sub(1);
    let Some(past) = entries::warehouse_at(run, &area.from.bucket, at_ms).await? else {
        return Ok(());
    };
    entries::create_namespaces(&run.node, &past, |own| levels.starts_with(own)).await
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
    if run.undrop.is_none()
        && let Some(warehouse) = entries::warehouse(run).await?
        && let Some(entry) = entries::named(warehouse, name)
    {
        if run.spec.to.is_some() && entry.row.kind() != EntryKind::EntryDelta {
            return Err(Error::new("InvalidArgument", iceberg::IMMOVABLE, "leave out --to"));
        }
        let from = entries::place_of(&entry.row);
        let to = from.destination(run.spec.to.as_deref())?;
        return Ok((from, to));
    }
    if !delta::has_log(run, &source, &folder(name)).await? {
        return Err(Error::new(
            "NoSuchTable",
            format!("'{bucket}' had no table '{name}' as of {}", time(run.at_ms)),
            "give the NAMESPACE/TABLE that the table had then, or a Delta table's folder, or another time",
        ));
    }
    let from = Place { bucket: bucket.to_owned(), prefix: folder(name) };
    let to = from.destination(run.spec.to.as_deref())?;
    Ok((from, to))
}

/// Restores the logs and the catalog entries of an area whose other objects are there. A table that fails costs only itself.
pub(super) async fn finish(
    run: &Run,
    area: &Area,
    mut delta_roots: BTreeSet<String>,
) -> Result<()> {
    let tables = Tables::new(run, area).await?;
    // Tables without an entry are restored even if the catalog's history is too short.
    let warehouse = if run.undrop.is_none() { entries::warehouse(run).await } else { Ok(None) };
    let past = warehouse.as_ref().ok().copied().flatten();
    let chosen = past.map(|past| tables.choose_entries(past)).unwrap_or_default();
    for entry in chosen.iter().filter(|entry| entry.row.kind() == EntryKind::EntryDelta) {
        let place = entries::place_of(&entry.row);
        if tables.is_in_place() && place.bucket == area.from.bucket {
            delta_roots.remove(&place.prefix);
        }
    }
    for root in delta_roots.into_iter().filter(|root| tables.is_meant(root)) {
        let name = format!("{}/{}", area.to.bucket, area.key_of(&root).trim_end_matches('/'));
        let restored = Box::pin(tables.restore_delta(&name, &root, None)).await;
        tables.report(&name, restored.map(delta::Outcome::done));
    }
    if let Some(past) = warehouse? {
        Box::pin(tables.restore_warehouse(past, &chosen)).await?;
    }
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
