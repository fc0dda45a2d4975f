//! A bucket is deleted with all that is in it, or nothing of it is.

use crate::bytes::pattern;
use crate::world::{Shape, World, key, make_bucket, put_request, uuid_bytes};
use async_trait::async_trait;
use futures::future::BoxFuture;
use lakeport_env::SeededRandom;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Fault, Freshness, MemoryMetadata, MetadataClient, MetadataError};
use lakeport_object::{
    BucketHandle, CreateBucket, CreateUpload, Deps, Engine, Error, ListParts, PutPart, Settings,
    SettingsChange, UploadId, Versioning, body_of,
};
use lakeport_proto::{control, index};
use lakeport_types::IndexGroupId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Longer than a deletion belongs to the one who began it.
const OLD: Duration = Duration::from_secs(60);

/// An upload with one part.
async fn upload(world: &World, bucket: &BucketHandle) -> UploadId {
    let request = CreateUpload { bucket, key: key("m"), meta: Default::default(), checksum: None };
    let upload = world.engine.create_upload(request).await.unwrap();
    let part = PutPart {
        bucket,
        key: key("m"),
        upload,
        number: 1,
        size: None,
        checks: Default::default(),
        customer_key: None,
    };
    let body = body_of(pattern(1, 100_000));
    world.engine.put_part(part, body).await.unwrap();
    upload
}

async fn n_parts(world: &World, bucket: &BucketHandle, upload: UploadId) -> Result<usize, Error> {
    let request = ListParts { bucket, key: key("m"), upload, after: 0, max_parts: 10 };
    let page = world.engine.list_parts(&request).await?;
    Ok(page.parts.len())
}

/// Leaves the intent of a deletion behind, as a node does that dies there.
async fn begin(world: &World, bucket: &BucketHandle) {
    let begin = control::command::Kind::BeginDeleteBucket(control::BeginDeleteBucket {
        name: bucket.name.as_str().to_owned(),
        bucket_id: bucket.id.0,
    });
    let begun = world.metadata.propose_control(begin).await.unwrap();
    assert!(matches!(begun, control::outcome::Kind::Bucket(_)));
}

async fn change(world: &World, bucket: &BucketHandle, command: index::command::Kind) {
    let done = world.metadata.propose_index(bucket.group, command).await;
    assert!(matches!(done, Ok(index::outcome::Kind::Done(_))), "{done:?}");
}

fn close(bucket: &BucketHandle) -> index::command::Kind {
    let bucket_id = bucket.id.0;
    index::command::Kind::CloseBucket(index::CloseBucket { bucket_id })
}

