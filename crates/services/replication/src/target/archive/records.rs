//! The records of versions.
//!
//! **Invariant:** a version's chunks stay while any of its records does: the live one, the one for shares, or the one
//! in the recovery window. Each is written before the one that it follows is deleted.

use super::chunks::{DamageWatch, content_of};
use super::service::{SPARE, if_intact};
use super::{Archive, DAMAGED, PAGE};
use crate::error::Result;
use crate::node::run_all;
use crate::restore::Page;
use crate::versions::{ITEMS_AT_ONCE, Loaded};
use crate::wire::{Action, Item, Probe, Scan};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_metadata::index::class_of;
use lakeport_proto::index::{ObjectVersion, VersionClass};
use std::collections::BTreeSet;

/// No digest of bytes has this length.
const DAMAGED_DIGEST: Bytes = Bytes::from_static(b"damaged");

pub(super) fn record_name(stem: &str, class: VersionClass) -> String {
    let (bucket, version) = stem.split_once('/').unwrap_or_default();
    format!("records/{bucket}/{}/{version}", class as i32)
}

pub(super) fn removed_name(stem: &str) -> String {
    format!("removed/{stem}")
}

/// A record with the tags and locks of an update. `None` if that is about other bytes.
fn updated(there: Item, update: &Item) -> Option<Item> {
    let content = content_of(&there);
    let object = Some(ObjectVersion { body: there.object?.body, ..update.object.clone()? });
    Some(Item { object, removed_ms: 0, ..there }).filter(|item| content_of(item) == content)
}

impl Archive {
    /// It reveals no key, and spreads the objects over folders for services that keep them in a file system.
    pub(super) fn key_hash(&self, key: &str) -> String {
        let hash = blake3::keyed_hash(self.sealer.derive("copy names").expose(), key.as_bytes());
        let hash = hash.to_hex();
        format!("{}/{}", &hash[..3], &hash[3..32])
    }

    /// `BUCKET/HASH-ORDER`, which is part of all names of a version.
    pub(super) fn stem(&self, item: &Item) -> String {
        format!("{:016x}/{}-{:016x}", item.bucket.id, self.key_hash(&item.key), item.commit_order)
    }

    pub(super) async fn apply_one(&self, Loaded { item, bodies }: Loaded) -> Result<()> {
        match item.action() {
            Action::Put | Action::Repair => self.put_version(Loaded { item, bodies }).boxed().await,
            Action::Update => self.update_version(item).boxed().await,
            Action::Remove | Action::Replaced => self.remove_version(item).boxed().await,
        }
    }

    async fn put_version(&self, Loaded { mut item, bodies }: Loaded) -> Result<()> {
        let stem = self.stem(&item);
        let name = record_name(&stem, item.class());
        let skipped = item.resume_at.take();
        let is_repair = item.action() == Action::Repair;
        let rewrites = item.rewrites;
        item.set_action(Action::Put);
        (item.rewrites, item.removed_ms) = (false, 0);
        item.has_chunk_tags = true;
        item.shares_chunks = item.is_retained();
        let chunks = self.chunks(&mut item);
        let names: BTreeSet<_> = chunks.concat().into_iter().map(|chunk| chunk.name).collect();
        let mut removed = None;
        if !names.is_empty() && !item.is_retained() {
            if is_repair {
                // A version that returns must not lose its new chunks when the window gives way.
                if self.is_in_window(&stem).await? {
                    removed = if_intact(self.read_one::<Item>(&removed_name(&stem)).await)?;
                    self.delete_one(&removed_name(&stem)).await?;
                }
            } else if let Some(retained) =
                if_intact(self.read_one::<Item>(&record_name(&stem, VersionClass::Retained)).await)?
                && retained.shares_chunks
                && content_of(&retained) == content_of(&item)
            {
                item.has_chunk_tags = retained.has_chunk_tags;
                return self.write(&name, &item).await;
            }
        }
        let former = if rewrites { if_intact(self.read::<Item>(&name).await)? } else { None };
        let mut former = Box::new(former.or(removed).unwrap_or_default());
        let marker = (names.len() > 1).then(|| format!("unfinished/{stem}"));
        if let Some(marker) = &marker {
            self.put(marker, Bytes::new()).await?;
        }
        self.upload(chunks, bodies, skipped.unwrap_or(0)).await?;
        self.write(&name, &item).await?;
        // A discarded version had this name. Its record makes a restore report the key, which it would otherwise omit.
        if former.object.is_some()
            && !item.is_retained()
            && content_of(&former) != content_of(&item)
        {
            let is_exact = former.action() != Action::Remove;
            self.keep(&former, if is_exact { former.removed_ms } else { 0 }).await?;
        }
        let former = self.chunks(&mut former).concat();
        let mut unused: Vec<String> = former.into_iter().map(|chunk| chunk.name).collect();
        unused.retain(|name| !names.contains(name));
        unused.extend(marker);
        self.delete_all(unused).await
    }

    async fn update_version(&self, item: Item) -> Result<()> {
        let stem = self.stem(&item);
        let name = record_name(&stem, item.class());
        let mut there = if_intact(self.read::<Item>(&name).await)?;
        if there.is_none() && item.is_retained() {
            let is_marker = item.object.as_ref().is_some_and(|object| object.delete_marker);
            let live = record_name(&stem, class_of(&item.key, is_marker));
            there = if_intact(self.read_version(&live, &stem).await)?.map(|live| Item {
                class: item.class,
                shares_chunks: true,
                ..live
            });
        }
        match there.and_then(|there| updated(there, &item)) {
            Some(record) => self.write(&name, &record).await,
            None => Ok(()),
        }
    }

