//! Deletes the Iceberg metadata that was generated for Delta tables when no client can still be
//! reading it.
//!
//! **Invariant:** a shared manifest stays while a stored list names it. A conversion writes its list, and
//! then checks that the record which it built on still exists. The cleanup deletes records, and
//! then looks for lists. So either the cleanup finds the new list, or the conversion is abandoned.

use super::stored::read_list;
use super::table::{Audience, DeltaTable};
use crate::converted::{ConversionName, LIST_ENDING, SHARED_FOLDER, publisher_of};
use lakeport_catalog::extension::{CatalogApi, Eraser, Error, Kind, Location};
use lakeport_catalog::protocol::key_in;
use lakeport_gateway::SESSION_TTL;
use lakeport_metadata::control::{ControlView, TableSource};
use lakeport_object::{BucketHandle, ListObjects};
use lakeport_table_read::low_level::SHOW_DEADLINE;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// The interval between cleanups.
const EVERY: Duration = Duration::from_hours(1);

/// How long a converted version is kept after a newer one was converted. A client plans queries
/// with it for as long as its credentials last. The margin covers clock skew and the last query.
const KEPT: Duration = SESSION_TTL.saturating_add(Duration::from_hours(2));

/// How much later the conversion of a version may end than that of a later one. It is their time limit.
const OVERTAKEN_WITHIN: Duration = SHOW_DEADLINE;

/// The page size for reading control state.
const ROWS: usize = 1_000;

const PAGE: u32 = 1_000;

/// The periodic cleanup of the generated metadata of all Delta tables that are shared or in the catalog.
#[derive(Default)]
pub struct ConvertedCleanup {
    next_ms: u64,
    /// The tables of the last round, whose generated metadata is deleted when they are no longer shared or in the
    /// catalog. The set is not persisted, so files can remain in a table's folder if another node takes over in between.
    seen: BTreeSet<DeltaTable>,
}

/// The [`publisher_of`] each shared table that holds the commits of a Delta table back.
type Publishers = BTreeSet<String>;

/// The stored files of one converted version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Written {
    /// When the record was written, which completes the conversion.
    record_ms: Option<u64>,
    /// When the newest file was written.
    last_ms: u64,
}

/// The objects in the folder of a table's generated metadata.
#[derive(Default)]
struct Stored {
    /// The conversions, by name.
    conversions: BTreeMap<String, Written>,
    /// The keys of their manifest lists.
    lists: Vec<String>,
    /// When each shared manifest was written, by key.
    manifests: BTreeMap<String, u64>,
}

