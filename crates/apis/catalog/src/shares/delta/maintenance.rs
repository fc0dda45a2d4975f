//! Deletes what was written down of Delta tables when nobody can be reading it any more.

use super::DeltaTable;
use crate::api::CatalogApi;
use crate::error::{Error, Kind};
use crate::files::Eraser;
use crate::place::Place;
use lakeport_gateway::SESSION_TTL;
use lakeport_metadata::control::{ControlView, TableSource};
use lakeport_object::{BucketHandle, ListObjects};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// Between two looks at all tables. What a table of a hundred thousand files leaves in an hour, with a version and a reader
/// each minute, is a gigabyte.
const EVERY: Duration = Duration::from_hours(1);

/// How long it stays after a newer version was written down. Who has loaded the table plans queries by it, for as long as
/// their credentials last; the rest is for clocks, and for the last query.
const KEPT: Duration = SESSION_TTL.saturating_add(Duration::from_hours(2));

/// Rows of control state that are read at a time.
const ROWS: usize = 1_000;

/// Objects that are listed at a time.
const PAGE: u32 = 1_000;

/// Looks after what is written down of all shared Delta tables.
#[derive(Default)]
pub struct ConvertedCleanup {
    next_ms: u64,
    /// Tables of which something was there. When they are shared no more it goes. What nobody remembers, since another
    /// node has taken over meanwhile, stays in the table's folder.
    seen: BTreeSet<DeltaTable>,
}

/// What is written down of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Written {
    /// When its record was written; it is whole then.
    noted_ms: Option<u64>,
    /// When the last file of it was written.
    last_ms: u64,
}

