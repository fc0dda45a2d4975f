//! A copy in any S3 service, laid out as in `docs/internals/formats/replication.md`.
//!
//! A version is a sealed record, written after its bodies and removed before them. Bodies are the stored bytes, so an
//! encrypted object stays encrypted.

use super::{Items, Target, apply_each, body_error};
use crate::config::ReplicaConfig;
use crate::error::{Error, Result};
use crate::node::{Replication, run_all};
use crate::versions::{ITEMS_AT_ONCE, Loaded, bucket_digest};
use crate::wire::{
    self, Action, Batch, Bucket, BucketRef, Call, CopyHead, Item, PROTOCOL, Probe, Response, Scan,
};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use lakeport_backup::{Location, Repository};
use lakeport_gateway::{Gateway, Sealer};
use lakeport_object::BodyStream;
use lakeport_proto::control::Lane;
use lakeport_proto::index::ObjectVersion;
use lakeport_types::root_cause;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// A body is cut into objects of this size, so that no multipart upload is ever left behind.
const CHUNK_BYTES: usize = 8 << 20;
/// Bodies that a node uploads at once, each with a chunk in memory.
const UPLOADS_MAX: usize = 32;
const SCAN_PAGE: usize = 500;
pub(crate) const HEAD: &str = "site";

#[derive(Clone)]
pub(crate) struct Archive {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    location: Arc<Location>,
    sealer: Arc<Sealer>,
    epoch: u64,
    uploads: Arc<Semaphore>,
    pub(super) gateway: Arc<Gateway>,
    /// The segments of each lane that are written and not committed yet.
    pub(super) staged: Arc<Mutex<BTreeMap<Lane, Vec<String>>>>,
}

fn records(bucket: &BucketRef, class: i32) -> String {
    format!("records/{:016x}/{class}", bucket.id)
}

fn bucket_name(bucket_id: u64) -> String {
    format!("buckets/{bucket_id:016x}")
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
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            gateway: Arc::clone(&node.deps.gateway),
            staged: Arc::default(),
        })
    }

    pub(crate) fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn failure(&self, error: &object_store::Error) -> Error {
        let text = error.to_string();
        let element =
            |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let cause = match element("Code").zip(element("Message")) {
            Some((code, message)) => format!("{code}: {message}"),
            None => root_cause(error).to_string(),
        };
        Error::failed(format!(
            "{} at {}: {cause}",
            self.location,
            self.location.endpoint().unwrap_or_default()
        ))
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        match async { self.store.get(&self.path(name)).await?.bytes().await }.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failure(&error)),
        }
    }

    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.store
            .put(&self.path(name), bytes.into())
            .await
            .map(drop)
            .map_err(|error| self.failure(&error))
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self.store.delete(&self.path(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failure(&error)),
        }
    }

    /// A message is sealed for its name, so none can take the place of another.
    pub(crate) async fn read<M: Message + Default>(&self, name: &str) -> Result<Option<M>> {
        self.get(name).await?.map(|sealed| wire::open(&self.sealer, name, &sealed)).transpose()
    }

    pub(crate) async fn write(&self, name: &str, message: &impl Message) -> Result<()> {
        self.put(name, wire::seal(&self.sealer, name, message)).await
    }

    /// Names in a folder, at any depth.
    pub(crate) async fn list(&self, folder: &str, after: &str, max: usize) -> Result<Vec<String>> {
        let folder = self.path(folder);
        let mut listing = match after.is_empty() {
            true => self.store.list(Some(&folder)),
            false => self.store.list_with_offset(Some(&folder), &self.path(after)),
        };
        let mut names = Vec::new();
        while names.len() < max
            && let Some(object) = listing.next().await
        {
            let path = object.map_err(|error| self.failure(&error))?.location;
            let name = path.as_ref().strip_prefix(self.prefix.as_ref()).unwrap_or_default();
            names.push(name.trim_start_matches('/').to_owned());
        }
        Ok(names)
    }

    pub(crate) async fn head(&self) -> Result<Option<CopyHead>> {
        match self.read::<CopyHead>(HEAD).await? {
            Some(head) if head.protocol != PROTOCOL => Err(Error::malformed("the copy")),
            head => Ok(head),
        }
    }

    /// S3 fences nobody, so a primary looks before it publishes or deletes.
    pub(super) async fn check_epoch(&self) -> Result<()> {
        match self.head().await? {
            Some(head) if head.epoch > self.epoch => Err(Error::superseded(head.epoch)),
            Some(_) => Ok(()),
            None => Err(Error::conflict(
                format!("the copy in {} is gone", self.location),
                "remove the replica, and add it again",
            )),
        }
    }

    async fn read_all<M: Message + Default>(&self, names: &[String]) -> Result<Vec<M>> {
        let work = names.iter().map(|name| self.read(name).boxed()).collect();
        Ok(run_all(ITEMS_AT_ONCE, work).await?.into_iter().flatten().collect())
    }

    pub(crate) async fn buckets(&self) -> Result<Vec<Bucket>> {
        self.read_all(&self.list("buckets", "", usize::MAX).await?).await
    }

    /// It reveals no key, and spreads the objects over folders for services that keep them in a file system.
    fn version_name(&self, item: &Item) -> String {
        let hash =
            blake3::keyed_hash(self.sealer.derive("copy names").expose(), item.key.as_bytes())
                .to_hex();
        format!("{}/{}-{:016x}", &hash[..3], &hash[3..32], item.commit_order)
    }

    fn record_name(&self, item: &Item) -> String {
        format!("{}/{}", records(&item.bucket, item.class), self.version_name(item))
    }

    /// The names of the chunks of each body.
    fn chunk_names(&self, item: &mut Item) -> Vec<Vec<String>> {
        // A retained version has chunks of its own, because those of the version go with its record.
        let folder = if item.is_retained() { "retained" } else { "bodies" };
        let stem = format!("{folder}/{:016x}/{}", item.bucket.id, self.version_name(item));
        let chunks = |(body, size): (usize, u64)| {
            (0..size.div_ceil(CHUNK_BYTES as u64))
                .map(|chunk| format!("{stem}.{body}.{chunk}"))
                .collect()
        };
        item.body_sizes().into_iter().enumerate().map(chunks).collect()
    }

    /// A record with its bodies.
    pub(crate) fn load(&self, mut item: Item) -> Loaded {
        let read = |names: Vec<String>| -> BodyStream {
            let archive = self.clone();
            Box::pin(
                stream::iter(names)
                    .then(move |name| archive.clone().chunk(name))
                    .map_err(body_error),
            )
        };
        Loaded { bodies: self.chunk_names(&mut item).into_iter().map(read).collect(), item }
    }

    async fn chunk(self, name: String) -> Result<Bytes> {
        self.get(&name)
            .await?
            .ok_or_else(|| Error::failed(format!("{name} is missing in {}", self.location)))
    }

    async fn upload(&self, names: Vec<String>, mut body: BodyStream) -> Result<()> {
        let _slot = self.uploads.acquire().await;
        let mut buffer = BytesMut::new();
        for name in names {
            while buffer.len() < CHUNK_BYTES
                && let Some(bytes) = body.next().await
            {
                buffer.extend_from_slice(&bytes?);
            }
            self.put(&name, buffer.split_to(buffer.len().min(CHUNK_BYTES)).freeze()).await?;
        }
        Ok(())
    }

    async fn apply_one(&self, Loaded { mut item, bodies }: Loaded) -> Result<()> {
        let name = self.record_name(&item);
        if item.is_put() {
            for (names, body) in self.chunk_names(&mut item).into_iter().zip(bodies) {
                self.upload(names, body).await?;
            }
            item.set_action(Action::Put);
            return self.write(&name, &item).await;
        }
        let Some(mut there) = self.read::<Item>(&name).await? else {
            return Ok(());
        };
        if item.action() == Action::Update {
            let body = there.object.and_then(|object| object.body);
            there.object = item.object.map(|object| ObjectVersion { body, ..object });
            return self.write(&name, &there).await;
        }
        self.delete(&name).await?;
        for chunk in self.chunk_names(&mut there).concat() {
            self.delete(&chunk).await?;
        }
        Ok(())
    }

    /// Its items have their records.
    async fn scan(&self, scan: Scan) -> Result<Response> {
        let names = self
            .list(
                &records(&scan.bucket, scan.class),
                &String::from_utf8_lossy(&scan.cursor),
                SCAN_PAGE,
            )
            .await?;
        let next = names.get(SCAN_PAGE - 1).cloned().unwrap_or_default().into();
        Ok(Response { items: self.read_all(&names).await?, next, ..Response::default() })
    }

    async fn digest(&self, item: Item, with_data: bool) -> Result<Bytes> {
        let found = self.read::<Item>(&self.record_name(&item)).await?;
        self.load(found.unwrap_or_default())
            .digest(with_data)
            .await
            .map_err(|error| error.about(item.path()))
    }

    async fn probe(&self, probe: Probe) -> Result<Vec<Bytes>> {
        let work = probe
            .items
            .into_iter()
            .map(|item| self.digest(item, probe.with_data).boxed())
            .collect();
        run_all(ITEMS_AT_ONCE, work).await
    }
}

