//! Keeps files from recipients who could read them without the table's commit: in a volume, with directory access, or by
//! time travel. A file returns to such a folder only if it was still there when its share last gave more access.

use super::access::{Widening, is_known};
use super::files::etag;
use super::shares::{Restored, Shared, Shares};
use super::{Area, Place, Run, Tables, entries, folder};
use crate::error::{Error, Result};
use crate::restore::retrying;
use crate::wire::Item;
use futures::FutureExt;
use lakeport_lifecycle::folders_of;
use lakeport_metadata::control::CatalogName;
use lakeport_metadata::control::past_catalog::PastEntry;
use lakeport_metadata::index::log_folder;
use lakeport_proto::control::EntryKind;
use lakeport_table_write::restore::PastTable;
use std::collections::BTreeMap;
use tokio::sync::OnceCell;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Volume,
    Table { has_history: bool },
}

struct Opening {
    share: String,
    kind: Kind,
    since: Widening,
    /// Whether the source can tell what the folder held then.
    is_known: bool,
}

type Openings = BTreeMap<String, Vec<Opening>>;

/// The folders of a destination to which shares have given more access after the restored time.
#[derive(Default)]
pub(crate) struct SharedFolders(OnceCell<Openings>);

fn add<T>(all: &mut Openings, run: &Run, path: &str, shared: &Shared<T>, kind: Kind) {
    if shared.since.follows(run) {
        let share = shared.share.name.clone();
        let since = shared.since.clone();
        all.entry(folder(path)).or_default().push(Opening { share, kind, since, is_known: false });
    }
}

async fn openings(run: &Run, area: &Area) -> Result<Openings> {
    let shares = Shares::of(run, area).await?;
    let mut all = Openings::new();
    let view = run.node.view().await?;
    let bucket = format!("s3://{}/", area.to.bucket);
    let table = |has_history| Kind::Table { has_history };
    for one in shares.volumes.iter().filter(|one| !one.is_detached) {
        add(&mut all, run, &one.item.location, one, Kind::Volume);
    }
    for one in &shares.tables {
        for path in view.folders_of(&one.item)?.iter().filter_map(|url| url.strip_prefix(&bucket)) {
            add(&mut all, run, path, one, table(one.item.history));
        }
    }
    for one in shares.sources.iter().filter(|one| one.item.1.namespace.is_empty()) {
        add(&mut all, run, &one.item.1.prefix, one, table(one.item.1.history));
    }
    let tables = shares.tables.iter().map(|one| &one.since);
    let mut widenings = tables.chain(shares.sources.iter().map(|one| &one.since));
    let is_widened = widenings.any(|since| since.follows(run));
    if is_widened && let Some(warehouse) = entries::warehouse(run).await? {
        for PastEntry { row, until_ms } in &warehouse.entries {
            let Place { bucket, prefix: path } = entries::place_of(row);
            if bucket != area.from.bucket {
                continue;
            }
            let past = &PastTable { row: row.clone(), until_ms: *until_ms };
            let warehouse = &warehouse.row.name;
            let names = &[CatalogName { warehouse, namespace: &row.levels, table: &row.name }];
            let restored = if row.kind() == EntryKind::EntryDelta {
                let location = path.trim_end_matches('/');
                Restored::Delta { root: &path, location, names, version: 0, is_last: false }
            } else {
                Restored::Iceberg { past, later: past }
            };
            for one in shares.tables_of(restored) {
                add(&mut all, run, &path, one, table(one.item.history));
            }
            for one in shares.sources_of(restored) {
                add(&mut all, run, &path, one, table(one.item.1.history));
            }
        }
    }
    let mut known = BTreeMap::new();
    for opening in all.values_mut().flatten() {
        let at_ms = opening.since.at_ms;
        opening.is_known = match known.get(&at_ms) {
            Some(is_known) => *is_known,
            None => is_known(run, area, at_ms).await?,
        };
        known.insert(at_ms, opening.is_known);
    }
    Ok(all)
}

/// Whether the store has the object in its own place.
async fn is_live(run: &Run, area: &Area, item: &Item) -> bool {
    let Some(bucket) = &area.target else {
        return false;
    };
    let live = run.node.deps.engine.recovery_record(bucket, &item.key).await;
    live.is_ok_and(|live| live.etag == etag(item))
}

/// `false` leaves it to the table, which copies the files of its restored version once its shares are checked.
async fn may_copy(run: &Run, area: &Area, item: &Item, is_required: bool) -> Result<bool> {
    // Whoever chooses another place may read the objects, and write them there.
    if area.from != area.to || run.spec.widen_shares {
        return Ok(true);
    }
    let all = area.shared.0.get_or_try_init(|| openings(run, area).boxed()).await?;
    for path in folders_of(&item.key) {
        for Opening { share, kind, since, is_known } in all.get(path).into_iter().flatten() {
            let is_whole = run.spec.table.is_some() || path.starts_with(&area.from.prefix);
            // Engines can't expire a snapshot without its manifests.
            let is_metadata = item.key[path.len()..].starts_with("metadata/");
            if let Kind::Table { has_history } = kind
                && (is_required || is_whole && (is_metadata || !has_history))
            {
                continue;
            }
            if is_live(run, area, item).await {
                return Ok(true);
            }
            if *is_known
                && let Some(later) = run.source.get(&area.source, since.at_ms, &item.key).await?
                && etag(&later) == etag(item)
            {
                continue;
            }
            let remedy = match kind {
                Kind::Volume => "restore it to another place with --to, or pass --widen-shares",
                _ if !is_whole => "restore its table with --table, or pass --widen-shares",
                _ => {
                    run.note(format!(
                        "Share '{share}' has had {since}. Of the files in '{}/{path}' that were deleted before, only \
                         those of a table's restored version are copied, unless you pass --widen-shares.",
                        area.to.bucket
                    ));
                    return Ok(false);
                }
            };
            let message =
                format!("share '{share}' has had {since}, and would show this file from before");
            return Err(Error::conflict(message, remedy));
        }
    }
    Ok(true)
}

impl Run {
    /// As [`Run::copy`], unless that would widen a share. `is_required`: by a table whose own shares were checked.
    pub(crate) async fn copy_unless_withheld(
        &self,
        area: &Area,
        item: Item,
        is_required: bool,
    ) -> bool {
        match retrying(|| may_copy(self, area, &item, is_required).boxed()).await {
            Ok(may_copy) => may_copy && self.copy(area, item).await,
            Err(error) => {
                area.mark_failed(Some(&item.key));
                self.fail(item.path(), &error);
                false
            }
        }
    }

    /// Restores the one object that was named.
    pub(crate) async fn restore_key(&self, area: &Area, item: Item) -> Result<()> {
        if let Some(root) = log_folder(&item.key).and_then(|log| log.strip_suffix("_delta_log/"))
            && area.from == area.to
        {
            let tables = Tables::new(self, area).await?;
            Box::pin(tables.check_fills_gap(root)).await?;
        }
        self.copy_unless_withheld(area, item, false).await;
        Ok(())
    }
}
