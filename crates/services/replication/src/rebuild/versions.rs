//! Brings the buckets and versions of a copy into the store, page by page.

use super::{Rebuild, retry};
use crate::error::{Error, Result};
use crate::node::run_all;
use crate::sender::CLASSES;
use crate::target::{DamageWatch, Target};
use crate::versions::{ITEMS_AT_ONCE, Loaded};
use crate::wire::{Action, Batch, Bucket, BucketRef, Call, Item, Probe, Scan};
use bytes::Bytes;
use futures::{FutureExt, stream};
use lakeport_object::Engine;
use lakeport_proto::index::{BucketRow, BucketSettings, Versioning, part};
use lakeport_types::Secret;

/// Checks that the version can be decrypted. Chunks of protocol 1 have no tags, so its blocks are authenticated.
fn check_encryption(bucket: &Bucket, loaded: &mut Loaded) -> Result<(), &'static str> {
    let Some(object) = &loaded.item.object else {
        return Ok(());
    };
    let Some(how) = object.encryption.as_ref().filter(|how| !how.bucket_key_id.is_empty()) else {
        return Ok(());
    };
    let mut keys = bucket.row.settings.iter().flat_map(|settings| &settings.keys).zip(&bucket.keys);
    let (_, key) = keys
        .find(|(key, _)| key.id == how.bucket_key_id)
        .ok_or("its key was in the lost record of its bucket")?;
    if let (false, Ok(key)) = (loaded.item.has_chunk_tags, <[u8; 32]>::try_from(&key[..])) {
        let parts = loaded.item.parts.iter();
        let parts = parts.filter(|part| matches!(part.body, Some(part::Body::Striped(_))));
        let shapes = parts.map(|part| (&part.salt, part.size)).chain([(&how.salt, object.size)]);
        for (body, (salt, size)) in std::mem::take(&mut loaded.bodies).into_iter().zip(shapes) {
            loaded.bodies.push(Engine::authenticated(Secret::new(key), salt.clone(), size, body));
        }
    }
    Ok(())
}

impl Rebuild<'_> {
    /// In the order of their ids. One whose record is lost gets its name from its versions, and default settings.
    pub(super) async fn find_buckets(&self) -> Result<(Vec<Bucket>, Vec<String>)> {
        let mut buckets = self.archive.buckets().await?;
        let mut lost = Vec::new();
        let mut ids = self.archive.bucket_ids().await?;
        for bucket in &buckets {
            ids.remove(&bucket.row.bucket_id);
        }
        for id in ids {
            let substitute = self.substitute(id).await?;
            match substitute.filter(|new| buckets.iter().all(|b| b.row.name != new.row.name)) {
                Some(bucket) => {
                    lost.push(format!("the settings and keys of bucket {}", bucket.row.name));
                    buckets.push(bucket);
                }
                None => lost.push(format!("the bucket with the id {id:016x}")),
            }
        }
        buckets.sort_by_key(|bucket| bucket.row.bucket_id);
        Ok((buckets, lost))
    }

    async fn substitute(&self, id: u64) -> Result<Option<Bucket>> {
        let mut name = None;
        let mut created_ms = u64::MAX;
        let mut settings = BucketSettings { is_counted: true, ..BucketSettings::default() };
        for class in CLASSES {
            let mut next = Some(Bytes::new());
            while let Some(cursor) = next {
                let bucket = BucketRef { id, name: String::new() };
                let page = self.archive.scan(&Scan { bucket, class: class.into(), cursor }).await?;
                next = Some(page.next).filter(|next| !next.is_empty());
                for item in page.items {
                    let object = item.object.unwrap_or_default();
                    (name, created_ms) =
                        (Some(item.bucket.name), created_ms.min(object.modified_ms));
                    if !object.is_null_version {
                        settings.set_versioning(Versioning::Enabled);
                    }
                    if object.lock.is_some() {
                        settings.object_lock.get_or_insert_default();
                    }
                }
            }
        }
        Ok(name.map(|name| {
            let settings = Some(settings);
            let row =
                BucketRow { bucket_id: id, name, created_ms, settings, ..BucketRow::default() };
            Bucket { row, listed_ms: created_ms, ..Bucket::default() }
        }))
    }

    async fn apply(&self, loaded: Loaded) -> Result<()> {
        let batch = Batch { session: self.session, ..Batch::default() };
        self.standby.apply(batch, Box::pin(stream::iter([Ok(loaded)]))).await
    }

    /// Removes, of one page, what an earlier attempt brought and the copy has lost since. Returns the next cursor.
    pub(super) async fn prune_page(&self, scan: &Scan) -> Result<Bytes> {
        let page = self.standby.call(0, Call::Scan(scan.clone())).await?;
        let prune = |item: Item| async move {
            if self.archive.has_record(&item).await? {
                return Ok(());
            }
            let item = Item { action: Action::Remove.into(), ..item };
            self.apply(Loaded { item, bodies: Vec::new() }).await
        };
        let work = page.items.into_iter().map(|item| prune(item).boxed()).collect();
        run_all(ITEMS_AT_ONCE, work).await.map(|_| page.next)
    }

    /// Puts what the store lacks of one page. Returns the next cursor.
    pub(super) async fn copy_page(&mut self, bucket: &Bucket, scan: &Scan) -> Result<Bytes> {
        let page = retry(|| self.archive.scan(scan).boxed()).await?;
        let probe = Probe { items: page.items.clone(), with_data: false };
        let digests = retry(|| self.standby.call(0, Call::Probe(probe.clone()))).await?.digests;
        let this = &*self;
        let mut work = Vec::new();
        for (item, digest) in page.items.iter().zip(&digests) {
            work.push(retry(move || this.copy_version(bucket, item, digest).boxed()).boxed());
        }
        for (loss, item) in run_all(ITEMS_AT_ONCE, work).await?.into_iter().zip(&page.items) {
            match loss {
                Some(error) => self.losses.add_version(item, &error),
                None => self.n_versions += 1,
            }
        }
        for (_, error) in page.damaged {
            self.losses.add_record(&bucket.row.name, error.message);
        }
        Ok(page.next)
    }

    /// Returns why the version is lost, if it is. `digest` is that of the store's record.
    async fn copy_version(
        &self,
        bucket: &Bucket,
        item: &Item,
        digest: &Bytes,
    ) -> Result<Option<String>> {
        if *digest == self.archive.load(item.clone()).digest(false).await? {
            return Ok(None);
        }
        let action = if digest.is_empty() { Action::Put } else { Action::Update };
        let mut loaded = self.archive.load(Item { action: action.into(), ..item.clone() });
        if let Err(why) = check_encryption(bucket, &mut loaded) {
            return Ok(Some(why.to_owned()));
        }
        if let (Action::Update, Some(object)) = (action, &mut loaded.item.object) {
            object.body = None;
        }
        let watch = DamageWatch::over(&mut loaded);
        match (self.apply(loaded).await, watch.take()) {
            (Ok(()), _) => Ok(None),
            (Err(_), Some(damage)) => Ok(Some(damage.message)),
            (Err(error), None) if is_about_item(&error) => Ok(Some(error.message)),
            (Err(error), None) => Err(error),
        }
    }
}

/// Whether the store would refuse this version again, and take others.
fn is_about_item(error: &Error) -> bool {
    let mismatch = lakeport_object::Error::DigestMismatch { algorithm: "CRC64NVME" }.to_string();
    error.code == "Refused" || error.message.ends_with(&mismatch)
}
