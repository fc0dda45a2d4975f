//! The recovery window of a copy. A removed version's record moves to `removed`, and its chunks stay where they are.
//! An empty object in `expiry`, whose name begins with the time, says what to release next.

use super::records::removed_name;
use super::service::if_intact;
use super::{Archive, PAGE, bucket_name};
use crate::error::Result;
use crate::node::run_all;
use crate::target::OUT_OF_SPACE;
use crate::versions::ITEMS_AT_ONCE;
use crate::wire::{self, Bucket, CopyWindow, DeletedBucket, Erase, Item};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_proto::control::ErasureRow;
use prost::Message;

const WINDOW: &str = "window";
pub(super) const DELETED_BUCKETS: &str = "deleted-buckets";
/// How often one request makes room. A service that counts its usage late must not cost the whole window at once.
const GIVE_WAY_ATTEMPTS: usize = 3;
/// Room for the small objects that follow the one that was refused.
const GIVE_WAY_BYTES_MIN: u64 = 64 << 10;

/// An object in `expiry`.
pub(super) struct Entry {
    pub(super) removed_ms: u64,
    /// The stem of a version, or the id of a bucket.
    subject: String,
}

impl Entry {
    /// A folder for about every minute.
    fn name(&self) -> String {
        let minute = self.removed_ms >> 16;
        let rest = self.removed_ms & 0xffff;
        format!("expiry/{minute:012x}/{rest:04x}.{}", self.subject.replace('/', "."))
    }

    fn parse(name: &str) -> Option<Self> {
        let (time, subject) = name.strip_prefix("expiry/")?.split_once('.')?;
        let removed_ms = u64::from_str_radix(&time.replace('/', ""), 16).ok()?;
        Some(Self { removed_ms, subject: subject.replace('.', "/") })
            .filter(|entry| entry.name() == name)
    }
}

/// A removal at an unknown time, which has the action `Remove`, may have come before the erasure.
fn is_erased(item: &Item, row: &ErasureRow) -> bool {
    // After a discard, another bucket may have had the same id.
    item.bucket.name == row.bucket
        && row.covers(&item.key)
        && item.object.as_ref().is_none_or(|object| object.modified_ms <= row.at_ms)
        && (item.removed_ms <= row.at_ms || item.action() == wire::Action::Remove)
}

impl Archive {
    pub(super) async fn window(&self) -> Result<CopyWindow> {
        if let Some(window) = if_intact(self.read(WINDOW).await)? {
            return Ok(window);
        }
        // The oldest versions are released first, so all later ones are there.
        let oldest = self.oldest_entries().await?.first().map(|entry| entry.removed_ms);
        Ok(CopyWindow { complete_from_ms: oldest.unwrap_or(u64::MAX), gave_way_ms: 0 })
    }

    /// It makes no room, because making room calls it.
    pub(super) async fn save_window(&self, window: CopyWindow) -> Result<()> {
        let sealed = wire::seal(&self.sealer, WINDOW, &window);
        self.put_once(&format!("spare/{WINDOW}"), sealed.clone()).await?;
        self.put_once(WINDOW, sealed).await
    }

    /// Records that what was removed until then is no longer complete.
    pub(super) async fn shorten_window(&self, through_ms: u64, gave_way_ms: u64) -> Result<()> {
        let stored = if_intact(self.read::<CopyWindow>(WINDOW).await)?;
        let known = stored.unwrap_or_default();
        let window = CopyWindow {
            complete_from_ms: known.complete_from_ms.max(through_ms),
            gave_way_ms: known.gave_way_ms.max(gave_way_ms),
        };
        if stored == Some(window) {
            return Ok(());
        }
        match self.save_window(window).await {
            Err(error) if error.code == OUT_OF_SPACE => {
                // The old one would promise too much.
                self.delete(WINDOW).await?;
                let mut unsaved = self.unsaved_window.lock();
                let unsaved = unsaved.get_or_insert(window);
                unsaved.complete_from_ms = unsaved.complete_from_ms.max(through_ms);
                unsaved.gave_way_ms = unsaved.gave_way_ms.max(gave_way_ms);
                Ok(())
            }
            saved => saved,
        }
    }

    /// Writes what [`Self::shorten_window`] had no room for, if there is room now.
    pub(super) async fn flush_window(&self) -> Result<()> {
        let Some(window) = self.unsaved_window.lock().take() else {
            return Ok(());
        };
        self.shorten_window(window.complete_from_ms, window.gave_way_ms).await
    }

