//! Takes a mirror's reports, and an operator's request to end its monitoring.

use super::records::{Keys, Run, Runs, Table, Tables, update};
use super::snapshot::{Place, current_keys, is_within};
use super::sweep;
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::{
    MIRROR_REPORT_TABLES_MAX, MirrorError, MirrorFolder, MirrorProgress, MirrorReceipt,
    MirrorReport, MirrorTableReport, MirrorsEnded, RefusedMirrorTable,
};
use lakeport_audit::ArchiveStore;
use lakeport_gateway::{Caller, Denied, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_types::ObjectKey;
use std::collections::BTreeSet;

/// Monitored tables of one bucket. A change of one rewrites the document with all of them.
const BUCKET_TABLES_MAX: usize = 20_000;
/// Monitored tables of the store. Every node keeps them in memory.
const STORE_TABLES_MAX: usize = 50_000;
/// Processes of one bucket, all of which each heartbeat rewrites.
const RUNS_MAX: usize = 1_000;
/// Bytes of a source, a message or a remedy.
const TEXT_BYTES_MAX: usize = 1_000;
/// Bytes of a run's ID, a host's name, a format or an error's code.
const NAME_BYTES_MAX: usize = 64;
/// A time that is derived from a reported age varies with the request's latency. A smaller change is not recorded.
const JITTER_MS: u64 = 5_000;

fn cut(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

fn validate(report: &MirrorReport) -> Result<(), AdminError> {
    if report.run.is_empty() || report.run.len() > NAME_BYTES_MAX {
        return Err(AdminError::invalid(format!("run must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    if report.tables.len() > MIRROR_REPORT_TABLES_MAX {
        let message = format!("a report has at most {MIRROR_REPORT_TABLES_MAX} tables");
        return Err(AdminError::invalid(message).with_remedy("send the others in further reports"));
    }
    for MirrorTableReport { folder, format, progress, .. } in &report.tables {
        if !folder.is_empty() {
            ObjectKey::new(folder.as_str())
                .map_err(|error| AdminError::invalid(format!("invalid folder: {error}")))?;
        }
        // A mirror also reports the tables that it skips for their format.
        if format.is_empty() || format.len() > NAME_BYTES_MAX {
            let message = format!("format must have 1 to {NAME_BYTES_MAX} bytes");
            return Err(AdminError::invalid(message));
        }
        if matches!(progress, MirrorProgress::Other(_)) {
            let message = "progress must be current, copying, failed, stopped or finished";
            return Err(AdminError::invalid(message));
        }
    }
    Ok(())
}

/// A report's tables, by whether the caller may write them.
#[derive(Default)]
struct Sorted {
    allowed: Vec<MirrorTableReport>,
    denied: Vec<(String, Denied)>,
}

async fn authorize(
    caller: &Caller,
    bucket: &str,
    tables: Vec<MirrorTableReport>,
) -> Result<Sorted, AdminError> {
    let mut sorted = Sorted::default();
    for mut table in tables {
        table.folder = table.folder.trim_matches('/').to_owned();
        let files = Resource::folder(bucket, &table.folder);
        let mut may = caller.authorize(&files).await;
        if may.is_ok() {
            may = caller.authorize_also(Action::PutObject, &files).await;
        }
        match may {
            Ok(()) => sorted.allowed.push(table),
            Err(denied) if denied.is_unavailable => return Err(denied.into()),
            Err(denied) => sorted.denied.push((table.folder, denied)),
        }
    }
    Ok(sorted)
}

/// The route needs the permission to read, so that heartbeats are not recorded as admin changes.
pub(super) async fn take(
    State(admin): State<Admin>,
    caller: Caller,
    Path(bucket): Path<String>,
    body: Body<MirrorReport>,
) -> Result<Json<MirrorReceipt>, AdminError> {
    let mut report = body.parse()?;
    validate(&report)?;
    let sorted = authorize(&caller, &bucket, std::mem::take(&mut report.tables)).await?;
    // The principal is part of the key, so that nobody speaks for another's process.
    let run = format!("{}/{}", caller.principal.name(), report.run);
    let now_ms = admin.gateway.clock().wall().0;
    let taking = Taking { admin: &admin, bucket: &bucket, report, sorted, run, now_ms };
    let receipt = Box::pin(taking.record()).await?;
    match taking.sorted.denied.first() {
        Some((_, denied)) if taking.sorted.allowed.is_empty() => Err(denied.clone().into()),
        _ => Ok(Json(receipt)),
    }
}

/// A report that is being recorded.
struct Taking<'a> {
    admin: &'a Admin,
    bucket: &'a str,
    /// The report without its tables.
    report: MirrorReport,
    sorted: Sorted,
    run: String,
    now_ms: u64,
}

/// The reported state of a table that the caller may write.
struct Change<'a> {
    table: &'a MirrorTableReport,
    /// Whether its monitoring ends.
    is_over: bool,
    metadata_file: Option<String>,
}

impl Taking<'_> {
    async fn record(&self) -> Result<MirrorReceipt, AdminError> {
        let Sorted { allowed, denied } = &self.sorted;
        let view = self.admin.control(Freshness::Linearizable).await?;
        let keys = current_keys(&view, self.bucket)?;
        // A caller without an allowed table only continues a known process, and learns nothing about the bucket.
        let (store, keys) = match keys {
            Some(keys) if allowed.is_empty() => match ArchiveStore::open(&self.admin.engine).await?
            {
                Some(store) => (store, keys),
                None => return Ok(MirrorReceipt::default()),
            },
            Some(keys) => (ArchiveStore::create(&self.admin.engine).await?, keys),
            None if allowed.is_empty() => return Ok(MirrorReceipt::default()),
            None => return Err(without_bucket(&view, self.bucket)),
        };
        let note = |runs: &mut Runs| self.note_heartbeat(runs);
        let epoch = update(&store, &keys.runs, note).await??;
        let mut receipt = MirrorReceipt { epoch, refused: Vec::new() };
        if epoch == 0 || allowed.is_empty() && denied.is_empty() {
            return Ok(receipt);
        }
        let changes = self.changes(&view).await?;
        drop(view);
        let last = self.admin.mirrors.last();
        let others = last.buckets.iter().filter(|(name, _)| *name != self.bucket);
        let n_others: usize = others.map(|(_, other)| other.tables.content.len()).sum();
        let n_max = BUCKET_TABLES_MAX.min(STORE_TABLES_MAX.saturating_sub(n_others));
        let apply = |tables: &mut Tables| self.apply(tables, &changes, n_max);
        let Applied { displaced, refused } = update(&store, &keys.tables, apply).await?;
        receipt.refused = refused;
        ask_again(&store, &keys, &displaced).await?;
        Ok(receipt)
    }

    /// Returns the process's epoch, or 0 if it is unknown and has no table to begin with.
    fn note_heartbeat(&self, runs: &mut Runs) -> Result<u64, AdminError> {
        let known = runs.get(&self.run);
        if known.is_none() && self.sorted.allowed.is_empty() {
            return Ok(0);
        }
        if known.is_none() && runs.len() >= RUNS_MAX {
            let detail = format!("a bucket has at most {RUNS_MAX} monitored mirrors");
            return Err(AdminError::limit_reached(&detail)
                .with_remedy("mirror several tables with one command, by naming their folder"));
        }
        let epoch = known.map_or(self.now_ms.max(1), |known| known.epoch);
        let run = Run {
            host: cut(&self.report.host, NAME_BYTES_MAX),
            follow: self.report.follow,
            interval_ms: self.report.interval_ms,
            epoch,
            reports: known.map_or(0, |known| known.reports) + 1,
            reported_ms: self.now_ms,
            ended: self.report.exiting,
        };
        runs.insert(self.run.clone(), run);
        Ok(epoch)
    }

    async fn changes(&self, view: &ControlView) -> Result<Vec<Change<'_>>, AdminError> {
        let mut changes = Vec::new();
        for table in &self.sorted.allowed {
            let place = Place { bucket: self.bucket.to_owned(), folder: table.folder.clone() };
            let is_delta = table.format == "delta";
            let is_over = match table.progress {
                MirrorProgress::Finished => true,
                // That is how a mirror reports a table that was dropped here.
                MirrorProgress::Failed | MirrorProgress::Stopped if table.copied => {
                    !sweep::exists(&self.admin.engine, view, &place, is_delta).await?
                }
                _ => false,
            };
            let mut metadata_file = None;
            if !self.report.follow && !is_delta {
                metadata_file = sweep::metadata_file(view, &place)?;
            }
            changes.push(Change { table, is_over, metadata_file });
        }
        Ok(changes)
    }

    fn apply(&self, tables: &mut Tables, changes: &[Change<'_>], n_max: usize) -> Applied {
        let mut applied = Applied::default();
        for change in changes {
            let folder = &change.table.folder;
            let old = tables.remove(folder);
            let other = old.as_ref().filter(|old| old.run != self.run);
            applied.displaced.extend(other.map(|old| old.run.clone()));
            if change.is_over {
                continue;
            }
            if old.is_none() && tables.len() >= n_max {
                let reason = format!(
                    "at most {BUCKET_TABLES_MAX} tables of a bucket, and {STORE_TABLES_MAX} of a store, are monitored"
                );
                applied.refused.push(RefusedMirrorTable { folder: folder.clone(), reason });
                continue;
            }
            let table = Table {
                run: self.run.clone(),
                version: change.table.version.filter(|_| !self.report.follow),
                metadata_file: change.metadata_file.clone(),
                ..updated(&old.unwrap_or_default(), change.table, self.now_ms)
            };
            tables.insert(folder.clone(), table);
        }
        for (folder, denied) in &self.sorted.denied {
            // Its heartbeats would otherwise keep a table current that the process can no longer write.
            if let Some(own) = tables.get_mut(folder).filter(|table| table.run == self.run) {
                own.progress = MirrorProgress::Failed;
                own.behind_since_ms.get_or_insert(self.now_ms);
                own.failing_since_ms.get_or_insert(self.now_ms);
                own.error = Some(MirrorError {
                    code: "AccessDenied".to_owned(),
                    message: "the mirror's key may no longer read and write the table".to_owned(),
                    remedy: "allow it s3:GetObject and s3:PutObject on the table's folder"
                        .to_owned(),
                });
            }
            let reason = denied.to_string();
            applied.refused.push(RefusedMirrorTable { folder: folder.clone(), reason });
        }
        applied
    }
}

#[derive(Default)]
struct Applied {
    /// The other processes that have lost a table.
    displaced: BTreeSet<String>,
    refused: Vec<RefusedMirrorTable>,
}

/// A table's record after a report, without the fields that depend on its process.
fn updated(old: &Table, new: &MirrorTableReport, now_ms: u64) -> Table {
    let time = |age_ms: Option<u64>, known_ms: Option<u64>| {
        let at_ms = now_ms.saturating_sub(age_ms?);
        known_ms.filter(|known_ms| known_ms.abs_diff(at_ms) <= JITTER_MS).or(Some(at_ms))
    };
    let is_current = new.progress == MirrorProgress::Current;
    let has_failed = matches!(new.progress, MirrorProgress::Failed | MirrorProgress::Stopped);
    // A process that keeps restarting knows no lag, and its tables must not stay fresh by that.
    let falls_behind = old.progress == MirrorProgress::Current || has_failed && new.copied;
    let behind_since_ms = time(new.lag_ms, old.behind_since_ms)
        .or(old.behind_since_ms)
        .or(falls_behind.then_some(now_ms));
    let failing_since_ms = old.failing_since_ms.or(has_failed.then_some(now_ms));
    Table {
        format: new.format.clone(),
        source: cut(&new.source, TEXT_BYTES_MAX),
        progress: new.progress.clone(),
        copied: new.copied || is_current,
        behind_since_ms: behind_since_ms.filter(|_| !is_current),
        failing_since_ms: failing_since_ms.filter(|_| !is_current),
        vacuumed_ms: time(new.vacuum_age_ms, old.vacuumed_ms).or(old.vacuumed_ms),
        error: new.error.as_ref().filter(|_| !is_current).map(|error| MirrorError {
            code: cut(&error.code, NAME_BYTES_MAX),
            message: cut(&error.message, TEXT_BYTES_MAX),
            remedy: cut(&error.remedy, TEXT_BYTES_MAX),
        }),
        ..Table::default()
    }
}

/// Has those of these processes that still follow their tables report them again.
async fn ask_again(
    store: &ArchiveStore,
    keys: &Keys,
    names: &BTreeSet<String>,
) -> Result<(), AdminError> {
    if names.is_empty() {
        return Ok(());
    }
    update(store, &keys.runs, |runs: &mut Runs| {
        for name in names {
            if let Some(run) = runs.get_mut(name).filter(|run| run.follow) {
                run.epoch += 1;
            }
        }
    })
    .await
}

fn without_bucket(view: &ControlView, bucket: &str) -> AdminError {
    if view.is_read_only() {
        return MetadataError::ReadOnly.into();
    }
    AdminError::no_such("NoSuchBucket", "bucket", bucket)
}

pub(super) async fn end(
    State(admin): State<Admin>,
    caller: Caller,
    Path(bucket): Path<String>,
    body: Body<MirrorFolder>,
) -> Result<Json<MirrorsEnded>, AdminError> {
    let request = body.parse()?;
    let outer = request.folder.trim_matches('/');
    caller.authorize(&Resource::folder(&bucket, outer)).await?;
    audit::detail(&format!("folder '{outer}'"));
    let view = admin.control(Freshness::Linearizable).await?;
    let keys = current_keys(&view, &bucket)?.ok_or_else(|| without_bucket(&view, &bucket))?;
    drop(view);
    let Some(store) = ArchiveStore::open(&admin.engine).await? else {
        return Ok(Json(MirrorsEnded::default()));
    };
    let ended = update(&store, &keys.tables, |tables: &mut Tables| {
        let ended = tables.extract_if(.., |folder, _| is_within(folder, outer));
        Vec::from_iter(ended.map(|(_, table)| table))
    })
    .await?;
    let n_ended = ended.len() as u64;
    let followed = ended.into_iter().filter(|table| table.progress != MirrorProgress::Stopped);
    let runs = BTreeSet::from_iter(followed.map(|table| table.run));
    ask_again(&store, &keys, &runs).await?;
    Ok(Json(MirrorsEnded { tables: n_ended }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(progress: MirrorProgress, lag_ms: Option<u64>) -> MirrorTableReport {
        MirrorTableReport { progress, lag_ms, copied: true, ..MirrorTableReport::default() }
    }

    #[test]
    fn a_repeated_report_changes_nothing() {
        let first =
            updated(&Table::default(), &report(MirrorProgress::Failed, Some(9_000)), 50_000);
        assert_eq!((first.behind_since_ms, first.failing_since_ms), (Some(41_000), Some(50_000)));
        assert_eq!(updated(&first, &report(MirrorProgress::Failed, Some(608_700)), 650_000), first);
    }

    #[test]
    fn restarts_do_not_reset_the_lag_and_a_first_copy_has_none() {
        let copying = report(MirrorProgress::Copying, None);
        let first_copy = updated(&updated(&Table::default(), &copying, 1_000), &copying, 2_000);
        assert_eq!(first_copy.behind_since_ms, None);
        let current = updated(&first_copy, &report(MirrorProgress::Current, None), 3_000);
        let restarted = updated(&updated(&current, &copying, 4_000), &copying, 90_000);
        assert_eq!(restarted.behind_since_ms, Some(4_000));
    }
}
