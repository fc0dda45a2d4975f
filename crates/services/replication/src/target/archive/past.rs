//! Reads a copy as of a time, for a restore.

use super::service::SPARE;
use super::{Archive, DAMAGED, PAGE};
use crate::error::{Error, Result};
use crate::node::run_all;
use crate::restore::{LATEST, Page, Source, inexact};
use crate::versions::{ITEMS_AT_ONCE, Loaded};
use crate::wire::{Bucket, BucketRef, Extent, Item};
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use lakeport_metadata::control::past_catalog;
use lakeport_proto::control::{Lane, ReplicatedRow};
use std::collections::{BTreeMap, BTreeSet};

/// The records of one key: the commit order of each, and which of [`folders`] has it.
type Versions = BTreeSet<(u64, usize)>;

/// The window is last, so that a listing finds a record that moves there meanwhile.
fn folders(bucket: &BucketRef) -> [String; 4] {
    let live = |class| format!("records/{:016x}/{class}", bucket.id);
    [live(0), live(1), live(2), format!("removed/{:016x}", bucket.id)]
}

/// The hash of the key and the commit order in the name of a record.
fn parse<'a>(folder: &str, name: &'a str) -> Option<(&'a str, u64)> {
    let (hash, order) = name.strip_prefix(folder)?.strip_prefix('/')?.split_once('-')?;
    Some((hash, u64::from_str_radix(order, 16).ok()?))
}

fn existed(item: &Item, at_ms: u64) -> bool {
    item.object.as_ref().is_some_and(|object| object.modified_ms <= at_ms)
        && (item.removed_ms == 0 || at_ms < item.removed_ms)
}

/// What is left of a span, which includes its end, without gaps, which don't.
fn without(mut from: u64, to: u64, mut gaps: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    gaps.sort_unstable();
    let mut spans = Vec::new();
    for (start, end) in gaps {
        spans.extend(start.checked_sub(1).map(|last| (from, last.min(to))));
        from = from.max(end);
    }
    spans.push((from, to));
    spans.retain(|(from, to)| from <= to);
    spans
}

impl Archive {
    /// The versions that the primary could not send, and that may have existed then.
    async fn set_aside(
        &self,
        bucket: &BucketRef,
        at_ms: u64,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<(String, Error)>> {
        let mut all = self.checkpoint().await?.ledger.set_aside;
        all.retain(|one| {
            one.extent() == Extent::Version
                && one.item.bucket == *bucket
                && one.since_ms <= at_ms
                && is_wanted(&one.item.key)
        });
        let remedy = "choose an earlier time, or another source";
        let error = |text| Error::conflict(format!("the copy lacks {text}"), remedy);
        Ok(all.iter().map(|one| (one.item.path(), error(one.describe()))).collect())
    }

    async fn versions_of(&self, bucket: &BucketRef, hash: &str) -> Result<Versions> {
        let mut versions = Versions::new();
        for (at, folder) in folders(bucket).into_iter().enumerate() {
            for folder in [format!("{SPARE}{folder}"), folder] {
                for (name, _) in self.list_prefix(&format!("{folder}/{hash}")).await? {
                    versions.extend(parse(&folder, &name).map(|(_, order)| (order, at)));
                }
            }
        }
        Ok(versions)
    }

    /// The newest version that existed then, unless it is a delete marker.
    async fn select(
        &self,
        bucket: &BucketRef,
        at_ms: u64,
        hash: &str,
        versions: &Versions,
    ) -> Result<Option<Item>> {
        let folders = folders(bucket);
        for (order, at) in versions.iter().rev() {
            let name = format!("{}/{hash}-{order:016x}", folders[*at]);
            let stem = format!("{:016x}/{hash}-{order:016x}", bucket.id);
            if let Some(item) = self.read_version(&name, &stem).await?
                && item.bucket == *bucket
                && existed(&item, at_ms)
            {
                let is_object = item.object.as_ref().is_some_and(|object| !object.delete_marker);
                return Ok(is_object.then_some(Item { action: 0, ..item }));
            }
        }
        Ok(None)
    }
}

#[async_trait]
impl Source for Archive {
    async fn bucket(&self, name: &str, at_ms: u64) -> Result<Bucket> {
        self.existing_head().await?;
        let mut all = self.buckets_named(name).await?;
        let lives: Vec<_> =
            all.iter().map(|one| (one.bucket.row.created_ms, one.deleted_ms)).collect();
        let Some(at) = lives.iter().rposition(|(from, to)| (*from..=*to).contains(&at_ms)) else {
            return Err(Error::new(
                "NoSuchBucket",
                format!("the copy has no bucket '{name}' as of that time"),
                "check the name, and choose a time within the recovery window at which it existed",
            ));
        };
        let bucket = all.swap_remove(at).bucket;
        let checkpoint = self.checkpoint().await?;
        let window = self.window().await?;
        let first_ms = window.complete_from_ms.max(lives[at].0);
        let last_ms = checkpoint.as_of_ms.min(lives[at].1);
        let spans = without(first_ms, last_ms, checkpoint.gaps_of(&BucketRef::from(&bucket)));
        if at_ms == LATEST || spans.iter().any(|(from, to)| (*from..=*to).contains(&at_ms)) {
            return Ok(bucket);
        }
        let why = if at_ms > checkpoint.as_of_ms {
            "the copy got its last change before then, and `--at latest` reads what it has"
        } else if at_ms >= window.complete_from_ms {
            "the copy did not get every version of that time"
        } else if at_ms < window.gave_way_ms {
            "the copy's recovery window gave way when the service was full"
        } else {
            "the copy's recovery window does not reach back that far"
        };
        Err(inexact(name, at_ms, why, &spans))
    }

