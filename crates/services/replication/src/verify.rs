//! Compares a replica with this store while both are in use. It changes nothing.

use crate::access::{has_grants, is_withholding};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::roles::CATCH_UP_MAX;
use crate::rows::SiteRows;
use crate::sender::{CLASSES, Link, changed_keys, differing_keys, source_of};
use crate::versions::{UNREADABLE_DIGEST, bucket_digest, buckets_of, find_bucket};
use crate::wire::{BucketRef, Call, Comparison, Item, Pass, Probe, Scan};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_proto::control::{BucketState, Lane};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_millis(100);
/// Bytes that one request reads on each side, beyond its last object.
pub(crate) const DATA_PAGE_BYTES: u64 = 1 << 30;

/// What differs, by its name: the digests of this store and of the replica.
type Suspects = BTreeMap<String, (Bytes, Bytes)>;

/// A difference counts if it outlasts the replica's catching up, and this store's side has not changed meanwhile.
fn confirmed(before: &Suspects, after: Suspects) -> Vec<String> {
    let lasting = after
        .into_iter()
        .filter(|(name, (own, _))| before.get(name).is_some_and(|(earlier, _)| earlier == own));
    let describe = |(name, (own, theirs)): (String, (Bytes, Bytes))| match (
        own.is_empty(),
        theirs.is_empty(),
    ) {
        (true, _) => format!("{name}: only on the replica"),
        (_, is_missing) if own == UNREADABLE_DIGEST => {
            if is_missing || theirs == own {
                format!("{name}: can't be read on either side; write it again, or delete it")
            } else {
                format!(
                    "{name}: can't be read on this store; restore it from the replica, which `resync` leaves as it is"
                )
            }
        }
        _ if theirs == UNREADABLE_DIGEST => format!("{name}: can't be read on the replica"),
        (_, true) => format!("{name}: missing on the replica"),
        _ => format!("{name}: different on the replica"),
    };
    lasting.map(describe).collect()
}

impl Replication {
    /// Waits until a replica has everything that was committed before the call.
    pub(crate) async fn catch_up(&self, link: &Link) -> Result<()> {
        match self.wait_for(link).await?.first() {
            Some(first) => Err(Error::conflict(
                format!("the replica lacks what was set aside: {first}"),
                "resolve what `lakeport admin replication status` lists",
            )),
            None => Ok(()),
        }
    }