async fn is_there(world: &World, bucket: &BucketHandle) -> bool {
    match world.engine.bucket(&bucket.name).await {
        Ok(found) => found.id == bucket.id,
        Err(Error::NoSuchBucket { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

/// Its tables would be gone behind the catalog's back.
#[tokio::test]
async fn a_warehouse_is_no_bucket_to_delete() {
    let world = Shape::new(2, 1).build().await;
    let bucket = make_bucket(&world.engine, "lake", Versioning::Unversioned).await;
    let propose = |command| world.metadata.propose_control(command);
    let warehouse_id = uuid_bytes(Uuid::from_u128(7));
    let create = control::CreateWarehouse {
        warehouse_id: warehouse_id.clone(),
        name: "lake".to_owned(),
        owner: "alice".to_owned(),
        properties: Vec::new(),
        once: None,
    };
    let made = propose(control::command::Kind::CreateWarehouse(create)).await;
    assert!(matches!(made, Ok(control::outcome::Kind::Warehouse(_))), "{made:?}");
    let refused = world.engine.delete_bucket(&bucket.name).await.unwrap_err();
    assert!(
        matches!(refused, Error::InvalidRequest { what } if what.contains("warehouse")),
        "{refused:?}"
    );
    assert!(is_there(&world, &bucket).await);

    let remove = control::RemoveWarehouse { warehouse_id, based_on: None, once: None };
    let removed = propose(control::command::Kind::RemoveWarehouse(remove)).await;
    assert!(matches!(removed, Ok(control::outcome::Kind::Done(_))));
    world.engine.delete_bucket(&bucket.name).await.unwrap();
    assert!(!is_there(&world, &bucket).await);
}

/// A DELETE failed behind its first step, and its client was told so. The bucket stayed in use for a
/// week; then the server was started again and carried the deletion out, over settings and uploads
/// that had been acknowledged since.
#[tokio::test]
async fn a_deletion_that_was_left_behind_is_called_off() {
    let world = Shape::new(2, 1).build().await;
    let bucket = make_bucket(&world.engine, "data", Versioning::Unversioned).await;
    begin(&world, &bucket).await;
    let tags = vec![("team".to_owned(), "lake".to_owned())];
    let tagged = SettingsChange::Tags(tags.clone());
    let engine = &world.engine;
    engine.set_bucket_settings(&bucket, 0, tagged).await.unwrap();
    let upload = upload(&world, &bucket).await;
    assert_eq!(engine.recover_buckets().await, Ok(0), "its owner may be at it");
    world.clock.advance(OLD);
    assert_eq!(engine.recover_buckets().await, Ok(1));
    assert_eq!(engine.recover_buckets().await, Ok(0));
    assert!(is_there(&world, &bucket).await);
    assert_eq!(engine.bucket_settings(&bucket).await.unwrap().tags, tags);
    assert_eq!(n_parts(&world, &bucket, upload).await, Ok(1));
}

/// The same, met by somebody who makes a bucket of this name.
#[tokio::test]
async fn a_creation_does_not_carry_a_deletion_out() {
    let world = Shape::new(2, 1).build().await;
    let bucket = make_bucket(&world.engine, "data", Versioning::Unversioned).await;
    begin(&world, &bucket).await;
    let upload = upload(&world, &bucket).await;
    world.clock.advance(OLD);
    let create = CreateBucket {
        name: bucket.name.clone(),
        owner: "bob".to_owned(),
        versioning: Versioning::Unversioned,
        tags: Vec::new(),
        object_lock: false,
    };
    let refused = world.engine.create_bucket(create).await.unwrap_err();
    assert!(matches!(refused, Error::BucketExists { .. }), "{refused}");
    assert_eq!(n_parts(&world, &bucket, upload).await, Ok(1));
}

#[tokio::test]
async fn what_the_group_has_begun_is_finished() {
    let world = Shape::new(2, 1).build().await;
    for is_dropped in [false, true] {
        let bucket = make_bucket(&world.engine, "data", Versioning::Unversioned).await;
        if !is_dropped {
            upload(&world, &bucket).await;
        }
        begin(&world, &bucket).await;
        change(&world, &bucket, close(&bucket)).await;
        if is_dropped {
            let bucket_id = bucket.id.0;
            let drop = index::command::Kind::DropBucket(index::DropBucket { bucket_id });
            change(&world, &bucket, drop).await;
        }
        let listed = world.engine.list_buckets("data", None, 10, |_| true).await;
        assert_eq!(listed.unwrap().buckets.is_empty(), is_dropped);
        world.clock.advance(OLD);
        assert_eq!(world.engine.recover_buckets().await, Ok(1));
        assert!(!is_there(&world, &bucket).await);
    }
    world.collect_garbage().await;
    world.assert_no_bytes();
}

/// Nothing was proposed to the group, and everybody knows: the next attempt need not wait.
#[tokio::test]
async fn a_deletion_that_found_no_leader_leaves_nothing_behind() {
    let world = Shape::new(2, 1).build().await;
    world.metadata.inject(Fault::Unavailable);
    let delete = async || world.engine.delete_bucket(&world.bucket.name).await;
    let error = delete().await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    assert_eq!(delete().await, Ok(()));
}

/// Metadata where something happens just before the first upload is aborted.
struct Meddler {
    metadata: Arc<MemoryMetadata>,
    meanwhile: Mutex<Option<BoxFuture<'static, ()>>>,
}

#[async_trait]
impl MetadataClient for Meddler {
    fn clock(&self) -> &lakeport_metadata::ClockGuard {
        self.metadata.clock()
    }

    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<index::outcome::Kind, MetadataError> {
        if matches!(command, index::command::Kind::AbortUpload(_)) {
            let meanwhile = self.meanwhile.lock().take();
            if let Some(meanwhile) = meanwhile {
                meanwhile.await;
            }
        }
        self.metadata.propose_index(group, command).await
    }

    async fn query_index(
        &self,
        group: IndexGroupId,
        query: index::query::Kind,
    ) -> Result<index::answer::Kind, MetadataError> {
        self.metadata.query_index(group, query).await
    }

    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError> {
        self.metadata.propose_control(command).await
    }

    async fn control(&self, freshness: Freshness) -> Result<ControlView, MetadataError> {
        self.metadata.control(freshness).await
    }
}

/// An object came while the uploads of the bucket were being aborted. The deletion was refused as it
/// should be, and the uploads were gone.
#[tokio::test]
async fn a_refused_deletion_keeps_the_uploads() {
    let world = Shape::new(2, 1).build().await;
    let bucket = make_bucket(&world.engine, "data", Versioning::Unversioned).await;
    let upload = upload(&world, &bucket).await;
    let (told, put) = tokio::sync::oneshot::channel();
    let engine = world.engine.clone();
    let into = bucket.clone();
    let meanwhile: BoxFuture<'static, ()> = Box::pin(async move {
        let request = put_request(&into, "late", Some(10));
        let _ = told.send(engine.put(request, body_of(pattern(1, 10))).await);
    });
    let deps = Deps {
        metadata: Arc::new(Meddler {
            metadata: world.metadata.clone(),
            meanwhile: Mutex::new(Some(meanwhile)),
        }),
        shards: Arc::new(world.shards.clone()),
        write_ids: world.write_ids.clone(),
        clock: world.clock.clone(),
        random: Arc::new(SeededRandom::new(8)),
    };
    let deleted = Engine::new(Settings::default(), deps).delete_bucket(&bucket.name).await;
    let put = put.await.unwrap();
    match deleted {
        Ok(()) => assert!(matches!(put, Err(Error::NoSuchBucket { .. })), "{put:?}"),
        Err(error) => {
            assert!(matches!(error, Error::BucketNotEmpty { .. }), "{error}");
            assert_eq!(n_parts(&world, &bucket, upload).await, Ok(1));
        }
    }
}
