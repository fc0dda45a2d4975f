//! A copy in any S3 service, laid out as in `docs/internals/formats/replication.md`.
//!
//! A version is a sealed record, written after its chunks. Chunks hold the stored bytes, sealed with the copy's key.

mod chunks;
mod maintenance;
mod past;
mod records;
mod service;
mod window;

pub(crate) use chunks::DamageWatch;
pub(crate) use service::if_intact;

use super::{Items, Target, apply_each};
use crate::config::ReplicaConfig;
use crate::error::{Error, Result};
use crate::node::{Replication, run_all};
use crate::versions::{ITEMS_AT_ONCE, bucket_digest};
use crate::wire::{Batch, Bucket, BucketRef, Call, Checkpoint, CopyHead, CopyWindow, Response};
use async_trait::async_trait;
use futures::FutureExt;
use lakeport_admin_api::CopyStatus;
use lakeport_backup::{Location, Repository};
use lakeport_gateway::{Gateway, Sealer};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::Lane;
use lakeport_settings::REPLICA_RECOVERY_WINDOW;
use object_store::ObjectStore;
use object_store::path::Path;
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Semaphore;

/// The protocol in which a copy is written. One of protocol 1 is read as it is, and raised before its first change.
const PROTOCOL: u64 = 2;
/// Versions that a node uploads at once, each with a chunk in memory.
const UPLOADS_MAX: usize = 32;
/// Names of one listing.
const PAGE: usize = 500;
pub(crate) const HEAD: &str = "site";
const CHECKPOINT: &str = "checkpoint";
/// The code of an error about one object of the copy, which no retry helps.
pub(crate) const DAMAGED: &str = "Damaged";

pub(super) fn damaged(message: impl Display) -> Error {
    Error::new(
        DAMAGED,
        message,
        "if its primary is alive, run `lakeport admin replication resync --data`",
    )
}

#[derive(Clone)]
pub(crate) struct Archive {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    location: Arc<Location>,
    sealer: Arc<Sealer>,
    epoch: u64,
    bandwidth: u64,
    uploads: Arc<Semaphore>,
    /// The recovery window, as of the last [`Self::begin_change`].
    window_ms: Arc<AtomicU64>,
    maintenance: Arc<tokio::sync::Mutex<maintenance::Maintenance>>,
    /// Since the last maintenance.
    has_changed: Arc<AtomicBool>,
    /// Held while the recovery window is shortened.
    releasing: Arc<tokio::sync::Mutex<()>>,
    unsaved_window: Arc<Mutex<Option<CopyWindow>>>,
    pub(super) gateway: Arc<Gateway>,
    /// The segments of each lane that are written and not committed yet.
    pub(super) staged: Arc<Mutex<BTreeMap<Lane, Vec<String>>>>,
    /// The lanes whose rows were compared in their present session.
    pub(super) compared: Arc<Mutex<BTreeSet<Lane>>>,
}

fn bucket_name(bucket_id: u64) -> String {
    format!("buckets/{bucket_id:016x}")
}

/// Returns the recovery window of the copy in milliseconds.
fn window_of(view: &ControlView) -> Result<u64> {
    let window = REPLICA_RECOVERY_WINDOW.try_get(view)?.unwrap_or_default();
    Ok(window.as_secs() * 1_000)
}

impl Archive {
    pub(crate) fn new(node: &Replication, config: &ReplicaConfig, epoch: u64) -> Result<Self> {
        let location = config
            .location
            .clone()
            .ok_or_else(|| Error::invalid("name the copy's bucket and its key"))?;
        let authorities =
            lakeport_http::read_authorities(node.deps.ca_file.as_deref()).map_err(Error::failed)?;
        let (store, prefix) =
            Repository::connect(&location, &authorities).map_err(Error::invalid)?;
        Ok(Self {
            store: store.into(),
            prefix,
            location: Arc::new(location),
            sealer: Arc::new(node.sealer_of(&config.key)?),
            epoch,
            bandwidth: config.bandwidth,
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            window_ms: Arc::default(),
            maintenance: Arc::default(),
            has_changed: Arc::default(),
            releasing: Arc::default(),
            unsaved_window: Arc::default(),
            gateway: Arc::clone(&node.deps.gateway),
            staged: Arc::default(),
            compared: Arc::default(),
        })
    }