impl ConvertedCleanup {
    /// Cleans up all tables, if a round is due.
    pub async fn round(&mut self, api: &CatalogApi) {
        let Ok(now_ms) = api.gateway().metadata().clock().now().map(|now| now.0) else {
            return;
        };
        if now_ms < self.next_ms {
            return;
        }
        let served = match served_tables(api).await {
            Ok(served) => served,
            Err(error) => {
                tracing::warn!(%error, "failed to list Delta tables; their generated Iceberg metadata is cleaned up later");
                return;
            }
        };
        self.next_ms = now_ms.saturating_add(ms(EVERY));
        let mut seen = BTreeSet::new();
        for table in BTreeSet::from_iter(served.keys().chain(&self.seen)) {
            let deleted = match served.get(table) {
                Some(publishers) => delete_superseded(api, table, publishers, now_ms).await,
                None => delete_all(api, table).await,
            };
            if let Err(error) = &deleted {
                tracing::warn!(%error, ?table, "failed to delete old generated Iceberg metadata of a Delta table");
            }
            if deleted.is_err() || served.contains_key(table) {
                seen.insert(table.clone());
            }
        }
        self.seen = seen;
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

async fn served_tables(api: &CatalogApi) -> Result<BTreeMap<DeltaTable, Publishers>, Error> {
    let view = api.view().await?;
    let mut found = BTreeMap::new();
    for bucket in view.buckets("", None, usize::MAX)? {
        let entries = view.delta_entries_within(&format!("s3://{}", bucket.name), usize::MAX)?;
        for (warehouse, row) in entries {
            let source = TableSource::of_entry(&warehouse.name, &row);
            let table = DeltaTable::of(&source, Audience::Users);
            found.extend(table.map(|table| (table, Publishers::new())));
        }
    }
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
    found: &mut BTreeMap<DeltaTable, Publishers>,
) -> Result<(), Error> {
    let mut after: Option<(String, String)> = None;
    loop {
        let behind = after.as_ref().map(|(schema, name)| (&**schema, &**name));
        let tables = view.tables(share, behind, ROWS)?;
        let is_end = tables.len() < ROWS;
        after = tables.last().map(|t| (t.schema.clone(), t.name.clone()));
        for table in tables {
            let publisher = table.is_held_back().then(|| publisher_of(&table));
            if let Some(table) = DeltaTable::of(&table.source, Audience::Recipients) {
                found.entry(table).or_default().extend(publisher);
            }
        }
        if is_end {
            return Ok(());
        }
    }
}

/// Deletes all generated metadata of a table.
async fn delete_all(api: &CatalogApi, table: &DeltaTable) -> Result<(), Error> {
    let Some((bucket, location)) = open_folder(api, table).await? else {
        return Ok(());
    };
    let erased = eraser(api, &bucket).folder(location.key(), 0..=u64::MAX);
    erased.await.map(drop).map_err(|error| file_error(&error, &location))
}

/// Deletes the generated metadata of superseded versions.
async fn delete_superseded(
    api: &CatalogApi,
    table: &DeltaTable,
    publishers: &Publishers,
    now_ms: u64,
) -> Result<(), Error> {
    let Some((bucket, location)) = open_folder(api, table).await? else {
        return Ok(());
    };
    let mut stored = list(api, &bucket, &location).await?;
    let eraser = eraser(api, &bucket);
    let superseded = old(&stored.conversions, publishers, now_ms);
    for name in &superseded {
        let folder = format!("{}/{name}", location.key());
        let record = format!("{folder}.json");
        // The record is deleted first, so that it never references missing files.
        let erased = eraser.file(&record, 0..=u64::MAX).await;
        erased.map_err(|error| file_error(&error, &location))?;
        let erased = eraser.folder(&folder, 0..=u64::MAX).await;
        erased.map_err(|error| file_error(&error, &location))?;
    }
    if !superseded.is_empty() {
        stored = list(api, &bucket, &location).await?;
    }
    for key in unlisted(api, &bucket, &location, stored, now_ms).await? {
        let erased = eraser.file(&key, 0..=u64::MAX).await;
        erased.map_err(|error| file_error(&error, &location))?;
    }
    Ok(())
}

/// Returns the keys of the shared manifests that no list names, and that are too old for a running conversion.
/// Fails if a list can't be read, because it may name any of them.
async fn unlisted(
    api: &CatalogApi,
    bucket: &BucketHandle,
    location: &Location,
    stored: Stored,
    now_ms: u64,
) -> Result<Vec<String>, Error> {
    let Stored { lists, mut manifests, .. } = stored;
    manifests.retain(|_, written_ms| written_ms.saturating_add(ms(KEPT)) <= now_ms);
    for list in lists {
        if manifests.is_empty() {
            break;
        }
        let list = format!("s3://{}/{list}", location.bucket());
        for listed in read_list(api, bucket, location, &list).await? {
            if let Some(key) = key_in(location.bucket(), &listed.manifest.path) {
                manifests.remove(key);
            }
        }
    }
    Ok(manifests.into_keys().collect())
}

fn eraser<'a>(api: &'a CatalogApi, bucket: &'a BucketHandle) -> Eraser<'a> {
    Eraser { engine: api.engine(), bucket, owner: &bucket.owner }
}

fn file_error(error: &lakeport_object::Error, location: &Location) -> Error {
    Error::of_file(error, &location.url())
}

/// Returns the bucket and folder of the generated metadata, or `None` if the folder name is invalid
/// or the bucket was deleted.
async fn open_folder(
    api: &CatalogApi,
    table: &DeltaTable,
) -> Result<Option<(BucketHandle, Location)>, Error> {
    let Ok(location) = table.converted_folder() else {
        return Ok(None);
    };
    match table.handle(api).await {
        Ok(bucket) => Ok(Some((bucket, location))),
        Err(error) if error.kind == Kind::NoSuchTable => Ok(None),
        Err(error) => Err(error),
    }
}

async fn list(
    api: &CatalogApi,
    bucket: &BucketHandle,
    location: &Location,
) -> Result<Stored, Error> {
    let folder = format!("{}/", location.key());
    let mut request = ListObjects::new(bucket, folder.clone(), PAGE);
    let mut found = Stored::default();
    loop {
        let page = api.engine().list_objects(&request).await;
        let page = page.map_err(|error| file_error(&error, location))?;
        for object in &page.objects {
            let inside = object.key.strip_prefix(&folder).unwrap_or_default();
            let (name, is_record) = match inside.split_once('/') {
                Some((name, _)) => (name, false),
                None => (inside.strip_suffix(".json").unwrap_or(inside), true),
            };
            if name == SHARED_FOLDER && !is_record {
                found.manifests.insert(object.key.clone(), object.modified.0);
                continue;
            }
            if inside.ends_with(LIST_ENDING) {
                found.lists.push(object.key.clone());
            }
            let written = found.conversions.entry(name.to_owned()).or_default();
            written.last_ms = written.last_ms.max(object.modified.0);
            if is_record {
                written.record_ms = Some(object.modified.0);
            }
        }
        match page.next_after {
            Some(next) => request.after = next,
            None => return Ok(found),
        }
    }
}

/// Returns the names of the conversions that no client can still be reading.
fn old<'a>(
    written: &'a BTreeMap<String, Written>,
    publishers: &Publishers,
    now_ms: u64,
) -> Vec<&'a str> {
    let mut unserved = Vec::new();
    let mut by_publisher = BTreeMap::<Option<&str>, Vec<(u64, &str)>>::new();
    for (name, written) in written {
        let publisher = ConversionName(name).publisher();
        match written.record_ms.filter(|_| publisher.is_none_or(|one| publishers.contains(one))) {
            Some(ms) => by_publisher.entry(publisher).or_default().push((ms, name.as_str())),
            None => unserved.push((written.last_ms, name.as_str())),
        }
    }
    let ended = by_publisher.into_values().flat_map(replaced).chain(unserved);
    let is_past = |(since_ms, _): &(u64, &str)| since_ms.saturating_add(ms(KEPT)) <= now_ms;
    ended.filter(is_past).map(|(_, name)| name).collect()
}

