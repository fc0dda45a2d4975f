//! Which deleted files of a pinned Delta table are retained, served and released.

use super::world::{BUCKET, World};
use crate::Pipeline;
use bytes::Bytes;
use lakeport_metadata::control::{Publishing, SharedTable};
use lakeport_object::{BucketHandle, CreateBucket, Versioning};
use lakeport_proto::control::{
    ChainLink, CreateShare, DeltaSource, IcebergChain, NewTable, Publish, PublishedVersion,
    ReaderRow, RemoveShare, UpdateShare, command, new_table, outcome,
};
use lakeport_sharing_history::Reader;
use lakeport_table_read::{
    At, LogLife, PublishedFiles, ReadOnlyStore, StoreError, TableReader, TableStore, WriteMode,
};
use lakeport_table_store::EngineTableStore;
use lakeport_types::{BucketName, TimestampMs};
use serde_json::json;
use std::sync::Arc;
use uuid::Uuid;

static ID: Bytes = Bytes::from_static(&[1; 16]);
const UUID: Uuid = Uuid::from_bytes([1; 16]);
const READER: Reader = Reader { share: UUID, recipient: Uuid::nil(), is_named: false };
/// Version N has only the file `t/N`.
const FILES: [&str; 5] = ["t/0", "t/1", "t/2", "t/3", "t/4"];

struct Pinned {
    pipeline: Arc<Pipeline>,
    store: Arc<EngineTableStore>,
    bucket: BucketHandle,
}

impl Pinned {
    /// Publishes version 3, and deletes all data files.
    async fn new(history: bool) -> Self {
        let world = World::new().await;
        let engine = &world.pipeline.resources.cache.engine;
        let gateway = &world.pipeline.resources.cache.gateway;
        let request = CreateBucket {
            name: BucketName::new(BUCKET).unwrap(),
            owner: "root".into(),
            versioning: Versioning::Unversioned,
            tags: Vec::new(),
            object_lock: false,
        };
        let bucket = engine.create_bucket(request).await.unwrap();
        let store = Arc::new(EngineTableStore::new(engine.clone()));
        let reader =
            TableReader::new(store.clone(), Default::default(), tokio::runtime::Handle::current());
        let pipeline = Pipeline::new(reader.unwrap(), engine.clone(), Arc::clone(gateway), 1);
        pipeline.history.retain_promised_files();
        let this = Self { pipeline, store, bucket };
        this.write_table().await;
        let source = DeltaSource { bucket: BUCKET.into(), location: "t".into(), entry: None };
        let table = NewTable {
            table_id: ID.clone(),
            schema: "s".into(),
            name: "t".into(),
            source: Some(new_table::Source::Delta(source)),
            start_version: if history { 3 } else { 0 },
            history,
            ..NewTable::default()
        };
        let publishing = Some(Publishing::Manual.into());
        let share = CreateShare {
            share_id: ID.clone(),
            name: "pinned".into(),
            tables: vec![table],
            publishing,
            ..CreateShare::default()
        };
        this.propose(command::Kind::CreateShare(share)).await;
        let version =
            PublishedVersion { version: 3, table_id: "id".into(), ..PublishedVersion::default() };
        let publish = Some(Publish {
            delta: [(UUID.simple().to_string(), version)].into(),
            ..Publish::default()
        });
        this.propose(command::Kind::UpdateShare(UpdateShare {
            share_id: ID.clone(),
            publish,
            ..UpdateShare::default()
        }))
        .await;
        this.store.delete_all(BUCKET, &FILES.map(str::to_owned)).await.unwrap();
        this
    }

