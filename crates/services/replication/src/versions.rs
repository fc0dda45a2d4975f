//! Reads this store's buckets and versions in the form that is the same at every site.

use crate::error::{Error, Result};
use crate::node::{Replication, map_of, run_all};
use crate::rows::short;
use crate::target::UNREADABLE;
use crate::wire::{Bucket, BucketRef, Item, Probe, Response, Scan};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use lakeport_env::Backoff;
use lakeport_metadata::control::{self, ControlView};
use lakeport_metadata::index::limits::MAX_FOUND_VERSIONS;
use lakeport_metadata::ranges::RangeMap;
use lakeport_object::{BodyError, BodyStream, Engine, body_of};
use lakeport_proto::index::{
    self, FoundVersion, GetBucket, GetVersions, Multipart, ScanVersions, Striped, VersionName,
    answer, body, query,
};
use lakeport_types::{BucketName, ErrorClass, HasClass, IndexGroupId};
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;

/// For a moment of a move, no group answers for a range.
const MOVE_RETRIES: Backoff = Backoff::constant(Duration::from_millis(200)).attempts(50);
/// Versions that one request reads or writes at once. Their commits share flushes.
pub(crate) const ITEMS_AT_ONCE: usize = 32;
/// The progress of a site's own lifecycle job.
const LOCAL_DOCUMENT: &str = "lifecycle-status";
/// The digest of a version whose bytes can't be read.
pub(crate) const UNREADABLE_DIGEST: &[u8] = b"unreadable";

/// An item with a stream for each of its [`Item::writes`]. They are read one after the other.
pub(crate) struct Loaded {
    pub(crate) item: Item,
    pub(crate) bodies: Vec<BodyStream>,
}

impl Loaded {
    /// Of the record; with the data, also of every stored byte.
    pub(crate) async fn digest(self, with_data: bool) -> Result<Bytes> {
        let Some(mut object) = self.item.object else {
            return Ok(Bytes::new());
        };
        object.body = object.body.filter(|_| with_data);
        // A standby that received the version before 0.3.0 has stored it without these.
        object.contents.clear();
        let mut hasher = blake3::Hasher::new();
        hasher.update(&object.encode_to_vec());
        if with_data {
            for part in &self.item.parts {
                hasher.update(&part.encode_to_vec());
            }
            for mut body in self.bodies {
                while let Some(bytes) = body.next().await {
                    hasher.update(&bytes.map_err(|error| match error.class() {
                        ErrorClass::Throttled => Error::from(error),
                        _ => Error::new(UNREADABLE, error, ""),
                    })?);
                }
            }
        }
        Ok(short(&hasher.finalize()))
    }
}

pub(crate) fn bucket_digest(mut bucket: Bucket) -> Bytes {
    crate::keys::drop_forgotten(&mut bucket);
    for key in &mut bucket.row.settings.get_or_insert_default().keys {
        key.wrapped.clear();
    }
    bucket.listed_ms = 0;
    short(&blake3::hash(&bucket.encode_to_vec()))
}

/// The buckets that clients see, with the family's ids.
pub(crate) fn buckets_of(view: &ControlView) -> Result<Vec<(BucketRef, control::Bucket)>> {
    let offset = view.site()?.bucket_offset;
    let all = view.buckets("", None, usize::MAX)?.into_iter();
    let visible =
        all.filter(|bucket| bucket.is_visible() && !BucketName::is_internal(&bucket.name));
    Ok(visible
        .map(|bucket| {
            (BucketRef { id: bucket.id.0.wrapping_sub(offset), name: bucket.name.clone() }, bucket)
        })
        .collect())
}

pub(crate) fn find_bucket(
    view: &ControlView,
    wanted: &BucketRef,
) -> Result<Option<control::Bucket>> {
    let id = wanted.id.wrapping_add(view.site()?.bucket_offset);
    Ok(view.bucket(&wanted.name)?.filter(|bucket| bucket.id.0 == id))
}

/// Those that recovery windows keep, under the names that they had.
pub(crate) fn deleted_buckets_of(view: &ControlView) -> Result<Vec<(BucketRef, control::Bucket)>> {
    let offset = view.site()?.bucket_offset;
    let named = |row: control::Bucket| {
        Some((
            BucketRef {
                id: row.id.0.wrapping_sub(offset),
                name: row.deleted.as_ref()?.name.clone(),
            },
            row,
        ))
    };
    Ok(view.deleted_buckets()?.into_iter().filter_map(named).collect())
}

/// As [`find_bucket`], also after its deletion.
pub(crate) fn find_any_bucket(
    view: &ControlView,
    wanted: &BucketRef,
) -> Result<Option<control::Bucket>> {
    match find_bucket(view, wanted)? {
        None => Ok(deleted_buckets_of(view)?
            .into_iter()
            .find(|(name, _)| name == wanted)
            .map(|(_, row)| row)),
        found => Ok(found),
    }
}

