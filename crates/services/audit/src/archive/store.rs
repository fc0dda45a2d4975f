//! The archive's objects in its hidden bucket. Format: `docs/internals/formats/audit.md`.

use crate::journal::{Extent, Gap, Segment, Stream, compress, decompress};
use futures::TryStreamExt;
use lakeport_object::{
    BucketHandle, CreateBucket, DeleteItem, DeleteRequest, Engine, Error, GetRequest, ListObjects,
    ObjectInfo, PutRequest, Versioning, body_of,
};
use lakeport_proto::index::Precondition;
use lakeport_types::{BucketName, ErrorClass, HasClass, ObjectKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const OWNER: &str = "lakeport";
const MANIFEST: &str = "manifest.json";
const PAGE: u32 = 1_000;

/// The first records of a segment of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) node: u64,
    pub(crate) stream: Stream,
    pub(crate) id: u64,
    pub(crate) extent: Extent,
    /// Size of its object; 0 if it has none.
    pub(crate) bytes: u64,
}

impl Entry {
    pub(crate) fn of(node: u64, segment: &Segment) -> Self {
        Self { node, stream: segment.stream, id: segment.id, extent: segment.extent, bytes: 0 }
    }

    /// The same for all copies of a segment, however many records they have.
    pub(crate) fn segment(&self) -> (u64, Stream, u64) {
        (self.node, self.stream, self.id)
    }

    pub(super) fn key(&self) -> String {
        let name = Segment::name_of(self.stream, self.id, self.extent);
        format!("{}/{name}", self.node)
    }

    pub(super) fn parse(key: &str, bytes: u64) -> Option<Self> {
        let (node, name) = key.split_once('/')?;
        let (stream, id, extent) = Segment::parse_name(name)?;
        Some(Self { node: node.parse().ok()?, stream, id, extent: extent?, bytes })
    }
}

/// What a node's part of the archive lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Manifest {
    /// It has the requests that ended before this time, except in the gaps.
    pub(crate) complete_ms: u64,
    pub(crate) gaps: Vec<Gap>,
    /// For each stream, the time of the newest record that was deleted.
    pub(crate) expired_ms: [u64; 3],
    /// The node had left the cluster by this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) left_ms: Option<u64>,
}

/// An object of compressed JSON, as it was read.
pub struct Document<T> {
    key: String,
    /// `None` if there was no such object.
    etag: Option<String>,
    pub content: T,
}

impl<T> Document<T> {
    pub(crate) fn exists(&self) -> bool {
        self.etag.is_some()
    }
}

/// The hidden bucket. The archive's keys begin with a node's number, so others may keep documents under other prefixes.
pub struct Store {
    engine: Engine,
    bucket: BucketHandle,
}

pub(crate) fn internal(error: impl std::fmt::Display) -> Error {
    Error::Internal { what: error.to_string() }
}