    async fn view(&self) -> Result<ControlView> {
        Ok(self.gateway.metadata().control(Freshness::Confirmed).await?)
    }

    fn now_ms(&self) -> u64 {
        self.gateway.clock().wall().0
    }

    fn window_ms(&self) -> u64 {
        self.window_ms.load(Ordering::Relaxed)
    }

    pub(crate) async fn head(&self) -> Result<Option<CopyHead>> {
        let head = match self.read::<CopyHead>(HEAD).boxed().await {
            Ok(Some(head)) => head,
            Err(error) if error.code == DAMAGED => {
                return Err(Error::new(
                    "InvalidArgument",
                    format!("'{HEAD}' is damaged, or was encrypted with another key"),
                    "use the key that the replica was added with",
                ));
            }
            none => return none,
        };
        if !(1..=PROTOCOL).contains(&head.protocol) {
            return Err(Error::malformed("the copy"));
        }
        Ok(Some(head))
    }

    /// The head of a copy that a user has named.
    pub(crate) async fn existing_head(&self) -> Result<CopyHead> {
        self.head().await?.ok_or_else(|| {
            Error::new(
                "InvalidArgument",
                "the location has no copy of a store",
                "name the bucket and prefix that the replica was added with",
            )
        })
    }

    /// Writes the head with the current protocol. Its mark `encrypts` makes nodes of earlier releases seal their chunks too.
    pub(crate) async fn write_head(&self, head: CopyHead) -> Result<()> {
        let head = CopyHead { protocol: PROTOCOL, encrypts: true, ..head };
        self.write(HEAD, &head).await
    }

    /// S3 fences nobody, so a primary looks before it publishes or deletes.
    async fn check_epoch(&self) -> Result<CopyHead> {
        match self.head().await? {
            Some(head) if head.epoch > self.epoch => Err(Error::superseded(head.epoch)),
            Some(head) => Ok(head),
            None => Err(Error::conflict(
                format!("the copy in {} is gone", self.location),
                "remove the replica, and add it again",
            )),
        }
    }

    /// Checks the epoch, and announces a new protocol before anything uses it.
    async fn begin_change(&self) -> Result<()> {
        let head = self.check_epoch().await?;
        let window_ms = window_of(&self.view().await?)?;
        if head.protocol != PROTOCOL || !head.encrypts {
            self.write_head(head).boxed().await?;
        }
        self.window_ms.store(window_ms, Ordering::Relaxed);
        Ok(())
    }

    /// A lost one is like that of an incomplete copy.
    pub(crate) async fn checkpoint(&self) -> Result<Checkpoint> {
        Ok(if_intact(self.read(CHECKPOINT).await)?.unwrap_or_default())
    }

    /// The messages that exist, and the names of those that are damaged.
    async fn read_all<M: Message + Default>(
        &self,
        names: Vec<String>,
    ) -> Result<(Vec<M>, Vec<(String, Error)>)> {
        let read = |name| async move {
            match self.read::<M>(name).await {
                Err(error) if error.code != DAMAGED => Err(error),
                read => Ok(read),
            }
        };
        let work = names.iter().map(|name| read(name.as_str()).boxed()).collect();
        let mut messages = Vec::new();
        let mut damaged = Vec::new();
        for (read, name) in run_all(ITEMS_AT_ONCE, work).await?.into_iter().zip(&names) {
            match read {
                Ok(message) => messages.extend(message),
                Err(error) => damaged.push((name.clone(), error)),
            }
        }
        Ok((messages, damaged))
    }

    /// Those whose records are intact.
    pub(crate) async fn buckets(&self) -> Result<Vec<Bucket>> {
        Ok(self.read_all(self.list_messages("buckets", "", usize::MAX).await?).await?.0)
    }

    /// Of all buckets that have a record, or versions.
    pub(crate) async fn bucket_ids(&self) -> Result<BTreeSet<u64>> {
        let mut names = self.list_messages("buckets", "", usize::MAX).await?;
        let mut after = String::new();
        while let Some(name) = self.list("records", &after, 1).await?.pop() {
            after = format!("records/{}/z", name.split('/').nth(1).unwrap_or_default())
                .max(name.clone());
            names.push(name);
        }
        let id = |name: &String| u64::from_str_radix(name.split('/').nth(1)?, 16).ok();
        Ok(names.iter().filter_map(id).collect())
    }