    /// The same, except for what is set aside, which it returns.
    async fn wait_for(&self, link: &Link) -> Result<Vec<String>> {
        self.check_not_diverged(link).await?;
        if link.config.value.is_paused {
            return Err(Error::conflict(
                "the replica is paused",
                "run `lakeport admin replication resume`",
            ));
        }
        let view = self.view().await?;
        let until = Instant::now() + CATCH_UP_MAX;
        let heads = self.logs.heads(&view).await?.positions();
        let source = source_of(&view, &link.config.value)?;
        let last = view.counters().log.unwrap_or_default().last;
        let mut set_aside = Vec::new();
        for lane in [Lane::Catalog, Lane::Access] {
            loop {
                let found = link.target.call(0, Call::State(lane.into())).await?;
                let state = found.state;
                let at = found.checkpoint;
                let has_objects = at.source == source
                    && at.comparison.is_none()
                    && at
                        .ledger
                        .selection
                        .as_ref()
                        .is_none_or(|known| known.names == link.config.value.buckets)
                    && at.buckets_revision >= view.buckets_revision()
                    && heads.iter().all(|(group, head)| at.deletes.get(group) >= Some(head));
                if has_objects
                    && state.source == source
                    && (state.position >= last
                        || changed_keys(&view, lane, state.position)?
                            .is_some_and(|keys| keys.is_empty()))
                    && (lane == Lane::Catalog
                        || at.lacks_removals()
                        || has_grants(link, &view).await?)
                {
                    set_aside = at.set_aside();
                    break;
                }
                if Instant::now() > until {
                    return Err(Error::conflict(
                        "the replica has not caught up within a minute",
                        "wait until `lakeport admin replication status` shows a short lag",
                    ));
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
        Ok(set_aside)
    }

    /// Compares one page: first the metadata, then each bucket's versions as either side lists them.
    pub fn verify<'a>(
        &'a self,
        name: &'a str,
        check: api::ReplicaCheck,
    ) -> BoxFuture<'a, Result<api::ReplicaCheckPage>> {
        Box::pin(async move {
            let view = self.view().await?;
            let link = self.link(&view, name)?;
            let Some(cursor) = check.cursor else {
                return Ok(api::ReplicaCheckPage {
                    versions: 0,
                    differences: self.verify_metadata(&link).await?,
                    next: Some(String::new()),
                });
            };
            let at = hex::decode(cursor).ok().and_then(|bytes| Comparison::decode(&bytes[..]).ok());
            let at = at.filter(|at| Pass::is_valid(at.pass));
            let mut at = at.ok_or_else(|| Error::invalid("the cursor is not valid"))?;
            let is_left = |bucket: &BucketRef| {
                bucket.name >= at.bucket && link.config.value.includes(&bucket.name)
            };
            let Some(bucket) =
                buckets_of(&view)?.into_iter().map(|(bucket, _)| bucket).find(is_left)
            else {
                return Ok(api::ReplicaCheckPage::default());
            };
            if bucket.name != at.bucket {
                at = Comparison { bucket: bucket.name.clone(), ..Comparison::default() };
            }
            // Each class has two steps: this store's listing, then the replica's.
            let step = at.pass() as usize;
            let scan = Scan { bucket, class: CLASSES[step / 2].into(), cursor: at.cursor };
            let mut page = api::ReplicaCheckPage::default();
            at.cursor = self
                .verify_page(&link, scan, step.is_multiple_of(2), check.data, &mut page)
                .await?;
            if at.cursor.is_empty() {
                if step + 1 >= 2 * CLASSES.len() {
                    at.bucket.push('\0')
                } else {
                    at.pass = at.pass.saturating_add(1);
                }
            }
            page.next = Some(hex::encode(at.encode_to_vec()));
            Ok(page)
        })
    }

    async fn verify_page(
        &self,
        link: &Link,
        scan: Scan,
        is_own: bool,
        with_data: bool,
        result: &mut api::ReplicaCheckPage,
    ) -> Result<Bytes> {
        let mut page = if is_own {
            self.scan(&scan).await?
        } else {
            link.target.call(0, Call::Scan(scan)).await?
        };
        let found = self.find(&page.items).await?;
        let mut items = Vec::<Item>::new();
        let mut bytes = 0;
        for (item, own) in page.items.into_iter().zip(found) {
            if let Some(last) = items.last().filter(|_| with_data && bytes > DATA_PAGE_BYTES) {
                page.next = last.name().encode_to_vec().into();
                break;
            }
            if (own.object.is_some() && own.removed_order == 0) == is_own {
                bytes += own.object.map_or(0, |object| object.size);
                items.push(Item { object: None, parts: Vec::new(), ..item });
            }
        }
        result.versions = if is_own { items.len() as u64 } else { 0 };
        let mut probe = Probe { items, with_data: with_data && is_own };
        let before = self.suspect_versions(link, &mut probe).await?;
        if !before.is_empty() {
            self.wait_for(link).await?;
            result.differences = confirmed(&before, self.suspect_versions(link, &mut probe).await?);
        }
        Ok(page.next)
    }

    /// Leaves only these in the probe.
    async fn suspect_versions(&self, link: &Link, probe: &mut Probe) -> Result<Suspects> {
        let theirs = link.target.call(0, Call::Probe(probe.clone())).await?.digests;
        let own = self.probe(probe.clone()).await?.digests;
        let mut suspects = Suspects::new();
        for (item, digests) in
            std::mem::take(&mut probe.items).into_iter().zip(own.into_iter().zip(theirs))
        {
            if digests.0 != digests.1 || digests.0 == UNREADABLE_DIGEST {
                suspects.insert(item.label(), digests);
                probe.items.push(item);
            }
        }
        Ok(suspects)
    }

    /// An interrupted deletion may have removed the bucket from its index group. Replicas keep it until the deletion ends.
    async fn is_being_deleted(&self, bucket: &BucketRef) -> Result<bool> {
        let found = find_bucket(&self.view().await?, bucket)?;
        Ok(found.is_some_and(|own| own.state == BucketState::BucketDeleting))
    }

    async fn suspect_buckets(&self, link: &Link) -> Result<Suspects> {
        let mut buckets = link.target.call(0, Call::ListBuckets(())).await?.buckets;
        let own = buckets_of(&self.view().await?)?.into_iter().map(|(bucket, _)| bucket);
        buckets.extend(own.filter(|bucket| link.config.value.includes(&bucket.name)));
        let mut seen = BTreeSet::new();
        let mut suspects = Suspects::new();
        buckets.retain(|bucket| seen.insert(bucket.id));
        for bucket in buckets {
            let theirs =
                link.target.call(0, Call::BucketDigest(bucket.clone())).await?.digests.pop();
            let own = self.export_bucket(&bucket).await?.map(bucket_digest);
            if own != theirs && !self.is_being_deleted(&bucket).await? {
                suspects.insert(
                    format!("bucket {}", bucket.name),
                    (own.unwrap_or_default(), theirs.unwrap_or_default()),
                );
            }
        }
        Ok(suspects)
    }

    async fn verify_metadata(&self, link: &Link) -> Result<Vec<String>> {
        let set_aside = self.wait_for(link).await?;
        let mut differences: Vec<_> =
            set_aside.iter().map(|line| format!("set aside: {line}")).collect();
        let before = self.suspect_buckets(link).await?;
        if !before.is_empty() {
            self.wait_for(link).await?;
            differences.extend(confirmed(&before, self.suspect_buckets(link).await?));
        }
        differences.extend(self.key_differences(link).await?);
        for (lane, what) in
            [(Lane::Access, "identities, shares and settings"), (Lane::Catalog, "the catalog")]
        {
            let position = link.target.call(0, Call::State(lane.into())).await?.state.position;
            let view = self.view().await?;
            // Grants that were made meanwhile are on their way.
            if lane == Lane::Access && is_withholding(link).await? {
                continue;
            }
            let keys = differing_keys(
                &SiteRows::new(self, &view, Some(&link.config.value))?,
                &*link.target,
                lane,
            )
            .await?;
            if lane == Lane::Access && is_withholding(link).await? {
                continue;
            }
            let changed = changed_keys(&self.view().await?, lane, position)?.unwrap_or_default();
            match keys.difference(&changed).count() {
                0 => {}
                n_rows => {
                    differences.push(format!("{what}: {n_rows} rows are different on the replica"))
                }
            }
        }
        Ok(differences)
    }
}