fn if_found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.class() == ErrorClass::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Store {
    /// Returns `None` until something is stored.
    pub async fn open(engine: &Engine) -> Result<Option<Self>, Error> {
        let name = BucketName::stored(BucketName::AUDIT_ARCHIVE).map_err(internal)?;
        let bucket = if_found(engine.bucket(&name).await)?;
        let engine = engine.clone();
        Ok(bucket.map(|bucket| Self { engine, bucket }))
    }

    pub async fn create(engine: &Engine) -> Result<Self, Error> {
        if let Some(store) = Self::open(engine).await? {
            return Ok(store);
        }
        let name = BucketName::stored(BucketName::AUDIT_ARCHIVE).map_err(internal)?;
        let request = CreateBucket {
            name: name.clone(),
            owner: OWNER.to_owned(),
            versioning: Versioning::Unversioned,
            tags: Vec::new(),
            object_lock: false,
        };
        let bucket = match engine.create_bucket(request).await {
            Err(Error::BucketExists { .. }) => engine.bucket(&name).await?,
            created => created?,
        };
        let engine = engine.clone();
        Ok(Self { engine, bucket })
    }

    /// Keys and sizes.
    pub(crate) async fn objects(&self, prefix: String) -> Result<Vec<(String, u64)>, Error> {
        self.list(prefix, |info| (info.key, info.size)).await
    }

    /// Lists keys with their ETags.
    pub async fn etags(&self, prefix: String) -> Result<Vec<(String, String)>, Error> {
        self.list(prefix, |info| (info.key, info.etag)).await
    }

    async fn list<T>(&self, prefix: String, item: fn(ObjectInfo) -> T) -> Result<Vec<T>, Error> {
        let mut request = ListObjects::new(&self.bucket, prefix, PAGE);
        let mut objects = Vec::new();
        loop {
            let page = self.engine.list_objects(&request).await?;
            objects.extend(page.objects.into_iter().map(item));
            match page.next_after {
                Some(after) => request.after = after,
                None => return Ok(objects),
            }
        }
    }

    /// All copies of a node's segments. A segment may have several, of which the longest counts.
    pub(crate) async fn entries(&self, node: u64) -> Result<Vec<Entry>, Error> {
        let objects = self.objects(format!("{node}/")).await?;
        let parse = |(key, bytes): (String, u64)| Entry::parse(&key, bytes);
        Ok(objects.into_iter().filter_map(parse).collect())
    }

    async fn get(&self, key: String) -> Result<Vec<u8>, Error> {
        Ok(self.get_with_etag(key).await?.0)
    }

    async fn get_with_etag(&self, key: String) -> Result<(Vec<u8>, String), Error> {
        let request = GetRequest::new(&self.bucket, ObjectKey::new(key).map_err(internal)?);
        let object = self.engine.get(&request).await?;
        let etag = object.info.etag.clone();
        let pieces: Vec<bytes::Bytes> = object.body.try_collect().await?;
        Ok((pieces.concat(), etag))
    }

    async fn put(&self, key: String, content: Vec<u8>) -> Result<u64, Error> {
        self.put_if(key, content, Precondition::default()).await
    }

    async fn put_if(
        &self,
        key: String,
        content: Vec<u8>,
        precondition: Precondition,
    ) -> Result<u64, Error> {
        let key = ObjectKey::new(key).map_err(internal)?;
        let size = content.len() as u64;
        let mut request = PutRequest::new(&self.bucket, key, OWNER, Some(size));
        request.precondition = precondition;
        self.engine.put(request, body_of(content)).await?;
        Ok(size)
    }

    /// Reads a document. One that does not exist has the default content.
    pub async fn document<T>(&self, key: String) -> Result<Document<T>, Error>
    where
        T: DeserializeOwned + Default + Send + 'static,
    {
        let Some((packed, etag)) = if_found(self.get_with_etag(key.clone()).await)? else {
            return Ok(Document { key, etag: None, content: T::default() });
        };
        let decode = move || -> std::io::Result<T> {
            Ok(serde_json::from_slice(&zstd::decode_all(&packed[..])?)?)
        };
        let content = tokio::task::spawn_blocking(decode).await;
        Ok(Document {
            key,
            etag: Some(etag),
            content: content.map_err(internal)?.map_err(internal)?,
        })
    }

    /// Writes a document, unless another node has written it since it was read.
    pub async fn replace<T>(&self, document: Document<T>) -> Result<(), Error>
    where
        T: Serialize + Send + 'static,
    {
        let Document { key, etag, content } = document;
        let encode =
            move || -> std::io::Result<Vec<u8>> { compress(&serde_json::to_vec(&content)?) };
        let packed = tokio::task::spawn_blocking(encode).await;
        let packed = packed.map_err(internal)?.map_err(internal)?;
        let precondition = Precondition {
            if_none_match_any: etag.is_none(),
            if_match: Vec::from_iter(etag),
            ..Precondition::default()
        };
        self.put_if(key, packed, precondition).await.map(drop)
    }

    pub(super) async fn has(&self, entry: &Entry) -> Result<bool, Error> {
        Ok(!self.objects(entry.key()).await?.is_empty())
    }

    /// Whether an object's shards are gone for certain.
    pub(crate) async fn is_lost(&self, key: String) -> bool {
        matches!(self.get(key).await, Err(Error::Corrupt { .. }))
    }

    pub(crate) async fn read(&self, entry: &Entry) -> Result<Vec<u8>, Error> {
        let packed = self.get(entry.key()).await?;
        let lines = tokio::task::spawn_blocking(move || decompress(&packed)).await;
        lines.map_err(internal)?.map_err(internal)
    }

    /// Returns the entry with its size.
    pub(super) async fn write(&self, entry: Entry, lines: Vec<u8>) -> Result<Entry, Error> {
        let packed = tokio::task::spawn_blocking(move || compress(&lines)).await;
        let packed = packed.map_err(internal)?.map_err(internal)?;
        let bytes = self.put(entry.key(), packed).await?;
        Ok(Entry { bytes, ..entry })
    }

    pub(super) async fn delete(&self, entry: &Entry) -> Result<(), Error> {
        self.delete_key(entry.key()).await
    }

    pub async fn delete_key(&self, key: String) -> Result<(), Error> {
        let request = DeleteRequest {
            bucket: &self.bucket,
            item: DeleteItem::new(ObjectKey::new(key).map_err(internal)?, None),
            owner: OWNER.to_owned(),
            retry: None,
        };
        self.engine.delete(&request).await.map(drop)
    }

    /// The default, which promises nothing, if there is none.
    pub(crate) async fn manifest(&self, node: u64) -> Result<Manifest, Error> {
        let text = if_found(self.get(format!("{node}/{MANIFEST}")).await)?;
        let parsed = text.and_then(|text| serde_json::from_slice(&text).ok());
        Ok(parsed.unwrap_or_default())
    }

    pub(super) async fn put_manifest(&self, node: u64, manifest: &Manifest) -> Result<(), Error> {
        let text = serde_json::to_vec(manifest).map_err(internal)?;
        self.put(format!("{node}/{MANIFEST}"), text).await.map(drop)
    }
}