    /// Writes an object. If the service is full, the oldest removed versions give way.
    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        for _ in 0..GIVE_WAY_ATTEMPTS {
            match self.put_once(name, bytes.clone()).await {
                Err(error) if error.code == OUT_OF_SPACE => {
                    if !self.give_way(bytes.len() as u64).boxed().await? {
                        break;
                    }
                }
                result => return result,
            }
        }
        self.put_once(name, bytes).await
    }

    /// Returns whether there was anything to release.
    async fn give_way(&self, bytes: u64) -> Result<bool> {
        let _alone = self.releasing.lock().await;
        let mut chosen = Vec::new();
        let mut freed = 0;
        for entry in self.oldest_entries().await? {
            let record = if_intact(self.read_one::<Item>(&removed_name(&entry.subject)).await)?;
            let mut record = record.unwrap_or_default();
            freed += record.encoded_len() as u64 + record.body_sizes().iter().sum::<u64>();
            chosen.push(entry);
            if freed >= bytes.max(GIVE_WAY_BYTES_MIN) {
                break;
            }
        }
        if !chosen.is_empty() {
            tracing::warn!(
                location = %self.location,
                versions = chosen.len(),
                "the S3 service is full: the recovery window of the copy gives way"
            );
            self.release_all(&chosen, self.now_ms()).await?;
        }
        Ok(!chosen.is_empty())
    }

    pub(super) async fn oldest_entries(&self) -> Result<Vec<Entry>> {
        let names = self.list("expiry", "", PAGE).await?;
        Ok(names.iter().filter_map(|name| Entry::parse(name)).collect())
    }

    /// The window is shortened first, so that no restore takes the rest for complete.
    pub(super) async fn release_all(&self, entries: &[Entry], gave_way_ms: u64) -> Result<()> {
        let Some(last) = entries.last() else {
            return Ok(());
        };
        self.flush_window().await?;
        self.shorten_window(last.removed_ms, gave_way_ms).await?;
        let work = entries.iter().map(|entry| self.release(entry).boxed()).collect();
        run_all(ITEMS_AT_ONCE, work).await?;
        self.flush_window().await?;
        // Another node may have written an earlier time meanwhile.
        self.shorten_window(last.removed_ms, gave_way_ms).await
    }

    /// What was removed once more since has a later entry.
    async fn release(&self, entry: &Entry) -> Result<()> {
        if entry.subject.contains('/') {
            let record = if_intact(self.read_one::<Item>(&removed_name(&entry.subject)).await)?;
            if record.as_ref().is_none_or(|record| record.removed_ms <= entry.removed_ms) {
                self.release_version(&entry.subject, record).await?;
            }
        } else {
            let name = format!("{DELETED_BUCKETS}/{}", entry.subject);
            let record = if_intact(self.read::<DeletedBucket>(&name).await)?;
            if record.is_none_or(|record| record.deleted_ms <= entry.removed_ms) {
                self.delete(&name).await?;
            }
        }
        self.delete_one(&entry.name()).await
    }

    async fn release_version(&self, stem: &str, record: Option<Item>) -> Result<()> {
        let Some(mut record) = record else {
            self.delete_one(&removed_name(stem)).await?;
            return self.delete_unused_chunks(stem).await;
        };
        let chunks = self.chunks(&mut record).concat();
        let names: Vec<String> = chunks.into_iter().map(|chunk| chunk.name).collect();
        if !names.is_empty() && self.is_in_use(stem).await? {
            self.delete_one(&removed_name(stem)).await?;
            // The other record may have gone meanwhile, and left the chunks to this one.
            return self.delete_unused_chunks(stem).await;
        }
        self.delete_all(names).await?;
        self.delete_one(&removed_name(stem)).await
    }

    /// Without room the record is not kept, so a removal works also when the service is full.
    async fn enter(&self, entry: Entry, name: &str, record: &impl Message) -> Result<()> {
        if self.window_ms() == 0 {
            return Ok(());
        }
        let written = async {
            // The entry is last, or making room for the record could release it.
            if entry.subject.contains('/') {
                self.write_one(name, record).await?
            } else {
                self.write(name, record).await?
            }
            self.put(&entry.name(), Bytes::new()).await
        };
        match written.await {
            Err(error) if error.code == OUT_OF_SPACE => {
                let _alone = self.releasing.lock().await;
                self.delete(name).await?;
                self.flush_window().await?;
                self.shorten_window(entry.removed_ms, self.now_ms()).await
            }
            written => written,
        }
    }

    /// Puts a version into the window, if there is one. `removed_ms` is 0 if the time is unknown.
    pub(super) async fn keep(&self, record: &Item, removed_ms: u64) -> Result<()> {
        let mut record = Box::new(Item { removed_ms, ..record.clone() });
        if removed_ms == 0 {
            record.removed_ms = self.now_ms();
            record.set_action(wire::Action::Remove);
        }
        let entry = Entry { removed_ms: record.removed_ms, subject: self.stem(&record) };
        let name = removed_name(&entry.subject);
        self.enter(entry, &name, &*record).boxed().await
    }

    pub(super) async fn drop_bucket(&self, id: u64) -> Result<()> {
        if let Some(bucket) = if_intact(self.read::<Bucket>(&bucket_name(id)).await)? {
            let entry = Entry { removed_ms: self.now_ms(), subject: format!("{id:016x}") };
            let record = DeletedBucket { bucket, deleted_ms: entry.removed_ms };
            self.enter(entry, &format!("{DELETED_BUCKETS}/{id:016x}"), &record).await?;
        }
        self.delete(&bucket_name(id)).await
    }

    /// All buckets that have had a name, by their ids. A live one is deleted at `u64::MAX`.
    pub(super) async fn buckets_named(&self, name: &str) -> Result<Vec<DeletedBucket>> {
        let live = self.buckets().await?;
        let deleted = self.list_messages(DELETED_BUCKETS, "", usize::MAX).await?;
        let mut all = self.read_all::<DeletedBucket>(deleted).await?.0;
        all.extend(live.into_iter().map(|bucket| DeletedBucket { bucket, deleted_ms: u64::MAX }));
        all.retain(|one| one.bucket.row.name == name);
        all.sort_by_key(|one| one.bucket.row.bucket_id);
        Ok(all)
    }

    /// Erases one page, and returns where the next begins. Names are hashed, so a prefix takes all records of its bucket.
    pub(super) async fn erase(&self, erase: &Erase) -> Result<Bytes> {
        let row = &erase.row;
        let cursor = String::from_utf8_lossy(&erase.cursor);
        for DeletedBucket { bucket, deleted_ms } in self.buckets_named(&row.bucket).await? {
            let id = bucket.row.bucket_id;
            let was_live = bucket.row.bucket_id == row.live_bucket_id;
            if was_live && row.only_deleted || bucket.row.created_ms > row.at_ms {
                continue;
            }
            let folder = format!("removed/{id:016x}");
            let hash = if row.is_key { self.key_hash(&row.prefix) } else { String::new() };
            let prefix = format!("{folder}/{hash}");
            let after = if cursor.starts_with(&prefix) {
                &*cursor
            } else if *cursor > *prefix {
                continue;
            } else if row.is_key {
                &*prefix
            } else {
                ""
            };
            let names = self.list_sizes(&folder, &prefix, after, PAGE).await?;
            let work = names.iter().map(|(name, _)| self.erase_one(name, row).boxed()).collect();
            run_all(ITEMS_AT_ONCE, work).await?;
            if let Some((last, _)) = names.get(PAGE - 1) {
                return Ok(last.clone().into());
            }
            if row.prefix.is_empty() && !was_live && deleted_ms != u64::MAX {
                self.delete(&format!("{DELETED_BUCKETS}/{id:016x}")).await?;
            }
        }
        Ok(Bytes::new())
    }

    /// A damaged record may be of any key, and can't be restored anyway.
    async fn erase_one(&self, name: &str, row: &ErasureRow) -> Result<()> {
        let record = if_intact(self.read_one::<Item>(name).await)?;
        if record.as_ref().is_none_or(|record| is_erased(record, row)) {
            self.release_version(name.trim_start_matches("removed/"), record).await
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::index::ObjectVersion;

    #[test]
    fn entries_are_listed_in_the_order_of_their_times() {
        let times = [0, 9, 0xffff, 0x1_0000, 1 << 41];
        let names = times.map(|removed_ms| Entry { removed_ms, subject: "1/a/b-2".into() }.name());
        assert!(names.is_sorted());
        assert_eq!(names[3], "expiry/000000000001/0000.1.a.b-2");
        for (name, time) in names.iter().zip(times) {
            let entry = Entry::parse(name).unwrap();
            assert_eq!((entry.removed_ms, &*entry.subject), (time, "1/a/b-2"));
        }
        assert!(Entry::parse("expiry/1.txt").is_none());
    }

    #[test]
    fn an_erasure_takes_only_what_may_have_been_removed_before_it() {
        use wire::Action::{Put, Remove};
        let row = ErasureRow { prefix: "a/".into(), at_ms: 10, ..ErasureRow::default() };
        for (key, modified_ms, removed_ms, action, expected) in [
            ("a/1", 1, 10, Put, true),
            ("b/1", 1, 10, Put, false),
            ("a/1", 1, 11, Put, false),
            ("a/1", 1, 11, Remove, true),
            ("a/1", 11, 12, Remove, false),
        ] {
            let object = Some(ObjectVersion { modified_ms, ..ObjectVersion::default() });
            let item = Item {
                key: key.into(),
                object,
                removed_ms,
                action: action.into(),
                ..Item::default()
            };
            assert_eq!(is_erased(&item, &row), expected, "{item:?}");
            assert!(!is_erased(&item, &ErasureRow { bucket: "other".into(), ..row.clone() }));
        }
    }
}