/// Returns the conversions that others have replaced, with the time of that. `recorded` has the time of each record.
fn replaced(mut recorded: Vec<(u64, &str)>) -> Vec<(u64, &str)> {
    recorded.sort_unstable();
    // A slow conversion does not replace that of a later version, so the two exchange their times.
    for mut at in 1..recorded.len() {
        let ended_ms = recorded[at].0;
        while at > 0 {
            let [before, own] = [at - 1, at].map(|at| ConversionName(recorded[at].1));
            let is_overtaken = own.version() < before.version()
                && own.layout() == before.layout()
                && ended_ms - recorded[at - 1].0 <= ms(OVERTAKEN_WITHIN);
            if !is_overtaken {
                break;
            }
            (recorded[at - 1].1, recorded[at].1) = (own.0, before.0);
            at -= 1;
        }
    }
    // A conversion was served until the next one of another version was written. Those of one
    // version are for different clients.
    let versions = recorded.chunk_by(|a, b| a.1.split('-').take(3).eq(b.1.split('-').take(3)));
    let versions = Vec::from_iter(versions);
    let mut replaced = Vec::new();
    for pair in versions.windows(2) {
        replaced.extend(pair[0].iter().map(|(_, name)| (pair[1][0].0, *name)));
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    fn old(written: &BTreeMap<String, Written>, now_ms: u64) -> Vec<&str> {
        super::old(written, &["a".repeat(16), "b".repeat(16)].into(), now_ms)
    }

    fn recorded(all: &[(&str, u64)]) -> BTreeMap<String, Written> {
        let written = |ms| Written { record_ms: Some(ms), last_ms: ms };
        all.iter().map(|(name, ms)| ((*name).to_owned(), written(*ms))).collect()
    }

    #[test]
    fn each_share_that_holds_commits_back_keeps_its_last_conversion() {
        let name =
            |version: u64, owner: &str| format!("p{version}-l-{}{version}", owner.repeat(16));
        let names = [name(1, "a"), name(1, "b"), name(2, "b"), name(3, "c")];
        let all = recorded(&[
            (&names[0], 10),
            (&names[1], 20),
            (&names[2], 30),
            (&names[3], 40),
            ("4-k-h", 5),
        ]);
        assert_eq!(old(&all, ms(KEPT) + 29), Vec::<&str>::new());
        assert_eq!(old(&all, u64::MAX), [&names[1], &names[3]], "no share has the publisher c");
    }

    #[test]
    fn a_slow_conversion_does_not_replace_a_later_version() {
        assert_eq!(old(&recorded(&[("6-l-i", 10), ("5-l-h", 20)]), u64::MAX), ["5-l-h"]);
        let new_table = recorded(&[("6-l-i", 10), ("0-m-h", 20)]);
        let restored = recorded(&[("6-l-i", 10), ("5-l-h", ms(KEPT))]);
        for all in [new_table, restored] {
            assert_eq!(old(&all, u64::MAX), ["6-l-i"]);
        }
    }

    #[test]
    fn conversions_of_one_version_expire_together() {
        let written =
            |name: &str, ms| (name.to_owned(), Written { record_ms: Some(ms), last_ms: ms });
        let mut all = BTreeMap::from([written("1-l-h", 10), written("1-l-h-d", 20)]);
        assert_eq!(old(&all, u64::MAX), Vec::<&str>::new());
        all.extend([written("2-l-i", 30)]);
        assert_eq!(old(&all, u64::MAX), ["1-l-h", "1-l-h-d"]);
    }

    #[test]
    fn superseded_and_unfinished_conversions_expire() {
        let written = |record_ms: Option<u64>, last_ms: u64| Written { record_ms, last_ms };
        let all = BTreeMap::from([
            ("1".to_owned(), written(Some(10), 10)),
            ("2".to_owned(), written(Some(20), 20)),
            ("3".to_owned(), written(Some(500), 500)),
            // This conversion was interrupted.
            ("4".to_owned(), written(None, 15)),
        ]);
        let kept = ms(KEPT);
        assert_eq!(old(&all, kept + 14), Vec::<&str>::new());
        assert_eq!(old(&all, kept + 15), ["4"]);
        assert_eq!(old(&all, kept + 20), ["1", "4"]);
        // The latest conversion is kept regardless of its age.
        assert_eq!(old(&all, u64::MAX), ["1", "2", "4"]);
    }
}
