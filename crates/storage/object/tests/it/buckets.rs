//! Buckets come and go in two phases. Deletions that go wrong are in `deletions`.

use crate::bytes::pattern;
use crate::world::{Shape, key, make_bucket};
use lakeport_metadata::{Fault, MetadataClient};
use lakeport_object::{CreateBucket, Error, PutPart, SettingsChange, Versioning, body_of};
use lakeport_proto::control::{BeginCreateBucket, command};
use lakeport_types::{BucketName, ErrorClass, HasClass};
use std::time::Duration;

fn name(text: &str) -> BucketName {
    BucketName::new(text).unwrap()
}

fn create(text: &str, owner: &str) -> CreateBucket {
    CreateBucket {
        name: name(text),
        owner: owner.to_owned(),
        versioning: Versioning::Unversioned,
        tags: Vec::new(),
        object_lock: false,
    }
}

#[tokio::test]
async fn a_bucket_lives_once() {
    let world = Shape::new(2, 1).build().await;
    let engine = &world.engine;
    assert!(matches!(engine.bucket(&name("data")).await, Err(Error::NoSuchBucket { .. })));
    let made = engine.create_bucket(create("data", "alice")).await.unwrap();
    let found = engine.bucket(&name("data")).await.unwrap();
    assert_eq!((found.id, found.group), (made.id, made.group));
    assert_eq!((found.owner.as_str(), found.versioning), ("alice", Versioning::Unversioned));
    let again = engine.create_bucket(create("data", "bob")).await;
    let exists = Error::BucketExists { bucket: "data".to_owned(), owner: "alice".to_owned() };
    assert_eq!(again.unwrap_err(), exists);

    engine.delete_bucket(&name("data")).await.unwrap();
    assert!(matches!(engine.bucket(&name("data")).await, Err(Error::NoSuchBucket { .. })));
    assert!(matches!(engine.delete_bucket(&name("data")).await, Err(Error::NoSuchBucket { .. })));
    let recreated = engine.create_bucket(create("data", "bob")).await.unwrap();
    assert_ne!(recreated.id, made.id, "an id is never used again");
    // A handle of the old one finds nothing, and writes nothing.
    let stale = world.put_in(&made, "o", &pattern(1, 10)).await;
    assert!(matches!(stale, Err(Error::NoSuchBucket { .. })), "{stale:?}");
    let stale = world.get_from(&made, "o").await;
    assert!(matches!(stale, Err(Error::NoSuchBucket { .. })), "{stale:?}");
}

#[tokio::test]
async fn a_bucket_that_is_not_empty_stays() {
    let world = Shape::new(2, 1).build().await;
    let bucket = make_bucket(&world.engine, "full", Versioning::Enabled).await;
    world.put_in(&bucket, "o", &pattern(1, 10)).await.unwrap();
    let deleted = world.delete_version(&bucket, "o", None).await.unwrap();
    let not_empty = Error::BucketNotEmpty { bucket: "full".to_owned() };
    let got = world.engine.delete_bucket(&name("full")).await;
    assert_eq!(got.unwrap_err(), not_empty, "a version behind a marker counts");
    world.put_in(&bucket, "p", &pattern(1, 10)).await.unwrap();
    assert_eq!(world.get_from(&bucket, "p").await.unwrap().len(), 10, "it works on");
    drop(deleted);
    let all = lakeport_object::ListVersions {
        bucket: &bucket,
        prefix: String::new(),
        delimiter: String::new(),
        key_marker: String::new(),
        version_marker: String::new(),
        max_keys: 100,
    };
    for version in world.engine.list_versions(&all).await.unwrap().versions {
        let id = Some(version.version_id.as_str());
        world.delete_version(&bucket, &version.key, id).await.unwrap();
    }
    // Uploads don't keep a bucket (S3): they go with it, however many there are. A bucket with one
    // could once not be deleted by clients that remove objects only.
    let mut upload = None;
    for n in 0..40 {
        let request = lakeport_object::CreateUpload {
            bucket: &bucket,
            key: key(&format!("m{}", n % 7)),
            meta: Default::default(),
            checksum: None,
        };
        upload = Some(world.engine.create_upload(request).await.unwrap());
    }
    let upload = upload.unwrap();
    let part = || PutPart {
        bucket: &bucket,
        key: key("m4"),
        upload,
        number: 1,
        size: None,
        checks: Default::default(),
        customer_key: None,
    };
    let body = || body_of(pattern(1, 10));
    world.engine.put_part(part(), body()).await.unwrap();
    // While there is an object, uploads are left alone.
    world.put_in(&bucket, "o", &pattern(1, 10)).await.unwrap();
    let got = world.engine.delete_bucket(&name("full")).await;
    assert_eq!(got.unwrap_err(), not_empty);
    world.engine.put_part(part(), body()).await.unwrap();
    for version in world.engine.list_versions(&all).await.unwrap().versions {
        let id = Some(version.version_id.as_str());
        world.delete_version(&bucket, "o", id).await.unwrap();
    }
    world.engine.delete_bucket(&name("full")).await.unwrap();
    let late = world.engine.put_part(part(), body()).await;
    assert!(matches!(late, Err(Error::NoSuchBucket { .. })), "{late:?}");
}