    async fn list(
        &self,
        bucket: &BucketRef,
        at_ms: u64,
        prefix: &str,
        cursor: Bytes,
    ) -> Result<Page> {
        let mut keys = BTreeMap::<String, Versions>::new();
        let mut ends = BTreeSet::new();
        for (at, folder) in folders(bucket).into_iter().enumerate() {
            // It sorts after all versions of the cursor's key.
            let after = format!("{folder}/{}.", String::from_utf8_lossy(&cursor));
            let after = if cursor.is_empty() { "" } else { &after };
            let names = self.list_messages(&folder, after, PAGE / 2).await?;
            let mut last = None;
            for (hash, order) in names.iter().filter_map(|name| parse(&folder, name)) {
                keys.entry(hash.to_owned()).or_default().insert((order, at));
                last = Some(hash.to_owned());
            }
            ends.extend(last.filter(|_| names.len() == PAGE / 2));
        }
        let mut page = Page::default();
        if cursor.is_empty() {
            page.damaged = self.set_aside(bucket, at_ms, |key| key.starts_with(prefix)).await?;
        }
        // The listing that ends first may end among the versions of its last key.
        if let Some(end) = ends.pop_first() {
            keys.retain(|hash, _| *hash < end);
            keys.insert(end.clone(), self.versions_of(bucket, &end).await?);
            page.next = end.into();
        }
        let mut work = Vec::new();
        for (hash, versions) in &keys {
            work.push(self.select(bucket, at_ms, hash, versions).map(Ok).boxed());
        }
        for found in run_all(ITEMS_AT_ONCE, work).await? {
            match found {
                Ok(item) => page.items.extend(item.filter(|item| item.key.starts_with(prefix))),
                Err(error) if error.code == DAMAGED => {
                    page.damaged.push((format!("an object in bucket {}", bucket.name), error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(page)
    }

    async fn get(&self, bucket: &BucketRef, at_ms: u64, key: &str) -> Result<Option<Item>> {
        if let Some((_, error)) = self.set_aside(bucket, at_ms, |other| other == key).await?.pop() {
            return Err(error);
        }
        let hash = self.key_hash(key);
        self.select(bucket, at_ms, &hash, &self.versions_of(bucket, &hash).await?).await
    }

    async fn load(&self, item: Item) -> Result<Loaded> {
        Ok(Archive::load(self, item))
    }

    async fn catalog_rows(&self, after: Bytes) -> Result<Vec<ReplicatedRow>> {
        let rows = self.rows(&self.lane(Lane::Catalog).await?).await?.into_iter();
        let needed = rows.filter(|(key, _)| *key > after && past_catalog::is_needed(key));
        Ok(needed.map(|(key, value)| ReplicatedRow { key, value: Some(value) }).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::without;

    #[test]
    fn no_time_in_a_gap_is_restorable() {
        assert_eq!(without(5, 20, vec![(12, 14), (0, 7), (10, 13)]), [(7, 9), (14, 20)]);
        assert_eq!(without(5, 20, vec![(8, u64::MAX), (30, 40)]), [(5, 7)]);
        assert!(without(u64::MAX, 20, Vec::new()).is_empty());
    }
}
