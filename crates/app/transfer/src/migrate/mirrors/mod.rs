//! The mirrored tables of the target. A migration leaves their folders to `table mirror`, and does not end while one is
//! behind MinIO. It compares the tables themselves, because a mirror's report may be old or missing.

mod delta;
mod iceberg;

use super::pilot::path_of;
use super::plan::Bucket;
use super::{Migration, status_of};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_admin_api as api;
use lakeport_client::ClientError;
use lakeport_diagnostics::{counted, shell_word};
use lakeport_table_read::TableRef;
use std::collections::BTreeMap;

/// A folder in which the target has files of a mirror.
pub(super) struct Mirror {
    pub(super) table: TableRef,
    has_delta_log: bool,
    pub(super) files: SourceFiles,
    /// Its Iceberg table, by the namespace's levels and the name.
    pub(super) name: Option<Vec<String>>,
    /// The Delta table of MinIO that it mirrors, if that has another location.
    elsewhere: Option<TableRef>,
    /// Whether the migration has copied all its files, so that only its catalog entry can be behind.
    is_migrated: bool,
}

/// MinIO's files in the folder of a mirrored table.
#[derive(Clone, Default)]
pub(super) struct SourceFiles {
    pub(super) n_all: u64,
    pub(super) n_not_mirrored: u64,
    /// The folder of a Delta table inside it that has no mirror.
    pub(super) nested: Option<String>,
}

enum Standing {
    Current,
    /// The reason says what the mirror lacks, or why that is unknown.
    Behind(String),
    /// MinIO does not have the table, so it was dropped there or comes from another store.
    Unrelated,
    /// MinIO has something else in the folder.
    Occupied,
}

/// The sources that mirrors have reported, by their locations here.
type Reports = BTreeMap<String, String>;

impl Mirror {
    pub(super) fn new(bucket: &str, folder: &str, has_delta_log: bool, files: SourceFiles) -> Self {
        let table = TableRef::new(bucket, folder);
        Self { table, has_delta_log, files, name: None, elsewhere: None, is_migrated: false }
    }

    pub(super) fn path(&self) -> String {
        path_of(&self.table.bucket, &self.table.prefix)
    }

    fn item(&self) -> String {
        format!("mirror:{}", self.path())
    }

    pub(super) fn is_in_place(&self) -> bool {
        self.is_migrated || self.files.n_all > 0
    }

    async fn locate(
        &mut self,
        run: &Migration,
        finder: &delta::Finder<'_>,
        reports: &Reports,
    ) -> Result<(), ClientError> {
        if !self.has_delta_log {
            self.name = iceberg::name_at(run, &self.table).await?;
        } else if !self.is_in_place() {
            self.elsewhere = finder.source_of(&self.table, reports.get(&self.path())).await?;
        }
        Ok(())
    }

    /// Fails only with an error that ends the run.
    async fn standing(&self, run: &Migration, logs: &delta::Logs) -> Result<Standing, ClientError> {
        let source = self.is_in_place().then_some(&self.table).or(self.elsewhere.as_ref());
        let compared = match (source, &self.name) {
            (None, _) => Ok(Standing::Unrelated),
            (_, Some(name)) => Box::pin(iceberg::compare(run, &self.table, name)).await,
            (Some(source), None) if self.has_delta_log => {
                Box::pin(logs.compare(run, source, &self.table)).await
            }
            (Some(_), None) => Ok(Standing::Behind("its first copy is incomplete".to_owned())),
        };
        let unknown = |error| Standing::Behind(format!("it can't be compared with MinIO: {error}"));
        Ok(run.isolate(compared).await?.unwrap_or_else(unknown))
    }

    fn describe(&self, standing: &Standing) -> String {
        let mut parts = vec!["a mirrored table, whose folder is left as it is".to_owned()];
        if let Some(source) = &self.elsewhere {
            let path = path_of(&source.bucket, &source.prefix);
            parts.push(format!("its source has another location, {path}"));
        }
        match standing {
            Standing::Current => parts.push("it is current".to_owned()),
            Standing::Behind(why) => parts.push(why.clone()),
            Standing::Unrelated => parts.push("MinIO does not have this table".to_owned()),
            Standing::Occupied => {}
        }
        if self.files.n_not_mirrored > 0 {
            let files = counted(self.files.n_not_mirrored, "file");
            parts.push(format!("the mirror has not copied {files} of that folder"));
        }
        parts.join("; ")
    }

    /// Why leaving the folder to the mirror would lose something else.
    fn conflict(&self, standing: &Standing) -> Option<String> {
        let what = match (&self.files.nested, standing) {
            (Some(folder), _) => format!("the table '{folder}' inside it, which is not mirrored"),
            (None, Standing::Occupied) => "another table or other objects in it".to_owned(),
            (None, _) => return None,
        };
        Some(format!(
            "this folder has a mirrored table, and MinIO has {what}; mirror or move that, or skip the item to leave it behind"
        ))
    }
}

