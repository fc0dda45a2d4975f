//! Sets aside a version or bucket that keeps failing, so that the rest is replicated, and retries it.

use super::Session;
use crate::error::{Error, Result};
use crate::target::{DAMAGED, OUT_OF_SPACE, REFUSED, UNREADABLE};
use crate::versions::find_bucket;
use crate::wire::{Action, BucketRef, Call, Extent, Item, Ledger, SetAside};
use lakeport_metadata::index::pointer_folder;
use std::time::Duration;
use tokio::time::Instant;

/// The list is in the checkpoint. Beyond this it has one entry for each bucket, up to twice as many.
const LISTED_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 400;
/// Failures that are remembered: several pages of items.
const SUSPECTS_MAX: usize = 16_000;
/// Attempts, a second or more apart, after which a failure is not taken for a restart or an election any more.
const UNREADABLE_ATTEMPTS: u32 = 15;
const BUCKET_ATTEMPTS: u32 = 5;
/// The pause between retries doubles from the first to the second.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_mins(5));
/// A table may have these anywhere.
const TABLE_ENDINGS: [&str; 5] = [".parquet", ".avro", ".orc", ".puffin", ".stats"];

/// Of a version, or of a bucket.
pub(super) type Name = (u64, String, u64, bool);

pub(super) fn name_of(item: &Item) -> Name {
    (item.bucket.id, item.key.clone(), item.commit_order, item.is_retained())
}

pub(super) fn is_about_item(error: &Error) -> bool {
    [DAMAGED, REFUSED, UNREADABLE].contains(&error.code.as_str())
}

fn whole(bucket: &BucketRef) -> Item {
    Item { bucket: bucket.clone(), ..Item::default() }
}

pub(super) fn is_table_file(key: &str) -> bool {
    TABLE_ENDINGS.iter().any(|ending| key.ends_with(ending)) || key.contains("deletion_vector_")
}

/// Whether the name tells that a table is not valid without this change.
fn is_needed_by_table(item: &Item) -> bool {
    item.is_put() && is_table_file(&item.key)
        || item.action() != Action::Update && pointer_folder(&item.key).is_some()
}

/// Whether a table may be invalid once the replica is past `later` without `one`.
fn is_broken_by(one: &SetAside, later: &Item) -> bool {
    if one.item.bucket.id != later.bucket.id {
        return false;
    }
    if one.extent() != Extent::Version {
        return is_needed_by_table(later);
    }
    pointer_folder(&later.key).is_some_and(|folder| {
        let root = &folder[..folder.trim_end_matches('/').rfind('/').map_or(0, |at| at + 1)];
        one.item.is_put() && later.is_put() && one.item.key.starts_with(root)
    })
}

impl Ledger {
    fn entry(&mut self, extent: Extent, item: &Item) -> Option<&mut SetAside> {
        let name = name_of(item);
        self.set_aside.iter_mut().find(|one| one.extent() == extent && name_of(&one.item) == name)
    }

    /// Returns whether there was room.
    fn add(&mut self, mut new: SetAside) -> bool {
        let n_listed = self.set_aside.len();
        self.unsent_order = self.unsent_order.max(new.item.commit_order);
        if new.extent() == Extent::Version
            && n_listed >= LISTED_MAX
            && self.entry(Extent::Version, &new.item).is_none()
        {
            new.set_extent(Extent::Unlisted);
            (new.item, new.breaks_tables) = (whole(&new.item.bucket), true);
        }
        match self.entry(new.extent(), &new.item) {
            Some(known) => {
                known.breaks_tables |= new.breaks_tables;
                known.reason = new.reason;
                if new.item.action() != Action::Update {
                    known.item = new.item;
                }
            }
            None if n_listed >= 2 * LISTED_MAX => return false,
            None => self.set_aside.push(new),
        }
        true
    }
}

