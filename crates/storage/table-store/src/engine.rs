use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt};
use lakeport_object::{
    BodyError, BucketHandle, DeleteItem, EncryptionConflict, Engine, Error, Exemption, GetRequest,
    ListObjects, ObjectInfo, ObjectRecord, PutRequest, RangeSpec, ReadView, ServerWriteError,
    SourceEncryption,
};
use lakeport_table_read::{
    Body, KeyContent, ListFrom, ListPage, ObjectFacts, Payload, StoreError, TableStore, WriteMode,
};
use lakeport_types::{BucketId, BucketName, ErrorClass, HasClass, ObjectKey};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the reads of one version share a lookup, which in a cluster costs more than sending a cached MiB.
const RECORD_REUSED_FOR: Duration = Duration::from_secs(1);

/// The object engine of this node as the store of tables: no HTTP to ourselves.
#[derive(Clone)]
pub struct EngineTableStore {
    engine: Engine,
    bucket: Option<BucketHandle>,
    owner: Option<String>,
    view: ReadView,
    /// Only a view of one version has this. Each such view starts without a record.
    last_lookup: Arc<Mutex<Option<Lookup>>>,
}

#[derive(Clone)]
struct Lookup {
    bucket: BucketId,
    key: ObjectKey,
    began: Instant,
    record: ObjectRecord,
}

impl EngineTableStore {
    /// All buckets of an engine. New objects belong to the owner of their bucket.
    pub fn new(engine: Engine) -> Self {
        Self {
            engine,
            bucket: None,
            owner: None,
            view: ReadView::Live,
            last_lookup: Arc::default(),
        }
    }

    /// Reaches only this bucket, and no later one of the same name.
    #[must_use]
    pub fn in_bucket(mut self, bucket: BucketHandle) -> Self {
        self.bucket = Some(bucket);
        self
    }

    #[must_use]
    pub fn owned_by(mut self, owner: &str) -> Self {
        self.owner = Some(owner.to_owned());
        self
    }

    fn owner<'a>(&'a self, bucket: &'a BucketHandle) -> &'a str {
        self.owner.as_ref().unwrap_or(&bucket.owner)
    }

    async fn bucket(&self, name: &str) -> Result<BucketHandle, StoreError> {
        let not_found = || StoreError::NotFound { key: name.to_owned() };
        if let Some(only) = &self.bucket {
            let is_it = only.name.as_str() == name;
            return is_it.then(|| only.with_view(self.view)).ok_or_else(not_found);
        }
        let bucket = BucketName::new(name).map_err(|_| not_found())?;
        let found = self.engine.bucket(&bucket).await.map_err(|error| explain(error, name))?;
        Ok(BucketHandle { view: self.view, ..found })
    }

    /// Looks up the object of a read. A version never changes, so its ranges are read as by one download.
    async fn record_of(&self, request: &GetRequest<'_>) -> Result<ObjectRecord, Error> {
        if !matches!(self.view, ReadView::CommitOrder(_)) {
            return self.engine.record_of(request).await;
        }
        let bucket = request.bucket.id;
        let last = self.last_lookup.lock().clone();
        let is_same = |last: &Lookup| last.bucket == bucket && last.key == request.key;
        if let Some(last) = last.filter(is_same)
            && last.began.elapsed() < RECORD_REUSED_FOR
        {
            return Ok(last.record);
        }
        let began = Instant::now();
        let record = self.engine.record_of(request).await?;
        let key = request.key.clone();
        *self.last_lookup.lock() = Some(Lookup { bucket, key, began, record: record.clone() });
        Ok(record)
    }

    async fn info(&self, bucket: &str, key: &str) -> Result<ObjectInfo, StoreError> {
        let bucket = self.bucket(bucket).await?;
        let request = GetRequest::new(&bucket, key_of(key)?);
        Ok(self.engine.head(&request).await.map_err(|error| explain(error, key))?.info)
    }
}

fn key_of(key: &str) -> Result<ObjectKey, StoreError> {
    ObjectKey::new(key).map_err(|_| StoreError::NotFound { key: key.to_owned() })
}

fn explain(error: Error, key: &str) -> StoreError {
    match error {
        Error::RangeNotSatisfiable { size } => StoreError::Range { size },
        Error::InvalidRequest { what } if what.contains("SSE-C") => {
            EncryptionConflict::CustomerKey.into()
        }
        error => {
            let what = error.to_string();
            match error.class() {
                ErrorClass::NotFound => StoreError::NotFound { key: key.to_owned() },
                ErrorClass::Corruption => StoreError::Damaged { what },
                _ => StoreError::Unavailable { what },
            }
        }
    }
}

fn refusal(error: ServerWriteError) -> StoreError {
    match error {
        ServerWriteError::Refused(what) => StoreError::Refused { what },
        ServerWriteError::Engine(error) => StoreError::unavailable(error),
    }
}

fn facts(info: ObjectInfo) -> ObjectFacts {
    ObjectFacts {
        key: info.key,
        size: info.size,
        modified: info.modified,
        identity: info.commit_order,
    }
}

#[async_trait]
impl TableStore for EngineTableStore {
    fn with_view(&self, view: ReadView) -> Option<Arc<dyn TableStore>> {
        Some(Arc::new(Self { view, last_lookup: Arc::default(), ..self.clone() }))
    }