/// Finds the source of each mirror, and names the mirror in the plan.
pub(super) async fn plan(
    run: &Migration,
    mirrors: &mut [Mirror],
    buckets: &[Bucket],
) -> Result<(), ClientError> {
    if mirrors.is_empty() {
        return Ok(());
    }
    let reports = &reports(run).await?;
    let logs = &delta::Logs::new(run)?;
    let finder = &delta::Finder::new(logs, buckets);
    let mut planned = stream::iter(mirrors.iter_mut())
        .map(|mirror| async move {
            let located = Box::pin(mirror.locate(run, finder, reports)).await;
            if let Err(error) = run.isolate(located).await? {
                run.leave(&mirror.item(), format!("its source can't be determined: {error}"));
                return Ok(None);
            }
            if run.report.skips(&mirror.item()) || run.args.verify_only {
                return Ok(None);
            }
            let standing = mirror.standing(run, logs).await?;
            Ok::<_, ClientError>(Some((&*mirror, standing)))
        })
        .buffered(run.parallel());
    while let Some(found) = planned.try_next().await? {
        if let Some((mirror, standing)) = found {
            match mirror.conflict(&standing) {
                Some(why) => run.report.block(&mirror.item(), why),
                None => run.report.note(&mirror.item(), mirror.describe(&standing)),
            }
        }
    }
    Ok(())
}

/// Finds the migrated Iceberg tables that are in the target's catalog. A mirror that finds all files there leaves no mark.
pub(super) async fn registered(
    run: &Migration,
    buckets: &[Bucket],
) -> Result<Vec<Mirror>, ClientError> {
    let folders = buckets.iter().filter(|bucket| bucket.listing.is_in_target).flat_map(|bucket| {
        let folders = bucket.inventory.iceberg_tables.iter();
        folders.map(|folder| Mirror::new(&bucket.listing.bucket, folder, false, Default::default()))
    });
    let found = stream::iter(folders).map(|mirror| async move {
        let name = iceberg::name_at(run, &mirror.table).await?;
        if name.is_some() && !run.report.skips(&mirror.item()) && !run.args.verify_only {
            let what = "a table of Lakeport's catalog, whose files are migrated as objects";
            run.report.note(&mirror.item(), what);
        }
        Ok(name.is_some().then_some(Mirror { name, is_migrated: true, ..mirror }))
    });
    found.buffered(run.parallel()).try_filter_map(async |mirror| Ok(mirror)).try_collect().await
}

/// Reports each mirror that is behind now as a difference.
pub(super) async fn compare(run: &Migration, mirrors: &[Mirror]) -> Result<(), ClientError> {
    if mirrors.is_empty() {
        return Ok(());
    }
    let logs = &delta::Logs::new(run)?;
    let compared = mirrors.iter().filter(|mirror| !run.report.skips(&mirror.item()));
    let compare = |mirror| async move {
        let standing = Mirror::standing(mirror, run, logs).await?;
        if let Some(why) = mirror.conflict(&standing) {
            run.report.difference(&mirror.item(), why);
        } else if let Standing::Behind(why) = standing {
            let message = format!("{why}; run `lakeport table mirror` until it exits with 0");
            run.report.difference(&mirror.item(), message);
        }
        Ok(())
    };
    stream::iter(compared).map(Ok).try_for_each_concurrent(run.parallel(), compare).await
}

/// Ends the monitoring of the mirrors that writers now take over, and says how the others go on.
pub(super) async fn end(run: &Migration, mirrors: &[Mirror]) -> Result<(), ClientError> {
    let reports = if mirrors.is_empty() { Reports::new() } else { reports(run).await? };
    for mirror in mirrors {
        if let Some(source) = &mirror.elsewhere {
            let from = path_of(&source.bucket, &source.prefix);
            let words = [&from, &mirror.path()].map(|path| format!("{}/{path}", run.args.target));
            let words = words.map(|word| shell_word(&word)).join(" ");
            let advice = format!(
                "writers go on at {from}; to keep this table and its shares current, run `lakeport table mirror {words} --follow`"
            );
            run.report.note(&mirror.item(), advice);
        } else if mirror.is_in_place() && reports.contains_key(&mirror.path()) {
            let folder = api::MirrorFolder { folder: mirror.table.prefix.clone() };
            run.target.api.call(&api::END_MIRRORS, [&mirror.table.bucket], &folder).await?;
        }
    }
    Ok(())
}

async fn reports(run: &Migration) -> Result<Reports, ClientError> {
    let mut reports = Reports::new();
    let mut query = api::MirrorQuery::default();
    loop {
        let page = match run.target.api.call(&api::LIST_MIRRORED_TABLES, [], &query).await {
            // The store is older than the monitoring of mirrors.
            Err(error) if matches!(status_of(&error), Some(400 | 404 | 405 | 501)) => {
                return Ok(reports);
            }
            page => page?,
        };
        let tables = page.tables.into_iter();
        reports.extend(tables.map(|table| (path_of(&table.bucket, &table.folder), table.source)));
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            return Ok(reports);
        }
    }
}