    async fn write_table(&self) {
        let schema = json!({"type": "struct", "fields": [{"name": "n", "type": "long", "nullable": true, "metadata": {}}]});
        let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}});
        let metadata = json!({"metaData": {"id": "id", "format": {"provider": "parquet", "options": {}},
            "schemaString": schema.to_string(), "partitionColumns": [], "configuration": {}}});
        let mut before = format!("{protocol}\n{metadata}");
        for (version, key) in FILES.iter().enumerate() {
            let file = json!({"path": version.to_string(), "partitionValues": {}, "size": 4, "modificationTime": 1, "dataChange": true});
            self.put(key, "rows".to_owned()).await;
            self.put(
                &format!("t/_delta_log/{version:020}.json"),
                format!("{before}\n{}", json!({"add": file})),
            )
            .await;
            before = json!({"remove": file}).to_string();
        }
    }

    async fn put(&self, key: &str, text: String) {
        self.store.write(BUCKET, key, text.into(), WriteMode::Create).await.unwrap();
    }

    async fn propose(&self, command: command::Kind) {
        let outcome = self
            .pipeline
            .resources
            .cache
            .gateway
            .metadata()
            .propose_control(command)
            .await
            .unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
    }

    async fn table(&self) -> SharedTable {
        self.pipeline
            .history
            .versions
            .catalog()
            .await
            .unwrap()
            .table(UUID, "s", "t")
            .unwrap()
            .unwrap()
    }

    /// Gives [`READER`] links to the versions 1 to 3.
    async fn record_chain(&self) {
        let link =
            |version| ChainLink { version, operation: "overwrite".into(), ..ChainLink::default() };
        let chain = IcebergChain { identity: 1, links: [1, 2, 3].map(link).into() };
        let edit = |row: &mut ReaderRow| row.chain = Some(chain.clone());
        self.pipeline.history.reads.update_reader(&self.table().await, READER, edit).await.unwrap();
    }

    async fn chain(&self) -> Vec<u64> {
        let row = READER
            .row(&self.pipeline.history.versions.catalog().await.unwrap(), &self.table().await);
        row.unwrap().chain.unwrap().links.iter().map(|link| link.version).collect()
    }

    async fn left_by_release(&self) -> Vec<String> {
        self.pipeline.history.retention.release_unpromised(&self.bucket, "").await.unwrap();
        let page = self
            .pipeline
            .resources
            .cache
            .engine
            .list_retained(&self.bucket, "", None)
            .await
            .unwrap();
        page.objects.into_iter().map(|object| object.key).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_promised_files_are_served_and_stay_retained() {
    for (history, promised) in [(false, &FILES[3..4]), (true, &FILES[2..])] {
        let pinned = Pinned::new(history).await;
        let view = pinned.pipeline.history.versions.catalog().await.unwrap();
        let table = pinned.table().await;
        for key in FILES {
            let is_served = pinned
                .pipeline
                .history
                .promised
                .is_promised(&view, &table, BUCKET, key, lakeport_types::TimestampMs(u64::MAX))
                .await;
            assert_eq!(is_served, Ok(promised.contains(&key)), "{key}, history: {history}");
        }
        assert_eq!(pinned.left_by_release().await, promised);
        pinned
            .propose(command::Kind::RemoveShare(RemoveShare {
                share_id: ID.clone(),
                based_on: None,
            }))
            .await;
        assert!(pinned.left_by_release().await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_content_of_a_unique_name_is_published_before_its_time() {
    let pinned = Pinned::new(true).await;
    let store = ReadOnlyStore::new(pinned.store.clone());
    let is_served = async |files: &PublishedFiles, key: &str| {
        let found = files.find(&store, BUCKET, key).await;
        assert!(matches!(found, Ok(_) | Err(StoreError::NotFound { .. })), "{found:?}");
        found.is_ok()
    };
    let unique = format!("t/part-{UUID}.parquet");
    let reusable = "t/part-daily.parquet";
    for key in [unique.as_str(), reusable] {
        pinned.put(key, "rows".to_owned()).await;
    }
    let before_the_files = LogLife { from: TimestampMs(0), to: TimestampMs(1) };
    let by_time = PublishedFiles { order: None, time: before_the_files, late: None };
    let by_order = PublishedFiles { order: Some((BUCKET.to_owned(), 0)), ..by_time.clone() };
    assert!(is_served(&by_time, &unique).await);
    assert!(!is_served(&by_time, reusable).await);
    assert!(!is_served(&by_order, &unique).await, "no clock affects a commit order");

    let other = "other rows".to_owned().into();
    pinned.store.write(BUCKET, &unique, other, WriteMode::Overwrite).await.unwrap();
    assert!(!is_served(&by_time, &unique).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_table_keeps_its_retained_files_until_they_are_erased() {
    let pinned = Pinned::new(true).await;
    pinned.put(&format!("t/_delta_log/{:020}.json", FILES.len()), "{".to_owned()).await;
    assert_eq!(pinned.left_by_release().await, FILES);
    let erased =
        pinned.pipeline.history.erasure.erase_copies(&pinned.table().await.source).await.unwrap();
    assert_eq!((erased.files, erased.bytes), (5, 20));
    assert!(pinned.left_by_release().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_keeps_its_log_when_the_folder_is_rebuilt() {
    let pinned = Pinned::new(true).await;
    let view = pinned.pipeline.history.versions.catalog().await.unwrap();
    let table = pinned.table().await;
    let log = pinned.pipeline.history.versions.promised_ref(&view, &table, 3).await.unwrap();
    let earlier = pinned.pipeline.reader.open(&log, At::Version(3)).await.unwrap();
    let commits = [0, 1, 2, 3, 4].map(|version| format!("t/_delta_log/{version:020}.json"));
    for _ in 0..2 {
        pinned.store.delete_all(BUCKET, &commits).await.unwrap();
        // Logs are told apart by their times in milliseconds.
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        pinned.put(&commits[0], "{".to_owned()).await;
        let opened = pinned.pipeline.reader.open(&log, At::Version(3)).await.unwrap();
        assert_eq!((opened.version, opened.metadata.id.as_str()), (3, "id"));
        let mut files = pinned.pipeline.reader.files(&earlier).await.unwrap();
        while files.next().await.transpose().unwrap().is_some() {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn published_and_pending_versions_never_give_way() {
    let pinned = Pinned::new(true).await;
    let retained = pinned.pipeline.history.retention.retained_bytes(Some(UUID)).await.unwrap();
    assert_eq!((retained.published, retained.for_streams), (8, 4));
    assert_eq!(pinned.pipeline.history.retention.give_way(u64::MAX).await.unwrap().files, 3);
    assert_eq!(pinned.left_by_release().await, FILES[3..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_loses_the_links_whose_files_give_way() {
    for (is_uploaded_again, expected) in [(false, &[3][..]), (true, &[2, 3])] {
        let pinned = Pinned::new(true).await;
        if is_uploaded_again {
            pinned.put(FILES[2], "rows".to_owned()).await;
        }
        pinned.record_chain().await;
        pinned.pipeline.history.retention.give_way(u64::MAX).await.unwrap();
        assert_eq!(pinned.chain().await, expected, "uploaded again: {is_uploaded_again}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_file_shortens_a_chain_that_needs_it_from_before_the_grant() {
    let pinned = Pinned::new(true).await;
    pinned.record_chain().await;
    let before_delete = TimestampMs(0);
    let after_delete = TimestampMs(u64::MAX / 2);
    for (key, granted, expected) in [
        ("t/_delta_log", after_delete, &[1, 2, 3][..]),
        ("t/_delta_log/00000000000000000010.checkpoint.parquet", after_delete, &[1, 2, 3]),
        (FILES[0], after_delete, &[1, 2, 3]),
        (FILES[1], before_delete, &[1, 2, 3]),
        (FILES[1], after_delete, &[3]),
    ] {
        let view = pinned.pipeline.history.versions.catalog().await.unwrap();
        let table = pinned.table().await;
        let dropped = pinned
            .pipeline
            .history
            .chains
            .drop_unreadable_links(&view, &table, READER, granted, BUCKET, key);
        dropped.await.unwrap();
        assert_eq!(pinned.chain().await, expected, "{key} with a grant at {granted:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_file_shortens_only_a_chain_from_before_the_grant() {
    let pinned = Pinned::new(true).await;
    pinned.record_chain().await;
    let edit = |row: &mut ReaderRow| {
        for link in row.chain.iter_mut().flat_map(|chain| &mut chain.links) {
            link.timestamp_ms = 10 * link.version.cast_signed();
        }
    };
    pinned.pipeline.history.reads.update_reader(&pinned.table().await, READER, edit).await.unwrap();
    for (granted_ms, expected) in [(5, &[1, 2, 3][..]), (15, &[2, 3]), (35, &[3])] {
        let view = pinned.pipeline.history.versions.catalog().await.unwrap();
        let table = pinned.table().await;
        let granted = TimestampMs(granted_ms);
        let dropped = pinned.pipeline.history.chains.drop_unreadable_links(
            &view,
            &table,
            READER,
            granted,
            BUCKET,
            "t/absent.parquet",
        );
        dropped.await.unwrap();
        assert_eq!(pinned.chain().await, expected, "a grant at {granted_ms}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_reads_of_one_version_share_a_lookup() {
    use futures::TryStreamExt;
    use lakeport_object::ReadView;

    let pinned = Pinned::new(false).await;
    let live: Arc<dyn TableStore> = pinned.store.clone();
    let read = async |store: &Arc<dyn TableStore>, key: &str, range: std::ops::Range<u64>| {
        let (_, _, body) = store.read(BUCKET, key, Some(range)).await?;
        Ok::<_, StoreError>(body.try_collect::<Vec<_>>().await?.concat())
    };
    pinned.put("other/a", "first".to_owned()).await;
    pinned.put("other/b", "other".to_owned()).await;
    let version = ReadView::CommitOrder(live.head(BUCKET, "other/a").await.unwrap().identity);
    let one = live.with_view(version).unwrap();
    assert_eq!(read(&one, "other/a", 0..2).await.unwrap(), b"fi");
    assert_eq!(read(&one, "other/a", 2..5).await.unwrap(), b"rst");
    assert!(matches!(read(&one, "other/b", 0..2).await, Err(StoreError::NotFound { .. })));

    assert_eq!(read(&live, "other/a", 0..5).await.unwrap(), b"first");
    live.write(BUCKET, "other/a", "later".to_owned().into(), WriteMode::Overwrite).await.unwrap();
    assert_eq!(read(&live, "other/a", 0..5).await.unwrap(), b"later");
    let again = one.with_view(version).unwrap();
    assert!(matches!(read(&again, "other/a", 0..2).await, Err(StoreError::NotFound { .. })));
}