fn moving(bucket: &BucketRef) -> Error {
    Error::failed(format!("a key range of bucket {} is moving", bucket.name))
}

impl Replication {
    async fn ranges(&self, bucket: &BucketRef) -> Result<Option<RangeMap>> {
        let view = self.view().await?;
        Ok(find_bucket(&view, bucket)?.map(|bucket| view.range_map(&bucket)).transpose()?)
    }

    pub(crate) async fn bucket_row(
        &self,
        bucket: &control::Bucket,
    ) -> Result<Option<index::BucketRow>> {
        let ask = query::Kind::GetBucket(GetBucket { bucket_id: bucket.id.0 });
        match self.logs.0.query_index(bucket.index_group, ask).await? {
            answer::Kind::Bucket(row) => Ok(Some(row)),
            _ => Ok(None),
        }
    }

    /// `None` if it is gone.
    pub(crate) async fn export_bucket(&self, wanted: &BucketRef) -> Result<Option<Bucket>> {
        self.export(wanted, find_bucket(&self.view().await?, wanted)?).await
    }

    /// The same for a bucket that may be a deleted one.
    pub(crate) async fn export_any_bucket(&self, wanted: &BucketRef) -> Result<Option<Bucket>> {
        self.export(wanted, find_any_bucket(&self.view().await?, wanted)?).await
    }

    async fn export(
        &self,
        wanted: &BucketRef,
        found: Option<control::Bucket>,
    ) -> Result<Option<Bucket>> {
        let Some(bucket) = found else {
            return Ok(None);
        };
        let Some(row) = self.bucket_row(&bucket).await? else {
            return Ok(None);
        };
        let mut settings = row.settings.unwrap_or_default();
        let mut keys = Vec::new();
        settings.documents.remove(LOCAL_DOCUMENT);
        settings.is_counted = true;
        for key in &settings.keys {
            keys.push(self.plain_key(key).await.unwrap_or_default());
        }
        let row = index::BucketRow {
            bucket_id: wanted.id,
            name: row.name,
            created_ms: row.created_ms,
            owner: row.owner,
            settings: Some(settings),
            ..index::BucketRow::default()
        };
        Ok(Some(Bucket { row, keys, listed_ms: bucket.created.0, resends_keys: false }))
    }

    /// A page of versions, without their records.
    pub(crate) async fn scan(&self, scan: &Scan) -> Result<Response> {
        let from = VersionName::decode(scan.cursor.clone())
            .map_err(|_| Error::invalid("the cursor is not valid"))?;
        let mut retries = MOVE_RETRIES.start();
        loop {
            let Some(map) = self.ranges(&scan.bucket).await? else {
                return Ok(Response::default());
            };
            let ask = ScanVersions {
                bucket_id: map.bucket_id.0,
                class: scan.class,
                from: Some(from.clone()),
            };
            if let answer::Kind::ScannedVersions(page) = self
                .logs
                .0
                .query_index(map.group_of(&from.key), query::Kind::ScanVersions(ask))
                .await?
            {
                let item = |name: VersionName| Item {
                    bucket: scan.bucket.clone(),
                    key: name.key,
                    commit_order: name.commit_order,
                    class: scan.class,
                    ..Item::default()
                };
                let next = page.next.unwrap_or_default().encode_to_vec().into();
                return Ok(Response {
                    items: page.versions.into_iter().map(item).collect(),
                    next,
                    ..Response::default()
                });
            }
            if !retries.wait().await {
                return Err(moving(&scan.bucket));
            }
        }
    }

    /// The records of versions, also of those that only the change log retains.
    pub(crate) async fn find(&self, items: &[Item]) -> Result<Vec<FoundVersion>> {
        let mut found = vec![FoundVersion::default(); items.len()];
        let mut by_bucket: BTreeMap<(u64, bool), Vec<usize>> = BTreeMap::new();
        for (at, item) in items.iter().enumerate() {
            if !item.is_removal() {
                by_bucket.entry((item.bucket.id, item.is_retained())).or_default().push(at);
            }
        }
        for wanted in by_bucket.into_values() {
            self.find_in_bucket(items, wanted, &mut found).await?;
        }
        Ok(found)
    }