#[tokio::test]
async fn a_leftover_creation_is_finished() {
    let world = Shape::new(2, 1).build().await;
    let begin = command::Kind::BeginCreateBucket(BeginCreateBucket {
        name: "half".to_owned(),
        owner: "alice".to_owned(),
        settings: Default::default(),
    });
    world.metadata.propose_control(begin).await.unwrap();
    assert!(matches!(world.engine.bucket(&name("half")).await, Err(Error::NoSuchBucket { .. })));
    assert_eq!(world.engine.recover_buckets().await, Ok(1));
    let bucket = world.engine.bucket(&name("half")).await.unwrap();

    world.put_in(&bucket, "o", &pattern(1, 10)).await.unwrap();
    assert_eq!(world.engine.recover_buckets().await, Ok(0));
}

#[tokio::test]
async fn an_unknown_outcome_in_between_can_be_repeated() {
    for fault in [Fault::UnknownApplied, Fault::UnknownLost] {
        let world = Shape::new(2, 1).build().await;
        world.metadata.inject(fault);
        let error = world.engine.create_bucket(create("data", "alice")).await.unwrap_err();
        assert_eq!(error.class(), ErrorClass::OutcomeUnknown);
        world.engine.create_bucket(create("data", "alice")).await.unwrap();
        world.metadata.inject(fault);
        let error = world.engine.delete_bucket(&name("data")).await.unwrap_err();
        assert_eq!(error.class(), ErrorClass::OutcomeUnknown);
        world.clock.advance(Duration::from_secs(60));
        world.engine.delete_bucket(&name("data")).await.unwrap();
    }
}

#[tokio::test]
async fn settings_are_read_at_their_source() {
    let world = Shape::new(2, 1).build().await;
    let engine = &world.engine;
    let bucket = &world.bucket;
    let before = engine.bucket_settings(bucket).await.unwrap();
    let change = SettingsChange::Versioning(Versioning::Enabled);
    engine.set_bucket_settings(bucket, before.revision, change.clone()).await.unwrap();
    let stale = engine.set_bucket_settings(bucket, before.revision, change).await;
    assert_eq!(stale.unwrap_err(), Error::StaleRevision);
    let tags = vec![("team".to_owned(), "lake".to_owned())];
    engine.set_bucket_settings(bucket, 0, SettingsChange::Tags(tags.clone())).await.unwrap();
    let document = |body: Option<&'static [u8]>| SettingsChange::Document {
        name: "cors".to_owned(),
        body: body.map(bytes::Bytes::from_static),
    };
    engine.set_bucket_settings(bucket, 0, document(Some(b"<x/>"))).await.unwrap();
    let after = engine.bucket_settings(bucket).await.unwrap();
    assert_eq!((after.versioning, after.tags), (Versioning::Enabled, tags));
    assert_eq!(after.documents["cors"], &b"<x/>"[..]);
    assert_eq!(engine.bucket(&bucket.name).await.unwrap().versioning, Versioning::Enabled);
    engine.set_bucket_settings(bucket, 0, document(None)).await.unwrap();
    assert!(engine.bucket_settings(bucket).await.unwrap().documents.is_empty());
}

#[tokio::test]
async fn listing_pages_through_what_may_be_seen() {
    let world = Shape::new(2, 1).build().await;
    for n in 0..7 {
        make_bucket(&world.engine, &format!("b-{n}"), Versioning::Unversioned).await;
    }
    let mut names = Vec::new();
    let mut after = None;
    loop {
        let page =
            world.engine.list_buckets("b", after.as_deref(), 2, |b| b.name != "b-3").await.unwrap();
        assert!(page.buckets.len() <= 2);
        names.extend(page.buckets.into_iter().map(|b| b.name));
        after = page.next_after;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(names, ["b-0", "b-1", "b-2", "b-4", "b-5", "b-6"]);
}