    /// A record, also if it has just moved into the recovery window.
    pub(super) async fn read_version(&self, name: &str, stem: &str) -> Result<Option<Item>> {
        if let Some(item) = self.read(name).await? {
            return Ok(Some(item));
        }
        self.read_one(&removed_name(stem)).await
    }

    async fn remove_version(&self, item: Item) -> Result<()> {
        let stem = self.stem(&item);
        let name = record_name(&stem, item.class());
        let Some(mut there) = if_intact(self.read::<Item>(&name).await)? else {
            self.delete(&name).await?;
            return self.delete_unused_chunks(&stem).await;
        };
        if !item.is_retained() {
            self.keep(&there, item.removed_ms).await?;
        }
        self.delete(&name).await?;
        let chunks = self.chunks(&mut there).concat();
        let is_shared = there.shares_chunks || !there.is_retained();
        // The window may have given way already, and left the chunks to the record that was just deleted.
        if chunks.is_empty() || is_shared && self.is_held(&stem).await? {
            return Ok(());
        }
        let names = chunks.into_iter().map(|chunk| chunk.name).collect();
        self.delete_all(names).await
    }

    /// Whether the version's chunks are needed apart from the recovery window. A damaged record counts.
    pub(super) async fn is_in_use(&self, stem: &str) -> Result<bool> {
        for class in [VersionClass::Data, VersionClass::Pointer, VersionClass::Retained] {
            match self.read::<Item>(&record_name(stem, class)).await {
                Ok(None) => {}
                Ok(Some(item)) if item.is_retained() && !item.shares_chunks => {}
                Err(error) if error.code != DAMAGED => return Err(error),
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    /// A damaged one counts.
    pub(crate) async fn has_record(&self, item: &Item) -> Result<bool> {
        match self.read::<Item>(&record_name(&self.stem(item), item.class())).await {
            Err(error) if error.code == DAMAGED => Ok(true),
            read => Ok(read?.is_some()),
        }
    }

    async fn is_held(&self, stem: &str) -> Result<bool> {
        // Again at the end, since a record may move there meanwhile.
        Ok(self.is_in_window(stem).await?
            || self.is_in_use(stem).await?
            || self.is_in_window(stem).await?)
    }

    /// A damaged record counts.
    async fn is_in_window(&self, stem: &str) -> Result<bool> {
        match self.get(&removed_name(stem)).await {
            Err(error) if error.code == DAMAGED => Ok(true),
            found => Ok(found?.is_some()),
        }
    }

    pub(super) async fn delete_all(&self, names: Vec<String>) -> Result<()> {
        for name in names {
            self.delete_one(&name).await?;
        }
        Ok(())
    }

    /// Deletes what an interrupted upload or removal has left.
    pub(super) async fn delete_unused_chunks(&self, stem: &str) -> Result<()> {
        let found = self.list_prefix(&format!("bodies/{stem}")).await?;
        let names: Vec<String> = found.into_iter().map(|(name, _)| name).collect();
        if names.is_empty() || self.is_held(stem).await? {
            return Ok(());
        }
        self.delete_all(names).await
    }

    pub(super) async fn drop_unfinished(&self) -> Result<()> {
        for marker in self.list("unfinished", "", PAGE).await? {
            self.delete_unused_chunks(marker.trim_start_matches("unfinished/")).await?;
            self.delete_one(&marker).await?;
        }
        Ok(())
    }

    /// Its items have their records.
    pub(crate) async fn scan(&self, scan: &Scan) -> Result<Page> {
        let folder = format!("records/{:016x}/{}", scan.bucket.id, scan.class);
        let names =
            self.list_messages(&folder, &String::from_utf8_lossy(&scan.cursor), PAGE).await?;
        let next = names.get(PAGE - 1).cloned().unwrap_or_default().into();
        let (items, damaged) = self.read_all(names).await?;
        Ok(Page { items, damaged, next })
    }

    async fn has_chunks(&self, mut record: Item) -> Result<bool> {
        let chunks = self.chunks(&mut record).concat();
        if chunks.is_empty() {
            return Ok(true);
        }
        // A release that began before the record was written may still delete them.
        drop(self.releasing.lock().await);
        let there = self.list_prefix(&format!("bodies/{}", self.stem(&record))).await?;
        let there: BTreeSet<String> = there.into_iter().map(|(name, _)| name).collect();
        Ok(chunks.iter().all(|chunk| there.contains(&chunk.name)))
    }

    /// A record of which only the spare is left, or a retained one without its chunks, counts as missing, so that it is repaired.
    async fn digest(&self, item: Item, with_data: bool, may_write: bool) -> Result<Bytes> {
        let name = record_name(&self.stem(&item), item.class());
        let Some(found) = if_intact(self.read_one::<Item>(&name).await)? else {
            return Ok(Bytes::new());
        };
        let spare = format!("{SPARE}{name}");
        if may_write && if_intact(self.read_one::<Item>(&spare).await)?.is_none() {
            self.write_one(&spare, &found).await?;
        }
        if found.shares_chunks && !self.has_chunks(found.clone()).await? {
            return Ok(Bytes::new());
        }
        let mut loaded = self.load(found);
        let watch = DamageWatch::over(&mut loaded);
        match loaded.digest(with_data).await {
            Err(_) if watch.take().is_some() => Ok(DAMAGED_DIGEST),
            digest => digest.map_err(|error| error.about(item.path())),
        }
    }

    pub(super) async fn probe(&self, probe: Probe, may_write: bool) -> Result<Vec<Bytes>> {
        let digest = |item| self.digest(item, probe.with_data, may_write).boxed();
        let work = probe.items.into_iter().map(digest).collect();
        run_all(ITEMS_AT_ONCE, work).await
    }
}