    async fn find_in_bucket(
        &self,
        items: &[Item],
        mut wanted: Vec<usize>,
        found: &mut [FoundVersion],
    ) -> Result<()> {
        let bucket = &items[wanted[0]].bucket;
        let retained = items[wanted[0]].is_retained();
        let mut retries = MOVE_RETRIES.start();
        loop {
            let view = self.view().await?;
            let map = find_bucket(&view, bucket)?.map(|row| view.range_map(&row)).transpose()?;
            // The change log keeps the versions of a deleted bucket, but nothing says in which groups.
            let hosts = match &map {
                Some(map) => map.hosts().to_vec(),
                None => map_of(&view)?.index_groups.keys().copied().collect(),
            };
            let bucket_id = bucket.id.wrapping_add(view.site()?.bucket_offset);
            drop(view);
            // Only after its owner: a removed version stays with the group that removed it.
            for (is_owner, group) in [true, false]
                .into_iter()
                .flat_map(|is_owner| hosts.iter().map(move |group| (is_owner, *group)))
                .collect::<Vec<_>>()
            {
                let is_asked = |at: &usize| {
                    found[*at].object.is_none()
                        && map.as_ref().is_some_and(|map| map.group_of(&items[*at].key) == group)
                            == is_owner
                };
                let asked: Vec<usize> = wanted.iter().copied().filter(is_asked).collect();
                for page in asked.chunks(MAX_FOUND_VERSIONS) {
                    let ask = GetVersions {
                        bucket_id,
                        versions: page.iter().map(|at| items[*at].name()).collect(),
                        retained,
                    };
                    let answer::Kind::FoundVersions(answer) =
                        self.logs.0.query_index(group, query::Kind::GetVersions(ask)).await?
                    else {
                        return Err(Error::malformed("a response of the index"));
                    };
                    for (at, version) in page.iter().zip(answer.versions) {
                        if is_owner
                            || version.removed_order > 0
                            || map.is_some() && version.object.is_some()
                        {
                            found[*at] = version;
                        }
                    }
                }
            }
            wanted.retain(|at| found[*at].object.is_none() && !found[*at].is_owned);
            if wanted.is_empty() || map.is_none() {
                return Ok(());
            }
            if !retries.wait().await {
                return Err(moving(bucket));
            }
        }
    }

    /// Completes an item that has its stored record. No byte is read until a body is polled.
    pub(crate) async fn load(&self, mut item: Item) -> Result<Loaded> {
        let mut skipped = item.resume_at.unwrap_or(0);
        if let Some(body::Kind::Multipart(set)) =
            item.object.as_mut().and_then(|object| object.body.as_mut()?.kind.as_mut())
        {
            let set =
                std::mem::replace(set, Multipart { n_parts: set.n_parts, ..Multipart::default() });
            let ask = query::Kind::AdoptedParts(set.upload_id);
            match self.logs.0.query_index(IndexGroupId(set.home.unwrap_or_default()), ask).await? {
                answer::Kind::Parts(page) if page.parts.len() == set.n_parts as usize => {
                    item.parts = page.parts
                }
                _ => {
                    return Err(Error::new(UNREADABLE, "its parts are gone", "").about(item.path()));
                }
            }
            item.parts.iter_mut().for_each(|part| part.modified_ms = 0);
        }
        let mut bodies = Vec::new();
        for write in item.writes() {
            let write =
                std::mem::replace(write, Striped { size: write.size, ..Striped::default() });
            let from = skipped.min(write.size);
            skipped -= from;
            bodies.push(read(self.deps.engine.clone(), write, from));
        }
        Ok(Loaded { item, bodies })
    }

    async fn data_digest(&self, item: Item) -> Result<Bytes> {
        match self.load(item).and_then(|loaded| loaded.digest(true)).await {
            Err(error) if error.code == UNREADABLE => Ok(Bytes::from_static(UNREADABLE_DIGEST)),
            result => result,
        }
    }

    /// The digest of each version; an empty one if it is missing, or only the change log has it. `items` has their sizes.
    pub(crate) async fn probe(&self, probe: Probe) -> Result<Response> {
        let found = self.find(&probe.items).await?;
        let mut work = Vec::new();
        let mut items = Vec::new();
        for (mut item, version) in probe.items.into_iter().zip(found) {
            item.size = version.object.as_ref().map_or(0, |object| object.size);
            items.push(item.clone());
            item.object = version.object.filter(|_| version.removed_order == 0);
            work.push(if probe.with_data {
                self.data_digest(item).boxed()
            } else {
                Loaded { item, bodies: Vec::new() }.digest(false).boxed()
            });
        }
        Ok(Response {
            digests: run_all(ITEMS_AT_ONCE / 4, work).await?,
            items,
            ..Response::default()
        })
    }
}

/// The stored bytes of a write, from an offset on.
pub(crate) fn read(engine: Engine, write: Striped, from: u64) -> BodyStream {
    if from >= write.size {
        return body_of(Bytes::new());
    }
    let bytes = async move { engine.read_stored_from(&write, from).await }.try_flatten_stream();
    Box::pin(
        bytes.map_err(|error| BodyError::Source { class: error.class(), what: error.to_string() }),
    )
}