#[async_trait]
impl Target for Archive {
    async fn call(&self, session: u64, call: Call) -> Result<Response> {
        if session != 0 {
            self.check_epoch().await?;
        }
        let mut response = Response::default();
        match call {
            Call::Ping(()) => self.check_epoch().await?,
            Call::Open(lane) | Call::State(lane) => {
                let lane = Lane::try_from(lane).unwrap_or_default();
                self.check_epoch().await?;
                if matches!(call, Call::Open(_)) {
                    self.staged.lock().remove(&lane);
                }
                response.state = self.lane(lane).await?.state;
                response.state.session = 1;
                response.checkpoint = self.read("checkpoint").await?.unwrap_or_default();
            }
            Call::Rows(rows) => self.write_rows(*rows).await?,
            Call::RowDigests(page) => response.rows = self.row_digests(page.lane()).await?,
            Call::Save(checkpoint) => self.write("checkpoint", &*checkpoint).await?,
            Call::ListBuckets(()) => {
                response.buckets = self.buckets().await?.iter().map(BucketRef::from).collect()
            }
            Call::PutBucket(bucket) => {
                self.write(&bucket_name(bucket.row.bucket_id), &*bucket).await?
            }
            Call::BucketDigest(bucket) => response
                .digests
                .extend(self.read(&bucket_name(bucket.id)).await?.map(bucket_digest)),
            Call::DropBucket(bucket) => self.delete(&bucket_name(bucket.id)).await?,
            Call::Scan(scan) => return self.scan(scan).await,
            Call::Probe(probe) => response.digests = self.probe(probe).await?,
            Call::TakeOver(_) | Call::Apply(_) => {
                return Err(Error::invalid("a copy in S3 can't become a primary"));
            }
        }
        Ok(response)
    }

    async fn apply(&self, batch: Batch, items: Items) -> Result<()> {
        self.check_epoch().await?;
        apply_each(&batch, items, |loaded| self.apply_one(loaded).boxed()).await
    }
}