impl Session<'_> {
    pub(super) fn is_left_out(&self, bucket: &BucketRef) -> bool {
        let mut all = self.checkpoint.ledger.set_aside.iter();
        all.any(|one| one.extent() == Extent::Bucket && one.item.bucket == *bucket)
    }

    /// Returns how often it has failed.
    pub(super) fn count_failure(&self, item: &Item) -> u32 {
        let mut memory = self.link.memory.lock();
        if memory.failures.len() >= SUSPECTS_MAX {
            memory.failures.clear();
        }
        let count = memory.failures.entry(name_of(item)).or_default();
        *count = count.saturating_add(1);
        *count
    }

    /// Takes the failure of an item that was sent alone. Returns it unless the item is set aside.
    pub(super) fn item_failed(&mut self, item: Item, error: Error) -> Result<()> {
        let attempts = if error.code == UNREADABLE { UNREADABLE_ATTEMPTS } else { 2 };
        let breaks_tables = is_needed_by_table(&item);
        self.set_aside(Extent::Version, item, attempts, breaks_tables, error)
    }

    /// The same for the result of a change of a bucket.
    pub(super) async fn bucket_done(
        &mut self,
        extent: Extent,
        bucket: &BucketRef,
        breaks_tables: bool,
        result: Result<()>,
    ) -> Result<()> {
        let item = whole(bucket);
        match result {
            Ok(()) => {
                self.link.memory.lock().failures.remove(&name_of(&item));
                Ok(())
            }
            Err(error) if error.code == OUT_OF_SPACE || error.later_epoch.is_some() => Err(error),
            Err(error) => {
                self.set_aside(extent, item, BUCKET_ATTEMPTS, breaks_tables, error)?;
                self.save().await
            }
        }
    }

    fn set_aside(
        &mut self,
        extent: Extent,
        item: Item,
        attempts: u32,
        breaks_tables: bool,
        error: Error,
    ) -> Result<()> {
        let is_known = self.checkpoint.ledger.entry(extent, &item).is_some();
        // The discard that precedes the first step must remove everything.
        if !self.flow.has_begun() || self.count_failure(&item) < attempts && !is_known {
            return Err(error);
        }
        self.flow.failed.insert(name_of(&item));
        let reason = error.to_string().replacen(&format!("{}: ", item.path()), "", 1);
        let compared = self.checkpoint.comparison.as_ref().map(|at| at.since_ms);
        let new = SetAside {
            extent: extent.into(),
            reason: reason.chars().take(REASON_CHARS_MAX).collect(),
            since_ms: compared.unwrap_or_else(|| self.as_of_ms()),
            breaks_tables,
            item,
        };
        if !is_known {
            let replica = self.link.config.name();
            let item = new.describe();
            tracing::warn!(replica, item, "setting aside what can't be replicated");
        }
        if !self.checkpoint.ledger.add(new) {
            return Err(error);
        }
        self.checkpoint.is_consistent &= !self.has_broken_tables();
        self.flow.is_tidy = false;
        Ok(())
    }

    pub(super) fn has_broken_tables(&self) -> bool {
        self.checkpoint.ledger.set_aside.iter().any(|one| one.breaks_tables)
    }

    /// Marks the replica as incomplete before it gets a pointer that may name what is set aside.
    pub(super) async fn check_set_aside(&mut self, items: &[Item]) -> Result<()> {
        for one in &mut self.checkpoint.ledger.set_aside {
            one.breaks_tables =
                one.breaks_tables || items.iter().any(|item| is_broken_by(one, item));
        }
        if self.has_broken_tables() {
            self.mark_incomplete().await?;
        }
        Ok(())
    }

    /// The versions that are set aside, and that this store has removed. After the next round no table names them.
    pub(super) async fn obsolete(&self) -> Result<Vec<SetAside>> {
        let mut all = self.checkpoint.ledger.set_aside.clone();
        all.retain(|one| one.extent() == Extent::Version && !one.item.is_removal());
        let items: Vec<Item> = all.iter().map(|one| one.item.clone()).collect();
        let mut found = self.node.find(&items).await?.into_iter();
        all.retain(|_| {
            found.next().is_some_and(|own| own.object.is_none() || own.removed_order > 0)
        });
        Ok(all)
    }

    fn is_retry_due(&self) -> bool {
        let mut memory = self.link.memory.lock();
        let now = Instant::now();
        let pause = match memory.retry {
            _ if self.checkpoint.ledger.set_aside.is_empty() => {
                memory.retry = None;
                return false;
            }
            Some((at, pause)) if now < at + pause => return false,
            Some((_, pause)) => (2 * pause).min(RETRY_PAUSES.1),
            None => RETRY_PAUSES.0,
        };
        memory.retry = Some((now, pause));
        true
    }

    pub(super) async fn retry_set_aside(&mut self) -> Result<()> {
        if !self.is_retry_due() {
            return Ok(());
        }
        for one in self.checkpoint.ledger.set_aside.clone() {
            let name = name_of(&one.item);
            self.flow.failed.clear();
            // The next session resumes an interrupted transfer, before it drops what is unfinished.
            let is_tried = Box::pin(self.retry(&one))
                .await
                .inspect_err(|_| self.link.memory.lock().retry = None)?;
            if is_tried && !self.flow.failed.contains(&name) {
                let all = &mut self.checkpoint.ledger.set_aside;
                all.retain(|other| other.extent != one.extent || name_of(&other.item) != name);
                self.save().await?;
            }
        }
        Ok(())
    }

    /// Returns whether it was tried.
    async fn retry(&mut self, one: &SetAside) -> Result<bool> {
        let bucket = &one.item.bucket;
        if one.extent() == Extent::Version {
            let wanted =
                vec![Item { action: Action::Put.into(), rewrites: false, ..one.item.clone() }];
            let own = self.node.find(&wanted).await?.pop().unwrap_or_default();
            if own.object.is_some() && own.removed_order == 0 {
                self.reconcile(wanted, one.item.rewrites).await?;
                return Ok(true);
            }
            let is_removal =
                one.item.is_removal() && self.checkpoint.ledger.set_aside.contains(one);
            if is_removal {
                self.send(vec![one.item.clone()], false).await?;
            }
            return Ok(is_removal);
        }
        let theirs = self.call(Call::ListBuckets(())).await?.buckets;
        let there = theirs.into_iter().find(|there| there.name == bucket.name);
        if find_bucket(&self.node.view().await?, bucket)?.is_none() {
            // A round removes it, after the catalog has stopped naming it.
            self.checkpoint.buckets_revision = 0;
            return Ok(there.as_ref() != Some(bucket));
        }
        let has_room = self.checkpoint.ledger.set_aside.len() <= LISTED_MAX / 2;
        if one.extent() == Extent::Unlisted && !has_room {
            return Ok(false);
        }
        self.place_buckets(vec![(bucket.clone(), there)]).await?;
        if one.needs_comparison() && !self.flow.failed.contains(&name_of(&one.item)) {
            if self.checkpoint.comparison.is_some() {
                return Ok(false);
            }
            self.compare_buckets(vec![bucket.name.clone()], Some(one.since_ms)).await?;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str) -> Item {
        Item { key: key.to_owned(), commit_order: 1, ..Item::default() }
    }

    #[test]
    fn a_missing_file_breaks_the_tables_that_may_name_it() {
        for key in ["a.parquet", "t/metadata/snap.avro", "t/_delta_log/1.json"] {
            assert!(is_needed_by_table(&put(key)), "{key}");
        }
        assert!(!is_needed_by_table(&put("video.mp4")));
        assert!(!is_needed_by_table(&Item { action: Action::Remove.into(), ..put("a.parquet") }));
        let one = SetAside { item: put("db/t/data/part-0"), ..SetAside::default() };
        for (key, is_broken) in [
            ("db/t/_delta_log/1.json", true),
            ("_delta_log/1.json", true),
            ("db/t/metadata/1.metadata.json", true),
            ("db/t2/_delta_log/1.json", false),
            ("db/t/data/other.parquet", false),
        ] {
            assert_eq!(is_broken_by(&one, &put(key)), is_broken, "{key}");
        }
    }

    #[test]
    fn beyond_the_list_a_bucket_is_marked() {
        let mut ledger = Ledger::default();
        for n in (0..3 * LISTED_MAX).chain([0]) {
            assert!(ledger.add(SetAside { item: put(&n.to_string()), ..SetAside::default() }));
        }
        let [last] = &ledger.set_aside[LISTED_MAX..] else { panic!("one entry for the rest") };
        assert!(last.needs_comparison() && last.breaks_tables);
    }
}
