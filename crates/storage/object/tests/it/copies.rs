use crate::bytes::pattern;
use crate::world::{Shape, World, key, make_bucket, put_request};
use lakeport_checksum::s3::Algorithm;
use lakeport_object::{
    BucketHandle, CopyMetadata, CopyRequest, CopySource, Error, EtagSet, GetRequest, ObjectInfo,
    Precondition, ReadConditions, Versioning, body_of,
};

const MIB: usize = 1024 * 1024;
const SIZES: [usize; 4] = [0, 10_000, 100_000, 9 * MIB];

pub fn copy<'a>(
    source: &'a BucketHandle,
    from: &str,
    bucket: &'a BucketHandle,
    to: &str,
) -> CopyRequest<'a> {
    CopyRequest {
        source: CopySource {
            bucket: source,
            key: key(from),
            version_id: None,
            conditions: ReadConditions::default(),
        },
        bucket,
        key: key(to),
        replace_metadata: None,
        replace_tags: None,
        owner: "alice".to_owned(),
        storage_class: String::new(),
        checksum: None,
        precondition: Precondition::default(),
        retry: None,
        encryption: None,
        lock: None,
    }
}

async fn info(world: &World, bucket: &BucketHandle, name: &str) -> ObjectInfo {
    world.engine.head(&GetRequest::new(bucket, key(name))).await.unwrap().info
}

/// A bucket in the group of the first, and one in another group.
async fn neighbours(world: &World) -> (BucketHandle, BucketHandle) {
    let mut same = None;
    let mut other = None;
    for n in 0..4 {
        let bucket =
            make_bucket(&world.engine, &format!("bucket{n}"), Versioning::Unversioned).await;
        if bucket.group == world.bucket.group { same = Some(bucket) } else { other = Some(bucket) }
    }
    (same.unwrap(), other.unwrap())
}

#[tokio::test]
async fn a_copy_in_the_group_moves_no_byte() {
    let world = Shape::new(3, 2).build().await;
    let (same, _) = neighbours(&world).await;
    for len in SIZES {
        let bytes = pattern(4, len);
        world.put("o", &bytes).await.unwrap();
        world.shards.reset_counters();
        let copied = world.engine.copy(&copy(&world.bucket, "o", &same, "c")).await.unwrap();
        for drive in &world.drives {
            assert_eq!(world.shards.counters(*drive), Default::default());
        }
        assert_eq!(copied.committed.etag, info(&world, &world.bucket, "o").await.etag);
        // Either may go first: the bytes stay for the other.
        world.delete("o").await.unwrap();
        world.collect_garbage().await;
        assert!(world.get_from(&same, "c").await.unwrap() == bytes);
        world.delete_version(&same, "c", None).await.unwrap();
        world.collect_garbage().await;
        world.assert_no_bytes();
    }
}

#[tokio::test]
async fn a_copy_to_another_group_has_bytes_of_its_own() {
    let world = Shape::new(3, 2).build().await;
    let (_, other) = neighbours(&world).await;
    for len in SIZES {
        let bytes = pattern(4, len);
        let mut put = put_request(&world.bucket, "o", None);
        put.meta.headers = vec![("content-type".to_owned(), "text/x".to_owned())];
        put.meta.user_metadata = vec![("a".to_owned(), "b".to_owned())];
        put.meta.tags = vec![("t".to_owned(), "u".to_owned())];
        put.checks.also = vec![Algorithm::Sha256];
        world.engine.put(put, body_of(bytes.clone())).await.unwrap();
        world.engine.copy(&copy(&world.bucket, "o", &other, "c")).await.unwrap();
        let from = info(&world, &world.bucket, "o").await;
        let to = info(&world, &other, "c").await;
        assert_eq!((from.headers, from.user_metadata), (to.headers, to.user_metadata));
        assert_eq!((from.tags, from.checksums), (to.tags, to.checksums));
        assert_eq!((from.etag, from.crc64nvme), (to.etag, to.crc64nvme));
        world.delete("o").await.unwrap();
        world.collect_garbage().await;
        assert!(world.get_from(&other, "c").await.unwrap() == bytes);
        world.delete_version(&other, "c", None).await.unwrap();
        world.collect_garbage().await;
        world.assert_no_bytes();
    }
}

#[tokio::test]
async fn metadata_is_replaced_on_demand() {
    let world = Shape::new(2, 1).build().await;
    let mut put = put_request(&world.bucket, "o", None);
    put.meta.user_metadata = vec![("a".to_owned(), "b".to_owned())];
    put.meta.tags = vec![("t".to_owned(), "u".to_owned())];
    world.engine.put(put, body_of(pattern(1, 100_000))).await.unwrap();
    let mut onto_itself = copy(&world.bucket, "o", &world.bucket, "o");
    onto_itself.replace_metadata = Some(CopyMetadata {
        headers: vec![("cache-control".to_owned(), "no-store".to_owned())],
        user_metadata: vec![("c".to_owned(), "d".to_owned())],
    });
    world.engine.copy(&onto_itself).await.unwrap();
    let after = info(&world, &world.bucket, "o").await;
    assert_eq!(after.user_metadata, [("c".to_owned(), "d".to_owned())]);
    assert_eq!(after.tags, [("t".to_owned(), "u".to_owned())]);
    world.collect_garbage().await;
    assert!(world.get("o").await.unwrap() == pattern(1, 100_000));
    // A checksum that the source does not have is computed.
    let mut with_checksum = copy(&world.bucket, "o", &world.bucket, "c");
    with_checksum.checksum = Some(Algorithm::Sha1);
    world.engine.copy(&with_checksum).await.unwrap();
    let algorithms: Vec<_> = info(&world, &world.bucket, "c").await.checksums;
    assert!(algorithms.iter().any(|c| c.algorithm == Algorithm::Sha1));
}

#[tokio::test]
async fn conditions_on_source_and_target() {
    let world = Shape::new(2, 1).build().await;
    let etag = world.put("o", &pattern(1, 100)).await.unwrap().etag;
    world.put("there", &pattern(2, 100)).await.unwrap();
    let mut request = copy(&world.bucket, "o", &world.bucket, "c");
    request.source.conditions.if_none_match = Some(EtagSet::Of(vec![etag.clone()]));
    assert_eq!(world.engine.copy(&request).await.unwrap_err(), Error::PreconditionFailed);
    request.source.conditions = ReadConditions::default();
    request.source.conditions.if_match = Some(EtagSet::Of(vec![etag]));
    world.engine.copy(&request).await.unwrap();
    let mut request = copy(&world.bucket, "o", &world.bucket, "there");
    request.precondition.if_none_match_any = true;
    assert_eq!(world.engine.copy(&request).await.unwrap_err(), Error::PreconditionFailed);
    let request = copy(&world.bucket, "none", &world.bucket, "c");
    assert!(matches!(world.engine.copy(&request).await, Err(Error::NoSuchKey { .. })));
}