impl ConvertedCleanup {
    /// Looks at all tables, if it is time to.
    pub async fn round(&mut self, api: &CatalogApi) {
        let Ok(now_ms) = api.gateway().metadata().clock().now().map(|now| now.0) else {
            return;
        };
        if now_ms < self.next_ms {
            return;
        }
        let shared = match shared_tables(api).await {
            Ok(shared) => shared,
            Err(error) => {
                tracing::warn!(%error, "failed to list shared Delta tables; their generated Iceberg metadata is cleaned up later");
                return;
            }
        };
        self.next_ms = now_ms.saturating_add(ms(EVERY));
        let mut seen = BTreeSet::new();
        for table in shared.union(&self.seen) {
            let is_left = match shared.contains(table) {
                true => tidy(api, table, now_ms).await,
                false => forget(api, table).await.map(|()| false),
            };
            let is_left = is_left.unwrap_or_else(|error| {
                tracing::warn!(%error, ?table, "failed to delete old generated Iceberg metadata of a Delta table");
                true
            });
            if is_left {
                seen.insert(table.clone());
            }
        }
        self.seen = seen;
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

async fn shared_tables(api: &CatalogApi) -> Result<BTreeSet<DeltaTable>, Error> {
    let view = api.view().await?;
    let mut found = BTreeSet::new();
    let mut after: Option<String> = None;
    loop {
        let shares = view.shares(after.as_deref(), ROWS)?;
        for share in &shares {
            add_tables(&view, share.id, &mut found)?;
        }
        match shares.last() {
            Some(last) if shares.len() == ROWS => after = Some(last.name.clone()),
            _ => return Ok(found),
        }
    }
}

fn add_tables(
    view: &ControlView,
    share: Uuid,
    found: &mut BTreeSet<DeltaTable>,
) -> Result<(), Error> {
    let mut after: Option<(String, String)> = None;
    loop {
        let behind = after.as_ref().map(|(schema, name)| (&**schema, &**name));
        let tables = view.tables(share, behind, ROWS)?;
        let is_end = tables.len() < ROWS;
        after = tables.last().map(|t| (t.schema.clone(), t.name.clone()));
        found.extend(tables.into_iter().filter_map(|table| match table.source {
            TableSource::Delta { bucket, location } => Some(DeltaTable { bucket, location }),
            TableSource::Uniform(_) => None,
        }));
        if is_end {
            return Ok(());
        }
    }
}

/// Deletes all that is written down of a table.
async fn forget(api: &CatalogApi, table: &DeltaTable) -> Result<(), Error> {
    let Some((bucket, place)) = where_it_is(api, table).await? else {
        return Ok(());
    };
    let erased = eraser(api, &bucket).folder(place.key(), 0..=u64::MAX);
    erased.await.map(drop).map_err(|error| of_place(&error, &place))
}

/// Deletes what is written down of earlier versions, and says whether anything is left.
async fn tidy(api: &CatalogApi, table: &DeltaTable, now_ms: u64) -> Result<bool, Error> {
    let Some((bucket, place)) = where_it_is(api, table).await? else {
        return Ok(false);
    };
    let written = list(api, &bucket, &place).await?;
    let eraser = eraser(api, &bucket);
    for name in old(&written, now_ms) {
        let folder = format!("{}/{name}", place.key());
        let record = format!("{folder}.json");
        // In this order: a record leads to files that are there.
        let erased = eraser.file(&record, 0..=u64::MAX).await;
        erased.map_err(|error| of_place(&error, &place))?;
        let erased = eraser.folder(&folder, 0..=u64::MAX).await;
        erased.map_err(|error| of_place(&error, &place))?;
    }
    Ok(!written.is_empty())
}

fn eraser<'a>(api: &'a CatalogApi, bucket: &'a BucketHandle) -> Eraser<'a> {
    Eraser { engine: &api.engine, bucket, owner: &bucket.owner }
}

fn of_place(error: &lakeport_object::Error, place: &Place) -> Error {
    Error::of_file(error, &place.url())
}

/// `None` if nothing was ever written there, or the bucket is gone.
async fn where_it_is(
    api: &CatalogApi,
    table: &DeltaTable,
) -> Result<Option<(BucketHandle, Place)>, Error> {
    let Ok(place) = table.place() else {
        return Ok(None);
    };
    match table.handle(api).await {
        Ok(bucket) => Ok(Some((bucket, place))),
        Err(error) if error.kind == Kind::NoSuchTable => Ok(None),
        Err(error) => Err(error),
    }
}

async fn list(
    api: &CatalogApi,
    bucket: &BucketHandle,
    place: &Place,
) -> Result<BTreeMap<String, Written>, Error> {
    let folder = format!("{}/", place.key());
    let mut request = ListObjects::new(bucket, folder.clone(), PAGE);
    let mut found: BTreeMap<String, Written> = BTreeMap::new();
    loop {
        let page = api.engine.list_objects(&request).await;
        let page = page.map_err(|error| of_place(&error, place))?;
        for object in &page.objects {
            let inside = object.key.strip_prefix(&folder).unwrap_or_default();
            let (name, is_record) = match inside.split_once('/') {
                Some((name, _)) => (name, false),
                None => (inside.strip_suffix(".json").unwrap_or(inside), true),
            };
            let written = found.entry(name.to_owned()).or_default();
            written.last_ms = written.last_ms.max(object.modified.0);
            if is_record {
                written.noted_ms = Some(object.modified.0);
            }
        }
        match page.next_after {
            Some(next) => request.after = next,
            None => return Ok(found),
        }
    }
}

/// Names of what nobody can be reading.
fn old(written: &BTreeMap<String, Written>, now_ms: u64) -> Vec<&str> {
    let noted = written.iter().filter_map(|(name, w)| Some((w.noted_ms?, name.as_str())));
    let mut noted: Vec<(u64, &str)> = noted.collect();
    noted.sort_unstable();
    // Clients got each of them until the next one was written.
    let replaced = noted.windows(2).map(|pair| (pair[1].0, pair[0].1));
    let unfinished = written.iter().filter(|(_, w)| w.noted_ms.is_none());
    let unfinished = unfinished.map(|(name, w)| (w.last_ms, name.as_str()));
    let is_past = |(since_ms, _): &(u64, &str)| since_ms.saturating_add(ms(KEPT)) <= now_ms;
    let old = replaced.chain(unfinished).filter(is_past);
    old.map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_goes() {
        let written = |noted_ms: Option<u64>, last_ms: u64| Written { noted_ms, last_ms };
        let all = BTreeMap::from([
            ("1".to_owned(), written(Some(10), 10)),
            ("2".to_owned(), written(Some(20), 20)),
            ("3".to_owned(), written(Some(500), 500)),
            // Its writer was cut off.
            ("4".to_owned(), written(None, 15)),
        ]);
        let kept = ms(KEPT);
        assert_eq!(old(&all, kept + 14), Vec::<&str>::new());
        assert_eq!(old(&all, kept + 15), ["4"]);
        assert_eq!(old(&all, kept + 20), ["1", "4"]);
        // The last one stays, however old it is.
        assert_eq!(old(&all, u64::MAX), ["1", "2", "4"]);
    }
}