    async fn has_write_order(&self, bucket: &str) -> Result<bool, StoreError> {
        Ok(!self.engine.has_ranges(&self.bucket(bucket).await?))
    }

    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        self.info(bucket, key).await.map(facts)
    }

    async fn contents(&self, bucket: &str, key: &str) -> Result<Vec<KeyContent>, StoreError> {
        let info = self.info(bucket, key).await?;
        let crc64nvme = info.crc64nvme;
        Ok(if info.contents.is_empty() {
            vec![facts(info).content(crc64nvme)]
        } else {
            info.contents
        })
    }

    async fn list_overwritten(
        &self,
        bucket: &str,
        prefix: &str,
        each: &mut (dyn FnMut(String, KeyContent) + Send),
    ) -> Result<(), StoreError> {
        let bucket = self.bucket(bucket).await?;
        let mut after = None;
        loop {
            let page = self.engine.list_overwritten(&bucket, prefix, after.as_ref()).await;
            let page = page.map_err(|error| explain(error, prefix))?;
            for mut object in page.objects {
                each(object.key, object.contents.pop().unwrap_or_default());
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        let bucket = self.bucket(bucket).await?;
        let mut request = GetRequest::new(&bucket, key_of(key)?);
        if let Some(range) = range.filter(|r| r.end > r.start) {
            request = request.with_range(RangeSpec::FromTo(range.start, range.end - 1));
        }
        let record = self.record_of(&request).await.map_err(|error| explain(error, key))?;
        let answer = self.engine.get_from(&request, &record).await;
        let answer = answer.map_err(|error| explain(error, key))?;
        let range = answer.range.start..answer.range.end;
        let name = key.to_owned();
        let body = answer.body.map_err(move |error| explain(error, &name)).boxed();
        Ok((facts(answer.info), range, body))
    }

    async fn list(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        let bucket = self.bucket(request.bucket).await?;
        let list = ListObjects {
            bucket: &bucket,
            prefix: request.prefix.to_owned(),
            delimiter: if request.is_recursive { "" } else { "/" }.to_owned(),
            after: request.after.to_owned(),
            max_keys: request.max,
        };
        let page = self.engine.scan_objects(&list).await;
        let page = page.map_err(|error| explain(error, request.prefix))?;
        Ok(ListPage {
            objects: page.objects.into_iter().map(facts).collect(),
            next_after: page.next_after,
            log_revision: page.log_revision,
        })
    }

    async fn encryption(&self, bucket: &str, key: &str) -> Result<SourceEncryption, StoreError> {
        let info = self.info(bucket, key).await?;
        Ok(SourceEncryption::of(info.encryption.as_ref()))
    }

    async fn check_write(
        &self,
        bucket: &str,
        key: &str,
        source: &SourceEncryption,
    ) -> Result<(), StoreError> {
        let bucket = self.bucket(bucket).await?;
        let sse = self.engine.server_encryption(&bucket, key, source).await;
        sse.map(drop).map_err(refusal)
    }

    async fn write(
        &self,
        bucket: &str,
        key: &str,
        payload: Payload,
        mode: WriteMode,
    ) -> Result<(), StoreError> {
        let bucket = self.bucket(bucket).await?;
        let name = ObjectKey::new(key).map_err(StoreError::unavailable)?;
        let mut request = PutRequest::new(&bucket, name, self.owner(&bucket), payload.size);
        request.precondition.if_none_match_any = mode == WriteMode::Create;
        let engine = &self.engine;
        let source = &payload.source;
        request.meta.encryption = match mode {
            WriteMode::Bookkeeping => {
                let sse = engine.bookkeeping_encryption(&bucket, key, source).await;
                sse.map_err(StoreError::unavailable)?
            }
            WriteMode::Create | WriteMode::Overwrite => {
                let sse = engine.server_encryption(&bucket, key, source).await;
                sse.map_err(refusal)?
            }
        };
        let body = payload
            .body
            .map_err(|error| BodyError::Source { class: error.class(), what: error.to_string() });
        let exemption = match mode {
            WriteMode::Bookkeeping => Exemption::Bookkeeping,
            WriteMode::Create | WriteMode::Overwrite => Exemption::None,
        };
        let Err(error) = self.engine.put_exempt(request, body.boxed(), exemption).await else {
            return Ok(());
        };
        let key = key.to_owned();
        let what = error.to_string();
        Err(match (&error, error.class()) {
            (Error::PreconditionFailed, _) => StoreError::Exists { key },
            (_, ErrorClass::OutcomeUnknown) => StoreError::OutcomeUnknown { what },
            (_, ErrorClass::QuotaExceeded) => StoreError::Refused { what },
            (_, ErrorClass::Corruption) => StoreError::Damaged { what },
            _ => StoreError::Unavailable { what },
        })
    }

    async fn delete_all(&self, bucket: &str, keys: &[String]) -> Result<(), StoreError> {
        let bucket = self.bucket(bucket).await?;
        let mut items = Vec::with_capacity(keys.len());
        for key in keys {
            items.push(DeleteItem::new(key_of(key)?, None));
        }
        let deleted = self.engine.delete_many(&bucket, items, self.owner(&bucket));
        let mut outcomes = deleted.await.map_err(StoreError::unavailable)?.into_iter();
        outcomes.try_for_each(|outcome| outcome.map(drop).map_err(StoreError::unavailable))
    }
}