    async fn bucket_record(&self, id: u64) -> Result<Option<Bucket>> {
        if_intact(self.read(&bucket_name(id)).await)
    }

    async fn state(&self, lane: Lane, response: &mut Response) -> Result<()> {
        self.check_epoch().await?;
        response.state = self.lane(lane).await?.state;
        response.state.session = 1;
        response.checkpoint = self.checkpoint().await?;
        response.timeline = Some(Box::new(self.timeline(lane).await?));
        Ok(())
    }
}

#[async_trait]
impl Target for Archive {
    async fn call(&self, session: u64, call: Call) -> Result<Response> {
        if session != 0 || matches!(call, Call::SwapTimeline(_)) {
            self.begin_change().await?;
        }
        let mut response = Response::default();
        match call {
            Call::Ping(()) => drop(self.check_epoch().await?),
            Call::Open(lane) | Call::State(lane) => {
                let lane = Lane::try_from(lane).unwrap_or_default();
                if matches!(call, Call::Open(_)) {
                    self.staged.lock().remove(&lane);
                    self.compared.lock().remove(&lane);
                    self.has_changed.store(true, Ordering::Relaxed);
                }
                self.state(lane, &mut response).await?;
            }
            Call::SwapTimeline(swap) => self.swap_timeline(*swap).await?,
            Call::Rows(rows) => self.write_rows(*rows).await?,
            Call::RowDigests(page) => response.rows = self.row_digests(page.lane()).await?,
            Call::RowValues(wanted) => response.rows = self.access_rows(wanted.keys).await?,
            Call::Save(checkpoint) => {
                self.has_changed.store(true, Ordering::Relaxed);
                self.write(CHECKPOINT, &*checkpoint).await?;
            }
            Call::ListBuckets(()) => {
                response.buckets = self.buckets().await?.iter().map(BucketRef::from).collect()
            }
            Call::PutBucket(mut bucket) => {
                let id = bucket.row.bucket_id;
                crate::keys::keep(&mut bucket, self.bucket_record(id).await?);
                self.write(&bucket_name(id), &*bucket).await?;
            }
            Call::BucketDigest(bucket) => {
                let found = if_intact(self.read_one(&bucket_name(bucket.id)).await)?;
                response.digests.extend(found.map(bucket_digest));
            }
            Call::BucketKeys(bucket) => {
                let mut record = self.bucket_record(bucket.id).await?;
                if record.is_none() {
                    let deleted = self.buckets_named(&bucket.name).await?.into_iter();
                    record =
                        deleted.map(|one| one.bucket).find(|one| one.row.bucket_id == bucket.id);
                }
                response.rows = crate::keys::by_id(record);
            }
            Call::DropBucket(bucket) => self.drop_bucket(bucket.id).await?,
            Call::Scan(scan) => {
                let page = self.scan(&scan).await?;
                (response.items, response.next) = (page.items, page.next);
            }
            Call::Probe(probe) => response.digests = self.probe(probe, session != 0).await?,
            Call::Resume(item) => response.resume_at = self.uploaded_bytes(*item).await?,
            Call::DropUnfinished(()) => self.drop_unfinished().await?,
            Call::Erase(erase) => {
                (response.next, response.is_purged) = (self.erase(&erase).await?, true)
            }
            // The checkpoint has the gaps.
            Call::Gap(_) => {}
            Call::TakeOver(_) => {
                return Err(Error::invalid("an off-site backup can't become a primary"));
            }
            Call::Apply(_) | Call::Past(_) => return Err(Error::malformed("the request")),
        }
        Ok(response)
    }

    async fn apply(&self, batch: Batch, items: Items) -> Result<()> {
        self.begin_change().await?;
        apply_each(&batch, items, |loaded| self.apply_one(loaded).boxed()).await
    }

    async fn drop_checkpoint(&self) -> Result<()> {
        self.begin_change().await?;
        self.delete(CHECKPOINT).await
    }

    async fn maintain(&self) -> Result<Option<CopyStatus>> {
        self.maintain_copy().await.map(Some)
    }
}
